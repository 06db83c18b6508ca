"""Explains why the egress policy rules out a job, study or query. The gate enforces it, in `node.core.permits`.

The algorithm clips updates to `norm_max` between local training and the commitment, so a training program cannot
bypass that. The sites of a query's groups are counted in its sums, against `sites_min`.
"""

from dataclasses import replace
from typing import assert_never

from node.analytics.spec.plan import SITE, Plan
from node.analytics.spec.query import Query
from node.base.limits import MASKING_SITES_MIN
from node.base.messages import Message
from node.base.ml.accounting import epsilon_of
from node.base.ml.ports import LearnerError
from node.core.permits import EgressPolicy, Exposure
from node.core.permits.egress import Violation, violations
from node.engine.exposure import job_exposure, study_exposure
from node.learning.spec.evaluation import score_values
from node.learning.spec.job import JobSpec
from node.learning.spec.preprocessing import declared_length
from node.learning.spec.privacy import describe_unit
from node.learning.trees.boosting import length_bound
from node.ledger.contracts.training import JobState, JobView


def job_violations(policy: EgressPolicy, job: JobView) -> list[str]:
    """Describe each requirement that a training job doesn't meet. For a query, see `study_violations`."""
    if job.study is not None:
        return []
    values = 0 if policy.values_max is None else _update_values(job)
    spec, exposure = JobSpec.of(job), job_exposure(job)
    if not spec.computes_sums:
        return _described(policy, exposure, values, "job")
    reasons = _described(replace(policy, norm_max=None), exposure, values, "job")
    if policy.norm_max is not None:
        reasons.append(
            Message.of("egress.norm_max is set, but the values of the script's lepton.sum cannot be clipped")
        )
    if policy.values_max is not None and (summed := sum(one.size for one in spec.sums)) > policy.values_max:
        reasons.append(f"egress.values_max is {policy.values_max:,}, but the script's sums have {summed:,} values")
    return reasons


def study_violations(policy: EgressPolicy, plan: Plan, sites: int, values: int = 0) -> list[str]:
    """Describe each requirement that a study with this many data owners, or a query with sums of `values`, fails."""
    return _described(policy, study_exposure(plan, sites), values, "study")


def sites_min(policy: EgressPolicy) -> int:
    """The fewest sites at which a group in a query's result may have rows."""
    return max(policy.contributors_min, MASKING_SITES_MIN if policy.require_secure else 1)


def query_violation(policy: EgressPolicy, query: Query) -> str | None:
    """Describe why a query could print a group with rows at fewer than `sites_min` sites, if it could."""
    sites = sites_min(policy)
    if sites == 1:
        return None
    setting = "contributors_min" if policy.contributors_min == sites else "require_secure"
    limit = f"egress.{setting} needs rows of {sites} sites in each group"
    if SITE in (*query.columns, *query.tested_columns):
        return f"{limit}. Ask without `{SITE}`"
    return None


def why_forbidden(policy: EgressPolicy, job: JobView) -> str | None:
    """Why this member may send nothing in the job, for its operator; None if the job complies."""
    if not (reasons := job_violations(policy, job)):
        return None
    return Message.of(
        "this member's egress policy does not allow the job: {reasons}. Ask {proposer} to propose a job that complies, "
        "or change node.toml and restart the daemon",
        reasons=Message("; ").join(reasons),
        proposer=job.proposer,
    )


def growth_warnings(policy: EgressPolicy, job: JobView) -> tuple[str, ...]:
    """What may make the job violate the policy only after it has started, for an operator who approves it."""
    exposure = job_exposure(job)
    if policy.values_max is None or not exposure.has_open_columns or exposure.sums_histograms:
        return ()
    finding = Message.finding(
        "model-may-outgrow-limit",
        "the job's open columns make its model larger in round 0; if it then exceeds egress.values_max = {limit:,}, "
        "this member stays out of the job",
        limit=policy.values_max,
    )
    return (finding,)


def _described(policy: EgressPolicy, exposure: Exposure, values: int, work: str) -> list[str]:
    return [_describe(each, policy, exposure, values, work) for each in violations(policy, exposure, values)]


