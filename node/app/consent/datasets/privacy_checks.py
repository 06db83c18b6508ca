"""Privacy checks that only the member can make: the ledger reads no recipes."""

from node.base.ml.ports import LearnerError
from node.learning.spec.families import FEDAVG
from node.learning.spec.job import JobSpec
from node.learning.spec.privacy import describe_unit
from node.learning.spec.settings import Privacy
from node.ledger.contracts.training import JobView


def why_inconsistent(job: JobView) -> str | None:
    """Why the job's terms may not mean what they appear to; None if they do.

    Budgets and the egress policy trust the privacy cost and unit on the ledger, while the recipe determines the noise
    and the clipping. The proposer chooses both.
    """
    if job.study is not None:
        # The daemon checks a query against its study.
        return None
    spec = JobSpec.of(job)
    settings = _effective_privacy(spec)
    problem: str | None
    if spec.is_ambiguous:
        problem = "its recipe has a duplicate key or is not plain UTF-8 JSON, so it cannot be shown as it would be run"
    elif spec.algorithm != FEDAVG and spec.claims_privacy:
        problem = "its recipe has privacy settings, which its algorithm does not apply"
    elif settings is None:
        problem = None if job.privacy_cost is None else "it claims differential privacy, but its recipe has none"
    elif job.privacy_cost is None:
        problem = "its recipe uses differential privacy, but it declares no cost to the ledger"
    elif job.privacy_cost != settings.cost:
        problem = f"it declares a privacy cost of {job.privacy_cost}, but its recipe spends {settings.cost}"
    elif job.privacy_unit != settings.unit:
        declared, applied = describe_unit(job.privacy_unit), describe_unit(settings.unit)
        problem = f"it declares privacy per {declared} to the ledger, but its recipe has privacy per {applied}"
    elif job.terms.rounds != settings.rounds:
        problem = f"it has {job.terms.rounds} rounds, but its noise is calibrated for {settings.rounds}"
    else:
        problem = None
    return problem and f"The job is inconsistent: {problem}. Ask {job.proposer} to propose it again."


def _effective_privacy(spec: JobSpec) -> Privacy | None:
    """The privacy settings that the training process would apply."""
    try:
        return spec.recipe.privacy
    except LearnerError:
        # The training process rejects it too.
        return None
