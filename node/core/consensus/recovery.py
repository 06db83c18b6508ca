"""Finds the first height at which a member that lost its vote log may sign again.

The member no longer knows what it signed, but there is an upper bound. It signed at height h only after block h - 1
was final, and every member that helped to make that block final had block h - 2. So it asks the others for their
heights. Any quorum - 1 of them contain a correct member that signed block h - 1. Their highest tip T is therefore at
least h - 2, and nothing was signed from T + 3 on.

A response counts if it carries this run's nonce, its certificate is valid, and this member's own chain has
reached its height. Members that lost their own vote log do not respond. If the member set changes just above T, there
must be enough responses for both sets.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import assert_never

from node.base.ports import Verifier
from node.base.types import (
    CertifiedTip,
    Digest,
    Height,
    Instant,
    LinkChanged,
    MemberSet,
    OrgId,
    PeerFault,
    SendTo,
    Tick,
    TipRequest,
)
from node.ledger.certificates import verify_final

ABOVE_TIP = 3
"""Nothing was signed from T + 3 on, because T >= h - 2."""
ASK_AGAIN_MS = 1_000
"""Members that have not responded are asked again after this long."""

MembersAt = Callable[[Height], MemberSet | None]
"""The member set of a height; None if this member's chain does not determine it yet."""


@dataclass(frozen=True, slots=True)
class TipAnswered:
    """A peer responded to the request for its tip."""

    peer: OrgId
    tip: CertifiedTip


@dataclass(frozen=True, slots=True)
class HeightReached:
    """The height of this member's chain; given at the start and after each block."""

    height: Height


RecoveryInput = LinkChanged | TipAnswered | HeightReached | Tick


@dataclass(frozen=True, slots=True)
class SafeHeightFound:
    """This member may sign from height `until` on. The recovery is over."""

    until: Height


RecoveryEffect = SendTo | SafeHeightFound | PeerFault


class Recovery:
    """One search for a safe height. It keeps one response for each linked peer."""

    def __init__(self, org: OrgId, chain: Digest, nonce: Digest, members_at: MembersAt, verify: Verifier) -> None:
        """`nonce` must be unpredictable and new at every start, so that old responses do not count."""
        self._org = org
        self._chain = chain
        self._request = TipRequest(nonce)
        self._members_at = members_at
        self._verify = verify
        self._height = Height(0)
        self._links: set[OrgId] = set()
        self._answers: dict[OrgId, CertifiedTip] = {}
        self._verified: dict[OrgId, Height] = {}
        """Heights of the responses that count."""
        self._ask_at_ms: int | None = None
        self._is_over = False

    @property
    def wake_at(self) -> int | None:
        """When `Tick` is due, in `mono_ms`."""
        return self._ask_at_ms if self._links and not self._is_over else None

    @property
    def answered(self) -> int:
        """How many responses count so far."""
        return len(self._verified)

    def step(self, input: RecoveryInput, *, now: Instant) -> list[RecoveryEffect]:
        """Process one input. The caller performs the effects in order."""
        if self._is_over:
            return []
        effects: list[RecoveryEffect] = []
        match input:
            case LinkChanged(peer, up):
                effects += self._link(peer, up, now)
            case TipAnswered(peer, tip):
                self._take(peer, tip)
            case HeightReached(height):
                self._height = height
            case Tick():
                effects += self._ask(sorted(self._links - self._answers.keys()), now)
            case _:
                assert_never(input)
        return effects + self._verify_answers() + self._conclude()

    def _link(self, peer: OrgId, up: bool, now: Instant) -> list[RecoveryEffect]:
        if not up:
            self._links.discard(peer)
            return []
        self._links.add(peer)
        return [] if peer in self._answers else self._ask([peer], now)

    def _ask(self, peers: list[OrgId], now: Instant) -> list[RecoveryEffect]:
        self._ask_at_ms = now.mono_ms + ASK_AGAIN_MS
        return [SendTo(peer, self._request) for peer in peers]

    def _take(self, peer: OrgId, tip: CertifiedTip) -> None:
        if peer in self._links and tip.nonce == self._request.nonce:
            self._answers.setdefault(peer, tip)

    def _verify_answers(self) -> list[RecoveryEffect]:
        """Check each response once this member's chain has reached its height."""
        effects: list[RecoveryEffect] = []
        for peer, tip in self._answers.items():
            if peer in self._verified or tip.height > self._height:
                continue
            reason = self._check_tip(tip)
            if reason is None:
                self._verified[peer] = tip.height
            else:
                effects.append(PeerFault(peer, f"its tip at height {tip.height} {reason}"))
        for fault in effects:
            assert isinstance(fault, PeerFault), "nothing else was added"
            # It is asked again, and may then send a valid response.
            del self._answers[fault.peer]
        return effects

    def _check_tip(self, tip: CertifiedTip) -> str | None:
        certificate = tip.certificate
        if tip.height == 0:
            return None if (certificate, tip.head) == (None, self._chain) else "does not match this chain's genesis"
        if certificate is None:
            return "carries no certificate"
        if (certificate.height, certificate.block) != (tip.height, tip.head):
            return "carries a certificate for another block"
        members = self._members_at(tip.height)
        assert members is not None, "the local chain has reached this height"
        return verify_final(self._chain, members, certificate, self._verify)

    def _conclude(self) -> list[RecoveryEffect]:
        if not self._verified:
            # Without any response only the operator can decide (`lepton recover`).
            return []
        highest = Height(max(self._verified.values()))
        sets = [self._members_at(Height(highest + above)) for above in (1, 2)]
        if any(members is None or not self._has_enough_answers(members) for members in sets):
            return []
        self._is_over = True
        return [SafeHeightFound(Height(highest + ABOVE_TIP))]

    def _has_enough_answers(self, members: MemberSet) -> bool:
        others = [org for org in self._verified if org in members.keys and org != self._org]
        # More than f members report higher blocks, so this member's chain and its member sets are outdated.
        is_behind = len(self._answers) - len(self._verified) > members.faults_max
        return len(others) >= members.quorum - 1 and not is_behind
