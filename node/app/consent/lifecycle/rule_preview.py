"""Predicts what a contract would decide if it were deployed now."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import islice
from typing import Final

from node.app.authoring.files.rules.mistakes import KnownTexts, named_purposes, warnings_about
from node.app.consent.entries.access_rules import (
    admits,
    allows_version,
    budget_percent,
    grants_nothing,
    is_barred,
    own_counts,
    rule_allows_version,
    serves_purpose,
)
from node.app.consent.entries.agreement_limit import AgreementLimit
from node.app.consent.entries.grant_terms import permitted_terms
from node.app.consent.entries.sharing_review import rule_reviews
from node.app.consent.entries.shown import Shown, id_in
from node.base.codec import decode
from node.base.messages import Message
from node.base.types import ZERO_DIGEST, Digest, Height, OrgId
from node.core.permits import Kind, Permit, gate
from node.edge.rpc.contract_shapes import ContractDecision
from node.ledger.contracts import access, agreements, membership, rules, sharing
from node.ledger.contracts.access.rule_decisions import data_facts, request_facts, version_facts
from node.ledger.contracts.access.validation import all_agreements, why_not_covered
from node.ledger.contracts.contract import view
from node.ledger.state import Readable
from node.ledger.system import head

ROWS_MAX: Final = 1_000
"""How many combinations of data set, member and purpose are evaluated."""
_OTHER_PURPOSE: Final = "\N{HORIZONTAL ELLIPSIS}"
_DATES_END_NO_GRANT: Final = Message.of(
    "A date in a rule does not end the grants that the rule has made. For access that ends, require an agreement."
)

_Outcomes = tuple[tuple[str, str | None, str], ...]


def known_members(state: Readable) -> list[OrgId]:
    """The names that a rule may use. A former member is among them, because it can be admitted again."""
    return [org for org, _ in membership.statuses(view(state, membership.NAME))]


def unknown_data(state: Readable, org: OrgId, rule_set: rules.RuleSet) -> list[str]:
    """The names in a contract under which its owner has registered no data set."""
    entries = view(state, sharing.NAME)
    return [name for name in rule_set.data if sharing.data_set(entries, f"{org}/{name}") is None]


def known_texts(state: Readable, org: OrgId, rule_set: rules.RuleSet) -> KnownTexts:
    """The labels and purposes of all versions of a contract's data sets, and the purposes of their agreements."""
    data_sets = {f"{org}/{name}" for name in rule_set.data}
    versions = [version for data in data_sets for version in _versions(state, data)]
    purposes = {version.purpose for version in versions}
    for _, record in all_agreements(state):
        if org not in record.missing and not data_sets.isdisjoint(record.terms.data):
            purposes.update(record.terms.purposes)
    return {"label": {version.label for version in versions}, "purpose": purposes}


