"""Tells which versions an opt-out has replaced. See docs/internals/data-sharing.md#replacements.

Nothing here needs a key. Functions block, and raise `OSError`.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass

from node.app.consent.datasets.lineage import lineage_of, retiring_data_set
from node.app.folder.settings import Folder
from node.base.types import Digest
from node.edge.vault import Version
from node.edge.vault.exclusions import has_exclusions, retired_by
from node.edge.vault.records import Records


@dataclass(frozen=True, slots=True)
class Retired:
    """The stored versions of one data set that opt-outs have retired."""

    paused: list[Version]
    """Those without a replacement, the latest first. Each may have the last copy of other persons' rows."""
    erasable: list[Version]


def unreplaced_versions(folder: Folder, records: Records, name: str) -> list[Version]:
    """The stored versions of a data set that have no replacement, the latest first."""
    return _unreplaced(folder, records, records.look(name)[0])


def paused_versions(folder: Folder, records: Records, name: str) -> list[Version]:
    """Those of them that are retired."""
    return _retired(folder, records, name).paused


def retired_by_name(folder: Folder, records: Records) -> dict[str, Retired]:
    """Those of each data set. It reads each version's record once, which also verifies its list of chunks."""
    if not has_exclusions(folder.vault):
        return {}
    return {name: _retired(folder, records, name) for name in records.names()}


def _retired(folder: Folder, records: Records, name: str) -> Retired:
    stored = records.look(name)[0]
    retired = [each for each in stored if retiring_data_set(folder, each.root)]
    if not retired:
        return Retired([], [])
    paused = [each for each in _unreplaced(folder, records, stored) if each in retired]
    return Retired(paused, [each for each in retired if each not in paused])


def _unreplaced(folder: Folder, records: Records, stored: Sequence[Version]) -> list[Version]:
    lineage = lineage_of(folder)
    # A replacement that was removed counts, or the next opt-out would bring its rows back.
    known = {version.root for version in stored} | {trace.root for trace in records.traces()}
    replaced = {entry.parent for entry in map(lineage.replacement, known) if entry is not None}
    retired = {version.root for version in stored if retired_by(folder.vault, version.root)}
    # Some stored study copies are recorded only in the vault, and a command may be killed before it records one.
    families = defaultdict[Digest, list[Version]](list)
    for version in stored:
        if version.root not in retired or version.root not in replaced:
            families[lineage.original(version.copy_of or version.root)].append(version)
    unreplaced = []
    for family in families.values():
        usable = [version for version in family if version.root not in retired]
        unreplaced += usable or family[-1:]
    return sorted(unreplaced, key=lambda version: version.order, reverse=True)
