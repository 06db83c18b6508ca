"""The status of a version of a data set. Every exit, every local reader and `permit list` get it here.

See docs/internals/permits.md. Nothing here needs a key. Functions block, and raise `OSError`.
"""

import enum
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from node.app.consent.datasets.fetched import end_of, holding_grants, is_retired_by_owner
from node.app.consent.datasets.lineage import lineage_of, retiring_data_set
from node.app.consent.entries.shown import ADOPTED
from node.app.consent.lifecycle.pending import PendingState
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.withdrawals import WithdrawalFiles
from node.app.folder.commitments import FileCommitment
from node.app.folder.restores import is_restored, restore_id
from node.app.folder.selections import SelectedDataSet, Selection
from node.app.folder.settings import Folder
from node.app.folder.stored_ledger import has_blocks, stored_ledger
from node.app.folder.vaults import latest_record, records_of, write_private
from node.base.messages import Message
from node.base.types import Digest, OrgId, data_owner
from node.core.permits import Kind
from node.core.permits.lineage import Ancestor
from node.core.permits.status import USABLE, Condition, DataStatus, any_of
from node.edge.vault import VaultError, Version
from node.edge.vault.derivations import DerivedMarks
from node.edge.vault.exclusions import has_exclusions
from node.edge.vault.pauses import Pauses
from node.edge.vault.traces import Trace
from node.ledger.contracts import access, privacy, sharing
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from node.ledger.memory import MemoryState
from node.ledger.messages import refusal_message
from node.ledger.state import Readable
from node.ledger.system import later_ms


class Action(enum.Enum):
    """What is done with the rows. It decides what their sources forbid."""

    KEEP = enum.auto()
    """They stay encrypted, in a replica or a further derived data set."""
    READ = enum.auto()
    """This member's people read them on the server. Budgets don't bind them."""
    INSPECT = enum.auto()
    """Like `READ`, but they see only summaries: a draft, a check or a model's metrics."""
    ANALYZE = enum.auto()
    """A job or study."""
    SHARE = enum.auto()
    """A fetch, task or linkage."""


_LOCAL: Final = (Action.READ, Action.INSPECT)
_OPERATIONS: Final = {
    Action.KEEP: access.ROW_OPERATIONS,
    Action.READ: (Operation.DOWNLOAD,),
    Action.INSPECT: access.ROW_OPERATIONS,
    Action.ANALYZE: (Operation.TRAIN,),
    Action.SHARE: (Operation.DOWNLOAD,),
}
"""An action on another member's rows needs a grant for one of these."""

_RESTORED: Final = Message.of(
    "this member was restored from a backup or lost its vote log, so it may not know of opt-outs and ended grants. "
    "Start the daemon, and wait until it has seen a new block. If the network is gone for good, you can still read a "
    "data set that has only your own rows, after: {lepton data resume} NAME"
)

_Contents = dict[bytes, list[Version | Trace]]
"""Stored and removed versions, by the keyed hash of their plaintext."""


