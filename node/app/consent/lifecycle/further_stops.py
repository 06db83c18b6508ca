"""The permits through which rows can still leave after a stop: on derived data sets, and from replicas."""

from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Final

from node.app.consent.entries.access_rules import admits, may_allow
from node.app.consent.entries.shown import Shown, id_in
from node.app.consent.lifecycle.key_holders import key_holders
from node.app.consent.lifecycle.overview import MALFORMED
from node.app.consent.lifecycle.reach import output_of
from node.base.types import OrgId
from node.core.permits import Journal, Kind, Output, Permit, gate
from node.ledger.contracts import access

_USES: Final = (Kind.GRANT, Kind.RULE, Kind.RUN, Kind.TASK, Kind.JOB, Kind.STUDY, Kind.LINKAGE, Kind.REPEAT)
_NARROW: Final = (Kind.REPLICA, Kind.FOLLOW, Kind.REPEAT, Kind.QUERY)
"""Stopping one of these takes nobody's access away, so it extends only to its own kind."""


def uses_in_force(journal: Journal, data: str, now_ms: int, kinds: Collection[Kind] = _USES) -> Iterator[Permit]:
    """The permits that expose a data set's rows. Blocked ones count, because a block can be lifted."""
    for permit in journal.permits(*kinds):
        if data in permit.data and gate.why_ended(journal, permit.name, now_ms) is None:
            yield permit


def derived_permits(shown: Shown, stopped: Permit, data_sets: Collection[str], now_ms: int) -> Iterator[Permit]:
    """What must also stop, so that the recipients of a stopped permit get nothing from these other data sets."""
    journal = shown.journal
    kinds = (stopped.name.kind,) if stopped.name.kind in _NARROW else _USES
    is_for_all = stopped.name.kind is Kind.BUDGET
    orgs = set(stopped.orgs) - {shown.org}
    if is_for_all:
        orgs = {pin.orgs[0] for pin in journal.permits(Kind.MEMBER, stopped=True)}
    for data in data_sets:
        for permit in uses_in_force(journal, data, now_ms, kinds):
            others = set(permit.orgs) - {shown.org}
            if permit.name.kind is Kind.RULE:
                # Closing the rule would also affect other members and data sets.
                yield from (shown.automatic(data, org) for org in requesters(journal, permit, data) if org in orgs)
            elif is_for_all or others & orgs or others == orgs:
                yield permit


def requesters(journal: Journal, rule: Permit, data: str) -> list[OrgId]:
    """The members to which a rule may grant a data set."""
    members = sorted(pin.orgs[0] for pin in journal.permits(Kind.MEMBER, stopped=True))
    return [org for org in members if admits(journal, rule, data, org) and may_allow(rule.terms, org)]


def grants_with_keys(shown: Shown, org: OrgId, now_ms: int) -> list[Permit]:
    """A member's grants for the rows of data sets of which it has a key. Replicas serve these until they are revoked.

    A version has one key, so it doesn't matter under which grant that has left.
    """
    journal = shown.journal
    grants = {}
    # The holders of replicas also honour grants that only the ledger has, as after a restore.
    with suppress(*MALFORMED):
        for grant in shown.grants():
            if access.grant_refusal(shown.state, id_in(grant.name.subject), time_ms=now_ms) is None:
                grants[grant.name] = grant
    for grant in journal.permits(Kind.GRANT):
        if gate.why_ended(journal, grant.name, now_ms) is None:
            grants[grant.name] = grant
    held = {data for data, orgs in key_holders(shown).items() if org in orgs}
    own = (grant for grant in grants.values() if org in grant.orgs and grant.data[0] in held)
    return [grant for grant in own if output_of(grant) is Output.ROWS]
