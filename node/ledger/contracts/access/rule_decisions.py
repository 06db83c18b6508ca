"""Evaluates the owner's contract for an access request, in the block that contains the request."""

from node.base.types import Digest, OrgId
from node.ledger.contracts import agreements, privacy, rules, sharing
from node.ledger.contracts.access import store
from node.ledger.contracts.access.types import Ask
from node.ledger.contracts.contract import Context, View
from node.ledger.contracts.rules import AgreementFacts, Counts, DataFacts, Decision, Facts
from node.ledger.state import Readable


def ruling(context: Context, call: Ask) -> Decision | None:
    """The decision of the owner's contract; None if there is none for this data set, so that a person decides.

    `call` must be validated. Raises `Rejected` or `Unacceptable` if the decision is too costly for the block.
    """
    facts = request_facts(context.ledger, context.org, call, context.time_ms)
    return rules.decide(context.ledger, context.frame, call.data, facts)


def request_facts(ledger: Readable, requester: OrgId, call: Ask, time_ms: int) -> Facts:
    """What conditions can read about a valid request."""
    return Facts(
        requester=requester,
        purpose=call.purpose,
        operation=call.operation.name.lower(),
        data=data_facts(ledger, call.data),
        agreement=None if call.agreement is None else _agreement(ledger, call.agreement, time_ms),
        now_ms=time_ms,
        counts=_counts(View(ledger, store.NAME), call.data, requester),
        budget_percent=_budget_percent(ledger, call.data),
    )


def data_facts(ledger: Readable, data: str) -> DataFacts:
    """What conditions can read about a registered data set."""
    data_set = sharing.data_set(View(ledger, sharing.NAME), data)
    assert data_set is not None, "asked for a data set that is registered"
    return version_facts(data, data_set)


def version_facts(data: str, data_set: sharing.DataSet) -> DataFacts:
    """What conditions can read about one version of a data set."""
    name, description = data.partition("/")[2], data_set.description
    if description is None:
        return DataFacts(name, data_set.owner, version=data_set.number)
    return DataFacts(
        name,
        data_set.owner,
        description.kind,
        description.label,
        description.purpose,
        description.schema or "",
        data_set.number,
    )


def _agreement(ledger: Readable, id_: Digest, time_ms: int) -> AgreementFacts:
    agreement = agreements.agreement(View(ledger, agreements.NAME), id_)
    assert agreement is not None, "asked on an agreement that is on the ledger"
    refusal = agreements.why_not_in_force(agreement, time_ms=time_ms)
    return agreement_facts(id_, agreement.terms, in_force=refusal is None)


def agreement_facts(id_: Digest, terms: agreements.Terms, *, in_force: bool) -> AgreementFacts:
    """What conditions can read about an agreement."""
    return AgreementFacts(
        id_,
        terms.title,
        terms.parties,
        terms.purposes,
        tuple(operation.name.lower() for operation in terms.operations),
        in_force,
        terms.expires_ms,
    )


def _budget_percent(ledger: Readable, data: str) -> int | None:
    budget = privacy.budget(ledger, data)
    if budget is None:
        return None
    return rules.percent_left(budget.limit, privacy.spent(ledger, data))


def _counts(entries: View, data: str, requester: OrgId) -> Counts:
    own, all_ = store.counts(entries, data, requester), store.counts(entries, data)
    return Counts(own.grants, own.fetches, all_.grants, all_.fetches)