@dataclass(frozen=True, slots=True)
class Statuses:
    """Each answer reflects the member's folder at that moment. Data sets are named `owner/name`.

    The daemon calls it on its event loop, like every reader of its ledger.
    """

    folder: Folder
    org: OrgId
    state: Readable
    now_ms: Callable[[], int] = field(default=lambda: time.time_ns() // 1_000_000)
    _records: dict[tuple[str, Digest], tuple[Path, Version]] = field(default_factory=dict, init=False)
    """The vault's record of each version that was found. The gate asks before every chunk."""
    _searched: dict[str, set[str]] = field(default_factory=dict, init=False)
    """The files of each data set when all its records were last read, so that a deleted version costs no search."""
    _contents: dict[frozenset[tuple[str, str]], _Contents] = field(default_factory=dict, init=False)
    """The last answer of `contents`, by the files that the restricted data sets had then."""

    def of_version(self, data: str, root: Digest | None, action: Action, purpose: str | None = None) -> DataStatus:
        """Without a fingerprint, it is the status that all versions have in common."""
        status = self._of_version_alone(data, root, action, purpose)
        if not status.is_usable:
            return status
        return self.of_copy(data, self._identical(data, root), action, purpose, charged=(data,))

    def of_copy(
        self,
        what: str,
        originals: Sequence[Version | Trace],
        action: Action,
        purpose: str | None = None,
        *,
        charged: Collection[str] = (),
        advice: str = "",
    ) -> DataStatus:
        """That of something which has the content of these own versions: it has their pauses, budgets and sources.

        `charged` are the data sets whose budgets apply to the use. `advice` replaces the remedy for another budget.
        An opt-out needs no comparison here, because it retires the copies in the vault too.
        """
        for data in sorted(self._data_sets(originals)):
            if reason := next(self._pauses(data, ()), None):
                return DataStatus(Condition.PAUSED, f"{what} is a copy of {data}, and {reason}")
            if action in (Action.ANALYZE, Action.SHARE) and self._bypasses_budget(data, charged):
                advice = advice or f"only a private job or study can use those rows, with --dataset {data}"
                reason = f"{what} is a copy of {data}, which has a privacy budget; {advice}"
                return DataStatus(Condition.FORBIDDEN, reason)
        # A join that was stopped and then repeated can have the same content again.
        status = any_of(self._of_derived(originals, action, purpose))
        if status.is_usable:
            return status
        return DataStatus(status.condition, f"{what} is a copy of a derived data set, and {status.reason}")

    def restricted(self) -> set[str]:
        """This member's data sets that can restrict their copies: those that are paused, budgeted or derived."""
        journal = journal_of(self.folder).read()
        data_sets = {*journal.lineage.derived(), *privacy.budgeted(self.state, self.org)}
        data_sets.update(budget.data[0] for budget in journal.permits(Kind.BUDGET) if budget.limit is not None)
        if has_exclusions(self.folder.vault):
            data_sets.update(f"{self.org}/{name}" for name in Pauses(self.folder.vault, write_private).names())
        return data_sets

    def contents(self) -> _Contents:
        """The own versions. It is up to date only for the `restricted` data sets."""
        records = records_of(self.folder, self.org, self.org)
        names = [data.partition("/")[2] for data in self.restricted()]
        files = frozenset((name, file) for name in names for file in records.file_names(name))
        if not files:
            return {}
        if (contents := self._contents.get(files)) is None:
            contents = {}
            for version in records.history():
                # A version that came back from a replica may lack the hash.
                contents.setdefault(version.fingerprint or version.root, []).append(version)
            self._contents.clear()
            self._contents[files] = contents
        return contents

    def depends_on_grants(self, selection: Selection) -> bool:
        """Whether it may have another member's rows, so that its status needs the ledger."""
        if isinstance(selection, FileCommitment):
            return False
        data_sets = {selection.data, *self._data_sets(self._identical(selection.data, selection.root))}
        return data_owner(selection.data) != self.org or any(map(lineage_of(self.folder).origins, data_sets))

    def of_selection(self, selection: Selection, action: Action, purpose: str | None = None) -> DataStatus:
        """That of an approved version or file."""
        if not isinstance(selection, FileCommitment):
            return self.of_version(selection.data, selection.root, action, purpose)
        name = retiring_data_set(self.folder, selection.commitment)
        return USABLE if name is None else retired(selection.path, name)

    def of_registered(self, data: str, number: int, action: Action) -> DataStatus:
        """That of the version which has this number on the ledger."""
        version = sharing.version(view(self.state, sharing.NAME), data, number)
        return self.of_version(data, None if version is None else version.commitment, action)

    def of_latest(self, data: str, action: Action) -> DataStatus:
        """That of the latest version in the vault. Without one, it says what became of them."""
        if (stored := latest_record(self.folder, self.org, data)) is not None:
            return self.of_version(data, stored.root, action)
        return self.of_data_set(data)

    def of_data_set(self, data: str) -> DataStatus:
        """Whether any of its registered versions can be shared."""
        versions = list(sharing.versions(view(self.state, sharing.NAME), data))
        # Only a vault's versions have a description.
        roots = [version.commitment for version in reversed(versions) if version.description is not None]
        if not roots:
            return self.of_version(data, None, Action.SHARE)
        return any_of(self.of_version(data, root, Action.SHARE) for root in roots)

    def has_budget(self, data: str) -> bool:
        """The journal has this member's own budgets, whatever the ledger shows."""
        return journal_of(self.folder).read().budget(data) is not None or privacy.budget(self.state, data) is not None

    def _of_version_alone(self, data: str, root: Digest | None, action: Action, purpose: str | None) -> DataStatus:
        if root is not None and (name := retiring_data_set(self.folder, root)):
            return retired(f"that version of {data}", name)
        lineage = lineage_of(self.folder)
        ancestors = lineage.origins(data)
        # A restore may have lost the version too, and that must not end its uses for good.
        if reason := next(self._pauses(data, ancestors), None):
            return DataStatus(Condition.PAUSED, reason)
        version = None if root is None else self._stored(data, root)
        if root is not None and version is None:
            return DataStatus(
                Condition.DELETED,
                Message.of("that version of {data} is not in the vault: it was deleted or lost", data=data),
            )
        if version is not None and version.received is not None:
            return self._of_fetched(version, action)
        if version is not None and ancestors:
            own = (each for each in ancestors if each.grant is None)
            ancestors = (*own, *lineage.fetched_at(data, version.copy_of or version.root))
        if reason := next(self._ended_sources(data, ancestors), None):
            return DataStatus(Condition.ENDED, reason)
        if version is not None and not (status := self._of_fetched_sources(data, ancestors)).is_usable:
            return status
        if reason := next(self._objections(data, ancestors, action, purpose), None):
            return DataStatus(Condition.FORBIDDEN, reason)
        return USABLE

    def _identical(self, data: str, root: Digest | None) -> list[Version | Trace]:
        """The versions that have this one's content; none unless another data set has it too.

        An opt-out cannot replace a removed original, so the replacement of its copy keeps the earlier version's.
        """
        if root is None or (version := self._stored(data, root)) is None or not version.fingerprint:
            return []
        contents = self.contents()
        versions = contents.get(version.fingerprint, [])
        lineage = lineage_of(self.folder)
        while (replacement := lineage.replacement(root)) is not None:
            if any(map(lineage.origins, self._data_sets(versions) - {data})):
                break  # A derived original has this very content, and its own version decides.
            root = replacement.parent
            earlier = next((same for same in contents.values() if any(each.root == root for each in same)), [])
            # As traces, they pass on the limits of their data sets, but not their own retirement.
            traces = [Trace(each.name, each.root, each.fingerprint, each.plain_bytes, b"") for each in earlier]
            versions = [*versions, *traces]
        return versions if any(each.name != version.name for each in versions) else []

    def _data_sets(self, versions: Sequence[Version | Trace]) -> set[str]:
        return {f"{self.org}/{version.name}" for version in versions}

    def _of_derived(
        self, versions: Sequence[Version | Trace], action: Action, purpose: str | None
    ) -> Iterator[DataStatus]:
        lineage = lineage_of(self.folder)
        identical = self._data_sets(versions)
        for version in versions:
            data = f"{self.org}/{version.name}"
            sources = {ancestor.data for ancestor in lineage.origins(data)}
            # A deduplication that found nothing has the very content of its source, and does not restrict that.
            if not sources or sources & identical:
                continue
            if isinstance(version, Version):
                yield self._of_version_alone(data, version.root, action, purpose)
            elif not (status := self._of_version_alone(data, None, action, purpose)).is_usable:
                # Removing a version does not forbid its copies, but its sources still can.
                yield status
            elif not (status := self._of_fetched_sources(data, lineage.fetched_at(data, version.root))).is_usable:
                yield status

    def _bypasses_budget(self, data: str, charged: Collection[str]) -> bool:
        if data in charged or not self.has_budget(data):
            return False
        journal = journal_of(self.folder).read()
        own = journal.budget(data)
        unit = privacy.unit_of(self.state, data) if own is None else own.unit
        # A budget that only the ledger has set may be forged, so it cannot stand in for another.
        decided = [budget for budget in map(journal.budget, charged) if budget is not None and budget.terms != ADOPTED]
        # A charge in one unit is no guarantee for the persons of a copy whose budget has another.
        return not any(unit in (None, budget.unit) for budget in decided)

    def _stored(self, data: str, root: Digest) -> Version | None:
        if (data, root) in self._records:
            record, version = self._records[data, root]
            if record.exists():
                return version
        if (owner := data_owner(data)) is None:
            return None
        records = records_of(self.folder, self.org, owner)
        name = data.partition("/")[2]
        files = records.file_names(name)
        if self._searched.get(data) == files:
            return None
        versions, damages = records.look(name)
        self._records.update({(data, version.root): (records.record_path(version), version) for version in versions})
        if not damages:
            self._searched[data] = files
        return next((version for version in versions if version.root == root), None)

    def _of_fetched(self, version: Version, action: Action) -> DataStatus:
        data = version.data
        ends = {id_: self._why_ended(data, id_) for id_ in holding_grants(self.state, self.org, version)}
        if all(ends.values()):
            return DataStatus(Condition.ENDED, next(iter(ends.values())))
        if reason := self._why_retired(data, version.root):
            return DataStatus(Condition.ENDED, reason)
        if action is Action.ANALYZE:
            # An approval names its own grant, whose terms `why_not_used` checks before each round.
            action = Action.KEEP
        limits = [next(self._grant_limits(data, id_, action, None), "") for id_, end in ends.items() if not end]
        if not all(limits):
            return USABLE
        advice = Message.of(
            "With a new grant, run: {lepton data fetch} {data} --version {number} --basis ID",
            data=data,
            number=version.number,
        )
        return DataStatus(Condition.FORBIDDEN, f"the grant for {data} does not cover this: {limits[0]} " + advice)

    def _of_fetched_sources(self, data: str, ancestors: tuple[Ancestor, ...]) -> DataStatus:
        """An owner retires single versions, so these must be the ancestors of one version."""
        for ancestor in ancestors:
            if ancestor.grant is not None and (reason := self._why_retired(ancestor.data, ancestor.root)):
                return DataStatus(Condition.ENDED, f"{data} is derived from {ancestor.data}, and " + reason)
        return USABLE

    def _why_retired(self, data: str, root: Digest) -> str:
        if not is_retired_by_owner(self.folder, self.org, data, root):
            return ""
        return Message.of(
            "the owner of {data} has retired that version after an opt-out. To go on, run {lepton data fetch} {data} "
            "and rebuild its joins. To delete the retired rows, run: {lepton data remove} {data} --ended",
            data=data,
        )

    def _ended_sources(self, data: str, ancestors: tuple[Ancestor, ...]) -> Iterator[str]:
        for ancestor in ancestors:
            if ancestor.grant is not None and (reason := self._why_ended(ancestor.data, ancestor.grant)):
                yield f"{data} is derived from {ancestor.data}, and " + reason

    def _why_ended(self, data: str, grant: Digest) -> str:
        if not has_blocks(self.state):
            return ""
        if (end := end_of(self.state, grant, self._time_ms())) is None:
            return ""
        reason = refusal_message(access.NAME, *end)
        return Message.of(
            "the grant for {data} has ended: {reason} To delete its rows, run: {lepton data remove} {data} --ended",
            data=data,
            reason=reason,
        )

    def _pauses(self, data: str, ancestors: tuple[Ancestor, ...]) -> Iterator[str]:
        if not has_exclusions(self.folder.vault):
            return
        pauses = Pauses(self.folder.vault, write_private)
        for source in dict.fromkeys([data, *(ancestor.data for ancestor in ancestors)]):
            owner, _, name = source.partition("/")
            if owner == self.org and (reason := pauses.why_paused(name)):
                yield reason if source == data else f"{data} is derived from {name}, and {reason}"

    def _objections(
        self, data: str, ancestors: tuple[Ancestor, ...], action: Action, purpose: str | None
    ) -> Iterator[str]:
        owner, _, name = data.partition("/")
        if not ancestors and owner == self.org and name in DerivedMarks(self.folder.vault, write_private):
            yield (
                f"{data} is derived, but the journal has lost its sources, so their opt-outs cannot reach it. Derive "
                "it again under another name"
            )
        if action is Action.KEEP:
            return
        for ancestor in ancestors:
            origin = f"{data} is derived from {ancestor.data}"
            if action not in _LOCAL and self.has_budget(ancestor.data):
                yield f"{origin}, which has a privacy budget that it would bypass"
            if ancestor.grant is None:
                continue
            if action is Action.SHARE:
                yield f"{origin}, which is another member's, so it cannot be shared or used by tasks"
            for limit in self._grant_limits(ancestor.data, ancestor.grant, action, purpose):
                yield f"{origin}, whose grant does not cover this: {limit}"

    def _grant_limits(self, data: str, id_: Digest, action: Action, purpose: str | None) -> Iterator[str]:
        if not has_blocks(self.state):
            yield "This member's ledger has not caught up."
            return
        reasons = [
            access.why_not_usable(self.state, id_, self.org, data, operation, time_ms=self._time_ms())
            for operation in _OPERATIONS[action]
        ]
        if all(reasons):
            for reason in filter(None, reasons):
                yield refusal_message("training", "not-usable", reason)
        grant = access.basis(self.state, id_)
        if grant is not None and purpose is not None and grant.purpose not in ("", purpose):
            yield f"It is for the purpose {grant.purpose}."

    def _time_ms(self) -> int:
        return later_ms(self.state, self.now_ms())


def retired(what: str, name: str) -> DataStatus:
    """The status of something that the exclusions of a data set rule out."""
    return DataStatus(
        Condition.RETIRED,
        Message.of("{what} is no longer used, because persons were excluded from {name}", what=what, name=name),
    )


def local_status(folder: Folder, org: OrgId, selection: Selection, action: Action = Action.READ) -> DataStatus:
    """For a command on the server."""
    if is_restored(folder) and not _is_resumed(folder, org, selection):
        return DataStatus(Condition.PAUSED, _RESTORED)
    without_ledger = Statuses(folder, org, MemoryState())
    if not without_ledger.depends_on_grants(selection):
        # A member must get at its own data even if its ledger is damaged.
        return without_ledger.of_selection(selection, action)
    with stored_ledger(folder) as state:
        # This member's own cancellation counts before the ledger has it.
        pending = PendingState(org, Digest(bytes(32)), state, WithdrawalFiles(folder))
        return Statuses(folder, org, pending).of_selection(selection, action)


def version_status(folder: Folder, org: OrgId, version: Version, action: Action) -> DataStatus:
    """Like `local_status`, for a version in the vault."""
    return local_status(folder, org, SelectedDataSet(version.data, version.number, version.root), action)


def require_readable(folder: Folder, org: OrgId, version: Version, *, shows_rows: bool = True) -> None:
    """Raise `VaultError` unless a command on the server may read this version's rows."""
    status = version_status(folder, org, version, Action.READ if shows_rows else Action.INSPECT)
    if not status.is_usable:
        raise VaultError(f"cannot read version {version.number} of {version.name}: " + status.reason)


def _is_resumed(folder: Folder, org: OrgId, selection: Selection) -> bool:
    """A person can vouch for this member's opt-outs, but not for another member's grant."""
    if isinstance(selection, FileCommitment):
        return False
    owner, _, name = selection.data.partition("/")
    if owner != org or any(ancestor.grant for ancestor in lineage_of(folder).origins(selection.data)):
        return False
    return Pauses(folder.vault, write_private).is_settled(name, restore_id(folder))
