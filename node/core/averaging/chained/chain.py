"""The state machine of one member's chained sums in one round of the ledger.

A broken stream or a restart begins a new attempt, which repeats the sums from the round's base with fresh masks. The
log makes every attempt end in the same checkpoint, so it doesn't matter in which one a member stored it.
"""

from enum import Enum, auto
from typing import Final, assert_never

import numpy as np

from node.base.ports import Entropy, Signer
from node.base.types import Digest, Instant, OrgId, Tick
from node.core.averaging.chained.attempt import Attempt
from node.core.averaging.chained.errors import InvalidMessageError, RefusalError
from node.core.averaging.chained.log import Log
from node.core.averaging.chained.messages import (
    NO_SESSION,
    Body,
    Confirmation,
    Hello,
    Opening,
    Part,
    Signed,
    Total,
    Wire,
    hash_of,
)
from node.core.averaging.chained.sealed import SealedAttempt
from node.core.averaging.chained.types import (
    MEMBERS_MAX,
    SUMS_MAX,
    Advance,
    Advanced,
    Cause,
    Checkpoint,
    CheckpointWanted,
    Connected,
    Contribute,
    Contributed,
    Effect,
    Failed,
    Finished,
    Input,
    PeerFault,
    Received,
    Restarted,
    Setup,
    Store,
)
from node.core.averaging.sum.integers import Int32s

ATTEMPT_MAX: Final = (1 << 63) - 1


class _Awaiting(Enum):
    HELLOS = auto()
    WORK = auto()
    PARTS = auto()
    TOTALS = auto()
    OPENINGS = auto()
    CONFIRMATIONS = auto()


