"""Finds the consent in this member's name, and the keys, that the ledger shows but the journal lacks.

None of it lets anything leave this member until an approver confirms it.
"""

from collections.abc import Iterator

from node.app.consent.entries.access_rules import GRANTS, admits, counted, grants_nothing, rule_in_force
from node.app.consent.entries.job_permits import proposals
from node.app.consent.entries.pins import is_accepted, pin_of, signed_cards
from node.app.consent.entries.reapprovals import unconfirmed_approvals
from node.app.consent.entries.shown import ADOPTED, RuleOptions, Shown
from node.base.codec import decode
from node.core.permits import Entry, Kind, Permit
from node.ledger.contracts import access, membership, privacy, rules, sharing
from node.ledger.contracts.contract import view
from node.ledger.system import head


def unconfirmed(shown: Shown) -> list[Permit]:
    """The permits that would make the journal agree with the ledger."""
    claimed = [*shown.agreements(), *_open_rules(shown), *shown.grants()]
    claimed += [*shown.keys(), *shown.replicas(), *shown.tasks()]
    claimed += proposals(shown)
    claimed += shown.omissions()
    missing = [permit for permit in claimed if _is_missing(shown, permit)]
    return [
        *_replaced_keys(shown),
        *_budgets(shown),
        *_not_admitted(shown),
        *missing,
        *unconfirmed_approvals(shown),
    ]


def confirmation(shown: Shown, permit: Permit) -> Iterator[Entry]:
    """The entries that confirm one of those. A grant brings its agreement, unless the journal knows that."""
    for agreement in shown.agreements():
        if agreement.name in permit.requires and not shown.journal.history(agreement.name):
            yield agreement
    yield permit
    if permit.name.kind is Kind.GRANT:
        basis = decode(access.Basis, permit.terms)
        if basis.operation is not None:
            yield from counted(shown.journal, GRANTS, basis.id, basis)


def _open_rules(shown: Shown) -> list[Permit]:
    """The versions that grant anything, except those whose closing is in the next block at the latest."""
    # A pending closing is applied as part of the next block, and holds from the one after that.
    closing_height = head(shown.state).height + 2
    granting: list[Permit] = []
    for rule in shown.rules():
        if not grants_nothing(decode(rules.RuleSet, rule.terms)):
            granting.append(rule)
        elif decode(RuleOptions, rule.options).from_height <= closing_height:
            granting = [earlier for earlier in granting if earlier.family != rule.family]
    return granting


def _is_missing(shown: Shown, claimed: Permit) -> bool:
    own = shown.journal.permit(claimed.name)
    return own is None or own.terms != claimed.terms


def _replaced_keys(shown: Shown) -> Iterator[Permit]:
    for org, card in signed_cards(shown.state, shown.org).items():
        if membership.may_connect(view(shown.state, membership.NAME), org) and not is_accepted(shown.journal, card):
            yield pin_of(card)


def _budgets(shown: Shown) -> Iterator[Permit]:
    """Those that are looser than the journal's, or that it has only adopted. Rejecting one lowers it to 0."""
    for own in shown.journal.permits(Kind.BUDGET):
        data = own.data[0]
        if own.limit is None or sharing.data_set(view(shown.state, sharing.NAME), data) is None:
            continue
        claimed = shown.budget(data)
        # The ledger accepts no limit below these.
        lowest = max(own.limit, privacy.spent(shown.state, data), 1)
        is_undecided = own.terms == ADOPTED and own.limit > 0
        if is_undecided or claimed.limit is None or claimed.limit > lowest or claimed.unit != own.unit:
            yield claimed


def _not_admitted(shown: Shown) -> list[Permit]:
    """The new or barred members whose requests a rule has granted on the ledger."""
    permits = {}
    for basis in shown.granted_requests():
        rule = rule_in_force(shown, basis.data)
        is_undecided = not shown.journal.history(shown.grant(basis).name)
        if rule is not None and is_undecided and not admits(shown.journal, rule, basis.data, basis.recipient):
            permits[basis.data, basis.recipient] = shown.automatic(basis.data, basis.recipient)
    return list(permits.values())
