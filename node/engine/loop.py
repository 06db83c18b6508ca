"""The event loop around the replica: it takes an input, calls `Replica.step`, and performs the effects in order.

The replica (`replica.py`) makes every decision about the ledger, but does no I/O. `Engine` does the I/O. One task runs
`Engine.run`, so steps never overlap. Inputs come from peers, from this member's own calls, and from one timer, which is
set to the replica's `wake_at`. Messages of peers pass `Guard` first, which disconnects peers that misbehave.

Rules:

- Effects are performed one at a time, and a write is awaited before the next effect starts.
- `AppendVotes` syncs the exact bytes of signed messages to the vote log, a write-ahead log. It comes before the `Send`
  of those messages, because a member that forgot a vote in a crash could sign a conflicting one.
- A step's votes take one write into preallocated space and one sync. On ext4, a sync that extends the file takes
  almost twice as long. The log is not truncated at each height, which saves another sync.
- `CommitBlock` writes the block, its certificate, receipts, index and state changes in one SQLite transaction. The
  replica's next input is `BlockStored`. Only then are the callers of `final` and the capabilities notified.

Invariants:

- No vote leaves this member before it is on disk.
- The stored state is always the result of a whole block, never of a part of one.
- The vote log may drop a height's votes only after that height's block is durable.

What a failure discards:

- If a vote or a block cannot be written, `run` raises `OSError` and discards the step's remaining effects. So a vote
  that is not on disk is never sent.
- A write that hangs discards nothing, and holds up all inputs. `watchdog.py` reports it.
- A crash discards the queued inputs, the waiting callers and the replica's memory. The next run starts from the last
  stored block and the vote log.
- When a peer is banned, its queued messages are discarded.
"""

