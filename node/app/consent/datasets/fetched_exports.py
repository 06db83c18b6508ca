"""Recognizes the files to which Lepton has exported other members' rows, so that their limits follow them.

An extract has the content of a version, which may have been deleted since. A converted table has a trace of its own.
Only `exported_versions` and `record_conversion` need the vault's key. Functions block, and raise `OSError`.
"""

from collections.abc import Collection, Iterable
from pathlib import Path
from typing import NamedTuple

from node.app.consent.datasets.copies import identity_of
from node.app.consent.datasets.exclusions import versions_among
from node.app.consent.datasets.lineage import lineage_of
from node.app.folder.settings import Folder
from node.app.folder.vaults import records_of
from node.base.types import Digest, OrgId, data_owner
from node.core.permits.lineage import Lineage
from node.edge.vault import Vault, Version
from node.edge.vault.originals import Identity
from node.edge.vault.records import received_owners
from node.edge.vault.traces import Trace


class Export(NamedTuple):
    """What recognizes a file with the rows of a data set's version."""

    data: str
    content: Version | Trace


def has_fetched_rows(lineage: Lineage, org: OrgId, data: str) -> bool:
    """Whether a data set is another member's, or is derived from one."""
    return data_owner(data) != org or any(origin.grant is not None for origin in lineage.origins(data))


def known_exports(folder: Folder, org: OrgId) -> list[Export]:
    """All but the `join_extracts`."""
    exports = [Export(f"{org}/{each.name}", each) for each in records_of(folder, org, org).exports()]
    for owner in received_owners(folder.vault):
        records = records_of(folder, org, owner)
        exports += [Export(f"{owner}/{each.name}", each) for each in (*records.history(), *records.exports())]
    return exports


def join_extracts(folder: Folder, org: OrgId) -> list[Export]:
    """Those of the own versions with fetched rows. As copies of own data, they have its limits already."""
    lineage = lineage_of(folder)
    own = (Export(f"{org}/{each.name}", each) for each in records_of(folder, org, org).history())
    return [each for each in own if has_fetched_rows(lineage, org, each.data)]


def exported_versions(vault: Vault, known: Iterable[Export], files: Collection[Identity]) -> list[tuple[str, Digest]]:
    """The data sets and fingerprints of the versions of which one of the files is an export."""
    return [(data, content.root) for data, content in known if any(versions_among(vault, [content], files))]


def record_conversion(vault: Vault, sources: Iterable[tuple[str, Digest]], file: Path) -> None:
    """Remember that a file has the rows of these versions."""
    size, sha256 = identity_of(file)
    for data, root in sources:
        records, name = vault.records_of(data)
        records.keep_export(Trace(name, root, b"", size, vault.sealer.seal(root.hex(), sha256)))
