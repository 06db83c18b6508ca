"""Creates and runs the part of a member that keeps the ledger: storage, transport, consensus and snapshots."""

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import AsyncExitStack
from functools import partial

import structlog

from node.app.consent.datasets.attachments import Attachments
from node.app.consent.datasets.permit_status import permit_status
from node.app.consent.datasets.status import Statuses
from node.app.consent.exits.lending import LendingState
from node.app.consent.exits.recorder import Recorder
from node.app.consent.lifecycle.audit_facts import Facts
from node.app.consent.lifecycle.gate import Gate, policy_of
from node.app.consent.lifecycle.pending import PendingState
from node.app.consent.lifecycle.pinned_keys import PinnedKeys
from node.app.consent.lifecycle.seen_terms import SeenTerms
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.study_records import StudyRecords
from node.app.consent.lifecycle.withdrawals import WithdrawalFiles
from node.app.daemon.applicants import Applicants
from node.app.daemon.auditor import Auditor
from node.app.daemon.fault_log import FaultLog
from node.app.daemon.handlers import Backend
from node.app.daemon.joining.admission import Admission
from node.app.daemon.joining.download import Download
from node.app.daemon.joining.former_applicants import FormerApplicants
from node.app.daemon.joining.new_address import NewAddress
from node.app.daemon.joining.roster import RosterReport
from node.app.daemon.key_reload import Renewal
from node.app.daemon.lent_traffic import LentTraffic
from node.app.daemon.members import LedgerMembers
from node.app.daemon.transactions import Transactions
from node.app.daemon.vote_first import why_held
from node.app.daemon.wiring import MakeTransport, RunningTransport, Wiring
from node.app.folder.creation import read_peer_cards
from node.app.folder.halt import read_halt
from node.app.folder.proxy import read_proxy
from node.app.folder.settings import Folder, Settings
from node.app.folder.vaults import vault_of
from node.app.folder.voting import read_confirmed_ms, record_twin
from node.app.migrations.startup import migrate_files
from node.app.text.versions import installed_cel_version
from node.base.crypto import verify
from node.base.ports import Clock, Writes
from node.base.threads import WATCH
from node.base.types import Digest, Genesis, Height, OrgId, Statement, TrainingProgress, chain_id
from node.edge.storage import (
    FileSealer,
    FileVoteLog,
    KeyName,
    LastNonce,
    MemberKeys,
    SnapshotFiles,
    SqliteStore,
    make_private_folder,
)
from node.edge.telemetry import SystemEntropy
from node.edge.transport import Router
from node.edge.vault import Vault
from node.engine.capability import Capability
from node.engine.duties import Duties
from node.engine.exchange import Fetcher, Server
from node.engine.loop import Engine
from node.engine.replica import Replica
from node.engine.submitter import Submitter
from node.engine.supervisor import Supervisor
from node.engine.sync import CheckpointSync, SnapshotSync, Terms
from node.engine.training.sums_log import delete_sums_logs
from node.ledger.contracts import evidence, membership
from node.ledger.contracts.contract import touches
from node.ledger.contracts.evidence import Report
from node.ledger.genesis import genesis_writes
from node.ledger.signers import key_in_force, signing_right
from node.ledger.system import later_ms, nonce_window

log = structlog.get_logger()