import asyncio
from collections import deque
from collections.abc import Callable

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
from node.engine.watchdog import SNAPSHOT_S_MAX, Watchdog
from node.ledger.errors import LedgerError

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
        self.watchdog = Watchdog()
        """Knows which write the engine waits for. Its owner must run it."""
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
        """The callers of `submit` that wait for the mempool's decision, by transaction."""
        self._finality: dict[Digest, list[asyncio.Future[TransactionRecord | SubmissionRefused]]] = {}
        """The callers of `final` that wait for a block, by transaction."""
        self._own: dict[Digest, str] = {}
        """The calls of this member's pending transactions, for the log."""
        self._new_base: tuple[NewBase, asyncio.Future[bool]] | None = None
        self._holders: set[str] = set()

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
        self._penalize(peer, guard.BROKE_PROTOCOL_SCORE, reason)

    def blame(self, peer: OrgId, reason: str) -> None:
        """Record that a peer sent invalid data on the bulk connection."""
        self._on_fault(peer, reason)
        self._penalize(peer, guard.FAULT_SCORE, reason)

    def conduct(self, peer: OrgId) -> guard.Conduct | None:
        """The peer's faults since the start; None if there are none."""
        return self._guard.conduct(peer)

    def link_changed(self, peer: OrgId, up: bool) -> None:
        """The transport's `OnLink`."""
        self._put(LinkChanged(peer, up))
        if up:
            cut = self._guard.linked(peer, self._clock.now().mono_ms)
            self._ban(cut)

    async def submit(self, transactions: tuple[Transaction, ...]) -> list[SubmissionRefused | None]:
        """Give signed transactions to the mempool. Returns for each the refusal, or None if it was accepted."""
        loop = asyncio.get_running_loop()
        waiters = []
        for transaction in transactions:
            waiter: asyncio.Future[SubmissionRefused | None] = loop.create_future()
            waiters.append(waiter)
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

    def hold_blocks(self, active: bool, holder: str = "snapshot") -> None:
        """Stop fetching blocks, or resume once no other holder has stopped it."""
        if active:
            self._holders.add(holder)
        else:
            self._holders.discard(holder)
        self._put(PauseBlockSync(bool(self._holders)))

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
            await self._process(Started(), now)
            self._set_alarm(now)
            while True:
                await self._run_turn()
                await asyncio.sleep(0)
        finally:
            if self._alarm is not None:
                self._alarm.cancel()

    async def _run_turn(self) -> None:
        """Process a bounded number of inputs, and stop early once there are messages for the transport to send."""
        for _ in range(INPUTS_PER_TURN):
            item = self._next_input()
            if item is None:
                self._ready.clear()
                await self._ready.wait()
                continue
            now = self._clock.now()
            sent = await self._process(item, now)
            self._set_alarm(now)
            if sent:
                return

    def _next_input(self) -> Input | None:
        # The timer goes first, so that a flood of messages cannot delay a timeout.
        if self._tick_due:
            self._tick_due = False
            return Tick()
        if self._inbox:
            return self._inbox.take()
        return None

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
        self._alarm = None
        self._alarm_at = wake_at
        if wake_at is not None:
            after_s = max(0, wake_at - now.mono_ms) / 1000
            self._alarm = asyncio.get_running_loop().call_later(after_s, self._on_alarm)

    def _on_alarm(self) -> None:
        # The timer can fire slightly early. Then nothing is due yet, and it is set again.
        self._alarm = None
        self._alarm_at = None
        self._tick_due = True
        self._ready.set()

    async def _process(self, item: Input, now: Instant) -> bool:
        """Process one input. Returns whether messages were sent, which should leave before the next input."""
        if isinstance(item, SnapshotApplied):
            if not await self._install_snapshot():
                return False
            now = self._clock.now()
        # Each `CommitBlock` adds a `BlockStored` input, paired with the block whose waiters it releases.
        inputs: deque[tuple[Input, CommitBlock | None]] = deque([(item, None)])
        sent = False
        while inputs:
            step_input, stored = inputs.popleft()
            effects = self.replica.step(step_input, now=now)
            if stored is not None:
                # This comes after the step, so that those who are notified see the replica at the new height.
                await self._notify(stored)
            for effect in effects:
                if isinstance(effect, Send):
                    self._transport.send(effect.peer, effect.message)
                    sent = True
                elif isinstance(effect, PeerFault):
                    self._blame(effect, item)
                elif isinstance(effect, CommitBlock):
                    with self.watchdog.writing():
                        await self._write(effect)
                    now = self._clock.now()  # The write may have taken long.
                    height = effect.certified.block.header.height
                    inputs.append((BlockStored(height), effect))
                elif isinstance(effect, Refused):
                    # After a snapshot, the transaction itself may be in a block that this member has never seen.
                    is_lost = effect.code in LOST and not isinstance(item, SnapshotApplied)
                    self._refuse(effect, is_lost=is_lost)
                else:
                    with self.watchdog.writing():
                        await self._perform(effect)
        if isinstance(item, SnapshotApplied):
            self._on_commit(self.replica.height, None)
        if isinstance(item, Command):
            _resolve(self._commands.popleft(), None)
        return sent

    async def _install_snapshot(self) -> bool:
        """Install the snapshot's state if it is still useful, and return whether that was done."""
        if self._new_base is None:
            return False
        base, done = self._new_base
        height = base.certified.block.header.height
        replaced = height > self.replica.height and self.replica.may_reach(height)
        try:
            if replaced:
                with self.watchdog.writing(SNAPSHOT_S_MAX):
                    await self._store.replace(base)
        except (OSError, LedgerError) as error:
            if not done.done():
                done.set_exception(error)
            return False
        _resolve(done, replaced)
        return replaced

    def _blame(self, fault: PeerFault, item: Input) -> None:
        score = guard.FAULT_SCORE
        if isinstance(item, PeerSent) and guard.kind_of(item.message) == guard.TRANSACTIONS:
            # The peer may only have relayed another member's transaction.
            score = guard.PASSED_ON_SCORE
        self._on_fault(fault.peer, fault.reason)
        self._penalize(fault.peer, score, fault.reason)

    def _penalize(self, peer: OrgId, score: float, reason: str) -> None:
        """Add to the peer's fault score, and ban it if the guard says so."""
        now_ms = self._clock.now().mono_ms
        cut = self._guard.fault(peer, score, reason, now_ms)
        self._ban(cut)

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
            case ProgressReceived(peer, progress):
                self._on_heard(peer, progress)
            case SubmissionAccepted(id_):
                for waiter in self._admission.pop(id_, []):
                    _resolve(waiter, None)

    def _refuse(self, refused: Refused, *, is_lost: bool) -> None:
        """Report a transaction that the mempool rejected at once, or dropped after admitting it."""
        refusal = SubmissionRefused(refused.code, refused.reason)
        call = self._own.pop(refused.transaction, None)
        submitters = self._admission.pop(refused.transaction, [])
        if submitters:
            for waiter in submitters:
                _resolve(waiter, refusal)
            return
        # `submit` has already returned, so the log is the only place to say why the transaction is gone.
        if call is not None:
            event = "transaction expired" if refused.code == "expired" else "transaction dropped"
            structlog.get_logger().warning(event, transaction=refused.transaction.hex(), call=call, code=refused.code)
        if is_lost:
            for included in self._finality.get(refused.transaction, ()):
                _resolve(included, refusal)

    async def _write(self, block: CommitBlock) -> None:
        await self._store.commit(block.certified, block.receipts, block.writes, durable=block.durable)
        # Until the block is durable, a power loss could take this member back to a height at which it has voted.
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


def _resolve[T](waiter: asyncio.Future[T], value: T) -> None:
    if not waiter.done():
        waiter.set_result(value)
