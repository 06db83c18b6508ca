"""Organisations' own contracts: ordered conditions in CEL that decide on requests for their data.

A contract consists of lines, each with a condition and an outcome (allow, refuse, ask or error), and a default. The
conditions are validated at deployment (`node.base.expressions`), so evaluation is deterministic and bounded in cost.
A condition that fails to evaluate refuses the request. Versions are immutable; an upgrade names the height at which it
takes effect, and replaces the versions that are still scheduled. The `access` contract calls `decide`.

====================================  ============================================================
key                                   value
====================================  ============================================================
``schedule/<owner>/<name>``           `Schedule`: which version decides when
``version/<owner>/<name>/<number>``   `Version`
``bound/<owner>/<data>``              the name of the contract that decides on the data set
====================================  ============================================================

Refusals: bad-name, bad-data, bad-dates, too-many-lines, bad-words, rule-does-not-parse, rule-does-not-type-check,
rule-not-allowed, rule-not-true-or-false, rule-too-long, rule-too-costly, already-deployed, unknown-contract,
too-many-contracts, bad-height, too-many-versions, too-many-planned, unknown-data, bound-elsewhere, too-costly. Of
decisions: refused-by-rule, error-by-rule, rule-undecided.
"""

from node.base.types import Digest
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import Call, Contract, Examples, Frame, Method, View, view
from node.ledger.contracts.rules.compiled import (
    UNDECIDED,
    BrokenRules,
    Compiled,
    compile_rules,
    compiling_cost,
    ready,
)
from node.ledger.contracts.rules.deployment import deploy, upgrade
from node.ledger.contracts.rules.facts import VARIABLES, AgreementFacts, Counts, DataFacts, Facts, percent_left
from node.ledger.contracts.rules.store import (
    NAME,
    binding,
    contracts,
    current_versions,
    history,
    schedule_of,
    version_of,
)
from node.ledger.contracts.rules.types import (
    Date,
    Decision,
    Deploy,
    Line,
    Otherwise,
    Outcome,
    Planned,
    RuleSet,
    Schedule,
    Upgrade,
    Version,
    rules_digest,
)
from node.ledger.state import Readable

__all__ = [
    "NAME",
    "RULES",
    "VARIABLES",
    "AgreementFacts",
    "BrokenRules",
    "Compiled",
    "Counts",
    "DataFacts",
    "Date",
    "Decision",
    "Deploy",
    "Facts",
    "Line",
    "Otherwise",
    "Outcome",
    "Planned",
    "RuleSet",
    "Schedule",
    "Upgrade",
    "Version",
    "binding",
    "compile_rules",
    "contracts",
    "current_versions",
    "decide",
    "history",
    "percent_left",
    "rules_digest",
    "schedule_of",
    "version_of",
]


def decide(ledger: Readable, frame: Frame, data: str, facts: Facts) -> Decision | None:
    """The owner's decision on a request for the data set `data` (`owner/name`); None if it has no contract for it.

    The cost is charged to the requester's part of the block's budget. Raises `Unacceptable` if too little is left.
    """
    rules = view(ledger, NAME)
    bound = binding(rules, data, frame.height)
    if bound is None:
        return None
    contract, planned = bound

    def pay(rules_: RuleSet) -> RuleSet:
        # Charge for compiling, once per contract and block, because a member that was just started has to do it.
        frame.budget.spend(facts.requester, compiling_cost(rules_), once=planned.digest)
        return rules_

    try:
        compiled = ready(planned.digest, lambda: pay(_rules_of(rules, contract, planned.number)), rules.protocol)
    except BrokenRules as broken:
        # The network may have adopted a version of CEL that does not accept this contract.
        rule_set = pay(_rules_of(rules, contract, planned.number))
        return _undecided(contract, planned, broken) if data.partition("/")[2] in rule_set.data else None
    pay(compiled.rules)
    if data.partition("/")[2] not in compiled.rules.data:
        return None
    frame.budget.spend(facts.requester, compiled.cost)
    return compiled.decide(facts, contract, planned.number)


def _undecided(contract: str, planned: Planned, broken: BrokenRules) -> Decision:
    message = "the network's version of CEL does not take this contract, which refuses; its owner must upgrade it"
    return Decision(Outcome.REFUSE, contract, planned.number, broken.line, UNDECIDED, message)


def _rules_of(rules: View, contract: str, number: int) -> RuleSet:
    version = version_of(rules, contract, number)
    assert version is not None, "a planned version is on the ledger"
    return version.rules


def _examples() -> Examples:
    for org in ("ada", "bob", "cid"):
        yield Call(org, "register", sharing.Register("x", Digest(bytes(32))), sharing.SHARING)
    first = Line('requester == "bob"', Outcome.ALLOW, "")
    yield Call("ada", "deploy", Deploy(RuleSet("a", ("x",), (), (first,), Otherwise(Outcome.REFUSE, "Ask us."))))


RULES = Contract(NAME, {"deploy": Method(Deploy, deploy), "upgrade": Method(Upgrade, upgrade)}, examples=_examples)
