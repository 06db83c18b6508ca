"""The permits that this member's own contract calls give."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any, Final

from node.app.consent.entries.access_rules import GRANTS, counted
from node.app.consent.entries.approvals import job_or_study
from node.app.consent.entries.deadlines import deadline_entries
from node.app.consent.entries.job_permits import proposal
from node.app.consent.entries.shown import RuleOptions, Shown
from node.app.consent.entries.stops import own_proposal, requested_budget, rule_stops
from node.base.codec import decode, encode
from node.base.types import Digest
from node.core.permits import Entry, Journal, Kind, Stop
from node.ledger.contracts import access, agreements, privacy, replicas, rules, sharing, studies, tasks
from node.ledger.contracts.access.rule_decisions import data_facts
from node.ledger.contracts.contract import view

_CONSENTS: Final = {
    "access": ("grant",),
    "agreements": ("draft", "sign"),
    "privacy": ("set-budget", "set-person-budget", "remove-budget", "release-key"),
    "replicas": ("replicate",),
    "rules": ("deploy", "upgrade"),
    "sharing": ("authorize",),
    "studies": ("allow-without",),
    "tasks": ("propose",),
}


def may_consent(journal: Journal, contract: str, method: str) -> bool:
    """Whether `permits_of` may have entries for such a call."""
    if (contract, method) == (sharing.NAME, "register"):
        return bool(journal.permits(Kind.RULE))
    if contract in ("studies", "training") and method.startswith(("propose", "refresh")):
        return True
    return method in _CONSENTS.get(contract, ())


def permits_of(after: Shown, id_: Digest, call: Any) -> Iterator[Entry]:
    """The entries for the transaction `id_`, given the state after it. It must have all its approvers."""
    match call:
        case access.Grant():
            basis = access.basis(after.state, call.request)
            assert basis is not None, "the call was accepted"
            yield after.grant(basis)
            yield from counted(after.journal, GRANTS, basis.id, basis)
        case sharing.Authorize():
            yield after.grant(access.Basis(id_, call.data, call.recipient, None, "", None))
        case agreements.Terms():
            yield from _agreement(after, id_)
        case agreements.Sign():
            yield from _agreement(after, call.agreement)
        case privacy.SetBudget() | privacy.SetPersonBudget():
            yield requested_budget(after, call)
        case privacy.RemoveBudget():
            yield after.budget(call.data)
            keys = [key for key in after.journal.permits(Kind.KEY) if call.data in key.data]
            yield from (Stop(key.name, "the budget was removed") for key in keys)
        case privacy.KeyRelease():
            yield after.key(call.data, call.recipient)
        case replicas.Replicate():
            yield after.replica(call)
        case rules.Deploy() | rules.Upgrade():
            yield from _rule(after, call)
        case sharing.Register():
            yield from _described_rules(after, f"{after.org}/{call.name}")
        case studies.AllowWithout():
            study = studies.study(view(after.state, studies.CONTRACT), call.study)
            assert study is not None, "the call was accepted"
            yield after.omission(study)
        case tasks.Propose():
            yield after.task(id_, call)
        case studies.StudyTerms() | studies.DescribedTerms() | studies.PrivateTerms() | studies.Refresh():
            yield own_proposal(id_)
            yield from deadline_entries(after.journal, job_or_study(after.state, id_))
        case _:
            # Six methods propose a job, whose id is that of their transaction.
            yield own_proposal(id_)
            yield from proposal(after, id_)
            yield from deadline_entries(after.journal, job_or_study(after.state, id_))


def _agreement(after: Shown, id_: Digest) -> Iterator[Entry]:
    record = agreements.agreement(view(after.state, agreements.NAME), id_)
    assert record is not None, "the call was accepted"
    permit = after.agreement(id_, record.terms)
    if permit.data:
        yield permit


def _rule(after: Shown, call: rules.Deploy | rules.Upgrade) -> Iterator[Entry]:
    contract = f"{after.org}/{call.rules.name}"
    (version,) = rules.history(view(after.state, rules.NAME), contract, 1)
    is_planned = isinstance(call, rules.Upgrade) and call.from_height != 0
    earlier = [
        decode(RuleOptions, rule.options) for rule in after.journal.permits(Kind.RULE) if rule.family == contract
    ]
    # The ledger numbers the versions, and could put the new one behind those that it is to replace.
    if not is_planned or any(options.number >= version.number for options in earlier):
        yield from rule_stops(after.journal, contract, "a new version has replaced it")
    yield after.rule(version)


def _described_rules(after: Shown, data: str) -> Iterator[Entry]:
    """The rules of a data set, with the description of its new version."""
    for rule in after.journal.permits(Kind.RULE):
        if data in rule.data:
            options = decode(RuleOptions, rule.options)
            facts = list(options.data)
            facts[rule.data.index(data)] = data_facts(after.state, data)
            yield replace(rule, options=encode(replace(options, data=tuple(facts))))
