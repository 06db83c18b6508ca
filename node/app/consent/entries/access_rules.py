"""Evaluates the owner's stored access rules again, before it honours a grant that the ledger attributes to them.

Only the request comes from the ledger. The rule, agreement, counts, budget and time are the owner's own.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import lru_cache

from node.app.authoring.files.rules.mistakes import allowed_purposes
from node.app.consent.entries.agreement_limit import AgreementLimit
from node.app.consent.entries.grant_terms import permitted_terms, requested_terms, stated_terms
from node.app.consent.entries.purposes import purpose_findings
from node.app.consent.entries.scopes import scopes_of
from node.app.consent.entries.shown import RuleOptions, Shown
from node.app.consent.entries.version_numbers import new_pins, pinned_version
from node.base.codec import decode, encode
from node.base.expressions import ConditionList, ExpressionError, Hit, Language
from node.base.types import Digest, OrgId
from node.core.permits import Charge, Entry, Journal, Kind, Name, Permit, Release, gate
from node.core.permits.journal import data_account
from node.core.permits.slots import CountSlot
from node.edge.vault import Version
from node.ledger.contracts import access, agreements, rules, sharing
from node.ledger.contracts.access.rule_decisions import agreement_facts
from node.ledger.contracts.access.validation import why_not_covered
from node.ledger.contracts.contract import view
from node.ledger.contracts.rules.compiled import CACHED_MAX
from node.ledger.contracts.rules.facts import VARIABLES
from node.ledger.system import head

GRANTS, FETCHES = "grants", "fetches"


def granted_by_rule(shown: Shown, basis: access.Basis, latest: Version, now_ms: int) -> Iterator[Entry]:
    """The entries for a new grant, if the rule in force allows it. `latest` is the data set's record in the vault."""
    journal = shown.journal
    rule = _deciding_rule(shown, basis)
    if rule is None or journal.history(Name.of(Kind.GRANT, basis.id)):
        return
    registered = decode(RuleOptions, rule.options).data[rule.data.index(basis.data)]
    data = replace(registered, kind=latest.kind, label=latest.label, purpose=latest.purpose)
    asked = requested_terms(shown.state, basis, now_ms)
    if asked.agreement is None and AgreementLimit(shown).applies(basis.data, basis.recipient):
        return
    if not rule_covers(shown, rule, latest, basis.purpose):
        return
    if not serves_purpose(shown, rule, latest, basis.purpose, is_agreed=asked.agreement is not None):
        return
    # The ledger adds training to a download if the rule allows that.
    claimed = access.widest_first((*asked.operations, *shown.grant_terms(basis).operations))
    counts = own_counts(journal, basis.data, basis.recipient)
    allowed = _allowed(journal, rule, basis, replace(asked, operations=claimed), data, counts, now_ms)
    if not set(asked.operations) <= set(allowed):
        return
    version = sharing.version(view(shown.state, sharing.NAME), basis.data, data.version)
    is_described = version is not None and version.commitment == latest.root
    terms = replace(asked, operations=allowed, ruled=(data.version,) if is_described else ())
    yield from new_pins(shown, basis.data)
    yield replace(shown.grant(basis, terms), family=rule.family)
    yield from counted(journal, GRANTS, basis.id, basis)


def extended_by_rule(shown: Shown, id_: Digest, number: int, fetch: Digest | None, now_ms: int) -> Iterator[Entry]:
    """A rule's grant with a further version, if the rule in force allows that now. `fetch` needs the version."""
    journal = shown.journal
    grant = journal.permit(Name.of(Kind.GRANT, id_))
    if grant is None or gate.why_ended(journal, grant.name, now_ms):
        return
    terms = stated_terms(grant)
    if not terms.needs_ruling(number):
        return
    basis = decode(access.Basis, grant.terms)
    ruled = set(terms.ruled or ())
    if not grant.options:
        ruled.update(_originally_ruled(shown, grant, shown.stored(basis.data)))
    if _allows_stored(shown, grant, number, now_ms, fetch):
        ruled.add(number)
    if number in ruled:
        yield replace(grant, options=encode(replace(terms, ruled=tuple(sorted(ruled)))))


