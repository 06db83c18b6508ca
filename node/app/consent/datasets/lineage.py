"""Reads and writes the lineage in a member's journal. Functions block, and raise `OSError`."""

from collections.abc import Collection
from dataclasses import replace

from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder
from node.base.types import Digest
from node.core.permits.lineage import Derivation, Exclusion, Lineage, Replacement
from node.edge.vault import Vault, Version
from node.edge.vault.exclusions import has_exclusions, retired_by


def lineage_of(folder: Folder) -> Lineage:
    """Needs no key."""
    return journal_of(folder).read().lineage


def retiring_data_set(folder: Folder, fingerprint: Digest) -> str | None:
    """The bare name of the data set whose exclusions have retired a version or an approved file, if any."""
    if data := lineage_of(folder).retired_by(fingerprint):
        return data.partition("/")[2]
    # A journal from a backup may be older than the vault.
    return retired_by(folder.vault, fingerprint) if has_exclusions(folder.vault) else None


def retired_versions(folder: Folder, vault: Vault) -> list[tuple[Version, str]]:
    """The stored versions that an opt-out has retired, each with the bare name of the data set of that opt-out."""
    retired = []
    for version in vault.look()[0]:
        if name := retiring_data_set(folder, version.root):
            retired.append((version, name))
    return retired


def record_sources(folder: Folder, vault: Vault, derivation: Derivation) -> None:
    """Call it before adding a derived version, and `record_version` afterwards."""
    journal_of(folder).append(derivation)
    vault.derived.mark(derivation.data.partition("/")[2], (each.data for each in derivation.ancestors))


def record_version(folder: Folder, derivation: Derivation, version: Version) -> None:
    """Record which version a step has made, or has found to be up to date."""
    # The versions that later exclusions make from it are looked up by its original.
    for root in dict.fromkeys([lineage_of(folder).original(version.root), version.root]):
        journal_of(folder).append(replace(derivation, root=root))


def record_replacement(folder: Folder, version: Version, parent: Version) -> None:
    """Record that an exclusion has made one version from another."""
    journal_of(folder).append(Replacement(version.root, parent.root))


def record_exclusion(
    folder: Folder,
    vault: Vault,
    name: str,
    retired: Collection[Digest],
    ids: int = 0,
    before: str = "",
    after: str = "",
) -> None:
    """Retire versions and approved files for good, because they have persons who were excluded from a data set."""
    if name in vault.derived:
        # A version that a source's exclusion has stopped keeps that cause, because this data set lacks those ids.
        retired = [fingerprint for fingerprint in retired if vault.exclusions.retired_by(fingerprint) in (None, name)]
    # A version that its own data set has retired keeps that cause when a copy is excluded from too.
    retired = [fingerprint for fingerprint in retired if not _is_retired_elsewhere(vault, fingerprint, name)]
    # The vault refuses them on its own, so that losing the journal revives none.
    for fingerprint in retired:
        vault.exclusions.retire(fingerprint, name)
    data = vault.full_name(name)
    lineage = lineage_of(folder)
    new = sorted(fingerprint for fingerprint in retired if lineage.retired_by(fingerprint) != data)
    if new or ids:
        journal_of(folder).append(Exclusion(data, tuple(new), ids, before, after))


def _is_retired_elsewhere(vault: Vault, fingerprint: Digest, name: str) -> bool:
    cause = vault.exclusions.retired_by(fingerprint)
    return cause is not None and cause != name and vault.records.find(cause, fingerprint) is not None
