"""Finds the persons who have not opted out, but are only in a retired version. Functions block."""

import shlex
from collections.abc import Collection, Iterator, Sequence
from functools import cache

from node.api.exclusions.filtering import find_excluded, stored_table
from node.app.text.units import counted
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.base.types import Digest
from node.edge.vault import Vault, Version
from node.edge.vault.exclusions import Exclusions
from node.tables import parse_read_as
from node.tables.ids import row_ids


def stranded_persons(
    vault: Vault, name: str, exclusions: Exclusions, retired: Collection[Digest]
) -> Iterator[tuple[Version, str]]:
    """Each of the `retired` versions of an own data set that may have such persons, with advice."""
    if name in vault.derived or not exclusions.lists:
        return
    stored = [each for each in vault.records.look(name)[0] if each.copy_of is None]
    usable = [each for each in stored if each.root not in retired and not vault.exclusions.retired_by(each.root)]

    @cache
    def remaining() -> set[str]:
        return {id_ for each in usable for id_ in _other_ids(vault, each, exclusions)}

    for version in (each for each in stored if each.root in retired):
        try:
            if _has_successor(vault, version, exclusions, usable):
                continue
            lost = _other_ids(vault, version, exclusions) - remaining()
            if not lost:
                continue
            finding = f"has {counted(len(lost), 'other person')} whom no usable version has"
        except (ExplainedError, OSError) as error:
            finding = f"may have other persons whom no usable version has ({error})"
        note = Message.of(
            "The opt-out retires version {number} of {name}, which {finding}. To keep their rows, add its file "
            "again: {lepton data add} FILE {--name} {name} {--revert}",
            number=version.number,
            name=shlex.quote(name),
            finding=finding,
        )
        yield version, note


def _has_successor(vault: Vault, version: Version, exclusions: Exclusions, usable: Sequence[Version]) -> bool:
    """Whether a usable version differs from it only by excluded persons."""
    tables = exclusions.descendants_of(stored_table(vault, version).sha256())
    roots = {entry.root for entry in exclusions.filtered if entry.table in tables}
    return any(each.root in roots for each in usable)


def _other_ids(vault: Vault, version: Version, exclusions: Exclusions) -> set[str]:
    table = stored_table(vault, version)
    ids = row_ids(table.source, exclusions.lists[0].column, parse_read_as(exclusions.read_as))
    listed = find_excluded(table, exclusions.lists, exclusions).is_listed
    if len(ids) != len(listed):
        raise ExplainedError(f"cannot tell which lines of {table.source.name} are rows")
    return {id_ for id_, is_listed in zip(ids, listed, strict=True) if id_ and not is_listed}
