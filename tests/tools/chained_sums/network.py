"""Drives one `Chain` for each member, over ordered streams and a ledger whose rounds close unanimously."""

import hashlib
import heapq
import random
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import cache, partial
from itertools import count

from node.base.crypto import Ed25519Signer
from node.base.types import Instant, OrgId, Tick
from node.core.averaging.chained import (
    SUMS_MAX,
    Advance,
    Advanced,
    Cause,
    Chain,
    Checkpoint,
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
    Seal,
    Send,
    Setup,
    Store,
    WriteLog,
)
from tests.tools.chained_sums.algorithm import Algorithm, State
from tests.tools.chained_sums.oracles import Oracles
from tests.tools.entropy import SeededEntropy

RECONNECT_MS = 200


@cache
def signer_of(org: str) -> Ed25519Signer:
    """The member's node key."""
    return Ed25519Signer(hashlib.sha256(org.encode()).digest())


@dataclass(eq=False)
class Stream:
    """What a member has sent to one peer since it connected."""

    queue: list[bytes] = field(default_factory=list)
    free_at: int = 0


@dataclass(eq=False)
class Member:
    """An honest member's process and disk. Hostile ones override `boots`, `sends` or `performs`."""

    org: OrgId
    rows: str
    chain: Chain[State] | None = None
    training_round: int = 0
    is_up: bool = True
    logs: dict[int, bytes] = field(default_factory=lambda: defaultdict(bytes))
    seals: dict[tuple[int, int], bytes] = field(default_factory=dict)
    """The journal's releases, by round and sum."""
    stored: dict[int, State] = field(default_factory=dict)
    crashes_at: Callable[[Effect[State]], bool] = lambda effect: False
    """Whether the process dies instead of performing an effect."""
    failure: Failed | None = None
    faults: list[PeerFault] = field(default_factory=list)
    is_honest = True

    def boots(self, network: Network) -> SeededEntropy:
        """Called before a new `Chain` reads the log. Returns its source of nonces."""
        return SeededEntropy(network.rng.random())

    def sends(self, network: Network, send: Send) -> list[bytes]:
        """The messages that leave in place of this one."""
        return [send.message]

    def performs(self, network: Network, effect: Effect[State]) -> None:
        """Called before each effect."""


