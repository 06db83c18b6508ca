"""Runs the pure gate on a member's journal, with its own clock."""

import hmac
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from node.app.folder.permits.store import JournalFile
from node.base.ports import Clock
from node.base.types import OrgId, PublicKey
from node.core.permits import Journal, Name, Output, Recipient, Refusal, Release, Use, gate


@dataclass(frozen=True, slots=True)
class Gate:
    """Each answer reflects the journal at that moment, also another process's stops. Methods raise `OSError`."""

    org: OrgId
    journal: JournalFile
    clock: Clock
    shown_key: Callable[[OrgId], PublicKey | None]
    """The organisation key behind the keys with which a member connects now."""
    secret: bytes
    """For the digests of releases. Without it, a reader of the journal could test guesses of their content."""

    def use(self, name: Name, terms: bytes, output: Output, orgs: Iterable[OrgId] = ()) -> Use:
        """Describe a use that reaches these members."""
        recipients = tuple(Recipient(org, self.shown_key(org)) for org in orgs if org != self.org)
        return Use(name, terms, output, recipients)

    def why_not(self, use: Use) -> Refusal | None:
        """Why the use is not allowed now; None if it is."""
        return gate.why_not(self.journal.read(), use, self.clock.now().wall_ms)

    def release(self, use: Use, slot: str, digest: bytes = b"", *, cost: int = 0, queries: int = 0) -> Refusal | None:
        """Record a release durably, unless it is refused. Only a slot's first use waits for the disk."""
        refusals: list[Refusal] = []

        def decide(journal: Journal) -> list[Release]:
            decision = gate.release(journal, use, slot, digest, self.clock.now().wall_ms, cost=cost, queries=queries)
            if isinstance(decision, Refusal):
                refusals.append(decision)
                return []
            return decision

        self.journal.reconcile(decide)
        return refusals[0] if refusals else None

    def keyed(self, content: bytes) -> bytes:
        """The digest of a release, given its unmasked content or a hash of that."""
        return hmac.digest(self.secret, b"lepton/release\0" + content, "sha256")
