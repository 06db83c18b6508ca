"""The event loop around the replica: it takes an input, calls `step`, and performs the effects in order.

One task runs `Engine.run`. Its inputs come from the transport, the operator's calls and a timer. Messages of peers pass
`Guard` first, which disconnects peers that misbehave. After a block is on disk, `on_commit` is called.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import TypeVar

import structlog

from node.base.ports import Clock, NewBase, Store, TransactionRecord, Transport, VoteLog, Writes
from node.base.types import (
    Digest,
    Height,
    Instant,
    LinkChanged,
    OrgId,
    PauseBlockSync,
    PeerFault,
    Statement,
    Tick,
    TrainingProgress,
    Transaction,
)
from node.core.mempool import Refused
from node.engine import guard
from node.engine.inbox import Inbox
from node.engine.replica import (
    AppendVotes,
    BlockStored,
    CommitBlock,
    Effect,
    FlushBlocks,
    Input,
    KeepSilent,
    PeerSent,
    ProgressReceived,
    Pruned,
    Replica,
    ReportEvidence,
    Send,
    SetAsideVoteLog,
    SnapshotApplied,
    Started,
    SubmissionAccepted,
    Submitted,
)
from node.engine.replica_io import Command, OwnInput
from node.ledger.errors import LedgerError

T = TypeVar("T")

INPUTS_PER_TURN = 32
"""Inputs to process before other asyncio tasks may run."""

LOST = frozenset({"old-nonce", "replay"})
"""Error codes after which a pending transaction can never be included."""

OnCommit = Callable[[Height, Writes | None], None]
"""(height, the block's changes of the state; None if anything may have changed)."""
OnHeard = Callable[[OrgId, TrainingProgress], None]
OnFault = Callable[[OrgId, str], None]
OnCut = Callable[[guard.Cut], None]
OnEvidence = Callable[[Statement, Statement], None]


class SubmissionRefused(Exception):
    """The mempool rejected a transaction or dropped it permanently. `code` is the error code."""

    def __init__(self, code: str, reason: str) -> None:
        super().__init__(reason)
        self.code = code


class Engine:
    """Connects one replica with its storage and transport."""

    def __init__(
        self,
        replica: Replica,
        store: Store,
        vote_log: VoteLog,
        transport: Transport,
        clock: Clock,
        *,
        on_commit: OnCommit,
        on_heard: OnHeard,
        on_fault: OnFault,
        on_cut: OnCut,
        on_evidence: OnEvidence,
    ) -> None:
        self.replica = replica
        self._store = store
        self._vote_log = vote_log
        self._transport = transport
        self._clock = clock
        self._on_commit = on_commit
        self._on_heard = on_heard
        self._on_fault = on_fault
        self._on_cut = on_cut
        self._guard = guard.Guard()
        self._inbox = Inbox()
        self._on_evidence = on_evidence
        self._ready = asyncio.Event()
        self._alarm: asyncio.TimerHandle | None = None
        self._alarm_at: int | None = None
        """The `wake_at` for which the alarm is set."""
        self._tick_due = False
        self._commands: deque[asyncio.Future[None]] = deque()
        self._admission: dict[Digest, list[asyncio.Future[SubmissionRefused | None]]] = {}
        self._finality: dict[Digest, list[asyncio.Future[TransactionRecord | SubmissionRefused]]] = {}
        self._own: dict[Digest, str] = {}
        """The calls of this member's pending transactions, for the log."""
        self._new_base: tuple[NewBase, asyncio.Future[bool]] | None = None

    def peer_sent(self, peer: OrgId, message: bytes) -> None:
        """The transport's `OnMessage`."""
        if not self._guard.admits(peer, message):
            verdict = self._guard.evaluate(peer, message, self._clock.now().mono_ms)
            self._ban(verdict.cut)
            if not verdict.admitted:
                return
        if self._inbox.put(peer, message):
            self._ready.set()

    def peer_broke(self, peer: OrgId, reason: str) -> None:
        """The transport closed the peer's stream because of a violation of the framing protocol."""
        now_ms = self._clock.now().mono_ms
        self._ban(self._guard.fault(peer, guard.BROKE_PROTOCOL_SCORE, reason, now_ms))

    def blame(self, peer: OrgId, reason: str) -> None:
        """Record that a peer sent invalid data on the bulk connection."""
        self._on_fault(peer, reason)
        self._ban(self._guard.fault(peer, guard.FAULT_SCORE, reason, self._clock.now().mono_ms))

    def conduct(self, peer: OrgId) -> guard.Conduct | None:
        """The peer's faults since the start; None if there are none."""
        return self._guard.conduct(peer)

    def link_changed(self, peer: OrgId, up: bool) -> None:
        """The transport's `OnLink`."""
        self._put(LinkChanged(peer, up))
        if up:
            self._ban(self._guard.linked(peer, self._clock.now().mono_ms))

    async def submit(self, transactions: tuple[Transaction, ...]) -> list[SubmissionRefused | None]:
        """Give signed transactions to the mempool. Returns for each the refusal, or None if it was accepted."""
        loop = asyncio.get_running_loop()
        waiters: list[asyncio.Future[SubmissionRefused | None]] = [loop.create_future() for _ in transactions]
        for transaction, waiter in zip(transactions, waiters, strict=True):
            self._admission.setdefault(transaction.id, []).append(waiter)
            self._own[transaction.id] = f"{transaction.body.contract}.{transaction.body.method}"
        self._put(Submitted(transactions))
        return await asyncio.gather(*waiters)

    async def tell(self, command: Command) -> None:
        """Give the replica an operator's command. Returns when it has been processed."""
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._commands.append(done)
        self._put(command)
        await done

    async def final(self, id_: Digest) -> TransactionRecord:
        """Wait until the transaction is in a block. Use a time-out, because that may never happen.

        Raises `SubmissionRefused` if it can no longer be included, because another transaction used its nonce.
        """
        record = self._store.chain.transaction(id_)
        if record is not None:
            return record
        included: asyncio.Future[TransactionRecord | SubmissionRefused] = asyncio.get_running_loop().create_future()
        waiters = self._finality.setdefault(id_, [])
        waiters.append(included)
        try:
            outcome = await included
            if isinstance(outcome, SubmissionRefused):
                raise outcome
            return outcome
        finally:
            waiters.remove(included)
            if not waiters:
                self._finality.pop(id_, None)

    def hold_blocks(self, active: bool) -> None:
        """Stop fetching blocks, or resume."""
        self._put(PauseBlockSync(active))

    def pruned(self) -> None:
        """Old blocks were deleted from the store."""
        self._put(Pruned())

    async def rebase(self, base: NewBase) -> bool:
        """Replace the chain's state by that of a snapshot. Raises what `Store.replace` raises.

        Returns False and does nothing if this member's chain has reached the snapshot's height, or must halt below it.
        """
        assert self._new_base is None, "one at a time"
        done: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        self._new_base = (base, done)
        self._put(SnapshotApplied())
        try:
            return await done
        finally:
            self._new_base = None

    async def run(self) -> None:
        """Run until cancelled. Raises `OSError` if a vote or block cannot be written. Then it was not sent either."""
        try:
            now = self._clock.now()
            await self._take(Started(), now)
            self._set_alarm(now)
            while True:
                for _ in range(INPUTS_PER_TURN):
                    if self._tick_due:
                        self._tick_due = False
                        item: Input = Tick()
                    elif self._inbox:
                        item = self._inbox.take()
                    else:
                        self._ready.clear()
                        await self._ready.wait()
                        continue
                    now = self._clock.now()
                    sent = await self._take(item, now)
                    self._set_alarm(now)
                    if sent:
                        break
                await asyncio.sleep(0)
        finally:
            if self._alarm is not None:
                self._alarm.cancel()

    def _put(self, item: OwnInput) -> None:
        self._inbox.put_own(item)
        self._ready.set()

    def _set_alarm(self, now: Instant) -> None:
        """Set the timer for the next `Tick`. Most steps do not change `wake_at`, so the old timer can stay."""
        wake_at = self.replica.wake_at
        if wake_at == self._alarm_at:
            return
        if self._alarm is not None:
            self._alarm.cancel()
        self._alarm_at, self._alarm = wake_at, None
        if wake_at is not None:
            after_s = max(0, wake_at - now.mono_ms) / 1000
            self._alarm = asyncio.get_running_loop().call_later(after_s, self._on_alarm)

    def _on_alarm(self) -> None:
        # The timer can fire slightly early. Then nothing is due yet, and it is set again.
        self._alarm = self._alarm_at = None
        self._tick_due = True
        self._ready.set()

    async def _take(self, item: Input, now: Instant) -> bool:
        """Process one input. Returns whether messages were sent, which should leave before the next input."""
        if isinstance(item, SnapshotApplied):
            if not await self._replace():
                return False
            now = self._clock.now()
        # Inputs, each with the block that it confirms, if any.
        inputs: deque[tuple[Input, CommitBlock | None]] = deque([(item, None)])
        sent = False
        while inputs:
            given, written = inputs.popleft()
            effects = self.replica.step(given, now=now)
            if written is not None:
                await self._notify(written)
            for effect in effects:
                if isinstance(effect, Send):
                    self._transport.send(effect.peer, effect.message)
                    sent = True
                elif isinstance(effect, PeerFault):
                    self._blame(effect, item)
                elif isinstance(effect, CommitBlock):
                    await self._write(effect)
                    now = self._clock.now()
                    inputs.append((BlockStored(effect.certified.block.header.height), effect))
                elif isinstance(effect, Refused):
                    # After a snapshot, the transaction itself may be in a block that this member has never seen.
                    self._refuse(effect, is_lost=effect.code in LOST and not isinstance(item, SnapshotApplied))
                else:
                    await self._perform(effect)
        if isinstance(item, SnapshotApplied):
            self._on_commit(self.replica.height, None)
        if isinstance(item, Command):
            _resolve(self._commands.popleft(), None)
        return sent

    async def _replace(self) -> bool:
        """Install the snapshot's state if it is still useful, and return whether that was done."""
        if self._new_base is None:
            return False
        base, done = self._new_base
        height = base.certified.block.header.height
        replaced = height > self.replica.height and self.replica.may_reach(height)
        try:
            if replaced:
                await self._store.replace(base)
        except (OSError, LedgerError) as error:
            if not done.done():
                done.set_exception(error)
            return False
        _resolve(done, replaced)
        return replaced

    def _blame(self, fault: PeerFault, item: Input) -> None:
        passed_on = isinstance(item, PeerSent) and guard.kind_of(item.message) == guard.TRANSACTIONS
        score = guard.PASSED_ON_SCORE if passed_on else guard.FAULT_SCORE
        self._on_fault(fault.peer, fault.reason)
        self._ban(self._guard.fault(fault.peer, score, fault.reason, self._clock.now().mono_ms))

    def _ban(self, cut: guard.Cut | None) -> None:
        if cut is not None:
            self._inbox.drop(cut.peer)
            self._on_cut(cut)
            self._transport.cut(cut.peer, cut.seconds, cut.reason)

    async def _perform(self, effect: Effect) -> None:
        match effect:
            case AppendVotes(height, entries):
                await self._vote_log.append(height, entries)
            case KeepSilent(silence):
                await self._vote_log.keep_silent(silence)
            case SetAsideVoteLog():
                await self._vote_log.put_aside()
            case ReportEvidence(first, second):
                self._on_evidence(first, second)
            case FlushBlocks():
                await self._store.sync()
            case ProgressReceived(peer, heard):
                self._on_heard(peer, heard)
            case SubmissionAccepted(id_):
                for waiter in self._admission.pop(id_, []):
                    _resolve(waiter, None)

    def _refuse(self, refused: Refused, *, is_lost: bool) -> None:
        refusal = SubmissionRefused(refused.code, refused.reason)
        submitters = self._admission.pop(refused.transaction, [])
        if (call := self._own.pop(refused.transaction, None)) is not None and not submitters:
            event = "transaction expired" if refused.code == "expired" else "transaction dropped"
            structlog.get_logger().warning(event, transaction=refused.transaction.hex(), call=call, code=refused.code)
        for waiter in submitters:
            _resolve(waiter, refusal)
        if is_lost and not submitters:
            for included in self._finality.get(refused.transaction, ()):
                _resolve(included, refusal)

    async def _write(self, block: CommitBlock) -> None:
        await self._store.commit(block.certified, block.receipts, block.writes, durable=block.durable)
        if block.durable:
            await self._vote_log.forget(block.certified.block.header.height)

    async def _notify(self, block: CommitBlock) -> None:
        """Resolve the futures that wait for the block's transactions, and call `on_commit`."""
        height = block.certified.block.header.height
        for index, receipt in enumerate(block.receipts):
            self._own.pop(receipt.transaction, None)
            for waiter in self._finality.get(receipt.transaction, ()):
                _resolve(waiter, TransactionRecord(height, index, receipt))
        # Let the notified tasks run first, and other tasks between two fetched blocks.
        await asyncio.sleep(0)
        self._on_commit(height, block.writes)


def _resolve(waiter: asyncio.Future[T], value: T) -> None:
    if not waiter.done():
        waiter.set_result(value)
