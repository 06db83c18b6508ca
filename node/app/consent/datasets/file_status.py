"""The status of the file or folder that a job, study or linkage reads: that of the versions which it contains.

Recognizing them needs the vault's key. Functions block, and raise `OSError`.
"""

import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from node.app.consent.datasets.copies import Entry, entries_of, find_copy
from node.app.consent.datasets.exclusions import identities_of, paused_sizes, ruled_out
from node.app.consent.datasets.status import Action, Statuses
from node.base.sandbox.data_folder import DataFolderError, scan
from node.core.permits.status import Condition, DataStatus, all_of
from node.edge.vault import Vault, VaultError, Version
from node.edge.vault.sources import IMAGES
from node.edge.vault.traces import Trace


def file_status(
    statuses: Statuses, vault: Vault, path: Path, charged: Collection[str] = (), advice: str = ""
) -> DataStatus:
    """`charged` and `advice` are those of `Statuses.of_copy`."""
    try:
        entries = entries_of(path)
        return all_of(_objections(statuses, vault, path, entries, charged, advice))
    except (DataFolderError, VaultError) as error:
        return DataStatus(Condition.PAUSED, f"cannot compare the data with the vault's data sets: {error}")


def versions_in(vault: Vault, path: Path) -> list[Version]:
    """This member's versions of which a file or folder has a copy. Raises `DataFolderError` too."""
    entries = entries_of(path)
    contained = []
    for version in vault.records.history():
        # What cannot be read is not recognized.
        with suppress(VaultError):
            if isinstance(version, Version) and version.purpose and _contains(path, entries, version, vault):
                contained.append(version)
    return contained


def _objections(
    statuses: Statuses, vault: Vault, path: Path, entries: Sequence[Entry], charged: Collection[str], advice: str
) -> Iterator[DataStatus]:
    sizes = {size for size, _ in entries}
    for name in vault.pauses.names():
        if sizes & paused_sizes(vault, name):
            reason = f"the data has the size of a version of {name}, and {vault.pauses.why_paused(name)}"
            yield DataStatus(Condition.PAUSED, reason)
    retired = ruled_out(vault, sizes)
    if (copy := find_copy(entries, retired)) is not None:
        name = retired[copy]
        reason = f"the data still has persons who were excluded from {name}; use --dataset {name}"
        yield DataStatus(Condition.RETIRED, reason)
    for versions in statuses.contents().values():
        # The status comes first, because recognizing a version decrypts it.
        status = statuses.of_copy("the data", versions, Action.ANALYZE, charged=charged, advice=advice)
        if not status.is_usable and any(_contains(path, entries, version, vault) for version in versions):
            yield status


def _contains(path: Path, entries: Sequence[Entry], version: Version | Trace, vault: Vault) -> bool:
    """Whether the data has this version, or a workbook or folder that its data set was added from."""
    if find_copy(entries, vault.originals.of_data_set(version.name)) is not None:
        return True
    if isinstance(version, Version) and version.kind == IMAGES:
        return path.is_dir() and _has_images(scan(path).files, version, vault)
    if all(size != version.plain_bytes for size, _ in entries):
        return False
    if isinstance(version, Trace):
        return find_copy(entries, identities_of(vault, [version])) is not None
    return find_copy(entries, [(version.plain_bytes, vault.sha256(version))]) is not None


def _has_images(files: Mapping[str, str], version: Version, vault: Vault) -> bool:
    """By names and sizes: decrypting all images in every round would take longer than training."""
    sizes = {name: os.path.getsize(file) for name, file in files.items()}
    if sum(sizes.values()) < version.plain_bytes:
        return False
    return all(sizes.get(file.path) == file.size_bytes for file in vault.files(version))
