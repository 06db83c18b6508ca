"""Finds the grants that the ledger shows as valid, but that this member will never serve. The daemon revokes them.

A revocation is final, so it spares whatever a person may still confirm: after a restore, the journal can lack real
consent. The state must include the pending withdrawals, so that each grant is found once.
"""

from collections.abc import Collection, Iterator
from typing import Final

from node.app.consent.entries import declines
from node.app.consent.entries.access_rules import admits, rule_covers, rule_in_force, serves_purpose
from node.app.consent.entries.shown import Shown, id_in
from node.app.consent.kinds.registry import KINDS
from node.app.consent.lifecycle.taking_back import withdrawal_for
from node.app.consent.lifecycle.withdrawals import Withdrawal
from node.base.types import Digest
from node.core.permits import Kind, Name, Refusal, Stop, gate
from node.ledger.contracts import access
from node.ledger.contracts.contract import view
from node.ledger.state import Readable
from node.ledger.system import HEAD_KEY, head

GRACE_MS: Final = 2_000
"""The time in which the command that has written a stop queues its own revocation, with the person's reason."""


def revocations(
    shown: Shown, now_ms: int, among: Collection[Digest] | None
) -> Iterator[tuple[Digest, Withdrawal | None]]:
    """The grants that have ended only in the journal, each with its call to the ledger, once that is due."""
    time_ms = ending_time_ms(shown.state, now_ms)
    for grant in shown.grants(among):
        if gate.why_ended(shown.journal, grant.name, time_ms) not in (Refusal.STOPPED, Refusal.EXPIRED):
            continue
        id_ = id_in(grant.name.subject)
        stop = shown.journal.stop(grant.name)
        reason = declines.ENDED  # A person's reason may be private.
        if stop is not None and stop.reason in declines.REASONS:
            reason = stop.reason
        elif stop is not None and _is_recent(stop, now_ms):
            yield id_, None
            continue
        yield id_, withdrawal_for(shown.state, grant, reason)


def ending_time_ms(state: Readable, now_ms: int) -> int:
    """The time up to which grants have expired. One wrong clock must not end a grant for good."""
    return 0 if state.get(HEAD_KEY) is None else min(now_ms, head(state).time_ms)


def _is_recent(stop: Stop, now_ms: int) -> bool:
    """Whether the command that has written a stop may still be running."""
    return abs(now_ms - stop.time_ms) < GRACE_MS


def declined(shown: Shown, basis: access.Basis, known_ms: int, now_ms: int) -> Iterator[Stop]:
    """The stop for a rule's grant that the owner's own evaluation has just left without a permit.

    Grants up to `known_ms` may have had a permit that the journal has lost.
    """
    name = Name.of(Kind.GRANT, basis.id)
    request = access.store.request(view(shown.state, access.NAME), basis.id)
    if request is None or shown.journal.history(name) or shown.grant_terms(basis).ruled is None:
        return
    # A rule can read the clock, which may lag behind the block's.
    if not known_ms < request.changed_ms <= now_ms:
        return
    if not _has_own_rules(shown, basis):
        return
    yield Stop(name, _why_declined(shown, basis))


def _why_declined(shown: Shown, basis: access.Basis) -> str:
    rule = rule_in_force(shown, basis.data)
    latest = shown.latest(basis.data)
    if rule is None:
        return declines.NOT_ALLOWED
    if not admits(shown.journal, rule, basis.data, basis.recipient):
        return declines.NOT_ADMITTED
    if latest is not None and not rule_covers(shown, rule, latest, basis.purpose):
        return declines.OUTSIDE_SCOPE
    is_agreed = basis.agreement is not None
    if latest is not None and not serves_purpose(shown, rule, latest, basis.purpose, is_agreed=is_agreed):
        return declines.OTHER_PURPOSE
    return declines.NOT_ALLOWED


def _has_own_rules(shown: Shown, basis: access.Basis) -> bool:
    """Whether this member has set rules for the data set, and none of them, nor an agreement, awaits confirmation."""
    if not any(basis.data in rule.data for rule in shown.journal.permits(Kind.RULE, stopped=True)):
        return False
    claims = [claim for kind in (Kind.RULE, Kind.AGREEMENT) for claim in KINDS[kind].unconfirmed(shown)]
    return not any(basis.data in claim.data for claim in claims)
