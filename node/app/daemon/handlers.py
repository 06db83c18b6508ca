"""The daemon's side of the operator API: reads the ledger and submits transactions."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from dataclasses import asdict, replace
from functools import partial
from typing import Any

from node.app.consent.entries.approvals import approval_in
from node.app.consent.lifecycle.sign_off import AwaitsSecond
from node.app.consent.lifecycle.store import journal_of
from node.app.daemon.consent.reporting import ConsentReport
from node.app.daemon.decisions.gate import APPROVAL_WAIT_S, DecisionGate
from node.app.daemon.inbox.reader import Inbox
from node.app.daemon.jobs.approval import Approvals
from node.app.daemon.jobs.files import JobFiles
from node.app.daemon.key_reload import Renewal
from node.app.daemon.lease_loads import LeaseLoads
from node.app.daemon.linkages.approval import LinkageApprovals
from node.app.daemon.linkages.report import LinkageReport
from node.app.daemon.purge.purger import Purger
from node.app.daemon.queries import QUERIES, read
from node.app.daemon.queries.boosting import read_boosting
from node.app.daemon.queries.evaluations import with_evaluation
from node.app.daemon.queries.job_holdups import HoldupReader
from node.app.daemon.queries.job_queue import JobQueue
from node.app.daemon.queries.metrics import read_figures, read_unused_rounds
from node.app.daemon.queries.privacy import read_own_budgets
from node.app.daemon.queries.versions import Versions
from node.app.daemon.status import StatusReader
from node.app.daemon.studies.calls import StudyCalls
from node.app.daemon.transfers import Transfers
from node.app.folder.halt import write_halt
from node.app.folder.settings import Folder
from node.app.folder.voting import read_confirmed_ms
from node.app.jobs.endings import describe_departure, describe_ending
from node.app.jobs.options import terms_as_json
from node.app.jobs.protections import describe, privacy_as_json
from node.app.jobs.selection import why_stopped
from node.app.tasks.allowlist import Programs
from node.app.tasks.file_keys import read_task_keys
from node.app.text.keep_until import keep_until_notes
from node.base.clusters import queue_note
from node.base.codec import DecodeError, decode, encode
from node.base.findings.acceptance import accepting
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.ports import StateReader, Store
from node.base.sandbox.sandbox import sandbox_failure
from node.base.types import Card, Digest, Height, OrgId, Signature
from node.core.consensus import DateConfirmed
from node.edge.rpc import LISTED_MAX, BlockOutcome, OperatorRefusal, Outcome, data_shapes, shapes
from node.edge.rpc.calls import VOTES_WAIT_S
from node.edge.rpc.change_shapes import JobChanges
from node.edge.rpc.compute_shapes import LeaseLoad
from node.edge.rpc.inbox_shapes import InboxEntry
from node.edge.rpc.purge_shapes import Purge
from node.edge.rpc.topics import PRIVACY_BUDGETS, STUDIES, TASK_KEYS
from node.engine.loop import Engine
from node.engine.replica import EndSilence, HaltAt, TwinStopped
from node.engine.training.engine import TrainingEngine
from node.engine.training.missed_rounds import full_width_notes, missed_round_notes
from node.engine.transfer import TransferEngine
from node.learning.data.range_errors import range_acceptances
from node.learning.spec.job import JobSpec
from node.learning.worker.device_check import DeviceCheck
from node.ledger.contracts.contract import View, view
from node.ledger.contracts.training import (
    ApproveSecure,
    FalseSum,
    JobState,
    JobView,
    newest_jobs,
    training_round,
)
from node.ledger.contracts.training import job as read_job

FOLLOW_QUEUE_MAX = 4_096


class Backend:
    """Implements `OperatorBackend`."""

    def __init__(
        self,
        folder: Folder,
        status: StatusReader,
        *,
        org: OrgId,
        engine: Engine,
        store: Store,
        gate: DecisionGate,
        report: ConsentReport,
        approvals: Approvals,
        studies: StudyCalls,
        linkages: LinkageApprovals,
        linkage_report: LinkageReport,
        job_files: JobFiles,
        purger: Purger,
        training: TrainingEngine,
        transfers: TransferEngine,
        renewal: Renewal,
        lease_loads: LeaseLoads,
        queued_as: Callable[[Digest], str | None],
        devices: DeviceCheck,
    ) -> None:
        self._folder = folder
        self._org = org
        self._status = status
        self._engine = engine
        self._store = store
        self._gate = gate
        self._report = report
        self._approvals = approvals
        self.studies = studies
        self.linkages = linkages
        budgets = PRIVACY_BUDGETS.bind(partial(read_own_budgets, journal_of(folder)))
        self._queries = {**QUERIES, **budgets, **report.topics(), **studies.topics(), **linkage_report.topics()}
        self._queries |= TASK_KEYS.bind(partial(read_task_keys, folder))
        self._inbox = Inbox(org, folder, linkage_report.pending, status.read, partial(self.read, STUDIES.name, {}))
        self._job_files = job_files
        self._purger = purger
        self._training = training
        self._versions = Versions(store.chain, training.results)
        self._programs = Programs(folder)
        self._transfers = Transfers(org, folder, store.state, transfers, self.submit)
        self._renewal = renewal
        self._lease_loads = lease_loads
        self._queued_as = queued_as
        self._devices = devices
        self._followers: set[asyncio.Queue[Height]] = set()

    @property
    def state(self) -> StateReader:
        """The committed state of the ledger."""
        return self._store.state

    def committed(self, height: Height) -> None:
        """Notify followers of a new block, dropping any whose queue is full."""
        for queue in list(self._followers):
            try:
                queue.put_nowait(height)
            except asyncio.QueueFull:
                self._followers.discard(queue)

    def status(self) -> shapes.Status:
        """What `lepton status --json` prints."""
        status = self._status.read()
        if status["worked_on"] is not None:
            job = read_job(view(self._store.state, "training"), Digest(bytes.fromhex(status["worked_on"])))
            status["boosting"] = None if job is None else read_boosting(job, self._training.results)
            status["notes"] += self._queue_notes(Digest(bytes.fromhex(status["worked_on"])))
        return status

    async def inbox(self) -> list[InboxEntry]:
        """What waits for a person at this member."""
        return await self._inbox.entries()

    async def lease_loads(self) -> dict[str, LeaseLoad]:
        """What the providers report about this member's leases."""
        return await self._lease_loads.held()

    async def inbox_counts(self) -> dict[str, int]:
        """The size of the inbox, by kind."""
        return await self._inbox.counts()

    def _queue_notes(self, job: Digest) -> list[str]:
        batch_jobs = self._queued_as(job)
        return [] if batch_jobs is None else [queue_note(batch_jobs)]

    def jobs(self, job_id: bytes | None) -> list[shapes.JobSummary]:
        """List recent jobs, or return one job as a full `Job` with its training config, metrics and data notes.

        Raises `OperatorRefusal` for an unknown id.
        """
        training = view(self._store.state, "training")
        queue = JobQueue(training)
        has_quorum = self._gate.withdrawals.has_quorum
        holdups = HoldupReader(self._org, self._store.state, self._programs, has_quorum, self._status.offline)
        if job_id is None:
            # Omit recipes: any member can propose large ones, and a few hundred would exceed the reply size limit.
            return [self._job_json(job, queue, holdups) for job in _listed_jobs(training)]
        job = self._require_job(training, job_id)
        absences = missed_round_notes(training, job, self._status.unreachable())
        details: shapes.Job = {
            **self._job_json(job, queue, holdups),
            "notes": [*self._approvals.notes(job), *absences, *self._purger.notes(job.id)],
            "figures": read_figures(training, job, self._training.results),
            "parent": self._versions.parent_of(training, job),
            "stopped_because": "",
            "unused_rounds": read_unused_rounds(training, job, self._org),
            "recipe": JobSpec.of(job).as_json(),
            "privacy": privacy_as_json(job),
            "protections": {},
        }
        details["notes"] += full_width_notes(training, job)
        details["notes"] += self._training.crashes.notes(job.id)
        details["notes"] += self._queue_notes(job.id)
        if job.state is JobState.PROPOSED:
            details["notes"] += keep_until_notes(details["keep_until"])
        details["stopped_because"] = why_stopped(details)
        details["protections"] = {line.topic: line.text() for line in describe(details)}
        return [details]

    def models(self, job_id: bytes) -> list[shapes.ModelVersion]:
        """List a job's recent models, or with an empty id, the results of recent jobs. Raises `OperatorRefusal`."""
        training = view(self._store.state, "training")
        if not job_id:
            return self._versions.results_of(training, _listed_jobs(training))
        return self._versions.of_job(training, self._require_job(training, job_id))

    async def restore_model(self, job_id: bytes, number: int) -> str:
        """Download a round's model if it is missing, and return its path. Raises `OperatorRefusal`."""
        job, number, model = self._version(job_id, number)
        try:
            return str(await self._training.results.restore(job, number, model))
        except (LearnerError, OSError) as error:
            raise OperatorRefusal(str(error)) from error

    async def remove_model(self, job_id: bytes, number: int) -> str:
        """Delete a training round's model from this member's folder. Raises `OperatorRefusal`."""
        job, number, _ = self._version(job_id, number)
        return str(await self._purger.remove_model(job, number))

    async def purge(self, id_: bytes, *, dry_run: bool, confirmed: str) -> Purge:
        """Delete the files of an ended job or study, unless running work needs them. Raises `OperatorRefusal`."""
        return await self._purger.purge(Digest(id_), dry_run=dry_run, confirmed=confirmed)

    async def fetch_job_file(self, job_id: bytes, sha256: bytes) -> None:
        """Download a file that the job's proposer shares. Raises `OperatorRefusal`."""
        await self._job_files.fetch(self._require_job(view(self._store.state, "training"), job_id), Digest(sha256))

    def _version(self, job_id: bytes, number: int) -> tuple[JobView, int, Digest]:
        """The job, and the ledger's round and digest of its model with this number."""
        training = view(self._store.state, "training")
        job = self._require_job(training, job_id)
        on_ledger = number
        if job.chained:
            on_ledger = job.training_round if number == job.sums else -1
        record = training_round(training, job.id, on_ledger) if on_ledger >= 0 else None
        if record is None or record.model is None:
            raise OperatorRefusal(
                Message.of(
                    "the job has no model of training round {number}; to list them: {lepton model list} JOB",
                    number=number,
                )
            )
        return job, on_ledger, record.model

    def read(self, topic: str, arguments: dict[str, Any]) -> Any:
        """Read a topic from the ledger. Raises `OperatorRefusal` for an unknown topic or wrong arguments."""
        return read(topic, self._store.state, arguments, self._queries)

    async def submit(self, contract: str, method: str, payload: bytes, wait_s: float | None) -> Outcome:
        """Sign and send a transaction; with `wait_s`, wait for its block. Raises `OperatorRefusal`.

        A call that takes consent back is in force at this member at once, and is submitted until the ledger has it.
        """
        return await self._gate.submit(contract, method, payload, wait_s)

    async def submit_many(self, calls: Sequence[tuple[str, str, bytes]]) -> list[Outcome]:
        """Sign and send transactions without waiting for a block. Raises `OperatorRefusal` if none can be signed."""
        return await self._gate.submit_many(calls)

    async def support_together(self, payloads: list[bytes]) -> list[Outcome]:
        """Vote for several motions in one block. No vote is consent, so none needs the gate."""
        return await self._gate.transactions.support_together(payloads, VOTES_WAIT_S)

    def card(self) -> bytes:
        """Return this organisation's latest card on the ledger, encoded; empty before admission."""
        card = self._renewal.card()
        return b"" if card is None else encode(card)

    async def take_keys(self, passphrase: str) -> list[str]:
        """Load new key files from the member's folder and return their names. Raises `OperatorRefusal`."""
        return await self._renewal.take_keys(passphrase)

    async def present(self, card: bytes, endorsement: bytes) -> Outcome:
        """Publish a newer card, and wait until its node key is in force. Raises `OperatorRefusal`."""
        try:
            decoded = decode(Card, card)
        except DecodeError as error:
            raise OperatorRefusal(f"cannot decode the card: {error}") from error
        return await self._renewal.present(decoded, Signature(endorsement) if endorsement else None)

    async def abandon_job(self, job: bytes) -> Outcome:
        """End a tree job that is stopping without a model. Raises `OperatorRefusal`."""
        return await self._gate.withdrawals.abandon(Digest(job), APPROVAL_WAIT_S)

    async def job_changes(self, job: bytes) -> JobChanges:
        """How a continued job differs from the one that this member approved. Raises `OperatorRefusal`."""
        return await self._approvals.changes(self._require_job(view(self._store.state, "training"), job))

    async def review_grants(self, job: bytes, data_set: str, basis: bytes) -> list[str]:
        """The warnings about approving a job with fetched rows. Raises `OperatorRefusal`."""
        shown = self._require_job(view(self._store.state, "training"), job)
        return await self._approvals.data_set_notes(shown, data_set, basis)

    async def approve(
        self,
        job_id: bytes,
        data: str,
        data_set: str,
        basis: bytes,
        accept_range: Sequence[str] = (),
        read_as: Sequence[str] = (),
        unit: str = "",
        environment: str = "",
        site_arguments: Sequence[str] = (),
    ) -> Outcome:
        """Validate the data against the job, record the selection and approve the job. Raises `OperatorRefusal`.

        The data is either `data`, a file in the member's folder, or `data_set` (`owner/name`), used under the grant
        `basis`.
        """
        job = self._require_job(view(self._store.state, "training"), job_id)
        self._approvals.require_proposed(job)
        options = (read_as, unit, environment, site_arguments)
        try:
            with accepting(range_acceptances(accept_range)), self._gate.approving(job):
                if data_set:
                    prepared = await self._approvals.with_data_set(job, data_set, basis, *options)
                else:
                    prepared = await self._approvals.with_file(job, data, *options)
        except AwaitsSecond as first:
            return first.outcome
        except OSError as error:
            raise OperatorRefusal(f"cannot approve the job: {error}") from error
        if approval_in(job, self._org) is not None:
            return Outcome(b"", True, self._engine.replica.height, True, "", "", prepared.notes)
        method, payload = "approve", encode(prepared.approve)
        try:
            if job.chained:
                await asyncio.to_thread(self._training.sums_log(job.id, 1).create)
            computes_sums = JobSpec.of(job).computes_sums
            if computes_sums:
                await asyncio.to_thread(self._training.sums_log(job.id, 0).create)
            if job.aggregation.secure or computes_sums:
                key = await asyncio.to_thread(self._training.job_keys.create, job.id)
                method, payload = "approve-secure", encode(ApproveSecure(prepared.approve, key))
        except OSError as error:
            raise OperatorRefusal(f"cannot store this member's records for the job: {error}") from error
        outcome = await self._gate.submit_approved(job.id, "training", method, payload)
        return replace(outcome, notes=prepared.notes)

    async def recover(self) -> dict[str, Any]:
        """Let a member that lost its vote log vote again, at the operator's risk. Raises `OperatorRefusal`."""
        replica = self._engine.replica
        if refusal := replica.recovery_refusal:
            raise OperatorRefusal(refusal)
        await self._engine.tell(EndSilence())
        silence = replica.silence
        if silence is None or silence.recovered_at is None:
            raise OperatorRefusal(Message.of("the chain advanced during recovery; check with: {lepton status}"))
        return {"recovered_at": silence.recovered_at, "votes_from": silence.until}

    async def reload_confirmed_date(self) -> None:
        """Apply the confirmation that a command has written to the folder."""
        await self._engine.tell(DateConfirmed(read_confirmed_ms(self._folder)))

    async def confirm_twin_stopped(self) -> None:
        """Let a member that has seen a twin resume as after a restore. Raises `OperatorRefusal`."""
        if not self._engine.replica.has_twin:
            raise OperatorRefusal("this member has seen no other daemon with its key, so there is nothing to confirm")
        await self._engine.tell(TwinStopped())
        self._folder.twin.unlink(missing_ok=True)

    async def halt(self, height: int | None) -> dict[str, Any]:
        """Halt after the block of this height; None ends the halt. Raises `OperatorRefusal`."""
        replica = self._engine.replica
        halt_at = None if height is None else Height(height)
        await self._engine.tell(HaltAt(halt_at))
        if replica.halt_at != halt_at:
            raise OperatorRefusal(
                f"this member is already at height {replica.height}, so it cannot halt at {height}; choose a height "
                "well ahead, because a running job makes several blocks a second"
            )
        await asyncio.to_thread(write_halt, self._folder.halt, halt_at)
        return self.halting()

    def halting(self) -> dict[str, Any]:
        """The height at which this member halts, if any, and whether it has halted."""
        replica = self._engine.replica
        return {"halt_at": replica.halt_at, "halted": replica.is_halted, "height": replica.height}

    async def sandbox_failure(self) -> dict[str, str] | None:
        """Test the program sandbox under this process's restrictions: None if it works, or else `reason` and `fix`."""
        failure = await asyncio.to_thread(sandbox_failure)
        return None if failure is None else asdict(failure)

    async def check_devices(self, trains: bool) -> dict[str, Any]:
        """The fields of a `DeviceReport`, under this process's restrictions."""
        return asdict(await self._devices.run(trains))

    async def fetch_data(self, data: str, basis: bytes, version: int) -> data_shapes.Arrival:
        """Start or continue to fetch a version of another member's data set. Raises `OperatorRefusal`."""
        return await self._transfers.fetch(data, basis, version)

    async def arrivals(self) -> list[data_shapes.Arrival]:
        """Other members' data sets that were fetched, are being fetched, or were stopped."""
        return await self._transfers.arrivals()

    def restore_data(self, name: str, version: int) -> AsyncGenerator[dict[str, Any]]:
        """Restore one of this member's data sets from replicas, yielding progress. Raises `OperatorRefusal`."""
        return self._transfers.restore(name, version)

    async def follow(self) -> AsyncIterator[BlockOutcome]:
        """Yield the outcome of each new block."""
        queue: asyncio.Queue[Height] = asyncio.Queue(FOLLOW_QUEUE_MAX)
        self._followers.add(queue)
        try:
            while queue in self._followers:
                height = await queue.get()
                receipts = self._store.chain.receipts(height)
                assert receipts is not None, "a committed block has receipts"
                accepted = tuple(receipt.transaction for receipt in receipts if receipt.accepted)
                yield BlockOutcome(height, accepted, len(receipts) - len(accepted))
        finally:
            self._followers.discard(queue)

    def _require_job(self, training: View, job_id: bytes) -> JobView:
        job = read_job(training, Digest(job_id)) if len(job_id) == 32 else None
        if job is None:
            raise OperatorRefusal(
                Message.of("there is no job {job_id}; to list them: {lepton job list}", job_id=job_id.hex())
            )
        if job.study is not None:
            raise OperatorRefusal(
                Message.of("{job_id} is a query, not a training job; run: {lepton study show}", job_id=job_id.hex()[:8])
            )
        return job

    def _job_json(self, job: JobView, queue: JobQueue, holdups: HoldupReader) -> shapes.JobSummary:
        current, result, path = job.current, job.result, self._training.results.result_path(job)
        summary: shapes.JobSummary = {
            "id": job.id.hex(),
            "name": job.name,
            "purpose": job.terms.purpose,
            "state": job.state.name.lower(),
            "reason": describe_ending(job.reason, job.terms.recipe),
            "stopped_here": self._report.is_stopped(job),
            "proposer": job.proposer,
            "rounds": job.terms.rounds,
            "boosting": read_boosting(job, self._training.results),
            "minimum": job.terms.minimum,
            "queued_behind": queue.ahead_of(job),
            **terms_as_json(job),
            "approved": [approval.org for approval in job.approvals],
            "rows": {approval.org: approval.rows for approval in job.approvals},
            "weights": dict(zip(job.terms.participants, job.weights, strict=False)),
            "training_round": job.shown_round,
            "phase": current.phase.name.lower() if current is not None else None,
            "cohort": list(current.cohort) if current is not None else [],
            "awaited": list(self._training.awaited(job)),
            **holdups.read(job),  # type: ignore[typeddict-item]  # neither has an optional key
            "shortfall": job.shortfall,
            "missing": list(job.waiting_for),
            "failing": list(self._training.failures.of(job)),
            "false_sums": [_false_sum_json(false_sum) for false_sum in job.false_sums],
            "contributors": list(current.candidates) if current is not None else [],
            "absent": list(job.absent),
            "left_out": {left.org: describe_departure(left.why) for left in job.left_out},
            "used": {
                approval.org: [
                    {"data": used.data, "version": used.version, "basis": used.basis.hex() if used.basis else None}
                    for used in approval.used
                ]
                for approval in job.approvals
            },
            "model": None if result is None else result.model.hex(),
            "model_round": None if result is None else job.model_number(result.training_round),
            "model_path": None if path is None else str(path),
        }
        return with_evaluation(summary, self._store.state, job, self._training.results, self._org)


def _listed_jobs(training: View) -> list[JobView]:
    # Only a forged list has a query or a malformed id, whose prefix could move to another job.
    return [job for job in newest_jobs(training, LISTED_MAX) if job.study is None and len(job.id) == 32]


def _false_sum_json(false_sum: FalseSum) -> shapes.FalseSum:
    return {
        "org": false_sum.org,
        "training_round": false_sum.training_round,
        "start": false_sum.start,
        "stop": false_sum.stop,
        "root": false_sum.root.hex(),
        "agreed": false_sum.agreed.hex(),
    }
