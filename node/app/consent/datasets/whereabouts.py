"""Where the rows of a data set are. Opt-outs, erasures, removals, stops and budgets all ask here.

Nothing here needs a key, so that a stop needs none. Data sets are named `owner/name`. Functions block.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from node.app.consent.entries.shown import Shown, id_in
from node.app.consent.lifecycle.key_holders import key_holders
from node.app.consent.lifecycle.overview import MALFORMED
from node.app.folder.settings import Folder
from node.app.folder.vaults import write_private
from node.base.codec import decode
from node.base.types import Digest, OrgId, data_owner
from node.core.permits import Kind, Permit
from node.core.permits.lineage import Lineage
from node.edge.vault.derivations import DerivedMarks
from node.edge.vault.records import Records
from node.engine.tasks.store import TaskStore
from node.ledger.contracts import replicas, sharing, tasks
from node.ledger.contracts.contract import view


@dataclass(frozen=True, slots=True)
class Replica:
    """An encrypted version that another member holds, or was asked to."""

    data: str
    number: int
    """On the ledger."""
    root: Digest
    holder: str


@dataclass(frozen=True, slots=True)
class Attachment:
    """A data set that is among the files of a task or job, even one that has ended."""

    data: str
    permit: Permit
    is_running_task: bool
    leftovers: tuple[Path, ...]
    """The inputs of an ended task that are still stored, and that no running task needs."""


@dataclass(frozen=True, slots=True)
class Whereabouts:
    """The places that have rows of some data sets. A data set counts even if all its versions were removed."""

    named: tuple[str, ...]
    descendants: tuple[str, ...]
    """They inherit opt-outs and budgets."""
    copies: tuple[str, ...]
    """Those with a version that is identical to one of the above, such as an approved file, and their descendants."""
    sources: tuple[str, ...]
    """This member's data sets from which the named ones are derived."""
    untraced: tuple[str, ...]
    """Derived data sets whose sources are lost, so that they may have the rows too."""
    holders: Mapping[str, list[str]]
    """By data set, the members that have a key or were handed a file."""
    replicas: tuple[Replica, ...]
    attachments: tuple[Attachment, ...]

    @property
    def others(self) -> tuple[str, ...]:
        return (*self.descendants, *self.copies)

    @property
    def data_sets(self) -> tuple[str, ...]:
        return (*self.named, *self.others)


def whereabouts(folder: Folder, shown: Shown, named: Collection[str]) -> Whereabouts:
    """An unreadable vault or a forged ledger makes the answer shorter, because it must not prevent a stop."""
    ancestors = _ancestors(folder, shown.org, shown.journal.lineage)
    descendants = _descendants(ancestors, named)
    family = {*named, *descendants}
    copies = _copies(_contents(folder, shown.org), ancestors, family)
    covered = sorted(family | copies)
    sources = {source for data in named for source in ancestors.get(data, ()) if data_owner(source) == shown.org}
    return Whereabouts(
        named=tuple(named),
        descendants=tuple(sorted(descendants.difference(named))),
        copies=tuple(sorted(copies)),
        sources=tuple(sorted(sources.difference(named))),
        untraced=tuple(sorted(data for data in ancestors if not ancestors[data] and data not in covered)),
        holders=_holders(shown, covered),
        replicas=tuple(_replicas(shown, covered)),
        attachments=tuple(_attachments(TaskStore(folder.tasks), shown, covered)),
    )


def copied_to(folder: Folder, org: OrgId, lineage: Lineage, family: Collection[str]) -> set[str]:
    """The other data sets that have a version of one of these, and their descendants."""
    return _copies(_contents(folder, org), _ancestors(folder, org, lineage), set(family))


def file_holders(shown: Shown, data: str) -> set[str]:
    """The members that were handed a file of the data set outside Lepton, according to the ledger."""
    orgs = set[str]()
    with suppress(*MALFORMED):
        orgs.update(key.split("/")[3] for key, _ in view(shown.state, sharing.NAME).scan(f"share/{data}/"))
    return orgs