class LedgerNode(ABC):
    """A member without its capabilities, which `MemberNode` adds."""

    engine: Engine
    exchange: Server
    """Serves peers' requests. Register new request handlers here."""
    fetcher: Fetcher
    backend: Backend
    transport: RunningTransport
    store: SqliteStore
    submitter: Submitter
    auditor: Auditor
    duties: Duties
    renewal: Renewal
    sync: SnapshotSync
    admission: Admission
    capabilities: list[Capability]
    """The components that run alongside consensus."""

    def __init__(
        self,
        folder: Folder,
        settings: Settings,
        keys: MemberKeys,
        genesis: Genesis,
        make_transport: MakeTransport,
        clock: Clock,
    ) -> None:
        self.org = settings.org_id
        self.chain = chain_id(genesis.body)
        self._folder = folder
        self.journal = journal_of(folder)
        self._keys = keys
        self._genesis = genesis
        self._make_transport = make_transport
        self._settings = settings
        self._clock = clock
        self._unfit: str | None = None
        self._has_voted = asyncio.Event()
        self._links: dict[OrgId, tuple[object, ...]] | None = None
        """None until the transport has started."""
        self._log = log.bind(org=self.org)
        self._stack = AsyncExitStack()
        self.supervisor = Supervisor(lambda part, error: self._log.error("unexpected error", part=part, exc_info=error))

    async def open(self) -> None:
        """Open the files, create the components and start the transport. Closes everything on failure."""
        try:
            await self._open()
        except BaseException:
            await self._stack.aclose()
            raise

    async def run(self) -> None:
        """Run all components until cancelled. Raises `OSError` if the disk fails."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self.engine.run())
            group.create_task(self.engine.watchdog.run())
            for capability in self.capabilities:
                group.create_task(self._run_capability(capability))

    async def _run_capability(self, capability: Capability) -> None:
        if capability.is_joint_work:
            await self._has_voted.wait()
        if capability.is_watched:
            WATCH.set(partial(self.engine.watchdog.calling, type(capability).__name__))
        await self.supervisor.run(capability)

    async def close(self) -> None:
        """Close all components."""
        await self._stack.aclose()

    async def _open(self) -> None:
        for folder in (self._folder.models, self._folder.inputs, self._folder.approvals):
            make_private_folder(folder)
        vote_log = FileVoteLog.open(self._folder.votes, self.chain)
        self._stack.push_async_callback(vote_log.close)
        if vote_log.silence is None:
            # No backup has the vote log. This must happen before a new one is created.
            delete_sums_logs(self._folder.inputs)
        self.store = await SqliteStore.open(self._folder.ledger, self.chain, genesis_writes(self._genesis))
        self._stack.push_async_callback(self.store.close)
        # An upgraded folder imports its consent here, before the transport brings any block.
        self.journal.create()
        migrate_files(self._folder, self.org, self.store.state, self._keys.data)
        self._assemble(vote_log)
        if why := why_held(self.store.state):
            self._log.warning("joint work is held back", reason=why)
        else:
            self._has_voted.set()
        await self.renewal.keep_card()
        self.renewal.warn()
        self._log_if_not_voting()
        self._links = self._allowed_links()
        await self.transport.start()
        self._stack.push_async_callback(self.transport.close)

    def _vault(self) -> Vault:
        """Open the vault with the current data keys."""
        return vault_of(self._folder, self.org, [key for key in self._keys.held if key.name is KeyName.DATA])

    def _assemble(self, vote_log: FileVoteLog) -> None:
        clock, entropy = self._clock, SystemEntropy()
        self._pinned = PinnedKeys(self.org, self._keys, self.journal, self.store, clock)
        # The oldest data key, so that the digests of releases outlast a rotation.
        secret = self._keys.data[-1]
        self._pending = PendingState(self.org, self.chain, self.store.state, WithdrawalFiles(self._folder))
        self._statuses = Statuses(self._folder, self.org, self._pending, lambda: clock.now().wall_ms)
        self._attachments = Attachments(self._statuses, self._vault)
        status_of = partial(permit_status, self._statuses)
        policy = policy_of(self._settings)
        self.gate = Gate(self.org, self.journal, policy, clock, self._pinned.shown_key, secret, status_of)
        self._lending = LendingState(self.org, self._pending, self.journal, clock)
        self._seen = SeenTerms(self._folder, self.store.state)
        self._recorder = Recorder(
            self.org, self._folder, self._pending, self.gate, self._attachments, clock, self._seen
        )
        members = LedgerMembers(self.store.state, read_peer_cards(self._folder.root), self._pinned)
        replica = Replica(
            org=self.org,
            genesis=self._genesis,
            keyring=self._keys,
            verify=verify,
            state=self.store.state,
            chain=self.store.chain,
            vote_log=vote_log.entries(),
            silence=vote_log.silence,
            nonce=Digest(entropy.bytes(32)),
            halt_at=read_halt(self._folder.halt),
            confirmed_ms=read_confirmed_ms(self._folder),
            has_twin=self._folder.twin.exists(),
            cel_version=installed_cel_version(),
            is_excluded=lambda header: self._checkpoint_sync.excludes(header),
        )
        self._members = members
        self._assemble_network(clock, members)
        self._assemble_consensus(clock, replica, vote_log)
        self._assemble_joining(members)
        self._assemble_sync(clock)
        self._assemble_capabilities(clock, entropy, members)

    @abstractmethod
    def _assemble_capabilities(self, clock: Clock, entropy: SystemEntropy, members: LedgerMembers) -> None:
        """Set `capabilities`, `backend` and `renewal`."""

    @abstractmethod
    def _on_progress(self, peer: OrgId, progress: TrainingProgress) -> None:
        """Handle a peer's report of its training progress."""

    def _assemble_network(self, clock: Clock, members: LedgerMembers) -> None:
        self._router = Router(read_proxy(self._folder.root, self._settings.network))
        self.transport = self._make_transport(
            Wiring(
                members,
                on_message=lambda peer, message: self._download.receive(self.engine.peer_sent, peer, message),
                on_link=self._link_changed,
                bulk_server=lambda peer, request: self._download.serve(self.exchange.serve, peer, request),
                on_violation=lambda peer, reason: self.engine.peer_broke(peer, reason),
            )
        )
        self._traffic = LentTraffic(self.org, self._lending, clock)
        self.exchange = Server(self.org, self.transport, members.data_key, self._traffic.shaper)
        self.fetcher = Fetcher(
            self.org,
            self.transport,
            clock,
            data_private_keys=lambda: self._keys.data,
            on_fault=lambda peer, reason: self.engine.blame(peer, reason),
            shaper=self._traffic.shaper,
        )

    def _assemble_consensus(self, clock: Clock, replica: Replica, vote_log: FileVoteLog) -> None:
        self.engine = Engine(
            replica,
            self.store,
            vote_log,
            self.transport,
            clock,
            on_commit=self._on_commit,
            on_heard=self._on_progress,
            on_fault=FaultLog(self._log_fault, time.monotonic).note,
            on_cut=lambda cut: self._log.warning("peer banned", peer=cut.peer, seconds=cut.seconds, reason=cut.reason),
            on_evidence=self._report_equivocation,
        )
        last_nonce = LastNonce(self._folder.nonce)
        self._stack.callback(last_nonce.close)
        self.submitter = Submitter(
            self.org,
            self.chain,
            replica.keyring,
            clock,
            key_in_force=lambda: key_in_force(replica.state, self.org),
            highest_nonce=lambda: nonce_window(replica.state, self.org).highest,
            head_time_ms=lambda: replica.head_time_ms,
            hand_in=self.engine.submit,
            find=self.store.chain.transaction,
            is_waiting=replica.is_waiting,
            log=lambda text: self._log.warning("submitting", note=text),
            last=last_nonce.value,
            keep=last_nonce.keep,
            record=self._recorder.record,
        )
        self.auditor = Auditor(
            Facts(self.org, self._folder, self.store.state),
            lambda: StudyRecords(self._folder, FileSealer(*self._keys.data)),
            is_restored=replica.silence is None,
        )
        self._transactions = Transactions(self.engine, self.submitter, self.auditor)
        self.duties = Duties(
            self.org,
            self.store.state,
            self.submitter.tell,
            silence=lambda: replica.silence,
            head=lambda: (replica.height, replica.state_root),
            is_behind=lambda: not replica.tips or self._is_behind(),
            connected=self.transport.connected,
            is_online=lambda org: bool(replica.linked_with(org)),
        )

    def _assemble_joining(self, members: LedgerMembers) -> None:
        transport = self.transport
        self._checkpoint_sync = CheckpointSync(self.engine, self.store.chain, self.fetcher, transport.connected)
        self._download = Download(self.org, members, self._checkpoint_sync, self._recheck)
        self.admission = Admission(
            self.org, self._folder, self._keys, self._genesis.body, self.store, self._download, self._router, transport
        )
        # Only now is it known whether the ledger's cards are recent enough to be pinned.
        self._recheck()
        roster = RosterReport(self.org, self.chain, self.store, self.admission, self._is_behind)
        new_address = NewAddress(self.org, self._folder, self.engine.replica, self.submitter.tell)
        former = FormerApplicants(Applicants(self._folder.applicants), self.store)
        self._joining: tuple[Capability, ...] = (self._checkpoint_sync, self.admission, roster, new_address, former)

    def _assemble_sync(self, clock: Clock) -> None:
        snapshot_store, settings = SnapshotFiles(self._folder.snapshots), self._settings.snapshots

        def make(cancelled: Callable[[], bool]) -> Callable[[], Height | None]:
            return partial(snapshot_store.make, self.store.frozen(), cancelled)

        self.sync = SnapshotSync(
            genesis=self._genesis,
            verify=verify,
            verify_history=self._checkpoint_sync.verify_snapshot,
            engine=self.engine,
            fetcher=self.fetcher,
            snapshot_store=snapshot_store,
            make=make,
            prune=self.store.prune,
            clock=clock,
            terms=Terms(settings.every, settings.behind, settings.keep_blocks),
            log=lambda text: self._log.info("snapshot", note=text),
            on_fault=self.engine.blame,
        )

    def _link_changed(self, peer: OrgId, up: bool) -> None:
        self.engine.link_changed(peer, up)
        self._checkpoint_sync.wake()

    def _log_fault(self, peer: OrgId, reason: str, left_out: int) -> None:
        self._log.warning("peer fault", peer=peer, reason=reason, left_out=left_out)

    def _report_equivocation(self, first: Statement, second: Statement) -> None:
        self._log.warning("equivocation", org=first.org, kind=first.kind.name, height=first.height, round=first.round)
        self.duties.owe(evidence.NAME, "report", Report(first, second))

    def _log_if_not_voting(self) -> None:
        replica = self.engine.replica
        unfit = replica.why_incompatible or replica.why_silent
        if unfit is not None and unfit != self._unfit:
            # Silence after a lost vote log usually ends by itself; a wrong version of CEL needs the operator.
            emit = self._log.warning if replica.why_incompatible is None else self._log.error
            emit("not voting", reason=unfit)
        self._unfit = unfit

    def _on_commit(self, height: Height, writes: Writes | None) -> None:
        self._log.debug("block", height=height)
        if self.engine.replica.has_twin:
            record_twin(self._folder, height)
        self.backend.committed(height)
        self._download.advance(height)
        if touches(writes, membership.NAME):
            self._recheck()
        self._log_if_not_voting()
        if not self._has_voted.is_set() and why_held(self.store.state) is None:
            self._has_voted.set()
            writes = None  # The joint work has seen no earlier block.
        for capability in self.capabilities:
            if capability.is_joint_work and not self._has_voted.is_set():
                continue
            with self.supervisor.containing(capability):
                capability.on_block(height, writes)
        self.exchange.changed()

    def _recheck(self) -> None:
        self._pinned.refresh(is_recent=self._download.checkpoint is None)
        if self._links is not None and (links := self._allowed_links()) != self._links:
            self._links = links
            self.transport.recheck()

    def _allowed_links(self) -> dict[OrgId, tuple[object, ...]]:
        """Compared in place of the ledger's epoch, which a forged state could leave unchanged."""
        members = self._members
        return {
            org: (members.certificates(org), members.caller_certificates(org), members.addresses(org))
            for org in members.orgs()
        }

    def _may_submit(self) -> bool:
        """Whether the ledger accepts this member's transactions for jobs now."""
        if self.engine.watchdog.has_engine_stalled:
            return False
        replica = self.engine.replica
        now_ms = later_ms(replica.state, self._clock.now().wall_ms)
        right = signing_right(replica.state, replica.members, self.org, now_ms)
        return right is not None and right.limited is None and self._keys.signer(right.key) is not None

    def _is_behind(self) -> bool:
        return self.engine.replica.is_behind(1)
