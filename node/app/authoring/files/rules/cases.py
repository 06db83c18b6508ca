"""Runs the example cases of a contract file, with the same code as the ledger."""

from collections.abc import Sequence
from dataclasses import dataclass

from node.app.authoring.files.rules.rulesfile import AgreementPart, CasePart, RulesFile
from node.base.types import Digest, OrgId
from node.ledger.contracts.rules import AgreementFacts, Compiled, Counts, DataFacts, Decision, Facts

OWNER = OrgId("you")
"""A placeholder for the owner of the data, which the file does not name."""


@dataclass(frozen=True, slots=True)
class CaseResult:
    """How the rules decided a case."""

    case: CasePart
    decision: Decision

    @property
    def holds(self) -> bool:
        """Whether the decision is the expected one."""
        expected = self.case.expect == self.decision.outcome.name.lower()
        return expected and self.case.line in (None, self.decision.line)


def run_cases(file: RulesFile, compiled: Compiled) -> Sequence[CaseResult]:
    """Evaluate all cases, in the file's order."""
    contract = f"{OWNER}/{file.rules.name}"
    return [CaseResult(case, compiled.decide(_facts(file, case), contract, 1)) for case in file.cases]


def _facts(file: RulesFile, case: CasePart) -> Facts:
    data, counts = case.data, case.counts
    first = file.rules.data[0] if file.rules.data else ""
    return Facts(
        requester=OrgId(case.requester),
        purpose=case.purpose,
        operation=case.operation,
        data=DataFacts(data.name or first, OWNER, data.kind, data.label, data.purpose, data.schema_, data.version),
        agreement=None if case.agreement is None else _agreement(case.agreement),
        now_ms=case.now,
        counts=Counts(counts.granted, counts.fetched, counts.granted_all, counts.fetched_all),
        budget_percent=None if case.budget is None else case.budget.percent_left,
    )


def _agreement(part: AgreementPart) -> AgreementFacts:
    return AgreementFacts(
        Digest(bytes.fromhex(part.id)),
        part.title,
        tuple(part.parties),
        tuple(part.purposes),
        tuple(part.operations),
        part.in_force,
        part.expires,
    )
