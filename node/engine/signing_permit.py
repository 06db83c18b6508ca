"""Decides whether this member may sign at a height.

Signing is forbidden above the operator's halt height. After the vote log is lost, it is also forbidden at every height
where the member may already have signed (see `core.consensus.recovery`). After a twin has signed, it is forbidden
until the operator decides.
"""

import hashlib
from collections.abc import Mapping
from functools import partial

from node.base.messages import Message
from node.base.ports import Silence, Verifier
from node.base.types import Digest, Height, Instant, MemberSet, OrgId, Tip
from node.core import consensus
from node.core.consensus.dates import GAP_DAYS_MAX, needs_confirmation
from node.ledger.protocol import LATEST

_TWIN_SEEN = Message.note(
    "twin-seen",
    "another daemon has voted with this member's key. Stop one of the two for good, and on the one that stays run: "
    "{lepton recover} --twin-stopped",
)


class SigningPermit:
    """Tracks the conditions that forbid this member to sign. The replica updates them."""

    def __init__(
        self,
        org: OrgId,
        chain: Digest,
        *,
        silence: Silence | None,
        halt_at: Height | None,
        nonce: Digest,
        members_at: consensus.MembersAt,
        verify: Verifier,
        cel_version: str,
        confirmed_ms: int = 0,
        has_twin: bool = False,
    ) -> None:
        """`silence` is None if the vote log is missing. `nonce` must be new at each start."""
        self._org = org
        self.silence = silence
        self.halt_at = halt_at
        self._cel_version = cel_version
        self.confirmed_ms = confirmed_ms
        self.has_twin = has_twin
        self._nonce = nonce
        self._begin_search = partial(consensus.Recovery, org, chain, members_at=members_at, verify=verify)
        self._recovery = self._begin_search(nonce) if silence is None else None
        self._signed = Height(0)
        """The highest height at which this member has signed since the start."""
        self._lost = Message.note("vote-log-missing", "is missing")

    @property
    def wake_at(self) -> int | None:
        """When the next `Tick` for the search is due, in `mono_ms`."""
        return None if self._recovery is None else self._recovery.wake_at

    def is_silent(self, height: Height) -> bool:
        """Whether this member must not sign at this height, because it lost its vote log."""
        return self.silence is None or height < self.silence.until

    def is_halted(self, head: Height) -> bool:
        """Whether the operator's halt forbids a block after this height."""
        return self.halt_at is not None and head >= self.halt_at

    def why_incompatible(self, cel_version: str, protocol: int) -> str | None:
        """Why this member cannot execute blocks with these versions of CEL and of the protocol; None if it can."""
        if protocol > LATEST:
            return Message.error(
                "protocol-unsupported",
                "the network uses protocol version {used}, but this version of Lepton supports up to {latest}: "
                "install a newer Lepton and start the daemon again",
                used=protocol,
                latest=LATEST,
            )
        if cel_version == self._cel_version:
            return None
        return Message.error(
            "cel-differs",
            "the network evaluates contracts with CEL {used}, but {installed} is installed and may give "
            "different results: install cel-expr-python {used} and start the daemon again",
            used=cel_version,
            installed=self._cel_version,
        )

    def search(self, input: consensus.RecoveryInput, now: Instant) -> list[consensus.RecoveryEffect]:
        """Continue the search for the first height at which this member may sign, if there is one."""
        return [] if self._recovery is None else self._recovery.step(input, now=now)

    def record_signature(self, height: Height) -> None:
        """Note that this member signs at this height."""
        self._signed = height

    def log_covers(self, height: Height) -> bool:
        """Whether a signature of this member at this height is explained by its vote log or its loss."""
        return self.silence is None or height <= max(self.silence.until, self._signed)

    def lose_log(self) -> None:
        """Treat the vote log as missing, because it lacks votes that this member has signed."""
        self.silence = None
        # Responses to an earlier search say nothing about what was signed since. No height is safe while a twin runs.
        self._nonce = Digest(hashlib.sha256(self._nonce).digest())
        self._recovery = None if self.has_twin else self._begin_search(self._nonce)
        self._lost = Message.note(
            "vote-log-set-aside",
            "was set aside because it lacks votes by this member that are on the ledger (either it came from a "
            "backup, or another daemon uses the same keys and must be stopped)",
        )

    def fall_silent(self, silence: Silence) -> None:
        """Set the first height at which this member may sign again."""
        self.silence = silence
        self._recovery = None

    def recovery_refusal(self, head: Height, tips: Mapping[OrgId, Tip]) -> str | None:
        """Why the operator may not allow signing now; None if that is possible.

        A single peer with a higher tip is reason enough: if it is right, this member could sign a height twice.
        """
        if self.has_twin:
            return _TWIN_SEEN
        if not self.is_silent(Height(head + 1)):
            return "this member is already allowed to vote: there is nothing to recover"
        org = max(tips, key=lambda org: tips[org].height, default=None)
        if org is not None and tips[org].height > head:
            return f"this member is at height {head}, but {org} reports {tips[org].height}: wait until it catches up"
        return None

    def why_silent(self, head: Height, members: MemberSet, tips: Mapping[OrgId, Tip]) -> str | None:
        """Why this member does not sign now and what ends that, for the operator; None if it may sign."""
        if self.has_twin:
            return _TWIN_SEEN
        if not self.is_silent(Height(head + 1)):
            return None
        stuck = self._recovery_advice(head, members, tips)
        if self.silence is not None:
            return Message.note(
                "vote-log-lost",
                "the vote log was lost; to avoid voting twice, voting resumes at height {height}{advice}",
                height=self.silence.until,
                advice=stuck,
            )
        answered = 0 if self._recovery is None else self._recovery.answered
        # The search never ends without a response, even while the ledger lists a single member.
        needed = max(1, members.quorum - 1)
        return Message.note(
            "vote-log-recovering",
            "the vote log {fate}: {count} of {needed} required peers have reported their height{advice}",
            fate=self._lost,
            count=answered,
            needed=needed,
            advice=stuck,
        )

    def why_date_unconfirmed(self, head_ms: int, wall_ms: int) -> str | None:
        """Why this member signs no block with its clock's time, for the operator; None if it does."""
        if not needs_confirmation(wall_ms, parent_ms=head_ms, confirmed_ms=self.confirmed_ms):
            return None
        return Message.note(
            "date-unconfirmed",
            "the clock is more than {days} days after the last block. Correct the clock, or confirm today's date "
            "with: {lepton recover} --date YYYY-MM-DD",
            days=GAP_DAYS_MAX,
        )

    def _recovery_advice(self, head: Height, members: MemberSet, tips: Mapping[OrgId, Tip]) -> str:
        """Suggest `lepton recover`, which risks a double vote, only if the chain is known to wait for this member.

        A restored member replays old heights, at which the network may have had fewer members than it has now.
        """
        others = [org for org in members.orgs if org != self._org]
        if len(others) >= members.quorum or any(tip.height > head for tip in tips.values()):
            return ""
        if not others:
            # There is nobody to ask whether the ledger is current.
            return Message.of(
                "; at height {head} the ledger lists no other member. If others joined later, ask one for an "
                "invite, and run {lepton network join} INVITE; use {lepton recover} only if nobody did",
                head=head,
            )
        if all(org in tips for org in others):
            return Message.of(
                "; the network has no quorum without this member. To resume voting, run: {lepton recover}"
            )
        return ""
