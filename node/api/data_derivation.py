"""Adds a data set that is derived from others, and passes their opt-outs on to it. See docs/joins.md.

A command that derives one only has to compute its table, and say where each source's columns are in it.
"""

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial

from node.api.data_registration import NewVersion, publish_version, store_version
from node.api.errors import InvalidArgument
from node.api.session import Session, no_progress
from node.app.folder.derived_data import Inheritance
from node.app.folder.permits.store import journal_of
from node.app.folder.settings import Folder
from node.app.folder.stored_ledger import stored_ledger
from node.base.spellings import match_names
from node.edge.vault import Content, Vault, Version
from node.edge.vault.derivations import Ancestor
from node.edge.vault.exclusions import Exclusions, IdList
from node.ledger.contracts import access
from node.ledger.system import later_ms
from node.operator import Outcome


@dataclass(frozen=True, slots=True)
class Inherited:
    """What an exclusion from its sources means for a derived data set."""

    lists: tuple[IdList, ...] = ()
    seen: frozenset[tuple[str, str, str | None]] = frozenset()
    """See `Exclusions.seen`."""
    lacks_column_of: str = ""
    """A source whose column of ids it lacks, so that the persons cannot be found."""


@contextmanager
def deriving(session: Session, vault: Vault, sources: Sequence[str], name: str) -> Iterator[list[Version]]:
    """Yield the sources' latest versions, and keep exclusions from changing them. Raises `InvalidArgument`."""
    with ExitStack() as locks:
        located = [vault.records_of(source) for source in sources]
        own = {short for records, short in located if records is vault.records and records.numbers(short)}
        for short in sorted(own):
            locks.enter_context(vault.exclusions.locked(short))
        versions = [records.version(short) for records, short in located]
        ancestors = [each for version in versions for each in ancestors_of(vault, version, {})]
        for version in versions:
            vault.require_usable(version)
        _require_permitted(session, ancestors)
        _require_own_name(vault, name, session.full_name(name), ancestors)
        yield versions


def ancestors_of(
    vault: Vault, source: Version, names: Mapping[str, str], labelled: Sequence[str] = ()
) -> list[Ancestor]:
    """A source and its own ancestors. `names` has the derived data set's name for each of its columns."""
    grant = None if source.received is None else source.received.basis
    earlier = vault.derivations.read(source.name) if source.received is None else ()
    own = Ancestor(source.data, source.root, grant, tuple(names.items()), tuple(labelled))
    return [own, *(ancestor.renamed(names) for ancestor in earlier)]


async def add_derived(
    session: Session, vault: Vault, content: Content, new: NewVersion, ancestors: Sequence[Ancestor]
) -> tuple[Version, Outcome | None]:
    """Confirm and store the version, within `deriving`. One with fetched rows is not registered, so nobody can ask."""
    is_shareable = all(ancestor.grant is None for ancestor in ancestors)
    if not is_shareable:
        session.say(
            f"{new.name} has another member's rows, so it stays in your vault, and none of this is published. It "
            "serves only the purpose and the operation of that grant, and stops with it"
        )

    def record_sources() -> None:
        # An earlier release would ignore the record.
        journal_of(Folder(session.folder)).create()
        vault.derivations.add(new.name, ancestors)

    version = await store_version(session, vault, content, new, no_progress, before_adding=record_sources)
    sources = sorted({ancestor.data for ancestor in ancestors})
    await session.record(
        "data-added", data=version.data, version=version.number, fingerprint=version.root, sources=sources
    )
    return version, await publish_version(session, vault, version, new) if is_shareable else None


def inherited(ancestors: Sequence[Ancestor], given: IdList, excluded: Mapping[str, Exclusions]) -> Inherited:
    """`excluded` has the new record of each data set, as `owner/name`, from which the given ids are excluded."""
    lists = []
    seen: set[tuple[str, str, str | None]] = set()
    for ancestor in ancestors:
        if ancestor.data not in excluded:
            continue
        names = dict(ancestor.columns)
        own = next(iter(match_names([given.column], list(names))), None)
        if own is None:
            return Inherited(lacks_column_of=ancestor.data.partition("/")[2])
        learned = {text: label for column, text, label in excluded[ancestor.data].seen if column == given.column}
        seen |= {(names[own], text, None) for text, label in learned.items() if label is None}
        ids = given.ids
        if given.by == "codes" and own in ancestor.labelled:
            labels = {code: label for code, label in learned.items() if label is not None}
            ids = (*labels.values(), *(id_ for id_ in ids if id_ not in labels))
        lists.append(replace(given, column=names[own], ids=ids, by=""))
    return Inherited(tuple(dict.fromkeys(lists)), frozenset(seen))


def _require_permitted(session: Session, ancestors: Sequence[Ancestor]) -> None:
    folder = Folder(session.folder)
    with stored_ledger(folder) as state:
        rules = Inheritance(folder, session.settings.org_id, state, journal_of(folder).read())
        why_ended = partial(access.grant_refusal, state, time_ms=later_ms(state, time.time_ns() // 1_000_000))
        for ancestor in ancestors:
            if rules.has_budget(ancestor.data):
                raise InvalidArgument(
                    f"{ancestor.data} has a privacy budget, which a data set with its rows would bypass. Combine the "
                    "tables before you add them, and set the budget on the result"
                )
            if ancestor.grant is not None and (refusal := why_ended(ancestor.grant)):
                raise InvalidArgument(f"the grant for {ancestor.data} has ended: {refusal.reason}")


def _require_own_name(vault: Vault, name: str, data: str, ancestors: Sequence[Ancestor]) -> None:
    """All versions of a data set have the same sources and grants, so that one record covers them."""
    earlier = {(each.data, each.grant) for each in vault.derivations.read(name)}
    if earlier == {(each.data, each.grant) for each in ancestors}:
        return
    was_used = vault.records.next_number(name) > 1
    if earlier or was_used or any(each.data == data for each in ancestors):
        raise InvalidArgument(f"{name} already names a data set with other sources or grants: choose another --name")