class Chain[S]:
    """Runs sums from `first` until all members have stored the same checkpoint. Not thread-safe."""

    def __init__(self, setup: Setup, first: S, log: bytes, signer: Signer, entropy: Entropy) -> None:
        """`log` is the synced result of this round's earlier `WriteLog`s. A member that lost it must not go on."""
        self._peers = sorted(setup.keys.keys() - {setup.org})
        assert setup.org in setup.keys
        assert len(setup.keys) <= MEMBERS_MAX
        assert 1 <= setup.sums_max <= SUMS_MAX
        is_unmasked_pair = len(self._peers) == 1 and not setup.secrets and setup.seal_secret is None
        assert sorted(setup.secrets) == self._peers or is_unmasked_pair, "masks are missing"
        self._setup, self._first, self._entropy = setup, first, entropy
        self._log, self._wire = Log(log), Wire(setup, signer)
        self._connected: set[OrgId] = set()
        self._confirmations: dict[OrgId, Signed] = {}
        self._checkpoint_at_ms: int | None = None
        self._checkpoint_is_wanted = self._is_working = self._is_finished = self._has_failed = False
        self._effects: list[Effect[S]] = []
        self._reset(0)

    @property
    def stored(self) -> Checkpoint | None:
        """The result that this member has stored, once the effects so far are performed."""
        return self._log.checkpoint

    @property
    def sums(self) -> int:
        """The number of sums that the current attempt has completed."""
        return self._attempt.sums

    @property
    def waiting_for(self) -> tuple[OrgId, ...]:
        """The peers that this member needs to hear from next."""
        if self._is_finished or self._has_failed or self._awaiting is _Awaiting.WORK:
            return ()
        if self._awaiting is _Awaiting.HELLOS:
            return tuple(
                peer for peer in self._peers if peer not in self._attempt.hellos or peer not in self._connected
            )
        if self._awaiting is _Awaiting.CONFIRMATIONS:
            return tuple(peer for peer in self._peers if peer not in self._confirmations)
        return tuple(self._attempt.missing)

    def step(self, event: Input[S], now: Instant) -> list[Effect[S]]:
        """Return the effects of one input. After `Failed` there are none."""
        if self._is_finished:
            if isinstance(event, Connected):
                self._confirm(event.peer)
        elif not self._has_failed:
            try:
                if self._log.is_damaged:
                    raise RefusalError(Cause.DAMAGED_LOG, "The log of this member's sums is damaged.")
                self._handle(event)
                while self._proceed(now):
                    pass
            except RefusalError as error:
                self._has_failed = True
                self._effects.append(Failed(error.cause, str(error), error.culprit))
        effects, self._effects = self._effects, []
        return effects

    def _handle(self, event: Input[S]) -> None:
        match event:
            case Connected(peer):
                self._connected.add(peer)
                if self._attempt.has_begun:
                    self._restart(f"{peer} has reconnected")
                else:
                    self._greet(peer)
            case Received(peer, message):
                try:
                    self._receive(peer, message)
                except InvalidMessageError as error:
                    self._effects.append(PeerFault(peer, str(error)))
            case Contributed() | Advanced():
                assert self._is_working
                self._is_working = False
                # A new attempt waits for the outcome of an old one's work, and discards it.
                if self._awaiting is not _Awaiting.WORK:
                    return
                if isinstance(event, Contributed):
                    self._contribute(event.words)
                else:
                    self._enter(event)
            case CheckpointWanted():
                self._checkpoint_is_wanted = True
            case Tick():
                pass
            case _:
                assert_never(event)

    # Attempts

    def _reset(self, number: int) -> None:
        hello = Hello(number, Digest(self._entropy.bytes(32)), self._log.sums)
        kind = Attempt if self._setup.seal_secret is None else SealedAttempt
        self._attempt = kind(self._setup, self._wire, hello)
        self._state = self._first
        self._awaiting = _Awaiting.HELLOS

    def _restart(self, reason: str, number: int | None = None) -> None:
        self._reset(min(self._attempt.hello.attempt + 1, ATTEMPT_MAX) if number is None else number)
        self._effects.append(Restarted(reason))
        for peer in sorted(self._connected):
            self._greet(peer)

    def _greet(self, peer: OrgId) -> None:
        # The confirmation goes first. If everyone has one, nothing is repeated.
        self._confirm(peer)
        self._effects += self._wire.send(peer, NO_SESSION, 0, self._attempt.hello)

    def _receive(self, peer: OrgId, encoded: bytes) -> None:
        message, attempt = self._wire.open(peer, encoded), self._attempt
        match body := message.signed.body:
            case Hello():
                self._receive_hello(peer, body)
            case Part() | Total() | Opening():
                if body.attempt == attempt.hello.attempt and peer in attempt.inboxes:
                    attempt.inboxes[peer].add(message, body, attempt.phases_sent)
            case Confirmation():
                self._confirmations[peer] = message.signed
            case _:
                assert_never(body)

    def _receive_hello(self, peer: OrgId, hello: Hello) -> None:
        if hello.attempt < 0 or not 0 <= hello.logged <= self._setup.sums_max:
            raise InvalidMessageError("a hello is out of range")
        if hello.attempt > self._attempt.hello.attempt:
            self._restart(f"{peer} began a new attempt", hello.attempt)
        if hello.attempt < self._attempt.hello.attempt or hello == self._attempt.hellos.get(peer):
            return
        if self._attempt.has_begun:
            self._restart(f"{peer} has restarted")
        else:
            self._attempt.greet(peer, hello)

    # Sums

    def _proceed(self, now: Instant) -> bool:
        """Take the next step that needs no further input, if there is one."""
        attempt = self._attempt
        for peer, signed in attempt.pending():
            if attempt.has_begun and signed.session != attempt.session:
                # Honest members get here too, if one of them restarts while the hellos are in flight.
                self._restart(f"{peer} has other nonces")
                return True
        self._check_forks()
        if len(self._confirmations) == len(self._peers) and (stored := self.stored) is not None:
            self._is_finished = True
            self._effects.append(Finished(stored))
            return False
        if self._is_working or self.waiting_for:
            return False
        if self._awaiting is _Awaiting.HELLOS:
            if self._checkpoint_at_ms is None:
                self._checkpoint_at_ms = now.mono_ms + self._setup.checkpoint_after_ms
            attempt.begin()
            self._begin_work(Contribute(self._state, 0))
        elif self._awaiting is _Awaiting.PARTS:
            self._effects += attempt.send_total(wants_checkpoint=self._wants_checkpoint(now))
            self._awaiting = _Awaiting.TOTALS
        elif not isinstance(attempt, SealedAttempt):
            self._begin_work(Advance(self._state, attempt.collect()))
        elif self._awaiting is _Awaiting.TOTALS:
            seal = attempt.seal()
            self._effects += [seal, *attempt.send_openings()]
            self._awaiting = _Awaiting.OPENINGS
        else:
            self._begin_work(Advance(self._state, attempt.unseal()))
        return True

    def _begin_work(self, work: Contribute[S] | Advance[S]) -> None:
        self._awaiting, self._is_working = _Awaiting.WORK, True
        self._effects.append(work)

    def _contribute(self, words: Int32s) -> None:
        assert words.ndim == 1
        assert words.size <= self._setup.words_max
        own = words.astype("<i4", casting="equiv")
        self._effects += self._log.add_sum(self.sums, self._attempt.transcript, hash_of(own.view(np.uint8).data))
        self._effects += self._attempt.send_parts(own)
        self._awaiting = _Awaiting.PARTS

    def _enter(self, advanced: Advanced[S]) -> None:
        attempt, self._state = self._attempt, advanced.state
        attempt.enter(advanced.digest)
        if not (advanced.is_final or attempt.checkpoint_is_agreed or self.sums == self._setup.sums_max):
            self._begin_work(Contribute(self._state, self.sums))
            return
        if writes := self._log.add_checkpoint(Checkpoint(self.sums, attempt.transcript, advanced.digest)):
            self._effects += [Store(self._state), *writes]
        self._awaiting = _Awaiting.CONFIRMATIONS
        for peer in self._peers:
            self._confirm(peer)

    # The checkpoint

    def _wants_checkpoint(self, now: Instant) -> bool:
        assert self._checkpoint_at_ms is not None
        # A stored checkpoint is this member's last record, so its hello keeps the attempt from ending earlier.
        return self.stored is not None or self._checkpoint_is_wanted or now.mono_ms >= self._checkpoint_at_ms

    def _confirm(self, peer: OrgId) -> None:
        if (stored := self.stored) is not None:
            attempt = self._attempt
            self._effects += self._wire.send(
                peer, attempt.session, attempt.sums, Confirmation(stored, attempt.receipts)
            )

    def _check_forks(self) -> None:
        """Raise `RefusalError` if a peer's view differs. Without a culprit, wait for all peers' receipts."""
        claims = [*self._confirmations.items(), *self._attempt.pending()]
        forks = [self._attempt.fork(peer, signed) for peer, signed in claims if self._contradicts(signed.body)]
        for fork in forks:
            if fork.culprit is not None:
                raise fork
        if forks and len(dict(claims)) == len(self._peers):
            raise forks[0]

    def _contradicts(self, body: Body) -> bool:
        if isinstance(body, Confirmation):
            return body.checkpoint.sums < self._log.sums or self.stored not in (None, body.checkpoint)
        if isinstance(body, Part) and self._awaiting is _Awaiting.PARTS:
            return body.head != self._attempt.head
        if isinstance(body, Opening) and self._awaiting is _Awaiting.OPENINGS:
            return body.head != self._attempt.head
        return isinstance(body, Part) and self._awaiting is _Awaiting.CONFIRMATIONS
