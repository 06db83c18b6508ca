"""What the terms of a job or study expose, which is all that the egress policy looks at."""

from typing import TYPE_CHECKING, Final

from node.base.limits import MASKING_SITES_MIN
from node.core.permits import Exposure
from node.learning.spec.families import FEDAVG
from node.learning.spec.job import JobSpec
from node.learning.spec.open_categories import has_open_columns
from node.ledger.contracts.training import JobView

if TYPE_CHECKING:
    from node.analytics.spec.plan import Plan

UNPROTECTED: Final = Exposure(contributors=1, is_masked=False, k=1, is_exact=True)
"""That of a study whose plan cannot be read."""


def job_exposure(job: JobView) -> Exposure:
    """That of a training job. The ledger finalizes no sum with fewer contributors than its `minimum`."""
    spec = JobSpec.of(job)
    if spec.is_evaluation:
        # It sends no updates, histograms or names of categories.
        return Exposure(contributors=job.terms.minimum, is_masked=job.aggregation.secure)
    return Exposure(
        contributors=job.terms.minimum,
        is_masked=job.aggregation.secure,
        cost=job.privacy_cost,
        unit=job.privacy_unit,
        sums_histograms=spec.family.sums_histograms,
        is_unclipped=spec.algorithm != FEDAVG or spec.computes_sums,
        has_open_columns=has_open_columns(job.terms.recipe),
    )


def study_exposure(plan: "Plan", sites: int) -> Exposure:
    """That of a study with this many data owners.

    `norm_max` is in a model's units, and a plan lists all levels, so those two settings don't concern studies.
    """
    is_masked = sites >= MASKING_SITES_MIN
    if plan.disclosure == "private":
        return Exposure(sites, is_masked, cost=plan.limit, unit=plan.unit)
    return Exposure(sites, is_masked, k=plan.k, is_exact=plan.disclosure == "exact")
