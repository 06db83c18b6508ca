"""Replaces each retired version by one without the excluded persons. See docs/internals/data-sharing.md#replacements.

- A retired version without a replacement is *paused*: nothing uses it, and `data erase` keeps it.
- `data exclude` and `data erase` replace a paused version if a search finds all its excluded persons.
- Otherwise only `data resume` does, after the operator has confirmed that the search has missed nobody.

The caller of a function that adds versions holds `vault.exclusions.locked`. Functions block.
"""

import shlex
import time
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from typing import Final

from node.app.consent.datasets.lineage import lineage_of, record_replacement
from node.app.consent.datasets.replaced import paused_versions
from node.app.consent.exclusions.filtering import (
    find_excluded,
    merged_lists,
    stored_content,
    stored_table,
    without_excluded,
)
from node.app.consent.exclusions.missed_rows import why_missed_earlier
from node.app.folder.settings import Folder
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.base.types import Digest
from node.edge.vault import Content, Vault, Version
from node.edge.vault.exclusions import Exclusions, IdList
from node.edge.vault.sources import WORKBOOK
from node.tables.ids import Matches

_OLDER_VAULT: Final = Message.of("the vault is from before that opt-out. Repeat {lepton data exclude}")


@dataclass(frozen=True, slots=True)
class Finding:
    """What a search of a paused version has shown."""

    version: Version
    matches: Matches | None = None
    """The rows that its replacement must lack, if any."""
    doubt: str = ""
    """Why the search may have missed some of the persons."""
    obstacle: str = ""
    """Why it cannot be replaced, whatever the operator confirms."""

    @property
    def has_only_excluded(self) -> bool:
        """Then it needs no replacement."""
        return self.matches is not None and bool(self.matches.is_listed.all())

    @property
    def is_replaceable(self) -> bool:
        """Without asking."""
        return not (self.doubt or self.obstacle or self.has_only_excluded)

    @property
    def advice(self) -> str:
        """Why it stays paused, and what to do."""
        fields = {"name": shlex.quote(self.version.name), "number": self.version.number}
        if self.has_only_excluded:
            return Message.of(
                "Version {number} of {name} has only excluded persons. To delete it, run: {lepton data erase}", **fields
            )
        if self.obstacle:
            return Message.finding(
                "version-not-replaced",
                "version {number} of {name} cannot be replaced, because {reason}. To delete it with the other "
                "persons' rows, run: {lepton data remove} {name} --version {number}",
                reason=self.obstacle,
                **fields,
            )
        return Message.finding(
            "version-paused",
            "version {number} of {name} is paused, because {reason}. If it has none of the persons, or once you have "
            "excluded them by one of its own columns, run: {lepton data resume} {name} --version {number}. To "
            "delete it with the other persons' rows, run: {lepton data remove} {name} --version {number}",
            reason=self.doubt,
            **fields,
        )


@dataclass(frozen=True, slots=True)
class Replacements:
    """What became of a data set's paused versions."""

    added: dict[int, Version]
    """By the number of the version that each replaces."""
    remaining: list[Finding]


def replace_paused(vault: Vault, folder: Folder, name: str, searched: Collection[Digest] = ()) -> Replacements:
    """Replace those that need no answer. The command has just `searched` some, and has found no reason for doubt."""
    result = Replacements({}, [])
    for version in paused_versions(folder, vault.records, name):
        finding = examine(vault, folder, version, is_searched=version.root in searched)
        if not finding.is_replaceable:
            result.remaining.append(finding)
            continue
        try:
            result.added[version.number] = add_replacement(vault, folder, finding)
        except (ExplainedError, OSError) as error:
            if _is_latest(vault, version):
                raise ExplainedError(
                    Message.of(
                        "the versions of {name} that have these persons are no longer used, but no new one "
                        "was added: {error}\nFix that and repeat the command, or add a new version with: "
                        "{lepton data add}",
                        name=name,
                        error=error,
                    )
                ) from error
            result.remaining.append(
                Finding(version, obstacle=Message.of("that has failed ({error}). Repeat the command", error=error))
            )
    return result


