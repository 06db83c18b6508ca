"""Predicts from the ledger which versions an owner will serve under a grant. Only the owner decides."""

from dataclasses import replace
from typing import Final

from node.base.types import Height
from node.ledger.contracts import access, rules, sharing
from node.ledger.contracts.access.rule_decisions import request_facts, version_facts
from node.ledger.contracts.contract import view
from node.ledger.state import Readable
from node.ledger.system import head

PREDICTED_MAX: Final = 32
"""For how many of the latest versions a rule is evaluated."""


def known_versions(state: Readable, grant: access.Basis) -> set[int]:
    """The covered versions that a grant names, or whose key the owner has issued for it."""
    terms = access.terms_of(state, grant)
    named = terms.versions if terms.ruled is None else terms.ruled
    issued = access.store.sealed_versions(view(state, access.NAME), grant.id)
    return {number for number in (*(named or ()), *issued) if terms.covers(number)}


def latest_covered(state: Readable, grant: access.Basis, newest: int, time_ms: int) -> int:
    """The latest version up to `newest` that a valid grant covers, or that its rule would allow now; 0 if none."""
    terms = access.terms_of(state, grant)
    if terms.ruled is None:
        return max((number for number in terms.versions or (newest,) if number <= newest), default=0)
    known = max((number for number in known_versions(state, grant) if number <= newest), default=0)
    if known == newest or (rule := _rule_in_force(state, grant.data)) is None:
        return known
    for number in range(newest, max(known, newest - PREDICTED_MAX), -1):
        if terms.covers(number) and _allows(state, rule, grant, number, time_ms):
            return number
    return known


def _rule_in_force(state: Readable, data: str) -> rules.Compiled | None:
    entries = view(state, rules.NAME)
    if (bound := rules.binding(entries, data, Height(head(state).height + 1))) is None:
        return None
    contract, planned = bound
    version = rules.version_of(entries, contract, planned.number)
    if version is None or data.partition("/")[2] not in version.rules.data:
        return None
    try:
        return rules.compile_rules(version.rules)
    except rules.BrokenRules:
        return None


def _allows(state: Readable, rule: rules.Compiled, grant: access.Basis, number: int, time_ms: int) -> bool:
    version = sharing.version(view(state, sharing.NAME), grant.data, number)
    if version is None:
        return False
    terms = access.terms_of(state, grant)
    for operation in terms.operations:
        call = access.Ask(grant.data, grant.purpose, operation, terms.agreement, "")
        facts = request_facts(state, grant.recipient, call, time_ms)
        # The owner's counts omit this grant too.
        counts = replace(facts.counts, granted=facts.counts.granted - 1, granted_all=facts.counts.granted_all - 1)
        facts = replace(facts, data=version_facts(grant.data, version), counts=counts)
        if rule.decide(facts, rule.rules.name, 1).outcome is not rules.Outcome.ALLOW:
            return False
    return True