def rule_covers(shown: Shown, rule: Permit, version: Version, purpose: str) -> bool:
    """Whether the rule's approver saw all that a version has."""
    scopes = scopes_of(shown.journal, rule.name, version.data)
    return any(scope.covers(shown.journal, shown.records, version, purpose) for scope in scopes)


def serves_purpose(shown: Shown, rule: Permit, version: Version, purpose: str, *, is_agreed: bool) -> bool:
    """A rule accepts nothing by itself. But its approver has accepted the purposes that it names.

    Releases without scopes recorded no acceptances. So their rules also serve a purpose that `is_agreed`, by an
    agreement or an existing grant.
    """
    if is_agreed and any(scope.is_imported for scope in scopes_of(shown.journal, rule.name, version.data)):
        return True
    is_named = purpose in allowed_purposes(decode(rules.RuleSet, rule.terms))
    return is_named or not purpose_findings(shown, [version], purpose)


def allows_version(
    shown: Shown, grant: Permit, data: rules.DataFacts, now_ms: int, fetch: Digest | None = None
) -> bool:
    """Whether the rule in force allows all operations of a grant on the version that `data` describes."""
    rule = _deciding_rule(shown, decode(access.Basis, grant.terms))
    return rule is not None and rule_allows_version(shown, rule, grant, data, now_ms, fetch)


def rule_allows_version(
    shown: Shown, rule: Permit, grant: Permit, data: rules.DataFacts, now_ms: int, fetch: Digest | None = None
) -> bool:
    """Like `allows_version`, for any rule that admits the grant's recipient."""
    journal = shown.journal
    basis = decode(access.Basis, grant.terms)
    terms = permitted_terms(journal, grant)
    if not terms.covers(data.version) or AgreementLimit(shown).is_exceeded_by(grant):
        return False
    counts = _earlier_counts(journal, basis, fetch)
    return _allowed(journal, rule, basis, terms, data, counts, now_ms) == terms.operations


def rule_in_force(shown: Shown, data: str) -> Permit | None:
    """The permitted version that decides on a data set at the ledger's height."""
    in_force: dict[str, Permit] = {}
    for rule in sorted(shown.journal.permits(Kind.RULE), key=lambda rule: decode(RuleOptions, rule.options).number):
        blocks_ahead = decode(RuleOptions, rule.options).from_height - head(shown.state).height
        # An immediate upgrade stops its predecessor when it is signed, two blocks before it holds on the ledger.
        is_immediate = rule.family not in in_force and blocks_ahead <= 2
        if blocks_ahead <= 0 or is_immediate:
            in_force[rule.family] = rule
    return next((rule for rule in in_force.values() if data in rule.data), None)


def admits(journal: Journal, rule: Permit, data: str, org: OrgId) -> bool:
    """Whether the rule may decide for this requester: not after a revocation, nor if it is newer than the rule."""
    if is_barred(journal, data, org):
        return False
    return org in rule.orgs or journal.permit(Name.of(Kind.AUTOMATIC, data, org)) is not None


def is_barred(journal: Journal, data: str, org: OrgId) -> bool:
    """Whether a revocation bars a member from grants by rule. It also covers the data sets that are derived later."""
    if journal.permit(Name.of(Kind.AUTOMATIC, data, org)) is not None:
        return False
    names = (data, *(source.data for source in journal.lineage.ancestors(data)))
    return any(journal.stop(Name.of(Kind.AUTOMATIC, name, org)) is not None for name in names)


@lru_cache(CACHED_MAX)
def may_allow(terms: bytes, org: OrgId) -> bool:
    """For reports: False if this requester's name alone rules out a grant. Other conditions may go either way."""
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


def _deciding_rule(shown: Shown, basis: access.Basis) -> Permit | None:
    rule = rule_in_force(shown, basis.data)
    if rule is None or not admits(shown.journal, rule, basis.data, basis.recipient):
        return None
    return rule