def examine(vault: Vault, folder: Folder, version: Version, *, is_searched: bool = False) -> Finding:
    """Search a paused version for all persons who are excluded from its data set."""
    name = version.name
    cause = vault.exclusions.retired_by(version.root)
    if cause is None:
        return Finding(version, obstacle=_OLDER_VAULT)
    try:
        identity = (version.plain_bytes, stored_table(vault, version).sha256())
    except (ExplainedError, OSError) as error:
        return Finding(version, obstacle=Message.of("it cannot be read ({error})", error=error))
    records = vault.exclusions.all()
    own = records.get(name, Exclusions())
    matches, doubt = _search(vault, version, own.unapplied(version.root), own)

    if name in vault.derived and not is_searched:
        if cause != name:
            doubt = Message.of("it may have persons who were excluded from {cause}", cause=cause)
        elif reason := why_missed_earlier(vault, lineage_of(folder), version):
            doubt = Message.of("it {reason}", reason=reason)
    # A workbook may have the persons in rows or sheets that were not read.
    if matches is not None and (matches.found or version.kind == WORKBOOK):
        return Finding(version, matches, doubt)

    for other, record in records.items():
        if identity in record.retired:
            reason = Message.of(
                "it is a copy of a table with persons who were excluded from {source}. Exclude them "
                "from {name} too, by a column that has their ids",
                source=other,
                name=name,
            )
            return Finding(version, obstacle=reason)
        if identity in record.unsearched and other != name and name not in vault.derived:
            doubt = Message.of("it may have persons who were excluded from {cause}", cause=other)
    return Finding(version, doubt=doubt)


def add_replacement(vault: Vault, folder: Folder, finding: Finding) -> Version:
    """Add a version with the remaining rows, at the same position. Raises `TableError`, `VaultError` and `OSError`."""
    version = finding.version
    name = version.name
    # Only the latest version's replacement is registered, so the ledger doesn't show the others.
    is_registrable = version.copy_of is None and _is_latest(vault, version)

    def add(content: Content) -> Version:
        return vault.add(
            content,
            name,
            label=version.label,
            purpose=version.purpose,
            now_ms=time.time_ns() // 1_000_000,
            place=version.place,
            # With an origin, it may have the same rows as an earlier version.
            origin=vault.origin(version) or b"",
            copy_of=None if is_registrable else version,
        )

    table = stored_table(vault, version)
    if finding.matches is not None:
        with without_excluded(vault, folder, name, table, finding.matches) as addition:
            added = addition.add(add)
    else:
        with vault.inspect(version) as file:
            added = add(stored_content(table, file))
        record = vault.exclusions.read(name)
        if record.lists:
            vault.exclusions.keep(name, replace(record, cleared=(*record.cleared, (added.root, len(record.lists)))))
    record_replacement(folder, added, version)
    return added


def _is_latest(vault: Vault, version: Version) -> bool:
    return all(other.order <= version.order for other in vault.records.look(version.name)[0])


def _search(
    vault: Vault, version: Version, lists: Sequence[IdList], exclusions: Exclusions
) -> tuple[Matches | None, str]:
    """The matches of those lists for which the version can be searched, and why it cannot be for the others."""
    if not lists:
        return None, ""
    table = stored_table(vault, version)
    try:
        return find_excluded(table, lists, exclusions), ""
    except ExplainedError as error:
        doubt = Message.of("it cannot be searched ({error})", error=error)
    searchable = []
    for ids in merged_lists(lists):
        try:
            find_excluded(table, [ids], exclusions)
        except ExplainedError:
            continue
        searchable.append(ids)
    if not searchable:
        return None, doubt
    return find_excluded(table, searchable, exclusions), doubt
