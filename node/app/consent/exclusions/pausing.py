"""Pauses the data sets that may have the persons of an opt-out, but that it does not cover. Functions block.

Id 7 can be another person there, and an exclusion cannot be undone, so the operator decides. The pause ends once the
data set lacks those ids, or with `data resume`. The same ids then don't pause it again.
"""

import json
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import compress

from node.app.consent.exclusions.coverage import JoinedColumns
from node.app.consent.exclusions.filtering import find_excluded, merged_lists, stored_table
from node.app.consent.exclusions.inherited import Passed
from node.app.consent.exclusions.overlaps import has_column, ids_in_data_set
from node.app.text.units import counted
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.base.spellings import match_names
from node.base.types import Digest
from node.core.permits.lineage import Lineage
from node.edge.vault import Vault
from node.edge.vault.exclusions import IdList, Overlap
from node.tables import parse_read_as
from node.tables.ids import row_ids


@dataclass(frozen=True, slots=True)
class Suspect:
    """A data set that has these ids, or that cannot be searched for them."""

    name: str
    ids: IdList
    error: str = ""

    @property
    def note(self) -> str:
        """It depends on rows, so only those who can exclude persons may see it."""
        cause = Message.of(
            "has {ids} of these persons in column {column}",
            ids=counted(len(self.ids.ids), "id"),
            column=self.ids.column,
        )
        if self.error:
            cause = Message.of("cannot be searched for these persons ({error})", error=self.error)
        return Message.finding(
            "ids-elsewhere",
            "{name} {cause}, so it is paused until you decide. If they are the same persons, repeat this with {also}. "
            "Otherwise run: {lepton data resume} {quoted}",
            name=self.name,
            cause=cause,
            also=Message.remedy("also", self.name),
            quoted=shlex.quote(self.name),
        )


def find_suspects(
    vault: Vault, lineage: Lineage, targets: Mapping[str, Passed], covered: Collection[str], failed: Sequence[Suspect]
) -> list[Suspect]:
    """Search all other data sets. The `failed` ones are known to have the same persons."""
    joined = JoinedColumns.ever(vault, lineage)
    skipped = {*covered, *(each.name for each in failed)}
    others = [name for name in vault.records.names() if name not in skipped]
    wanted: dict[str, list[IdList]] = {name: [] for name in others}
    for target, passed in targets.items():
        for name in others:
            wanted[name] += passed.lists
        for name, ids in _joined_ids(vault, joined, target, passed, others):
            wanted[name].append(ids)
    suspects = list(failed)
    for name in others:
        suspects += filter(None, (_search(vault, name, ids) for ids in merged_lists(dict.fromkeys(wanted[name]))))
    # A derived data set has the pause of its source, and follows the decision on that.
    following = lineage.descendants([vault.full_name(each.name) for each in suspects])
    decided = _decided(vault, covered)
    remaining = []
    for suspect in (each for each in suspects if vault.full_name(each.name) not in following):
        ids = suspect.ids
        if new := tuple(id_ for id_ in dict.fromkeys(ids.ids) if (suspect.name, ids.column, id_) not in decided):
            remaining.append(replace(suspect, ids=replace(ids, ids=new)))
    return remaining


def pause(vault: Vault, source: str, suspects: Sequence[Suspect]) -> None:
    """Call it after the exclusion from `source` was stored, under that data set's lock."""
    overlaps = [Overlap(each.name, each.ids) for each in suspects]
    for overlap in overlaps:
        vault.pauses.add_overlap(overlap.name, _change(vault, source, overlap), source)
    record = vault.exclusions.read(source)
    vault.exclusions.keep(source, replace(record, overlaps=tuple(dict.fromkeys([*record.overlaps, *overlaps]))))


def undecided_lists(vault: Vault, source: str, name: str) -> list[IdList]:
    """The ids for which the opt-outs from `source` still pause a data set."""
    undecided = vault.pauses.overlaps(name)
    overlaps = vault.exclusions.read(source).overlaps
    return [each.ids for each in overlaps if each.name == name and _change(vault, source, each) in undecided]


def settle_excluded(vault: Vault, names: Collection[str]) -> None:
    """End the pauses of these data sets for the ids that they no longer have."""
    paused = [name for name in names if vault.pauses.overlaps(name)]
    if not paused:
        return
    for source, record in vault.exclusions.all().items():
        for overlap in (each for each in record.overlaps if each.name in paused):
            # Without the column, the search would find nobody, even if the persons are there.
            versions = vault.records.look(overlap.name)[0]
            latest = max(versions, key=lambda version: version.order, default=None)
            if latest and has_column(latest, overlap.ids.column) and not _search(vault, overlap.name, overlap.ids):
                vault.pauses.settle(overlap.name, _change(vault, source, overlap))


def _search(vault: Vault, name: str, ids: IdList) -> Suspect | None:
    try:
        found = ids_in_data_set(vault, name, ids)
    except (ExplainedError, OSError) as error:
        return Suspect(name, ids, str(error))
    if not found:
        return None
    return Suspect(name, replace(ids, ids=tuple(sorted(found))))


def _joined_ids(
    vault: Vault, joined: JoinedColumns, target: str, passed: Passed, others: Collection[str]
) -> Iterator[tuple[str, IdList]]:
    """The persons' keys in each of the `others` that was ever joined with the target, by whichever column."""
    for column in joined.columns_of(target):
        partners = [(name, own) for name, own in joined.alike(target, column) if name in others]
        if not partners:
            continue
        listed = [ids for ids in passed.lists if ids.by != "codes" and match_names([ids.column], [column])]
        keys = {id_ for ids in listed for id_ in ids.ids} or _personal_keys(vault, target, passed, column)
        if keys:
            yield from ((name, IdList(own, tuple(sorted(keys)))) for name, own in partners)


def _personal_keys(vault: Vault, name: str, passed: Passed, column: str) -> set[str]:
    """The values of a column that only the excluded persons have. One that others share, such as a region, is no id."""
    read_as = parse_read_as([hint for hint in passed.exclusions.read_as if hint != "codes"])
    own: set[str | None] = set()
    for version in vault.records.look(name)[0]:
        # Another version may lack one of the columns.
        with suppress(ExplainedError):
            table = stored_table(vault, version)
            keys = row_ids(table.source, column, read_as)
            is_listed = find_excluded(table, passed.lists, passed.exclusions).is_listed
            own |= set(compress(keys, is_listed)).difference(compress(keys, ~is_listed))
    return set(filter(None, own))


def _decided(vault: Vault, covered: Collection[str]) -> set[tuple[str, str, str]]:
    """Each data set, column and id whose pause has ended, for this opt-out or for one that this one extends."""
    decided: set[tuple[str, str, str]] = set()
    for source, record in vault.exclusions.all().items():
        if source in covered or any(each.name in covered for each in record.overlaps):
            for each in record.overlaps:
                if vault.pauses.is_settled(each.name, _change(vault, source, each)):
                    decided.update((each.name, each.ids.column, id_) for id_ in each.ids.ids)
    return decided


def _change(vault: Vault, source: str, overlap: Overlap) -> Digest:
    """It is keyed, because it names a file that needs no key."""
    content = json.dumps([source, overlap.name, overlap.ids.column, overlap.ids.ids]).encode()
    return Digest(vault.keyed_digest(b"overlap", content))
