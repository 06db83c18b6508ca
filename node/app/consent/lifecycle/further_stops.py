"""What else a stop ends, because the same rows are in other versions, copies and derived data sets."""

from collections.abc import Collection, Iterator
from contextlib import suppress
from itertools import product
from typing import Final

from node.app.consent.entries.access_rules import admits, may_allow
from node.app.consent.entries.grant_terms import stated_terms
from node.app.consent.entries.shown import Shown, id_in
from node.app.consent.lifecycle.key_holders import key_holders
from node.app.consent.lifecycle.overview import MALFORMED, claims_of
from node.app.consent.lifecycle.reach import output_of
from node.base.types import OrgId, data_owner
from node.core.permits import Journal, Kind, Output, Permit, gate
from node.core.permits.slots import OutsideSlot
from node.ledger.contracts import access

_USES: Final = (Kind.GRANT, Kind.RULE, Kind.RUN, Kind.TASK, Kind.JOB, Kind.STUDY, Kind.LINKAGE, Kind.REPEAT)
_NARROW: Final = (Kind.REPLICA, Kind.FOLLOW, Kind.REPEAT, Kind.QUERY)
"""Stopping one of these takes nobody's access away, so it extends only to its own kind."""
_NO_USES: Final = (Kind.AGREEMENT, Kind.AUTOMATIC, Kind.BUDGET, Kind.REPLICA)
"""These name a data set, but let nobody use it by themselves."""


def uses_in_force(journal: Journal, data: str, now_ms: int, kinds: Collection[Kind] = _USES) -> Iterator[Permit]:
    """The permits that expose a data set's rows. Blocked ones count, because a block can be lifted."""
    for permit in journal.permits(*kinds):
        if data in permit.data and gate.why_ended(journal, permit.name, now_ms) is None:
            yield permit


def following_permits(shown: Shown, stopped: Permit, data_sets: Collection[str], now_ms: int) -> Iterator[Permit]:
    """What ends with a permit that gives access to a data set. `data_sets` are all that have its rows, and itself."""
    journal = shown.journal
    kind = stopped.name.kind
    if kind is Kind.GRANT:
        yield from access_of(shown, stopped.orgs, data_sets, now_ms)
    if kind is Kind.AGREEMENT:
        # On the data sets that it lists, its grants end by themselves, and the others never rested on it.
        others = set(data_sets).difference(stopped.data)
        for permit in access_of(shown, stopped.orgs, others, now_ms):
            if not _is_independent(journal, permit, stopped):
                yield permit
    if kind is Kind.AUTOMATIC:
        yield from _bars(shown, stopped.orgs, data_sets)
    if kind is Kind.KEY:
        for data in data_sets:
            yield from (key for key in uses_in_force(journal, data, now_ms, [kind]) if key.orgs == stopped.orgs)


def access_of(shown: Shown, orgs: Collection[OrgId], data_sets: Collection[str], now_ms: int) -> Iterator[Permit]:
    """These members' grants for these data sets, however they were given, and their right to grants by rule."""
    for grant in _valid_grants(shown, now_ms):
        if grant.data[0] in data_sets and grant.orgs[0] in orgs:
            yield grant
    yield from _bars(shown, orgs, data_sets)


def all_uses(shown: Shown, data_sets: Collection[str], now_ms: int) -> Iterator[Permit]:
    """Everything that lets anyone use these data sets, or would after a confirmation."""
    journal = shown.journal
    in_force = [permit for permit in journal.permits() if gate.why_ended(journal, permit.name, now_ms) is None]
    for permit in (*(claims_of(shown) or ()), *in_force):
        copied = {copy.data for copy in journal.lineage.copies(permit.name.id)}
        used = copied.union(permit.data).intersection(data_sets)
        if not used or permit.name.kind in _NO_USES:
            continue
        if permit.name.kind is Kind.RULE and used != set(permit.data):
            # Closing it would also affect other data sets.
            members = [pin.orgs[0] for pin in journal.permits(Kind.MEMBER, stopped=True)]
            yield from _bars(shown, members, used)
        else:
            yield permit


def derived_permits(shown: Shown, stopped: Permit, data_sets: Collection[str], now_ms: int) -> Iterator[Permit]:
    """All uses of these other data sets with the recipients of a stopped permit, including jobs and studies."""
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
    held = {data for data, orgs in key_holders(shown).items() if org in orgs}
    own = (grant for grant in _valid_grants(shown, now_ms) if org in grant.orgs and grant.data[0] in held)
    return [grant for grant in own if output_of(grant) is Output.ROWS]


def _valid_grants(shown: Shown, now_ms: int) -> list[Permit]:
    journal = shown.journal
    grants = {}
    # Recipients and the holders of replicas also honour grants that only the ledger has, as after a restore.
    with suppress(*MALFORMED):
        for grant in shown.grants():
            if access.grant_refusal(shown.state, id_in(grant.name.subject), time_ms=now_ms) is None:
                grants[grant.name] = grant
    for grant in journal.permits(Kind.GRANT):
        if gate.why_ended(journal, grant.name, now_ms) is None:
            grants[grant.name] = grant
    return list(grants.values())


def _bars(shown: Shown, orgs: Collection[OrgId], data_sets: Collection[str]) -> Iterator[Permit]:
    for data, org in product(sorted(data_sets), orgs):
        permit = shown.automatic(data, org)
        if data_owner(data) == shown.org and shown.journal.stop(permit.name) is None:
            yield permit


def _is_independent(journal: Journal, permit: Permit, agreement: Permit) -> bool:
    """Whether it is a grant under another agreement, or one that a person has put outside all agreements."""
    if permit.name.kind is not Kind.GRANT:
        return False
    if journal.release(OutsideSlot(id_in(permit.name.subject)).key) is not None:
        return True
    return stated_terms(permit).agreement not in (None, id_in(agreement.name.subject))
