"""Lists the versions of a data set that opt-outs have retired, and who may still have them. Functions block."""

from contextlib import suppress

from node.api.data_results import RetiredVersion
from node.app.consent.datasets.lineage import retiring_data_set
from node.app.consent.datasets.replaced import paused_versions
from node.app.consent.datasets.whereabouts import file_holders, whereabouts
from node.app.consent.entries.shown import Shown
from node.app.consent.lifecycle.key_holders import stated_deletions, version_holders
from node.app.consent.lifecycle.overview import MALFORMED
from node.app.folder.settings import Folder
from node.app.folder.vaults import records_of
from node.base.types import Digest
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view


def retired_of(folder: Folder, shown: Shown, data: str) -> list[RetiredVersion]:
    """The stored and the erased ones of `owner/name`, in the order of their numbers."""
    owner, _, name = data.partition("/")
    if owner != shown.org:
        return []
    records = records_of(folder, shown.org, shown.org)
    stored = {version.root: version.number for version in records.look(name)[0]}
    erased = [trace.root for trace in records.traces() if trace.name == name]
    roots = [root for root in dict.fromkeys([*stored, *erased]) if retiring_data_set(folder, root)]
    if not roots:
        return []
    paused = {version.root for version in paused_versions(folder, records, name)}
    keys = version_holders(shown)
    replicas = whereabouts(folder, shown, [data]).replicas
    retired = []
    for root in roots:
        numbers = _ledger_numbers(shown, data, root)
        with_file = file_holders(shown, data)
        holders = with_file.union(*(keys.get((data, number), ()) for number in numbers))
        retired.append(
            RetiredVersion(
                version=stored.get(root) or min(numbers, default=None),
                is_stored=root in stored,
                is_paused=root in paused,
                holders=sorted(holders),
                stated_deletion=sorted(stated_deletions(shown, data, numbers).difference(with_file)),
                replicas=sorted({replica.holder for replica in replicas if replica.root == root}),
            )
        )
    return sorted(retired, key=lambda each: each["version"] or 0)


def _ledger_numbers(shown: Shown, data: str, root: Digest) -> list[int]:
    with suppress(*MALFORMED):
        registered = sharing.versions(view(shown.state, sharing.NAME), data)
        return [entry.number for entry in registered if entry.commitment == root]
    return []
