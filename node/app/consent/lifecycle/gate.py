"""Runs the pure gate on a member's journal, with its own egress policy and clock."""

import hmac
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from node.app.consent.lifecycle.store import JournalFile
from node.app.folder.settings import Settings
from node.base.ports import Clock
from node.base.types import OrgId, PublicKey
from node.core.permits import EgressPolicy, Journal, Name, Output, Recipient, Refusal, Release, Use, gate
from node.core.permits.slots import SlotKey
from node.core.permits.status import USABLE, DataStatus


@dataclass(frozen=True, slots=True)
class Gate:
    """Each answer reflects the journal at that moment, also another process's stops. Methods raise `OSError`."""

    org: OrgId
    journal: JournalFile
    policy: EgressPolicy
    clock: Clock
    shown_key: Callable[[OrgId], PublicKey | None]
    """The organisation key behind the keys with which a member connects now."""
    secret: bytes
    """For the digests of releases. Without it, a reader of the journal could test guesses of their content."""
    status_of: Callable[[Name], DataStatus]
    """The status of the data that a permit covers."""

    def use(
        self, name: Name, terms: bytes, output: Output, orgs: Iterable[OrgId] = (), status: DataStatus | None = None
    ) -> Use:
        """Describe a use that reaches these members. Pass a status if it names versions that the permit leaves open."""
        if status is None:
            # A result was computed from inputs that have already left, so it needs no rows.
            status = USABLE if output is Output.RESULT else self.status_of(name)
        return Use(name, terms, output, status, self.recipients(orgs))

    def recipients(self, orgs: Iterable[OrgId]) -> tuple[Recipient, ...]:
        """The other members among these, with the keys that they have now."""
        return tuple(Recipient(org, self.shown_key(org)) for org in orgs if org != self.org)

    def why_not(self, use: Use) -> Refusal | None:
        """Why the use is not allowed now; None if it is."""
        return gate.why_not(self.journal.read(), self.policy, use, self.clock.now().wall_ms)

    def release(
        self, use: Use, slot: SlotKey, digest: bytes = b"", *, cost: int = 0, queries: int = 0
    ) -> Refusal | None:
        """Record a release durably, unless it is refused. Only a slot's first use waits for the disk."""
        refusals: list[Refusal] = []

        def decide(journal: Journal) -> list[Release]:
            now_ms = self.clock.now().wall_ms
            decision = gate.release(journal, self.policy, use, slot, digest, now_ms, cost=cost, queries=queries)
            if isinstance(decision, Refusal):
                refusals.append(decision)
                return []
            return decision

        self.journal.reconcile(decide)
        return refusals[0] if refusals else None

    def keyed(self, content: bytes) -> bytes:
        """The digest of a release, given its unmasked content or a hash of that."""
        return hmac.digest(self.secret, b"lepton/release\0" + content, "sha256")


def policy_of(settings: Settings) -> EgressPolicy:
    """The member's egress policy."""
    return EgressPolicy(**settings.egress.model_dump())
