"""Predicts what a contract would decide if it were deployed now."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import islice
from typing import Final

from node.app.consent.entries.access_rules import budget_percent, own_counts
from node.app.consent.entries.shown import Shown, id_in
from node.authoring.files.rules.mistakes import named_purposes
from node.base.messages import Message
from node.base.types import Digest, OrgId
from node.core.permits import Kind, Name
from node.ledger.contracts import access, agreements, membership, rules, sharing
from node.ledger.contracts.access.rule_decisions import data_facts, request_facts
from node.ledger.contracts.access.validation import why_not_covered
from node.ledger.contracts.contract import view
from node.ledger.contracts.rules.types import REPLACING_SINCE
from node.ledger.state import Readable
from node.ledger.system import head
from node.operator.contract_shapes import ContractDecision

ROWS_MAX: Final = 1_000
"""How many combinations of data set, member and purpose are evaluated."""
_OTHER_PURPOSE: Final = "\N{HORIZONTAL ELLIPSIS}"


def known_members(state: Readable) -> list[OrgId]:
    """The names that a rule may use. A former member is among them, because it can be admitted again."""
    return [org for org, _ in membership.statuses(view(state, membership.NAME))]


@dataclass(frozen=True)
class Preview:
    """Evaluates each request as the ledger would, and then as the owner's daemon would."""

    shown: Shown
    compiled: rules.Compiled
    future_members: Sequence[str]
    now_ms: int

    def decisions(self) -> Iterator[ContractDecision]:
        """For each data set, member and operation. A purpose is listed only if it changes a decision."""
        usual: list[str] = []
        for data, org, purpose in self._rows[:ROWS_MAX]:
            row = [self._decision(data, org, purpose, operation) for operation in agreements.Operation]
            outcomes = [entry["decision"] for entry in row]
            if purpose is None:
                usual = outcomes
            if purpose is None or outcomes != usual:
                yield from row

    def notes(self) -> Iterator[str]:
        """What the decisions leave out, and what becomes of scheduled versions."""
        yield from self._schedule_notes()
        for name in self.compiled.rules.data:
            if f"{self.shown.org}/{name}" not in self._data_sets:
                yield f"You have no data set {name}. Correct its name, or add it before you deploy the contract."
        if len(self._rows) > ROWS_MAX:
            yield f"The decisions cover only the first {ROWS_MAX:,} combinations of data set, member and purpose."

    def _schedule_notes(self) -> Iterator[str]:
        entries = view(self.shown.state, rules.NAME)
        schedule = rules.schedule_of(entries, f"{self.shown.org}/{self.compiled.rules.name}")
        for planned in () if schedule is None else schedule.planned:
            if planned.from_height <= head(self.shown.state).height + 1:
                continue
            scheduled = f"Version {planned.number} is scheduled for height {planned.from_height:,}."
            if entries.protocol >= REPLACING_SINCE:
                yield f"{scheduled} An upgrade replaces it."
            else:
                yield (
                    Message.of(
                        "{scheduled} Only protocol {protocol} lets an upgrade begin earlier. "
                        "To end the contract's automatic grants now, use: {lepton permit stop}",
                        scheduled=scheduled,
                        protocol=REPLACING_SINCE,
                    )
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
        self, data: str, org: OrgId, purpose: str | None, operation: agreements.Operation
    ) -> ContractDecision:
        call = access.Ask(data, purpose or _OTHER_PURPOSE, operation, None, "")
        agreement = self._covering(org, call)
        facts = request_facts(self.shown.state, org, replace(call, agreement=agreement), self.now_ms)
        decision = self.compiled.decide(facts, self.compiled.rules.name, 1)
        outcome = decision.outcome
        if outcome is rules.Outcome.ALLOW and not self._is_honoured(data, facts):
            outcome = rules.Outcome.ASK
        return {
            "data": data,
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
        if org not in self._members or journal.stop(Name.of(Kind.AUTOMATIC, data, org)) is not None:
            return False
        own = replace(facts, counts=own_counts(journal, data, org), budget_percent=budget_percent(journal, data))
        return self.compiled.decide(own, self.compiled.rules.name, 1).outcome is rules.Outcome.ALLOW
