"""Stores the operator's withdrawals, and submits each until the ledger has answered it."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Final

import structlog

from node.app.consent.exits.recorder import Recorder
from node.app.consent.lifecycle.pending import PendingState
from node.app.consent.lifecycle.withdrawals import Withdrawal, WithdrawalFiles
from node.app.daemon.transactions import Transactions
from node.app.folder.live import copy_notice
from node.base.codec import encode
from node.base.messages import Message
from node.base.ports import Clock
from node.base.types import Digest
from node.edge.rpc import PENDING, OperatorRefusal, Outcome
from node.engine.capability import Capability
from node.engine.loop import SubmissionRefused
from node.engine.submitter import VALID_MS
from node.ledger.contracts import training
from node.ledger.contracts.contract import view

POLL_S: Final = 1.0
RETRY_S: Final = 5.0
QUORUM_WAIT_S: Final = 5.0
"""How long a command waits for a block although too few members are connected to make one."""

log = structlog.get_logger()


@dataclass(slots=True)
class _Delivery:
    transaction: bytes = b""
    """The latest attempt."""
    outcome: Outcome | None = None
    done: asyncio.Event = field(default_factory=asyncio.Event)
    is_running: bool = False


class Withdrawals(Capability):
    """Reconciles `DIR/withdrawals/` with the ledger."""

    def __init__(
        self,
        files: WithdrawalFiles,
        pending: PendingState,
        recorder: Recorder,
        transactions: Transactions,
        clock: Clock,
        *,
        has_quorum: Callable[[], bool],
        sync_ledger: Callable[[], Awaitable[None]],
        on_change: Callable[[], None],
    ) -> None:
        self._files = files
        self._pending = pending
        self._recorder = recorder
        self._transactions = transactions
        self._clock = clock
        self.has_quorum = has_quorum
        self._sync_ledger = sync_ledger
        self._on_change = on_change
        self._deliveries: dict[Withdrawal, _Delivery] = {}
        self._wake = asyncio.Event()
        self._finishing = asyncio.Lock()
        self._budgets = asyncio.Lock()
        """The last budget that reaches the ledger counts, so they must arrive in the operator's order."""

    def status(self) -> Mapping[str, Any]:
        self._pending.refresh()
        stored = self._pending.stored
        return {"withdrawals": [{"what": each.withdrawal.title, "since_ms": each.time_ms} for each in stored]}

    async def submit(self, withdrawal: Withdrawal, wait_s: float | None) -> Outcome:
        """Put a withdrawal into force here, and wait for the ledger if it can answer. Raises `OperatorRefusal`."""
        send = partial(self._submit, withdrawal, wait_s)
        warnings = self._recorder.warnings(withdrawal)
        outcome = await self._transactions.auditor.submit(
            withdrawal.contract, withdrawal.method, withdrawal.payload, send
        )
        return replace(outcome, notes=(*outcome.notes, *warnings))

    async def abandon(self, job: Digest, wait_s: float) -> Outcome:
        """Make the ledger fail a tree job that is stopping. Raises `OperatorRefusal`."""
        if not self._is_stopping(job):
            raise OperatorRefusal(
                Message.of("Nothing was changed. Only the trees of a job that is stopping can be given up.")
            )
        payload = encode(training.Stop(job))
        if not self._second_stop_abandons():
            return await self._transactions.submit(training.CONTRACT, "abandon", payload, wait_s)
        # A stop is a withdrawal, which `Transactions` doesn't record in the audit trail.
        call = training.CONTRACT, "stop", payload
        return await self._transactions.auditor.submit(*call, partial(self._transactions.submit, *call, wait_s))

    def _second_stop_abandons(self) -> bool:
        return self._transactions.engine.replica.protocol < training.ABANDON_SINCE

    async def _request_finish(self, withdrawal: Withdrawal, wait_s: float | None) -> Outcome:
        """Send the stop of a tree job. It is not stored, because the job needs this member's further sums."""
        call = withdrawal.contract, withdrawal.method, withdrawal.payload
        async with self._finishing:
            if self._is_stopping(withdrawal.call.job):
                note = Message.of("The job is already stopping, so nothing was changed.")
                return Outcome(b"", True, self._transactions.engine.replica.height, True, "", "", (note,))
            id_ = self._waiting_id(withdrawal) if self._second_stop_abandons() else None
            if id_ is None:
                id_ = Digest((await self._transactions.submit(*call, None)).transaction)
        if wait_s is None:
            return Outcome(id_, False, 0, False, "", "")
        return await self._transactions.wait(id_, *call, wait_s)

    def _is_stopping(self, id_: Digest) -> bool:
        """Whether this member has stopped its own tree job. The ledger refuses the stop of any other member."""
        job = training.job(view(self._pending.committed, training.CONTRACT), id_)
        if job is None or job.proposer != self._recorder.org:
            return False
        return job.active and job.stops_after is not None

    def _waiting_id(self, withdrawal: Withdrawal) -> Digest | None:
        """This member's transaction with the same call, if one still waits for a block."""
        for transaction in self._transactions.engine.replica.waiting():
            body = transaction.body
            if body.org == self._recorder.org and Withdrawal(body.contract, body.method, body.payload) == withdrawal:
                return transaction.id
        return None

    async def _submit(self, withdrawal: Withdrawal, wait_s: float | None) -> Outcome:
        call = withdrawal.contract, withdrawal.method, withdrawal.payload
        if self._recorder.is_request_to_finish(withdrawal):
            return await self._request_finish(withdrawal, wait_s)
        ends_a_permit = self._recorder.ends_a_permit(withdrawal)
        has_effect = ends_a_permit or self._pending.has_effect(withdrawal)
        # Any verb says no to the use of rows. But a proposer that ends its job doesn't mean to leave it.
        is_meant = self._pending.is_valid(withdrawal) if withdrawal.declared.is_proposers else has_effect
        if not is_meant and self.has_quorum() and not self._deferral(withdrawal):
            # Probably a mistake, which must not stop anything. If the ledger doesn't say so, it counts after all.
            outcome = await self._transactions.submit(*call, wait_s)
            if outcome.accepted:
                self._recorder.record_accepted(withdrawal)
            if outcome.final or wait_s is None:
                return outcome
            wait_s = None
        is_in_force = ends_a_permit or (withdrawal.declared.is_budget and has_effect)
        notes = withdrawal.pending_notes(has_effect=has_effect)
        try:
            # Not in a thread: nothing may be sent between the operator's call and this write.
            self._recorder.withdraw(withdrawal)
        except OSError as error:
            raise OperatorRefusal(f"cannot store the {withdrawal.title}: {error}; stop the daemon instead") from error
        self._pending.refresh()
        self._on_change()
        delivery = self._deliveries.setdefault(withdrawal, _Delivery())
        self._wake.set()
        if notice := self._deferral(withdrawal):
            return Outcome(b"", False, 0, False, PENDING, "", (*notes, notice))
        left_s = wait_s or 0.0
        while left_s > 0 and not await _wait_for(delivery.done, min(left_s, QUORUM_WAIT_S)) and self.has_quorum():
            left_s -= QUORUM_WAIT_S
        if delivery.outcome is None:
            return Outcome(delivery.transaction, False, 0, False, PENDING, "", notes)
        if not delivery.outcome.accepted and is_in_force:
            what = "limit, but no change of its unit," if withdrawal.method == "set-person-budget" else withdrawal.title
            reason = f"{delivery.outcome.reason} The {what} is in force at this member nevertheless."
            return replace(delivery.outcome, reason=reason)
        return delivery.outcome

    async def run(self) -> None:
        self._deliveries.clear()
        async with asyncio.TaskGroup() as group:
            while True:
                self._wake.clear()
                self._pending.refresh()
                for stored in self._pending.stored:
                    delivery = self._deliveries.setdefault(stored.withdrawal, _Delivery())
                    if not delivery.is_running and not self._deferral(stored.withdrawal):
                        delivery.is_running = True
                        group.create_task(self._deliver(stored.withdrawal, delivery))
                await _wait_for(self._wake, POLL_S)

    def _deferral(self, withdrawal: Withdrawal) -> str | None:
        """A release makes the holder delete its replica, which only the live member may ask for."""
        return copy_notice(self._recorder.folder) if withdrawal.contract == "replicas" else None

    async def _deliver(self, withdrawal: Withdrawal, delivery: _Delivery) -> None:
        async with self._budgets if withdrawal.declared.is_budget else nullcontext():
            outcome = await self._include(withdrawal, delivery)
        tried, is_valid = set[Withdrawal](), self._pending.is_valid
        while calls := [call for call in self._pending.follow_ups(withdrawal) if call not in tried and is_valid(call)]:
            later = await self._include(calls[0], delivery)
            tried.add(calls[0])
            outcome = outcome if outcome.accepted else later
        if not outcome.accepted:
            log.warning("withdrawal has nothing to take back", what=withdrawal.title, reason=outcome.reason)
        # Otherwise a power loss could undo the block after the file is gone.
        await self._sync_ledger()
        self._files.remove(withdrawal)
        self._pending.refresh()
        del self._deliveries[withdrawal]
        delivery.outcome = replace(outcome, notes=withdrawal.final_notes) if outcome.accepted else outcome
        delivery.done.set()
        self._on_change()

    async def _include(self, withdrawal: Withdrawal, delivery: _Delivery) -> Outcome:
        """Submit the call again whenever it expires or is dropped, until it is in a block."""
        call, last_error = (withdrawal.contract, withdrawal.method, withdrawal.payload), ""
        while True:
            try:
                expires_ms = self._clock.now().wall_ms + VALID_MS
                id_ = delivery.transaction = Digest((await self._transactions.submit(*call, None)).transaction)
                is_waiting = True
                while is_waiting:
                    is_waiting = self._transactions.engine.replica.is_waiting(id_)
                    is_waiting &= self._clock.now().wall_ms <= expires_ms
                    if (outcome := await self._transactions.wait(id_, *call, POLL_S)).final:
                        return outcome
            except OperatorRefusal as error:
                code = error.__cause__.code if isinstance(error.__cause__, SubmissionRefused) else ""
                has_left = withdrawal.contract == "membership" and code == "not-a-member"
                if has_left or code in ("needs-upgrade", "unknown-method", "too-large"):
                    return Outcome(b"", True, self._transactions.engine.replica.height, False, code, str(error))
                if str(error) != last_error:
                    last_error = str(error)
                    log.warning("cannot submit a withdrawal yet", what=withdrawal.title, reason=last_error)
                await asyncio.sleep(RETRY_S)


async def _wait_for(event: asyncio.Event, timeout_s: float) -> bool:
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()
    return event.is_set()