class Network:
    """`run` continues until the job has ended or nothing is left to happen."""

    def __init__(
        self,
        size: int,
        algorithm: Algorithm,
        *,
        seed: int = 0,
        delay_ms: int = 10,
        sums_max: int = SUMS_MAX,
        is_masked: bool = True,
        is_sealed: bool = False,
        serves_after_reporting: bool = True,
    ) -> None:
        self.algorithm, self.rng, self.delay_ms = algorithm, random.Random(seed), delay_ms
        self._sums_max, self._is_masked, self._serves_after_reporting = sums_max, is_masked, serves_after_reporting
        self.is_sealed = is_sealed
        self.orgs = [OrgId(f"m{index:02}") for index in range(size)]
        self.members = {org: Member(org, org) for org in self.orgs}
        self.oracles = Oracles(self.members, is_masked=is_masked, is_sealed=is_sealed)
        self.setups: dict[OrgId, dict[str, object]] = {}
        """Changes to the fields of members' setups."""
        self.bases = [State()]
        self.checkpoints: list[Checkpoint] = []
        self.reports: dict[OrgId, Checkpoint] = {}
        self.reached: Counter[str] = Counter()
        self.now_ms = 0
        self._streams: dict[tuple[OrgId, OrgId], Stream] = {}
        self._events: list[tuple[int, int, Callable[[], None]]] = []
        self._order = count()
        for org in self.orgs:
            self.later(partial(self._follow_ledger, org))

    @property
    def is_done(self) -> bool:
        """Whether the last round has closed."""
        return self.bases[-1].sums == self.algorithm.sums

    def setup(self, org: OrgId, training_round: int = 0) -> Setup:
        """A member's view of a round."""
        keys = {member: signer_of(member).public_key for member in self.orgs}
        peers = [peer for peer in self.orgs if peer != org and self._is_masked]
        secrets = {peer: hashlib.sha256("".join(sorted((org, peer))).encode()).digest() for peer in peers}
        base, words_max = self.bases[training_round].digest, max(self.algorithm.lengths)
        setup = Setup(org, b"chain", b"job", training_round, base, b"salt", keys, secrets, words_max, self._sums_max)
        if self.is_sealed:
            setup = replace(setup, seal_secret=hashlib.sha256(b"seal" + org.encode()).digest())
        return replace(setup, **self.setups.get(org, {}))

    def later(self, action: Callable[[], None], after_ms: int | None = None) -> None:
        """Schedule an action, by default after a random delay."""
        at = self.now_ms + (self._delay() if after_ms is None else after_ms)
        heapq.heappush(self._events, (at, next(self._order), action))

    def run(self, until_ms: int = 600_000, until: Callable[[], bool] = lambda: False) -> None:
        """Raises `Violation` if an oracle objects."""
        while self._events and self._events[0][0] <= until_ms and not (self.is_done or until()):
            self.now_ms, _, action = heapq.heappop(self._events)
            action()

    def crash(self, org: OrgId, down_ms: int | None = 500) -> None:
        """Kill a member, for ever if `down_ms` is None. Its queued messages are lost."""
        member = self.members[org]
        if member.is_up:
            member.is_up = False
            self._stop(member)
            if down_ms is not None:
                self.later(partial(self._revive, member), down_ms)

    def cut(self, sender: OrgId, recipient: OrgId) -> None:
        """Break a stream. The recipient opens another."""
        if self._streams.pop((sender, recipient), None):
            self.later(partial(self._connect, sender, recipient), RECONNECT_MS + self._delay())

    def feed(self, org: OrgId, event: Input[State], chain: Chain[State] | None = None) -> None:
        """Give a running member an input, unless that was meant for an earlier `chain`."""
        member = self.members[org]
        if (running := member.chain) is None or chain not in (None, running):
            return
        for effect in running.step(event, Instant(self.now_ms, 0)):
            member.performs(self, effect)
            if member.crashes_at(effect):
                self.reached[f"crashed before {type(effect).__name__}"] += 1
                if isinstance(effect, WriteLog):
                    torn = effect.record[: self.rng.randrange(len(effect.record))]
                    self._write(member, effect.offset, torn.ljust(self.rng.choice((0, len(effect.record))), b"\0"))
                self.crash(org, self._delay() * 10)
            if member.chain is not running:
                return
            self._perform(member, effect)

    def _perform(self, member: Member, effect: Effect[State]) -> None:
        org, chain = member.org, member.chain
        match effect:
            case Send(peer):
                self.oracles.sent(member, effect)
                for message in member.sends(self, effect):
                    self._send(org, peer, message)
            case Contribute(state):
                words = self.algorithm.words(member.rows, state)
                self.oracles.computed(member, state, words)
                self.later(partial(self.feed, org, Contributed(words), chain))
            case Advance(state, total):
                self.oracles.read(member, state, total)
                after = self.algorithm.advance(state, total)
                self.later(
                    partial(self.feed, org, Advanced(after, after.digest, after.sums == self.algorithm.sums), chain)
                )
            case WriteLog(offset, record):
                self._write(member, offset, record)
            case Seal():
                self._seal(member, effect)
            case Store(state):
                member.stored[member.training_round] = state
            case Restarted(reason):
                self.reached[f"new attempt: a peer {reason.partition(' ')[2]}"] += 1
                for peer in self.orgs:
                    if stream := self._streams.get((org, peer)):
                        # The first of them may already be on the wire.
                        stream.queue[self.rng.randint(0, len(stream.queue)) :] = []
            case Finished(checkpoint):
                self.oracles.finished(member, checkpoint)
                self.later(partial(self._report, member, checkpoint, chain))
            case PeerFault(peer):
                self.oracles.blamed(member, peer, effect.reason)
                member.faults.append(effect)
                self.cut(peer, org)
            case Failed():
                self.oracles.blamed(member, effect.culprit, effect.reason)
                member.failure = effect

    def _seal(self, member: Member, seal: Seal) -> None:
        recorded = member.seals.setdefault((member.training_round, seal.sums), seal.digest)
        if member.is_honest and recorded != seal.digest:
            self.reached["refused another seal"] += 1
            member.failure = Failed(Cause.OTHER_STATE, "another seal")
            self._stop(member)

    def _write(self, member: Member, offset: int, record: bytes) -> None:
        log = member.logs[member.training_round]
        member.logs[member.training_round] = log[:offset] + record + log[offset + len(record) :]

    def _delay(self) -> int:
        return self.rng.randint(1, self.delay_ms * (20 if self.rng.random() < 0.02 else 1))

    # Streams

    def _connect(self, sender: OrgId, recipient: OrgId) -> None:
        ends = self.members[sender], self.members[recipient]
        is_possible = all(end.chain for end in ends) and ends[0].training_round == ends[1].training_round
        if is_possible and (sender, recipient) not in self._streams:
            self._streams[sender, recipient] = Stream()
            self.feed(sender, Connected(recipient))

    def _send(self, sender: OrgId, recipient: OrgId, message: bytes) -> None:
        if stream := self._streams.get((sender, recipient)):
            stream.queue.append(message)
            stream.free_at = max(stream.free_at, self.now_ms + self._delay())
            self.later(partial(self._deliver, sender, recipient, stream), stream.free_at - self.now_ms)

    def _deliver(self, sender: OrgId, recipient: OrgId, stream: Stream) -> None:
        if stream.queue and self._streams.get((sender, recipient)) is stream:
            self.feed(recipient, Received(sender, stream.queue.pop(0)))

    # Processes and the ledger

    def _stop(self, member: Member) -> None:
        member.chain = None
        for peer in self.orgs:
            self._streams.pop((member.org, peer), None)
            self._streams.pop((peer, member.org), None)

    def _revive(self, member: Member) -> None:
        member.is_up = True
        self._follow_ledger(member.org)

    def _follow_ledger(self, org: OrgId) -> None:
        member, current = self.members[org], len(self.checkpoints)
        if not member.is_up or self.is_done or (member.failure and member.is_honest):
            return
        if member.training_round != current or (org in self.reports and not self._serves_after_reporting):
            self._stop(member)
        member.training_round = current
        if member.chain is None and (self._serves_after_reporting or org not in self.reports):
            entropy = member.boots(self)
            member.chain = Chain(
                self.setup(org, current), self.bases[-1], member.logs[current], signer_of(org), entropy
            )
            self.feed(org, Tick())
            for peer in self.orgs:
                if peer != org:
                    self.later(partial(self._connect, org, peer))
                    self.later(partial(self._connect, peer, org))
        # A member that no longer serves its confirmation has reported, which implies that everyone has confirmed.
        if not self._serves_after_reporting and member.chain and member.chain.stored in self.reports.values():
            self.reached["followed a peer's report"] += 1
            self.later(partial(self._report, member, member.chain.stored, member.chain))

    def _report(self, member: Member, checkpoint: Checkpoint, chain: Chain[State] | None) -> None:
        if member.chain is not chain or member.training_round != len(self.checkpoints):
            return
        self.reports[member.org] = checkpoint
        if list(self.reports.values()) == [checkpoint] * len(self.orgs):
            self.bases.append(self.oracles.closed(member.training_round, checkpoint, self.bases[-1]))
            self.checkpoints.append(checkpoint)
            self.reports.clear()
        for org in self.orgs:
            self.later(partial(self._follow_ledger, org))
