"""Compares what the ledger charges with what a private study's plan and queries really spend.

The ledger reads neither plans nor recipes, and the proposer and the analyst choose both sides. The reasons follow from
the ledger alone, so they may be published.
"""

from node.analytics.spec.plan import Plan
from node.analytics.spec.recipe import decode_recipe
from node.base.messages import Message
from node.base.ml.accounting import epsilon_of
from node.base.ports import StateReader
from node.base.types import OrgId
from node.engine.training.algorithms.statistics import plan_of
from node.ledger.contracts import privacy
from node.ledger.contracts.studies import PrivacyLimit, StudyView
from node.ledger.contracts.training import JobView


def limit_of(plan: Plan) -> PrivacyLimit | None:
    """What the proposal of this plan must declare to the ledger."""
    return PrivacyLimit(plan.limit, plan.unit) if plan.disclosure == "private" else None


def why_other_limit(study: StudyView) -> str | None:
    """Why the ledger would not enforce the plan's guarantee; None if it would. Raises `AnalyticsError`."""
    if study.privacy == limit_of(plan_of(study)):
        return None
    return (
        "The study is inconsistent: the privacy limit or unit that it declares to the ledger is not its plan's. "
        f"Ask {study.proposer} to propose it again."
    )


def budget_notes(state: StateReader, study: StudyView, data: str) -> list[str]:
    """What approving a private study can cost a data set. ε is at the budget's δ: a large δ hides a weak ε."""
    budget = privacy.budget(state, data)
    if study.privacy is None or budget is None:
        return []
    delta, cost, left = float(budget.delta), max(study.privacy.limit - study.spent, 0), privacy.remaining(state, data)
    notes = [
        Message.of(
            "the study can cost {data} up to ε = {epsilon:.3g} at δ = {delta:g}, which is {share:.0%} of its budget of "
            "ε = {budget:.3g}. Each query is charged when it is asked, and {left:.0%} of the budget remains now",
            data=data,
            epsilon=epsilon_of(cost, delta),
            delta=delta,
            share=cost / budget.limit,
            budget=epsilon_of(budget.limit, delta),
            left=left / budget.limit,
        )
    ]
    if cost >= left:
        notes.append(
            Message.finding(
                "budget-may-be-used-up",
                "the study can use up that budget, which leaves nothing for other studies or training jobs",
            )
        )
    return notes


def why_unpaid(state: StateReader, study: StudyView, query: JobView, org: OrgId) -> str | None:
    """Why the owner's data set has not paid for the query's noise; None if it has. Raises `AnalyticsError`."""
    if study.privacy is None or (approval := study.approval_of(org)) is None:
        return None
    cost = decode_recipe(query.terms.recipe).cost
    charges = [privacy.charge_of(state, used.data, query.id, org) for used in approval.used]
    if [charge and charge.cost for charge in charges] == [cost]:
        return None
    return f"The query spends {cost}, which is not what the ledger has charged."