@dataclass(frozen=True)
class Preview:
    """Evaluates each request as the ledger would, and then as the owner's daemon would."""

    shown: Shown
    compiled: rules.Compiled
    future_members: Sequence[str]
    now_ms: int
    _served: dict[tuple[str, str, bool], bool] = field(default_factory=dict, init=False)
    """By data set and purpose, because each answer reads the vault's records."""

    def decisions(self) -> Iterator[ContractDecision]:
        """For each data set, member and operation. A purpose is listed only if it changes a decision."""
        for data in self._data_sets:
            *earlier, newest = _versions(self.shown.state, data)
            table = list(self._table(data, newest))
            yield from table
            if not self._reads_versions:
                continue
            differing: dict[_Outcomes, list[ContractDecision]] = {}
            for version in earlier[-self._earlier_max :]:
                other = list(self._table(data, version))
                if _outcomes(other) != _outcomes(table):
                    for entry in differing.setdefault(_outcomes(other), other):
                        entry["earlier_versions"].append(version.version)
            for other in differing.values():
                yield from other

    def notes(self) -> Iterator[str]:
        """What the decisions leave out, and what becomes of scheduled versions and existing grants."""
        rule_set = self.compiled.rules
        yield from warnings_about(rule_set, known_texts(self.shown.state, self.shown.org, rule_set))
        for review in rule_reviews(self.shown, replace(rule_set, data=self._names)):
            yield from review.findings
            yield Message.note(
                "rule-columns",
                "It grants only versions of {data} with no other columns than: {columns}",
                data=review.data,
                columns=review.columns_text,
            )
        yield from self._gains()
        if "now_ms" in self.compiled.conditions.variables and not grants_nothing(rule_set):
            yield _DATES_END_NO_GRANT
        yield from self._schedule_notes()
        if len(self._rows) > ROWS_MAX:
            yield Message.of(
                "The decisions cover only the first {count:,} combinations of data set, member and purpose.",
                count=ROWS_MAX,
            )
        for data in self._data_sets:
            if self._reads_versions and data_facts(self.shown.state, data).version > self._earlier_max + 1:
                yield Message.of(
                    "The decisions cover only the newest {count:,} versions of {data}.",
                    count=self._earlier_max + 1,
                    data=data,
                )

    def _table(self, data: str, version: rules.DataFacts) -> Iterator[ContractDecision]:
        usual: list[str] = []
        for name, org, purpose in self._rows[:ROWS_MAX]:
            if name != data:
                continue
            row = [self._decision(data, version, org, purpose, operation) for operation in agreements.Operation]
            outcomes = [entry["decision"] for entry in row]
            if purpose is None:
                usual = outcomes
            if purpose is None or outcomes != usual:
                yield from row

    def _gains(self) -> Iterator[str]:
        """The versions that existing grants by rule lack today, and would get."""
        journal = self.shown.journal
        for grant in journal.permits(Kind.GRANT):
            basis = decode(access.Basis, grant.terms)
            if basis.data not in self._data_sets or gate.why_ended(journal, grant.name, self.now_ms):
                continue
            if not admits(journal, self._permit, basis.data, basis.recipient):
                continue
            gained = [
                f'{version.version} ("{version.label}")' if version.label else str(version.version)
                for version in _versions(self.shown.state, basis.data)
                if self._would_gain(grant, version)
            ]
            if gained:
                yield Message.finding(
                    "grant-gains-versions",
                    "without a new request, the grant {id} of {org} would gain these versions of {data}: {versions}.",
                    id=grant.name.id[:12],
                    org=basis.recipient,
                    data=basis.data,
                    versions=", ".join(gained),
                )

    def _would_gain(self, grant: Permit, version: rules.DataFacts) -> bool:
        if not permitted_terms(self.shown.journal, grant).needs_ruling(version.version):
            return False
        if allows_version(self.shown, grant, version, self.now_ms):
            return False
        return rule_allows_version(self.shown, self._permit, grant, version, self.now_ms)

    @cached_property
    def _permit(self) -> Permit:
        """The permit that deploying the contract would write."""
        rule_set = replace(self.compiled.rules, data=self._names)
        height = Height(head(self.shown.state).height + 2)
        return self.shown.rule(rules.Version(self.shown.org, 1, rule_set, ZERO_DIGEST, height, 0, ZERO_DIGEST))

    @property
    def _names(self) -> tuple[str, ...]:
        """Those of the contract's data sets that exist."""
        return tuple(data.partition("/")[2] for data in self._data_sets)

    @property
    def _reads_versions(self) -> bool:
        return any(name.startswith("data.") for name in self.compiled.conditions.variables)

    @property
    def _earlier_max(self) -> int:
        """How many earlier versions of each data set are evaluated."""
        return max(1, ROWS_MAX // max(1, len(self._rows)))

    def _schedule_notes(self) -> Iterator[str]:
        entries = view(self.shown.state, rules.NAME)
        schedule = rules.schedule_of(entries, f"{self.shown.org}/{self.compiled.rules.name}")
        for planned in () if schedule is None else schedule.planned:
            if planned.from_height <= head(self.shown.state).height + 1:
                continue
            yield Message.of(
                "Version {number} is scheduled for height {height:,}. An upgrade replaces it.",
                number=planned.number,
                height=planned.from_height,
            )

    @cached_property
    def _data_sets(self) -> list[str]:
        names = (f"{self.shown.org}/{name}" for name in self.compiled.rules.data)
        return [data for data in names if sharing.data_set(view(self.shown.state, sharing.NAME), data) is not None]

    @cached_property
    def _members(self) -> set[OrgId]:
        statuses = membership.statuses(view(self.shown.state, membership.NAME))
        return {org for org, status in statuses if status.state is membership.State.MEMBER}

    @cached_property
    def _agreements(self) -> list[tuple[Digest, agreements.Terms]]:
        """Those in force, beginning with the one that ends last."""
        in_force = []
        for permit in self.shown.agreements():
            id_ = id_in(permit.name.subject)
            record = agreements.agreement(view(self.shown.state, agreements.NAME), id_)
            if record is not None and agreements.why_not_in_force(record, time_ms=self.now_ms) is None:
                in_force.append((id_, record.terms))
        return sorted(in_force, key=lambda entry: (entry[1].expires_ms, entry[0]), reverse=True)

    @cached_property
    def _limit(self) -> AgreementLimit:
        return AgreementLimit(self.shown)

    @cached_property
    def _rows(self) -> list[tuple[str, OrgId, str | None]]:
        return list(islice(self._all_rows(), ROWS_MAX + 1))

    def _all_rows(self) -> Iterator[tuple[str, OrgId, str | None]]:
        named = set(named_purposes(self.compiled.rules))
        orgs = sorted({*self._members, *map(OrgId, self.future_members)} - {self.shown.org})
        for data in self._data_sets:
            for org in orgs:
                purposes = {*named, data_facts(self.shown.state, data).purpose}
                for _, terms in self._agreements:
                    if org in terms.parties and data in terms.data:
                        purposes.update(terms.purposes)
                yield data, org, None
                yield from ((data, org, purpose) for purpose in sorted(purposes) if purpose)

    def _decision(
        self, data: str, version: rules.DataFacts, org: OrgId, purpose: str | None, operation: agreements.Operation
    ) -> ContractDecision:
        call = access.Ask(data, purpose or _OTHER_PURPOSE, operation, None, "")
        agreement = self._covering(org, call)
        facts = request_facts(self.shown.state, org, replace(call, agreement=agreement), self.now_ms)
        facts = replace(facts, data=version)
        decision = self.compiled.decide(facts, self.compiled.rules.name, 1)
        outcome = decision.outcome
        if outcome is rules.Outcome.ALLOW and not self._is_honoured(data, facts):
            # The ledger refers a request outside the agreements to a person. The daemon declines the others.
            is_referred = agreement is None and agreements.is_limited(
                view(self.shown.state, agreements.NAME), data, org
            )
            outcome = rules.Outcome.ASK if is_referred else rules.Outcome.REFUSE
        return {
            "data": data,
            "earlier_versions": [],
            "member": org,
            "operation": facts.operation,
            "purpose": purpose,
            "agreement": None if agreement is None else agreement.hex(),
            "decision": outcome.name.lower(),
            "line": decision.line,
        }

    def _covering(self, org: OrgId, call: access.Ask) -> Digest | None:
        for id_, terms in self._agreements:
            if why_not_covered(terms, org, call.data, call.purpose, call.operations) is None:
                return id_
        return None

    def _is_honoured(self, data: str, facts: rules.Facts) -> bool:
        """Whether the owner's daemon would honour the ledger's grant without a person."""
        journal = self.shown.journal
        org = facts.requester
        if org not in self._members or is_barred(journal, data, org):
            return False
        if facts.agreement is None and self._limit.applies(data, org):
            return False
        if not self._serves_purpose(data, facts.purpose, is_agreed=facts.agreement is not None):
            return False
        own = replace(facts, counts=own_counts(journal, data, org), budget_percent=budget_percent(journal, data))
        return self.compiled.decide(own, self.compiled.rules.name, 1).outcome is rules.Outcome.ALLOW

    def _serves_purpose(self, data: str, purpose: str, *, is_agreed: bool) -> bool:
        use = (data, purpose, is_agreed)
        if use not in self._served:
            latest = self.shown.latest(data)
            self._served[use] = latest is None or serves_purpose(
                self.shown, self._permit, latest, purpose, is_agreed=is_agreed
            )
        return self._served[use]


def _versions(state: Readable, data: str) -> list[rules.DataFacts]:
    return [version_facts(data, version) for version in sharing.versions(view(state, sharing.NAME), data)]


def _outcomes(table: Sequence[ContractDecision]) -> _Outcomes:
    return tuple((entry["member"], entry["purpose"], entry["decision"]) for entry in table)
