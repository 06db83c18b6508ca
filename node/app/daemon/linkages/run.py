"""Runs one approved linkage at one member, until its result is stored.

Each attempt has four phases:

1. Wait until the peer is online, and both quotas cover the other's list. Only then read the ids.
2. Pair: each member offers a new nonce and accepts the other's. Both discard any earlier result, and charge quotas.
3. The workers exchange their messages, with new keys.
4. Commit in two phases: the partner stores its result, then the proposer commits its own, and then the partner does.

The proposer starts no attempt after it has committed, and the partner commits only what the proposer has. So the two
never end with results of different attempts.
"""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

import structlog

from node.analytics.linkage.client import LinkageWorker
from node.analytics.linkage.errors import LinkageError, PeerError
from node.app.consent.datasets.linkage_results import LinkageResults, Matches, Result, ResultLost
from node.app.consent.entries.linkages import choices_of, ids_tested
from node.app.consent.entries.shown import id_in
from node.app.daemon.linkages.channel import Channel, Endpoint, MessageRequest, Status
from node.app.daemon.linkages.data import LinkageData
from node.app.folder.audit_trail import AuditTrail
from node.base.codec import decode
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.base.types import Digest
from node.core.permits import Output, Permit, Stop
from node.core.permits.slots import LinkageSlot
from node.edge.rpc import OperatorRefusal
from node.edge.rpc.linkage_shapes import LinkageState
from node.engine.containment import contain_errors
from node.ledger.contracts.linkages import Terms

ATTEMPTS_MAX: Final = 10
"""Bounds the work and the journal entries that a peer can cause by abandoning attempts."""
WAIT_S_MAX: Final = 900.0
"""How long an attempt waits for the peer's next step. It is long, so that a lost link alone costs no quota."""
PAUSE_S_MIN: Final = 0.02
PAUSE_S_MAX: Final = 2.0
PAUSE_FRACTION: Final = 0.1
"""Of the time waited so far, between two requests."""

log = structlog.get_logger()


class _Abandoned(Exception):
    """The peer has left this attempt."""


@dataclass(slots=True)
class _Attempt:
    nonce: bytes
    peer_nonce: bytes = b""
    id: Digest | None = None
    """Set once the quota is charged."""
    outbox: tuple[int, bytes] | None = None
    """The position and the body of the last message. The peer has the earlier ones, because it has answered them."""


