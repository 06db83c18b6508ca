"""Recognizes the files to which Lepton has exported other members' rows, so that their limits follow them.

An extract has the content of a fetched version, which may have been deleted since. A converted table has a trace of its
own. Functions block, and raise `OSError`.
"""

from collections.abc import Collection
from pathlib import Path

from node.app.consent.datasets.copies import identity_of
from node.app.consent.datasets.exclusions import versions_among
from node.base.types import Digest, OrgId, data_owner
from node.core.permits.lineage import Lineage
from node.edge.vault import Vault, Version
from node.edge.vault.originals import Identity
from node.edge.vault.traces import Trace


def has_fetched_rows(lineage: Lineage, org: OrgId, data: str) -> bool:
    """Whether a data set is another member's, or is derived from one."""
    return data_owner(data) != org or any(origin.grant is not None for origin in lineage.origins(data))


def record_conversion(vault: Vault, lineage: Lineage, org: OrgId, version: Version, file: Path) -> None:
    """Remember a file that was converted from a version, if that has fetched rows."""
    if not has_fetched_rows(lineage, org, version.data):
        return
    size, sha256 = identity_of(file)
    records, _ = vault.records_of(version.data)
    records.keep_export(Trace(version.name, version.root, b"", size, vault.sealer.seal(version.root.hex(), sha256)))


def export_sizes(vault: Vault) -> set[int]:
    """A file of another size needn't be compared."""
    return {each.plain_bytes for _, each in _known(vault)}


def exported_versions(vault: Vault, files: Collection[Identity]) -> list[tuple[str, Digest]]:
    """The data sets and fingerprints of the versions of which one of the files is an export."""
    return [(data, each.root) for data, each in _known(vault) if any(versions_among(vault, [each], files))]


def _known(vault: Vault) -> list[tuple[str, Version | Trace]]:
    known: list[tuple[str, Version | Trace]] = [(vault.full_name(each.name), each) for each in vault.records.exports()]
    for records in vault.received_of_all():
        known += [(f"{records.owner}/{each.name}", each) for each in (*records.history(), *records.exports())]
    return known
