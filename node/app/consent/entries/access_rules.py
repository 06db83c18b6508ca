"""Evaluates the owner's stored access rules again, before it honours a grant that the ledger attributes to them.

Only the request comes from the ledger. The rule, agreement, counts, budget and time are the owner's own.
"""

from collections.abc import Iterator
from dataclasses import replace
from functools import lru_cache

from node.app.consent.entries.shown import RuleOptions, Shown
from node.base.codec import decode
from node.base.expressions import ConditionList, ExpressionError, Hit, Language
from node.base.types import Digest, OrgId
from node.core.permits import Charge, Entry, Journal, Kind, Name, Permit, Release, gate
from node.core.permits.journal import data_account
from node.core.permits.slots import CountSlot
from node.edge.vault import Version
from node.ledger.contracts import access, agreements, rules, sharing
from node.ledger.contracts.access.rule_decisions import agreement_facts
from node.ledger.contracts.contract import view
from node.ledger.contracts.rules.compiled import CACHED_MAX
from node.ledger.contracts.rules.facts import VARIABLES
from node.ledger.system import head

GRANTS, FETCHES = "grants", "fetches"


def granted_by_rule(shown: Shown, basis: access.Basis, latest: Version, now_ms: int) -> Iterator[Entry]:
    """The entries for a new grant, if the rule in force allows it. `latest` is the data set's record in the vault."""
    journal, grant = shown.journal, shown.grant(basis)
    rule = rule_in_force(shown, basis.data)
    if rule is None or journal.history(grant.name) or not admits(journal, rule, basis.data, basis.recipient):
        return
    if _allows(journal, rule, basis, latest, now_ms):
        yield replace(grant, family=rule.family)
        yield from counted(journal, GRANTS, basis.id, basis)


def rule_in_force(shown: Shown, data: str) -> Permit | None:
    """The permitted version that decides on a data set at the ledger's height."""
    in_force: dict[str, Permit] = {}
    for rule in sorted(shown.journal.permits(Kind.RULE), key=lambda rule: decode(RuleOptions, rule.options).number):
        has_begun = decode(RuleOptions, rule.options).from_height <= head(shown.state).height
        # The oldest version needs no height, which may be that of a chain before a refounding.
        if has_begun or rule.family not in in_force:
            in_force[rule.family] = rule
    return next((rule for rule in in_force.values() if data in rule.data), None)


def admits(journal: Journal, rule: Permit, data: str, org: OrgId) -> bool:
    """Whether the rule may decide for this requester: not after a revocation, nor if it is newer than the rule."""
    name = Name.of(Kind.AUTOMATIC, data, org)
    if journal.stop(name) is not None:
        return False
    return org in rule.orgs or journal.permit(name) is not None


@lru_cache(CACHED_MAX)
def may_allow(terms: bytes, org: OrgId) -> bool:
    """For reports: False if a rule refuses this requester by its name alone. Other conditions may go either way."""
    rule_set = decode(rules.RuleSet, terms)
    language = Language({"requester": VARIABLES["requester"]})
    for line in rule_set.lines:
        allows = line.then is rules.Outcome.ALLOW
        try:
            condition = language.compile(line.when)
        except ExpressionError:
            # It needs other facts too.
            if allows:
                return True
            continue
        if isinstance(ConditionList(language, [condition]).first_match({"requester": org}), Hit):
            return allows
    return rule_set.otherwise.then is rules.Outcome.ALLOW


def counted(journal: Journal, what: str, id_: Digest, basis: access.Basis) -> Iterator[Release]:
    """The entry that counts a granted request or a fetch, unless the journal has it."""
    slot = CountSlot(what, id_, basis.id).key
    if journal.release(slot) is None:
        accounts = (_account(what, basis.data, basis.recipient), _account(what, basis.data))
        yield Release(Name.of(Kind.GRANT, basis.id), slot, charges=tuple(Charge(account, 1) for account in accounts))