def _ancestors(folder: Folder, org: OrgId, lineage: Lineage) -> dict[str, set[str]]:
    ancestors = {data: {each.data for each in lineage.ancestors(data)} for data in lineage.derived()}
    # A journal from a backup lacks the newer ones.
    with suppress(OSError):
        for name, marked in DerivedMarks(folder.vault, write_private).ancestors().items():
            ancestors.setdefault(f"{org}/{name}", marked)
    return ancestors


def _descendants(ancestors: Mapping[str, set[str]], sources: Collection[str]) -> set[str]:
    return {data for data in ancestors if ancestors[data].intersection(sources)}


def _contents(folder: Folder, org: OrgId) -> dict[str, set[bytes]]:
    contents = defaultdict[str, set[bytes]](set)
    with suppress(OSError):
        for version in Records(folder.vault, org, write_private).history():
            if version.fingerprint:
                contents[f"{org}/{version.name}"].add(version.fingerprint)
    return contents


def _copies(contents: Mapping[str, set[bytes]], ancestors: Mapping[str, set[str]], family: set[str]) -> set[str]:
    """A copy's other versions may have unrelated rows, so the search goes on only from its descendants."""
    copies: set[str] = set()
    searched: set[str] = set()
    pending = family
    while pending:
        searched |= pending
        wanted = {content for data in pending for content in contents.get(data, ())}
        copies |= {data for data in contents if contents[data] & wanted}
        pending = _descendants(ancestors, copies) - searched
    return (copies | searched) - family


def _holders(shown: Shown, data_sets: Collection[str]) -> dict[str, list[str]]:
    keys = key_holders(shown)
    holders = {}
    for data in data_sets:
        orgs = file_holders(shown, data).union(keys.get(data, ()))
        if orgs:
            holders[data] = sorted(orgs)
    return holders


def _replicas(shown: Shown, data_sets: Collection[str]) -> Iterator[Replica]:
    for data in (data for data in data_sets if data_owner(data) == shown.org):
        with suppress(*MALFORMED):
            for version in sharing.versions(view(shown.state, sharing.NAME), data):
                for holder, _ in replicas.copies(view(shown.state, replicas.NAME), data, version.number):
                    yield Replica(data, version.number, version.commitment, holder)


def _attachments(store: TaskStore, shown: Shown, data_sets: Collection[str]) -> Iterator[Attachment]:
    for permit in shown.journal.permits(Kind.TASK, Kind.PROPOSAL, stopped=True):
        sent = {copy.data for copy in shown.journal.lineage.copies(permit.name.id)}
        for data in sorted(sent.intersection(data_sets)):
            running = _running_tasks(store, shown)
            needed = {path for task in running for path in _stored_inputs(store, task)}
            leftovers = tuple(path for path in _stored_inputs(store, permit) if path not in needed)
            # The ledger may not have the stop yet.
            is_running = permit in running and shown.journal.stop(permit.name) is None
            yield Attachment(data, permit, is_running, leftovers)


def _running_tasks(store: TaskStore, shown: Shown) -> list[Permit]:
    """It includes those whose results are still being combined."""
    ids: set[Digest] = set()
    with suppress(OSError, *MALFORMED):
        ids.update(store.unfinished())
        ids.update(tasks.active(view(shown.state, tasks.NAME), shown.org))
    return [permit for permit in shown.journal.permits(Kind.TASK, stopped=True) if id_in(permit.name.subject) in ids]


def _stored_inputs(store: TaskStore, permit: Permit) -> list[Path]:
    if permit.name.kind is Kind.TASK:
        with suppress(OSError, *MALFORMED):
            return store.inputs.copies(store.inputs.digests(decode(tasks.Propose, permit.terms).inputs))
    return []
