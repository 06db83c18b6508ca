"""The composition root: creates and wires a member's components, for the daemon and for in-process tests.

Only this module names the concrete classes. The transport is passed in.
"""

import asyncio
import time
from collections import ChainMap
from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from typing import Protocol

import structlog

from node.analytics.spec.recipe import STATISTICS
from node.app.common.versions import installed_cel_version
from node.app.daemon.applicants import Applicants, JoinRequestHandler
from node.app.daemon.consent.delivery import Withdrawals
from node.app.daemon.consent.gate import ConsentGate
from node.app.daemon.consent.pending import PendingState
from node.app.daemon.consent.upkeep import ConsentUpkeep, is_stale
from node.app.daemon.data_choice import DataChooser
from node.app.daemon.fault_log import FaultLog
from node.app.daemon.handlers import Backend
from node.app.daemon.job_approval import Approvals
from node.app.daemon.job_files import JobFiles
from node.app.daemon.key_reload import Holders, Renewable, Renewal
from node.app.daemon.lent_traffic import LentTraffic
from node.app.daemon.members import LedgerMembers
from node.app.daemon.monitor import Monitor
from node.app.daemon.status import Linked, StatusReader
from node.app.daemon.studies.agent import QueryAgent
from node.app.daemon.studies.approval import StudyApprovals
from node.app.daemon.studies.calls import StudyCalls
from node.app.daemon.studies.data import StudyData
from node.app.daemon.tracking.tracker import Tracker
from node.app.daemon.transactions import Transactions
from node.app.folder.approved_data import ApprovedRows, split_key
from node.app.folder.creation import read_peer_cards
from node.app.folder.halt import read_halt
from node.app.folder.proxy import read_proxy
from node.app.folder.settings import Folder, Settings
from node.app.folder.study_records import StudyRecords
from node.app.folder.vaults import vault_of, write_private
from node.app.folder.web_users import WebUsers
from node.app.folder.withdrawals import WithdrawalFiles
from node.app.jobs.partitions import proposed_participants
from node.app.tasks.allowlist import Programs, learner_of
from node.app.tasks.engines import cluster_of, engine_of
from node.app.tasks.policy import OwnDataSets, program_rule
from node.base.crypto import verify
from node.base.ports import BulkServer, Clock, OnLink, OnMessage, Transport, Writes
from node.base.types import Card, Digest, Genesis, Height, OrgId, Statement, TrainingProgress, chain_id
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
from node.edge.transport import Router, proves
from node.edge.vault import Vault
from node.engine.capability import Capability
from node.engine.duties import Duties
from node.engine.exchange import Fetcher, Server
from node.engine.loop import Engine
from node.engine.reachability import Reachability
from node.engine.replica import Replica
from node.engine.submitter import Submitter
from node.engine.supervisor import Supervisor
from node.engine.sync import SnapshotSync, Terms
from node.engine.tasks import ReleasePolicy, TaskDependencies, TaskEngine
from node.engine.training import EgressPolicy, TrainingEngine
from node.engine.training.algorithms import ALGORITHMS
from node.engine.training.algorithms.statistics import Statistics
from node.engine.training.validation import HeldOutScores
from node.engine.transfer import TransferDependencies, TransferEngine
from node.learning.worker.device_check import DeviceCheck
from node.learning.worker.learner import ProcessLearner
from node.ledger.apply import members_at_head
from node.ledger.contracts import evidence, membership
from node.ledger.contracts.contract import touches, view
from node.ledger.contracts.evidence import Report
from node.ledger.contracts.membership import Present
from node.ledger.contracts.training import TRAINING, JobTerms
from node.ledger.contracts.training import job as training_job
from node.ledger.genesis import genesis_writes
from node.ledger.signers import key_in_force
from node.ledger.system import nonce_window
from node.operator import OperatorRefusal

log = structlog.get_logger()

SUBMIT_WAIT_S = 60.0
"""How long tasks wait for a transaction's block before checking the ledger again."""

OnViolation = Callable[[OrgId, str], None]
"""Called with (peer, reason) when a peer's stream is closed for a protocol violation."""


class RunningTransport(Transport, Linked, Renewable, Protocol):
    """A transport that can be started and closed, and reports the state of its links."""

    async def start(self) -> None:
        """Listen, and connect to the other members."""
        ...

    def recheck(self) -> None:
        """Apply changed members, certificates or addresses, also to open connections."""
        ...

    async def close(self) -> None:
        """Close all connections and wait until they are gone."""
        ...


@dataclass(frozen=True, slots=True)
class Wiring:
    """The components and callbacks that a transport needs."""

    members: LedgerMembers
    on_message: OnMessage
    on_link: OnLink
    bulk_server: BulkServer
    on_violation: OnViolation


