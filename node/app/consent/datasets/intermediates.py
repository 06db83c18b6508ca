"""Finds the data sets that were only steps towards another, which lists show under that result."""

from node.app.consent.datasets.lineage import lineage_of
from node.app.folder.settings import Folder
from node.app.folder.vaults import records_of
from node.base.types import OrgId, data_owner


def intermediates(folder: Folder, org: OrgId) -> dict[str, list[str]]:
    """For each result, the derived and fetched data sets that it is made from, as `owner/name`.

    A result is a stored, derived data set from which no other stored one is derived. Needs no key. Blocks, and raises
    `OSError`.
    """
    lineage = lineage_of(folder)
    records = records_of(folder, org, org)
    derived = lineage.derived()
    steps = {}
    for data in derived:
        if records.numbers(data.partition("/")[2]):
            sources = {ancestor.data for ancestor in lineage.origins(data)}
            steps[data] = sorted(source for source in sources if source in derived or data_owner(source) != org)
    folded = {source for sources in steps.values() for source in sources}
    return {data: sources for data, sources in steps.items() if sources and data not in folded}