class Run:
    """The caller cancels `run` when the permit no longer allows the linkage."""

    def __init__(self, permit: Permit, endpoint: Endpoint, data: LinkageData, results: LinkageResults) -> None:
        self.permit = permit
        self.state: LinkageState = "waiting"
        self.reason = ""
        """For this member's people."""
        self.progress = 0.0
        self._id = id_in(permit.name.subject)
        self._terms = decode(Terms, permit.terms)
        self._choices = choices_of(permit)
        self._is_proposer = endpoint.org == self._terms.proposer
        self._channel = Channel(endpoint, self._id, self._terms)
        self._peer = self._channel.peer
        self._data = data
        self._gate = data.gate
        self._results = results
        self._attempt: _Attempt | None = None

    def status(self) -> Status:
        """What the peer may know of the current attempt."""
        if self.state == "failed":
            return Status()
        attempt = self._attempt or _Attempt(b"")
        return Status(self._choices.ids, self._quota_left(), attempt.nonce, attempt.peer_nonce)

    def can_use(self, result: Result) -> bool:
        """Whether this run could finish with a stored result, which may be from an earlier approval."""
        return self.state != "failed" and result.source == self._choices.source

    def message(self, request: MessageRequest) -> bytes | None:
        """The body that the peer asks for, if it is the current one."""
        attempt = self._attempt
        if attempt is None or attempt.id != request.attempt or attempt.outbox is None:
            return None
        position, body = attempt.outbox
        return body if position == request.position else None

    async def run(self) -> None:
        """Returns once the linkage is done or has failed. A failure isn't retried, since it would use up the quota."""
        with contain_errors(self._on_bug):
            try:
                await self._finish(await self._committed_result())
            except PeerError as error:
                self._fail(
                    self._with_retry(Message.of("{org} broke the protocol: {error}", org=self._peer, error=error))
                )
            except ResultLost as error:
                self._fail(str(error))
            except (ExplainedError, OperatorRefusal, OSError) as error:
                self._fail(self._with_retry(str(error)))

    async def _committed_result(self) -> Result:
        for _ in range(ATTEMPTS_MAX):
            if result := await self._await_peer():
                return result
            try:
                return await self._try()
            except _Abandoned:
                log.info("linkage attempt abandoned", linkage=self._id.hex(), peer=self._peer)
            finally:
                self._attempt = None
        raise LinkageError(Message.of("{org} has left {count} attempts unfinished", org=self._peer, count=ATTEMPTS_MAX))

    async def _await_peer(self) -> Result | None:
        """Returns None once an attempt can succeed, or else the result of one that has."""
        own = await asyncio.to_thread(self._results.result, self._id)
        if own is not None and own.is_committed:
            return own
        if own is not None and self._is_proposer and not self.can_use(own):
            own = None  # The partner cannot have committed it, so another attempt can replace it.
        self._show_waiting()
        async for _ in _polls():
            peer = await self._channel.status()
            if peer is not None and (committed := await self._committed(own, peer)):
                return committed
            if peer is None or peer.ids is None:
                self._show_waiting()
            elif why := self._why_exhausted(peer):
                self._show("exhausted", why)
            else:
                break
        return None

    async def _try(self) -> Result:
        self._show("running")
        async with self._data.loaded(self._terms, self._choices.source) as (worker, summary):
            if summary.ids != self._choices.ids:
                raise LinkageError(Message.of("the data set now has another number of ids than it had at the approval"))
            attempt = self._attempt = _Attempt(self._channel.nonce())
            peer = await self._pair(attempt)
            assert peer.ids is not None, "a member that pairs has a list"
            await asyncio.to_thread(self._results.discard, self._id)
            id_ = attempt.id = await self._charge(peer, peer.ids)
            await worker.start(self._terms.purpose, is_proposer=self._is_proposer, context=id_, peer_ids=peer.ids)
            await self._exchange(worker, attempt, id_)
            learned = await worker.result()
        result = Result(id_, self._choices.source, summary.ids, peer.ids, learned.shared)
        matches = await asyncio.to_thread(Matches.of, id_, learned.rows, learned.keys)
        await asyncio.to_thread(self._results.keep, self._id, result, matches)
        return await self._commit(attempt, result)

    async def _pair(self, attempt: _Attempt) -> Status:
        """Returns the peer's status once each member has accepted the other's nonce."""
        async for peer in self._statuses():
            if peer.ids is None or peer.is_committed:
                break
            if peer.nonce and peer.peer_nonce == attempt.nonce:
                attempt.peer_nonce = peer.nonce
                return peer
            if self._why_exhausted(peer):
                break
            attempt.peer_nonce = peer.nonce
        raise _Abandoned

    async def _charge(self, peer: Status, peer_ids: int) -> Digest:
        """Record the attempt in the audit trail and the journal, before its worker gets a key. Returns its id."""
        own = self.status()
        id_ = self._channel.attempt_of(own, peer) if self._is_proposer else self._channel.attempt_of(peer, own)
        source = self._choices.source
        fields = {"data": source.data, "version": source.number, "ids": own.ids, "peer_ids": peer_ids}
        record = partial(AuditTrail(self._data.folder).require, "linkage-attempted", actor=None)
        await asyncio.to_thread(record, linkage=self._id, org=self._peer, basis=[self._id], **fields)
        use = self._gate.use(self.permit.name, self.permit.terms, Output.INPUT, [self._peer])
        slot = LinkageSlot(self._id, id_).key
        if await asyncio.to_thread(partial(self._gate.release, use, slot, queries=peer_ids)):
            raise _Abandoned
        return id_

    async def _exchange(self, worker: LinkageWorker, attempt: _Attempt, id_: Digest) -> None:
        """The proposer sends first, and the messages alternate."""
        position = 0
        received = b"" if self._is_proposer else await self._receive(attempt, id_, 0)
        while True:
            step = await worker.step(received)
            self.progress = step.progress
            if step.message is not None:
                attempt.outbox = position, step.message
            if step.is_done:
                return
            received = await self._receive(attempt, id_, position if self._is_proposer else position + 1)
            position += 1

    async def _receive(self, attempt: _Attempt, id_: Digest, position: int) -> bytes:
        body = await self._channel.message(id_, position)
        if body is not None:
            return body
        async for peer in self._statuses():
            if (body := await self._channel.message(id_, position)) is not None:
                return body
            if peer.nonce != attempt.peer_nonce:
                break
        raise _Abandoned

    async def _commit(self, attempt: _Attempt, result: Result) -> Result:
        async for peer in self._statuses():
            if committed := await self._committed(result, peer):
                return committed
            if peer.nonce != attempt.peer_nonce:
                break
        raise _Abandoned

    async def _committed(self, own: Result | None, peer: Status) -> Result | None:
        """Commit this member's result, if the peer's status allows that."""
        if own is not None and own.attempt == peer.completed and (self._is_proposer or peer.is_committed):
            committed = replace(own, is_committed=True)
            await asyncio.to_thread(self._results.keep, self._id, committed)
            return committed
        if peer.is_committed:
            raise ResultLost(
                Message.of(
                    "{org} has finished this linkage, but this member lacks its own result, as after a "
                    "restore from a backup: stop it, and propose a new one",
                    org=self._peer,
                )
            )
        return None

    async def _finish(self, result: Result) -> None:
        self._show("running")
        self.progress = 1.0
        if not self.can_use(result):
            raise ResultLost(
                Message.of("the linkage ran on other data than is approved now: stop it, and propose a new one")
            )
        if self._choices.name and not result.is_done:
            matches = await asyncio.to_thread(self._results.matches, self._id, result.attempt)
            result = replace(result, new=await self._data.store(self._id, self._terms, self._choices, matches))
        await asyncio.to_thread(self._results.keep, self._id, replace(result, is_done=True))
        finish = Stop(self.permit.name, "it is done", keeps_results=True)
        await asyncio.to_thread(self._gate.journal.append, finish)
        log.info("linkage done", linkage=self._id.hex())

    async def _statuses(self) -> AsyncIterator[Status]:
        """Yields the peer's statuses, for at most `WAIT_S_MAX`."""
        async for waited_s in _polls():
            if waited_s > WAIT_S_MAX:
                return
            if (peer := await self._channel.status()) is None:
                self.reason = Message.of("{org} does not answer", org=self._peer)
            else:
                self.reason = ""
                yield peer

    def _why_exhausted(self, peer: Status) -> str:
        """What the two quotas lack, each with its remedy; empty if they suffice."""
        reasons = []
        quota_left = self._quota_left()
        if peer.ids is not None and peer.ids > quota_left:
            needed = ids_tested(self._gate.journal.read(), self.permit) + peer.ids
            reasons.append(
                Message.of(
                    "{org} has {ids:,} ids, but your quota {allowance}. To allow an attempt, run: "
                    "{lepton linkage approve} {id} --ids-max {needed}",
                    org=self._peer,
                    ids=peer.ids,
                    allowance=_allowance("it", quota_left),
                    id=self._id.hex()[:8],
                    needed=needed,
                )
            )
        if self._choices.ids > peer.quota_left:
            reasons.append(
                Message.of(
                    "You have {ids:,} ids, but the quota of {org} {allowance}. Ask it to approve the "
                    "linkage again with a higher --ids-max.",
                    ids=self._choices.ids,
                    org=self._peer,
                    allowance=_allowance("you", peer.quota_left),
                )
            )
        return Message("\n").join(reasons)

    def _quota_left(self) -> int:
        """By the latest approval, which may have raised the quota."""
        journal = self._gate.journal.read()
        permit = journal.last(self.permit.name) or self.permit
        return max(0, (permit.quota or 0) - ids_tested(journal, permit))

    def _with_retry(self, cause: str) -> str:
        return Message.of(
            "{cause}. To try again, run: {lepton linkage approve} {id}", cause=cause, id=self._id.hex()[:8]
        )

    def _show_waiting(self) -> None:
        self._show(
            "waiting", Message.of("{org} is offline, or cannot run it now; its operator can see why", org=self._peer)
        )

    def _show(self, state: LinkageState, reason: str = "") -> None:
        self.state = state
        self.reason = reason
        self.progress = 0.0

    def _fail(self, reason: str) -> None:
        self._show("failed", reason)
        log.warning("linkage failed", linkage=self._id.hex())

    def _on_bug(self, error: Exception) -> None:
        log.error("unexpected error", part="linkage", exc_info=error)
        self._fail(self._with_retry(Message.of("an unexpected error occurred; see the daemon's log")))


def _allowance(tester: str, quota_left: int) -> str:
    if quota_left == 0:
        return Message.of("is used up")
    return Message.of("lets {tester} test only {count:,} more", tester=tester, count=quota_left)


async def _polls() -> AsyncIterator[float]:
    """Yields the seconds since the start: at once, and then after pauses that grow with them."""
    clock = asyncio.get_running_loop().time
    started_s = clock()
    while True:
        yield clock() - started_s
        pause_s = PAUSE_FRACTION * (clock() - started_s)
        await asyncio.sleep(min(max(pause_s, PAUSE_S_MIN), PAUSE_S_MAX))