MakeTransport = Callable[[Wiring], RunningTransport]


class MemberNode:
    """A running member. Call `open`, `run` and then `close`, which shuts the components down in reverse order."""

    engine: Engine
    exchange: Server
    """Serves peers' requests. Register new request handlers here."""
    fetcher: Fetcher
    backend: Backend
    training: TrainingEngine
    studies: StudyCalls
    transport: RunningTransport
    store: SqliteStore
    submitter: Submitter
    duties: Duties
    renewal: Renewal
    reception: JoinRequestHandler
    sync: SnapshotSync
    transfers: TransferEngine
    tasks: TaskEngine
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
        self._keys = keys
        self._genesis = genesis
        self._make_transport = make_transport
        self._settings = settings
        self._clock = clock
        self._unfit: str | None = None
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
            for capability in self.capabilities:
                group.create_task(self.supervisor.run(capability))

    async def close(self) -> None:
        """Close all components."""
        await self._stack.aclose()

    async def _open(self) -> None:
        for folder in (self._folder.models, self._folder.inputs, self._folder.approvals):
            make_private_folder(folder)
        vote_log = FileVoteLog.open(self._folder.votes, self.chain)
        self._stack.push_async_callback(vote_log.close)
        self.store = await SqliteStore.open(self._folder.ledger, self.chain, genesis_writes(self._genesis))
        self._stack.push_async_callback(self.store.close)
        self._assemble(vote_log)
        await self.renewal.keep_card()
        self.renewal.warn()
        self._log_if_not_voting()
        await self.transport.start()
        self._stack.push_async_callback(self.transport.close)

    def _assemble(self, vote_log: FileVoteLog) -> None:
        clock, entropy = self._clock, SystemEntropy()
        members = LedgerMembers(self.store.state, read_peer_cards(self._folder.root))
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
            cel_version=installed_cel_version(),
        )
        self._members, self._epoch = members, members.epoch
        self._withdrawal_files = WithdrawalFiles(self._folder)
        # Whatever uses this member's data checks its permissions in this state.
        self._pending = PendingState(self.org, self.chain, self.store.state, self._withdrawal_files)
        self._assemble_network(clock, members)
        self._assemble_consensus(clock, replica, vote_log)
        self._assemble_sync(clock)
        self._assemble_transfers(clock, members)
        self._assemble_work(clock, entropy, members)

    def _assemble_network(self, clock: Clock, members: LedgerMembers) -> None:
        self.transport = self._make_transport(
            Wiring(
                members,
                on_message=lambda peer, message: self.engine.peer_sent(peer, message),
                on_link=self._link_changed,
                bulk_server=lambda peer, request: self.exchange.serve(peer, request),
                on_violation=lambda peer, reason: self.engine.peer_broke(peer, reason),
            )
        )
        self._traffic = LentTraffic(self.org, self.store.state, clock)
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
        )
        self._transactions = Transactions(self.engine, self.submitter)
        self.duties = Duties(
            self.org,
            self.store.state,
            self.submitter.tell,
            silence=lambda: replica.silence,
            head=lambda: (replica.height, replica.state_root),
            is_behind=lambda: not replica.tips or self._is_behind(),
            connected=self.transport.connected,
        )

    def _assemble_sync(self, clock: Clock) -> None:
        snapshot_store, settings = SnapshotFiles(self._folder.snapshots), self._settings.snapshots

        def make(cancelled: Callable[[], bool]) -> Callable[[], Height | None]:
            return partial(snapshot_store.make, self.store.frozen(), cancelled)

        self.sync = SnapshotSync(
            genesis=self._genesis,
            verify=verify,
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

    def _assemble_transfers(self, clock: Clock, members: LedgerMembers) -> None:
        self.transfers = TransferEngine(
            TransferDependencies(
                org=self.org,
                chain=self.chain,
                state=self._pending,
                clock=clock,
                fetcher=self.fetcher,
                folder=self._folder.vault,
                write=write_private,
                vault=self._vault,
                data_key_of=members.data_key,
                data_private_keys=lambda: self._keys.data,
                submit=self.submitter.tell,
                log=lambda text: self._log.info("transfer", note=text),
                replica_bytes=self._settings.vault.replica_bytes,
                is_behind=self._is_behind,
            )
        )

    def _assemble_work(self, clock: Clock, entropy: SystemEntropy, members: LedgerMembers) -> None:
        key = split_key(self._folder.split_key, entropy)
        self._cluster = cluster_of(self._settings, self._folder.root)
        rows = ApprovedRows(self.org, self._folder, self._pending, clock, self._vault)
        self._gate = ConsentGate(
            self.org, self._pending, rows, Programs(self._folder), partial(is_stale, self.engine.replica)
        )
        learner = learner_of(
            self._folder,
            self._settings,
            key,
            self._cluster,
            self._participants_of,
            lambda id_: self._terms_of(id_).recipe,
            lambda id_: self._terms_of(id_).rounds,
            rows.read_as,
        )
        sealer, egress = FileSealer(*self._keys.data), EgressPolicy(**self._settings.egress.model_dump())
        self._stack.push_async_callback(rows.close)
        self._stack.push_async_callback(learner.close_all)
        records, memory_mb = StudyRecords(self._folder.approvals, sealer), self._settings.learning.memory_mb
        held_out = HeldOutScores(self.org, self.store.state, learner, rows, lambda: self.training.results)
        study_data = StudyData(self.org, self._pending, clock, rows, records, egress, memory_mb, held_out)
        self._stack.push_async_callback(study_data.close)
        statistics = partial(Statistics, self.store.state, study_data)
        self.training = TrainingEngine(
            org=self.org,
            learner=learner,
            transport=self.transport,
            state=self.store.state,
            clock=clock,
            entropy=entropy,
            submit=self.submitter.tell,
            rows=rows,
            sealer=sealer,
            fetcher=self.fetcher,
            on_work_done=self.exchange.changed,
            members=lambda: members_at_head(self.store.state).keys,
            # Commands get these paths, and may run in another working directory.
            models=self._folder.models.absolute(),
            inputs=self._folder.inputs,
            log=lambda text: self._log.info("training", note=text),
            behind=self._is_behind,
            egress=egress,
            models_kept=self._settings.models.keep,
            algorithms=ChainMap({STATISTICS: statistics}, ALGORITHMS),
            stop_of=self._gate.job_stop,
        )
        self._assemble_studies(entropy, rows, records, study_data)
        self.renewal = Renewal(
            self.org,
            self._folder.root,
            self._folder.card,
            Holders(self._keys, sealer, [self.transport]),
            self.store.state,
            submit=lambda contract, method, payload, wait_s: self.backend.submit(contract, method, payload, wait_s),
        )
        self.reception = JoinRequestHandler(Applicants(self._folder.applicants), self.store.state, self._publish_card)
        self._assemble_tasks(clock, rows)
        approvals = Approvals(
            self.org,
            self._folder,
            self.store.state,
            learner,
            rows,
            self._vault,
            entropy,
            egress,
            trains_on_dask=self._settings.learning.engine == "dask",
        )
        self._assemble_backend(clock, members, approvals, learner)

    def _assemble_studies(
        self, entropy: SystemEntropy, rows: ApprovedRows, records: StudyRecords, data: StudyData
    ) -> None:
        org, folder, state = self.org, self._folder, self.store.state
        chooser = DataChooser(org, folder, state, self._vault)
        self.studies = StudyCalls(
            org,
            state,
            self._clock,
            StudyApprovals(org, folder, state, chooser=chooser, rows=rows, records=records, data=data, entropy=entropy),
            data,
            QueryAgent(
                org,
                self._pending,
                self._clock,
                data,
                self.training.job_keys,
                self.submitter.tell,
                self._gate.why_paused,
            ),
            self.training.results,
            lambda contract, method, payload: self.backend.submit(contract, method, payload, SUBMIT_WAIT_S),
        )

    def _assemble_backend(
        self, clock: Clock, members: LedgerMembers, approvals: Approvals, learner: ProcessLearner
    ) -> None:
        job_files = JobFiles(self.org, self._folder, self.store.state, self._pending, self.fetcher)
        router = Router(read_proxy(self._folder.root, self._settings.network))
        withdrawals, upkeep = self._assemble_consent(clock, learner)
        self.capabilities = [
            withdrawals,
            upkeep,
            self.renewal,
            self.duties,
            Reachability(self.store.state, clock, self.fetcher, self.transport.connected, partial(proves, router)),
            self.sync,
            self.transfers,
            self.training,
            self.studies.agent,
            job_files,
            Tracker(self.org, self._folder, self._settings.tracking, self.store.state, clock, self.training.results),
            self.tasks,
            self.monitor,
        ]
        for capability in self.capabilities:
            served, is_guarded = capability.served(), capability in (self.transfers, self.tasks, job_files)
            self.exchange.register(self._gate.guard(served) if is_guarded else served)
        status = StatusReader(
            self.org,
            self._genesis.body.name,
            self.chain,
            self._keys,
            engine=self.engine,
            transport=self.transport,
            capabilities=self.capabilities,
            members=members.orgs,
            failures=self.supervisor.failures,
            device=lambda: learner.device,
        )
        self.backend = Backend(
            self._folder,
            status,
            org=self.org,
            engine=self.engine,
            store=self.store,
            transactions=self._transactions,
            withdrawals=withdrawals,
            approvals=approvals,
            studies=self.studies,
            job_files=job_files,
            training=self.training,
            transfers=self.transfers,
            renewal=self.renewal,
            devices=DeviceCheck(self._settings.learning.device, self._settings.learning.memory_mb),
        )

    def _assemble_consent(self, clock: Clock, learner: ProcessLearner) -> tuple[Withdrawals, ConsentUpkeep]:
        async def evict(id_: Digest) -> None:
            await learner.close(id_)
            await self.studies.data.evict(id_)

        def has_quorum() -> bool:
            members = members_at_head(self.store.state)
            return len(members.keys.keys() & {self.org, *self.transport.connected()}) >= members.quorum

        withdrawals = Withdrawals(
            self._withdrawal_files,
            self._pending,
            self._transactions,
            clock,
            has_quorum=has_quorum,
            sync_ledger=self.store.sync,
            on_change=self.training.recheck,
        )
        users = WebUsers(self._folder)
        upkeep = ConsentUpkeep(
            self._gate, self.engine.replica, users, self.submitter.tell, self.training.recheck, evict
        )
        # Before the dashboard accepts its first request.
        upkeep.void_links()
        return withdrawals, upkeep

    def _participants_of(self, id_: Digest) -> tuple[OrgId, ...]:
        job = training_job(view(self.store.state, TRAINING.name), id_)
        return () if job is None else proposed_participants(job.terms.participants, (left.org for left in job.left_out))

    def _terms_of(self, id_: Digest) -> JobTerms:
        job = training_job(view(self.store.state, TRAINING.name), id_)
        assert job is not None, "only jobs on the ledger are approved or trained"
        return job.terms

    def _assemble_tasks(self, clock: Clock, rows: ApprovedRows) -> None:
        work, limits = engine_of(self._settings, self._cluster), self._settings.tasks
        self._stack.push_async_callback(work.close)
        self.monitor = Monitor(work, self._traffic)

        async def submit(contract: str, method: str, payload: bytes) -> str:
            try:
                outcome = await self._transactions.submit(contract, method, payload, SUBMIT_WAIT_S)
            except OperatorRefusal as refused:
                return str(refused)
            return outcome.reason

        self.tasks = TaskEngine(
            TaskDependencies(
                org=self.org,
                state=self._pending,
                clock=clock,
                fetcher=self.fetcher,
                work=work,
                folder=self._folder.tasks,
                submit=submit,
                why_not_allowed=program_rule(self._folder, self.store.state),
                data=OwnDataSets(rows, self._pending),
                why_stopped=self._gate.why_not_task,
                leaving=ReleasePolicy(limits.result_bytes, limits.review),
                log=lambda text: self._log.info("tasks", note=text),
            )
        )

    def _link_changed(self, peer: OrgId, up: bool) -> None:
        self.engine.link_changed(peer, up)

    def _on_progress(self, peer: OrgId, progress: TrainingProgress) -> None:
        with self.supervisor.containing(self.training):
            self.training.on_heard(peer, progress)

    def _log_fault(self, peer: OrgId, reason: str, left_out: int) -> None:
        self._log.warning("peer fault", peer=peer, reason=reason, left_out=left_out)

    def _report_equivocation(self, first: Statement, second: Statement) -> None:
        self._log.warning("equivocation", org=first.org, kind=first.kind.name, height=first.height, round=first.round)
        self.duties.owe(evidence.NAME, "report", Report(first, second))

    def _publish_card(self, card: Card) -> None:
        """Publish the newer card of a member that cannot connect to do so itself."""
        self.duties.owe(membership.NAME, "present", Present(card, None))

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
        self.backend.committed(height)
        if touches(writes, membership.NAME):
            self._recheck()
        self._log_if_not_voting()
        for capability in self.capabilities:
            with self.supervisor.containing(capability):
                capability.on_block(height, writes)
        self.exchange.changed()

    def _recheck(self) -> None:
        if (epoch := self._members.epoch) != self._epoch:
            self._epoch = epoch
            self.transport.recheck()

    def _is_behind(self) -> bool:
        return self.engine.replica.is_behind(1)

    def _vault(self) -> Vault:
        """Open the vault with the current data keys."""
        return vault_of(self._folder, self.org, [key for key in self._keys.held if key.name is KeyName.DATA])