def _originally_ruled(shown: Shown, grant: Permit, stored: Iterable[Version]) -> Iterator[int]:
    """For a grant that lacks the version that its rule had allowed. The ledger and the vault must agree on it."""
    older = [record for record in stored if record.copy_of is None and record.added_ms <= grant.time_ms]
    if not older:
        return
    latest = max(older, key=lambda record: record.number)
    basis = decode(access.Basis, grant.terms)
    for number in shown.grant_terms(basis).ruled or ():
        version = pinned_version(shown, basis.data, number)
        if version is not None and version.commitment == latest.root:
            yield number


def _allows_stored(shown: Shown, grant: Permit, number: int, now_ms: int, fetch: Digest | None) -> bool:
    """False if the vault lacks the version, or the ledger has changed its record."""
    basis = decode(access.Basis, grant.terms)
    rule = _deciding_rule(shown, basis)
    version = pinned_version(shown, basis.data, number)
    if rule is None or version is None or version.description is None:
        return False
    record = next((each for each in shown.stored(basis.data) if each.root == version.commitment), None)
    if record is None or not rule_covers(shown, rule, record, basis.purpose):
        return False
    if not serves_purpose(shown, rule, record, basis.purpose, is_agreed=True):
        return False
    schema = version.description.schema or ""
    facts = rules.DataFacts(record.name, shown.org, record.kind, record.label, record.purpose, schema, number)
    return rule_allows_version(shown, rule, grant, facts, now_ms, fetch)


def _earlier_counts(journal: Journal, basis: access.Basis, fetch: Digest | None) -> rules.Counts:
    """The counts without this grant, and without the fetch that is being decided. The grant's other fetches count."""
    counts = own_counts(journal, basis.data, basis.recipient)
    counts = replace(counts, granted=max(0, counts.granted - 1), granted_all=max(0, counts.granted_all - 1))
    if fetch is None or journal.release(CountSlot(FETCHES, fetch, basis.id).key) is None:
        return counts
    return replace(counts, fetched=counts.fetched - 1, fetched_all=counts.fetched_all - 1)


def _allowed(
    journal: Journal,
    rule: Permit,
    basis: access.Basis,
    terms: access.GrantTerms,
    data: rules.DataFacts,
    counts: rules.Counts,
    now_ms: int,
) -> tuple[agreements.Operation, ...]:
    """Those of the terms' operations that the rule allows."""
    allowed = []
    for operation in terms.operations:
        use = replace(basis, operation=operation, agreement=terms.agreement)
        if _allows(journal, rule, use, data, counts, now_ms):
            allowed.append(operation)
    return tuple(allowed)


def _allows(
    journal: Journal, rule: Permit, basis: access.Basis, data: rules.DataFacts, counts: rules.Counts, now_ms: int
) -> bool:
    assert basis.operation is not None, "rules decide requests"
    agreement = _agreement(journal, basis, now_ms)
    if basis.agreement is not None and agreement is None:
        return False
    options = decode(RuleOptions, rule.options)
    facts = rules.Facts(
        requester=basis.recipient,
        purpose=basis.purpose,
        operation=basis.operation.name.lower(),
        data=data,
        agreement=agreement,
        now_ms=now_ms,
        counts=counts,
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
    if basis.agreement is None or basis.operation is None:
        return None
    permit = journal.permit(Name.of(Kind.AGREEMENT, basis.agreement))
    if permit is None or gate.why_ended(journal, permit.name, now_ms):
        return None
    terms = decode(agreements.Terms, permit.terms)
    if why_not_covered(terms, basis.recipient, basis.data, basis.purpose, [basis.operation]):
        return None
    return agreement_facts(basis.agreement, terms, in_force=True)


def _account(what: str, data: str, org: OrgId | None = None) -> str:
    return f"{what} of {data}" if org is None else f"{what} of {data} by {org}"


def grants_nothing(rule_set: rules.RuleSet) -> bool:
    """Whether an access contract allows no request at all."""
    return not rule_set.data or rules.Outcome.ALLOW not in rule_set.outcomes
