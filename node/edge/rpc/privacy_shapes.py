"""The types of the JSON documents about privacy budgets. A *cost* is a Gaussian DP μ² in millionths."""

from typing import NotRequired, TypedDict


class JobUse(TypedDict):
    """A participant's use of a data set in a job."""

    job: str
    name: str
    state: str
    org: str


class LedgerCharge(JobUse):
    """A use that was charged."""

    cost: int
    """The job's whole cost while it runs; after that, without the rounds that were refunded."""
    study: str | None
    """The private study of which `job` is a query; None for a training job."""


class Charge(LedgerCharge):
    """A use that was charged, with its ε at the budget's δ."""

    epsilon: float


class PriorUse(TypedDict):
    """How a data set was used so far, whether or not it has a budget now."""

    spent: int
    unit: str | None
    """The column that identifies the persons whom the budget and the spending are for; None for rows."""
    uncharged_jobs: list[JobUse]
    """Among the network's newest jobs, those that were approved while the data set had no budget."""
    key_holders: list[str]
    """The members that were ever given the rows or a key. A budget cannot bind them."""


class _Budget(PriorUse):
    data: str
    delta: float
    limit: int
    key_recipients: list[str]
    """The members to which the owner releases keys despite the budget."""
    own_limit: NotRequired[int]
    own_spent: NotRequired[int]
    """The limit and total in the owner's journal. Only the owner gets them, and only if either is not the ledger's."""


class LedgerBudget(_Budget):
    """A data set's privacy budget, in costs."""

    charges: list[LedgerCharge]
    """The newest first."""


class PrivacyBudget(_Budget):
    """A data set's privacy budget. Each ε is at `delta`."""

    epsilon: float
    spent_epsilon: float
    """The guarantee of all charged jobs together. It is less than the sum of their ε."""
    next_epsilon: float
    """The largest ε that one further job can have; 0 if the budget is used up."""
    holders: NotRequired[dict[str, list[str]]]
    """The `key_holders` by the data set that they got, which may be a derived one. Only the owner gets this."""
    charges: list[Charge]
    """The newest first."""