def missed_counts(shown: Shown) -> Iterator[Release]:
    """The entries that raise the counts to the ledger's. Grants that are yet to be decided here count only then."""
    journal, entries = shown.journal, view(shown.state, access.NAME)
    undecided = [basis for basis in shown.granted_requests() if not journal.history(Name.of(Kind.GRANT, basis.id))]
    for key, _ in view(shown.state, sharing.NAME).scan(f"data/{shown.org}/"):
        data = key.removeprefix("data/")
        for org in (None, *access.store.counts_by_member(entries, data)):
            name, counts = Name.of(Kind.RULE, data), access.store.counts(entries, data, org)
            waiting = sum(basis.data == data and org in (None, basis.recipient) for basis in undecided)
            yield from journal.raised_to(name, _account(GRANTS, data, org), counts.grants - waiting)
            yield from journal.raised_to(name, _account(FETCHES, data, org), counts.fetches)


def own_counts(journal: Journal, data: str, org: OrgId) -> rules.Counts:
    """The grants and fetches of a data set so far, for a request by `org`."""
    return rules.Counts(
        granted=journal.total(_account(GRANTS, data, org)),
        fetched=journal.total(_account(FETCHES, data, org)),
        granted_all=journal.total(_account(GRANTS, data)),
        fetched_all=journal.total(_account(FETCHES, data)),
    )


def budget_percent(journal: Journal, data: str) -> int | None:
    """How much of a data set's privacy budget remains; None without one."""
    budget = journal.budget(data)
    if budget is None or budget.limit is None:
        return None
    return rules.percent_left(budget.limit, journal.total(data_account(data)))


def _allows(journal: Journal, rule: Permit, basis: access.Basis, latest: Version, now_ms: int) -> bool:
    assert basis.operation is not None, "rules decide requests"
    agreement = _agreement(journal, basis, now_ms)
    if basis.agreement is not None and agreement is None:
        return False
    options = decode(RuleOptions, rule.options)
    registered = options.data[rule.data.index(basis.data)]
    facts = rules.Facts(
        requester=basis.recipient,
        purpose=basis.purpose,
        operation=basis.operation.name.lower(),
        data=replace(registered, kind=latest.kind, label=latest.label, purpose=latest.purpose),
        agreement=agreement,
        now_ms=now_ms,
        counts=own_counts(journal, basis.data, basis.recipient),
        budget_percent=budget_percent(journal, basis.data),
    )
    try:
        compiled = _compiled(rule.terms)
    except rules.BrokenRules:
        return False
    return compiled.decide(facts, rule.family, options.number).outcome is rules.Outcome.ALLOW


@lru_cache(CACHED_MAX)
def _compiled(terms: bytes) -> rules.Compiled:
    """Not from the contract's cache, which a forged ledger can fill with other rules under the same digest."""
    return rules.compile_rules(decode(rules.RuleSet, terms))


def _agreement(journal: Journal, basis: access.Basis, now_ms: int) -> rules.AgreementFacts | None:
    """The request's agreement, if this member has signed it, and it is in force and covers the request."""
    if basis.agreement is None:
        return None
    permit = journal.permit(Name.of(Kind.AGREEMENT, basis.agreement))
    if permit is None or gate.why_ended(journal, permit.name, now_ms):
        return None
    terms = decode(agreements.Terms, permit.terms)
    is_covered = (
        basis.recipient in terms.parties
        and basis.data in terms.data
        and basis.operation in terms.operations
        and basis.purpose in terms.purposes
    )
    return agreement_facts(basis.agreement, terms, in_force=True) if is_covered else None


def _account(what: str, data: str, org: OrgId | None = None) -> str:
    return f"{what} of {data}" if org is None else f"{what} of {data} by {org}"


def grants_nothing(rule_set: rules.RuleSet) -> bool:
    """Whether an access contract allows no request at all."""
    return not rule_set.data or rules.Outcome.ALLOW not in rule_set.outcomes