def _describe(violation: Violation, policy: EgressPolicy, exposure: Exposure, values: int, work: str) -> str:
    """`work` is "job" or "study"."""
    match violation:
        case Violation.ALLOW_TREES:
            if policy.allow_trees is False:
                return Message.of("egress.allow_trees is false, but the job trains trees")
            return Message.of(
                "egress.k_min is {limit}, but the histograms of trees have cells with a single row "
                "(to accept that, set egress.allow_trees = true)",
                limit=policy.k_min,
            )
        case Violation.ALLOW_EXACT:
            if policy.allow_exact is False:
                return "egress.allow_exact is false, but the study is exact"
            return (
                f"egress.k_min is {policy.k_min}, but the analysts of an exact study could compute individual values "
                "(to accept that, set egress.allow_exact = true)"
            )
        case Violation.K_MIN:
            return f"egress.k_min is {policy.k_min}, but the study has k = {exposure.k}"
        case Violation.VALUES_MAX:
            return Message.of(
                "egress.values_max is {limit:,}, but {inputs} {count:,} values",
                limit=policy.values_max,
                inputs=Message.of(_inputs_have(exposure, work)),
                count=values,
            )
        case Violation.NORM_MAX:
            return Message.of("egress.norm_max is set, but the job's algorithm does not clip its updates")
        case Violation.REQUIRE_SECURE:
            if work == "job":
                return Message.of("egress.require_secure is set, but the job does not use secure aggregation")
            return (
                f"egress.require_secure is set, but masks hide a site's sums only among {MASKING_SITES_MIN} or more "
                f"data owners, and the study has {exposure.contributors}"
            )
        case Violation.EPSILON_MAX:
            limit = Message.of("egress.epsilon_max is {limit:g}", limit=policy.epsilon_max)
            if exposure.cost is None:
                return Message.of("{limit}, but the {work} does not use differential privacy", limit=limit, work=work)
            epsilon = epsilon_of(exposure.cost, policy.delta)
            return Message.of(
                "{limit}, but the {work} has ε = {epsilon:g} at δ = {delta:g}",
                limit=limit,
                work=work,
                epsilon=epsilon,
                delta=policy.delta,
            )
        case Violation.UNIT:
            if exposure.cost is None:
                return Message.of(
                    "egress.unit is {unit}, but the {work} does not use differential privacy",
                    unit=policy.unit,
                    work=work,
                )
            return Message.of(
                "egress.unit is {unit}, but the {work}'s ε is per {other}",
                unit=policy.unit,
                work=work,
                other=describe_unit(exposure.unit),
            )
        case Violation.CONTRIBUTORS_MIN:
            count = "the job's minimum is" if work == "job" else "the study's data owners number"
            return Message.of(
                "egress.contributors_min is {limit}, but {subject} {count}",
                limit=policy.contributors_min,
                subject=Message.of(count),
                count=exposure.contributors,
            )
        case Violation.ALLOW_OPEN_COLUMNS:
            return Message.of("egress.allow_open_columns is false, but the job has columns with open = true")
        case _:
            assert_never(violation)


def _inputs_have(exposure: Exposure, work: str) -> str:
    if work == "study":
        return "the query's sums have"
    if exposure.sums_histograms:
        return "the job's histograms may have"
    return "the job's updates have"


def _update_values(job: JobView) -> int:
    """The size of a job's updates: as its recipe declares it while it is proposed, and the real one after round 0.

    Round 0 may drop unused categories, add those of open columns, and add BatchNorm moments. It sends no update.
    """
    if job.state is not JobState.PROPOSED:
        return job.length
    if (spec := JobSpec.of(job)).is_evaluation:
        return score_values(spec.evaluation)
    try:
        recipe = JobSpec.parse(job.terms.recipe).recipe
        return length_bound(recipe) if recipe.family.sums_histograms else declared_length(recipe)
    except LearnerError:
        # The approval rejects an invalid recipe with a better message.
        return 0
