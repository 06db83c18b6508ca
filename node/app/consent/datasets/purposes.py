"""The purposes for which the sources of a derived data set are registered.

They come from the journal and the vault, because a quorum could forge the ledger's. Functions raise `OSError`.
"""

from node.app.consent.datasets.lineage import lineage_of
from node.app.folder.settings import Folder
from node.app.folder.vaults import latest_record
from node.app.text.purposes import SourcePurpose
from node.base.types import OrgId
from node.edge.vault import Version


def source_purposes(folder: Folder, org: OrgId, version: Version) -> tuple[SourcePurpose, ...]:
    """Those of each version whose rows it has, even a removed one, and of those data sets' latest versions."""
    purposes = []
    for source in lineage_of(folder).upstream(version.data, version.copy_of or version.root):
        purposes.append(SourcePurpose(source.data, source.purpose))
        if (latest := latest_record(folder, org, source.data)) is not None:
            purposes.append(SourcePurpose(source.data, latest.purpose))
    return tuple(dict.fromkeys(purposes))
