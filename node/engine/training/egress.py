"""The egress policy: an organisation's limits on its outgoing updates, regardless of the job.

A job's terms are checked at approval, and with the gate before each input and each chunk that is served. So a policy
that was tightened after the approval still applies. The algorithm clips updates to `norm_max` between local
training and the commitment, so a training program cannot bypass that.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from node.analytics.spec.plan import SITE, Plan
from node.analytics.spec.query import Query
from node.analytics.sums.computation import MASKING_SITES_MIN
from node.learning.spec.families import FEDAVG
from node.learning.spec.job import JobSpec
from node.learning.spec.open_categories import has_open_columns
from node.learning.spec.preprocessing import declared_length
from node.learning.spec.privacy import describe_unit
from node.learning.trees.boosting import length_bound
from node.ledger.contracts.training import JobState, JobView
from node.ml.accounting import DEFAULT_DELTA, cost_of, epsilon_of
from node.ml.ports import LearnerError


@dataclass(frozen=True, slots=True)
class EgressPolicy:
    """An organisation's limits. None means unlimited."""

    norm_max: float | None = None
    """Updates are clipped to this L2 norm, in parameter units."""
    values_max: int | None = None
    """The largest allowed model size, in values. A large model can leak entire rows."""
    require_secure: bool = False
    """Whether jobs must use secure aggregation."""
    epsilon_max: float | None = None
    """Each job and study must be (`epsilon_max`, `delta`)-differentially private."""
    delta: float = DEFAULT_DELTA
    contributors_min: int = 1
    """The smallest allowed `minimum` of a job. The ledger finalizes no sum with fewer contributors than that."""
    allow_open_columns: bool = True
    """Whether jobs may share the names of categories that their recipe does not list."""
    k_min: int = 1
    """The smallest allowed k of a study."""
    allow_trees: bool | None = None
    """Whether jobs may sum histograms, whose cells may have one row. By default they may, unless `k_min` is set."""
    allow_exact: bool | None = None
    """Whether studies may be exact. By default they may, unless `k_min` is set."""
    unit: str | None = None
    """Each job and study must be differentially private for the persons that this column identifies."""

    def violations(self, job: JobView) -> list[str]:
        """Describe each requirement that the job's terms don't meet."""
        if job.study is not None:
            # They depend on the study's plan, and on whether this member has data: see `study_violations`.
            return []
        violations, sums_histograms = [], JobSpec.lenient(job.terms.recipe).family.sums_histograms
        if sums_histograms and self.allow_trees is False:
            violations.append("egress.allow_trees is false, but the job trains trees")
        if sums_histograms and self.allow_trees is None and self.k_min > 1:
            violations.append(
                f"egress.k_min is {self.k_min}, but the histograms of trees have cells with a single row "
                "(to accept that, set egress.allow_trees = true)"
            )
        if self.values_max is not None and (values := _update_values(job)) > self.values_max:
            subject = "histograms may have" if sums_histograms else "updates have"
            violations.append(f"egress.values_max is {self.values_max:,}, but the job's {subject} {values:,} values")
        if self.norm_max is not None and JobSpec.lenient(job.terms.recipe).algorithm != FEDAVG:
            violations.append("egress.norm_max is set, but the job's algorithm does not clip its updates")
        if self.require_secure and not job.aggregation.secure:
            violations.append("egress.require_secure is set, but the job does not use secure aggregation")
        violations += self._privacy_violations("job", job.privacy_cost, job.privacy_unit)
        if job.terms.minimum < self.contributors_min:
            violations.append(
                f"egress.contributors_min is {self.contributors_min}, but the job's minimum is {job.terms.minimum}"
            )
        if not self.allow_open_columns and has_open_columns(job.terms.recipe):
            violations.append("egress.allow_open_columns is false, but the job has columns with open = true")
        return violations

    def _privacy_violations(self, what: str, cost: int | None, unit: str | None) -> Iterator[str]:
        if self.epsilon_max is not None:
            limit = f"egress.epsilon_max is {self.epsilon_max:g}"
            if cost is None:
                yield f"{limit}, but the {what} does not use differential privacy"
            elif cost > cost_of(self.epsilon_max, self.delta):
                # Costs don't depend on δ, so a job cannot hide a weak guarantee behind a large δ.
                yield f"{limit}, but the {what} has ε = {epsilon_of(cost, self.delta):g} at δ = {self.delta:g}"
        if self.unit is not None:
            if cost is None:
                yield f"egress.unit is {self.unit}, but the {what} does not use differential privacy"
            elif unit != self.unit:
                yield f"egress.unit is {self.unit}, but the {what}'s ε is per {describe_unit(unit)}"

    def study_violations(self, plan: Plan, sites: int, values: int = 0) -> list[str]:
        """Describe each requirement that a study with this many data owners, or a query with sums of `values`, fails.

        `norm_max` is in a model's units, and a plan lists all levels, so two of the settings don't concern studies.
        A private study has no k.
        """
        violations, is_exact, is_private = [], plan.disclosure == "exact", plan.disclosure == "private"
        if is_exact and self.allow_exact is False:
            violations.append("egress.allow_exact is false, but the study is exact")
        if is_exact and self.allow_exact is None and self.k_min > 1:
            violations.append(
                f"egress.k_min is {self.k_min}, but the analysts of an exact study could compute individual values "
                "(to accept that, set egress.allow_exact = true)"
            )
        if plan.k < self.k_min and not is_private:
            violations.append(f"egress.k_min is {self.k_min}, but the study has k = {plan.k}")
        if self.values_max is not None and values > self.values_max:
            violations.append(f"egress.values_max is {self.values_max:,}, but the query's sums have {values:,} values")
        if self.require_secure and sites < MASKING_SITES_MIN:
            violations.append(
                f"egress.require_secure is set, but masks hide a site's sums only among {MASKING_SITES_MIN} or more "
                f"data owners, and the study has {sites}"
            )
        violations += self._privacy_violations("study", plan.limit if is_private else None, plan.unit)
        if sites < self.contributors_min:
            violations.append(
                f"egress.contributors_min is {self.contributors_min}, but the study's data owners number {sites}"
            )
        return violations

    @property
    def sites_min(self) -> int:
        """The fewest sites at which a group in a query's result may have rows."""
        return max(self.contributors_min, MASKING_SITES_MIN if self.require_secure else 1)

    def query_violation(self, query: Query, *, has_uncounted_groups: bool) -> str | None:
        """Describe why a query could print a group with rows at fewer than `sites_min` sites, if it could."""
        setting = "contributors_min" if self.contributors_min == self.sites_min else "require_secure"
        limit = f"egress.{setting} needs rows of {self.sites_min} sites in each group"
        if self.sites_min > 1 and SITE in (*query.columns, *query.tested_columns):
            return f"{limit}. Ask without `{SITE}`"
        if self.sites_min > 1 and has_uncounted_groups:
            return f"{limit}, and counting them needs protocol version 4. Run: lepton network upgrade"
        return None

    def why_not(self, job: JobView) -> str | None:
        """Why this member may send nothing in the job, for its operator; None if the job complies."""
        if not (violations := self.violations(job)):
            return None
        return (
            f"this member's egress policy does not allow the job: {'; '.join(violations)}. Ask {job.proposer} to "
            "propose a job that complies, or change node.toml and restart the daemon"
        )

    def warnings(self, job: JobView) -> tuple[str, ...]:
        """What may make the job violate the policy only after it has started, for an operator who approves it."""
        recipe = job.terms.recipe
        if self.values_max is None or not has_open_columns(recipe) or JobSpec.lenient(recipe).family.sums_histograms:
            return ()
        return (
            f"the job's open columns make its model larger in round 0; if it then exceeds egress.values_max = "
            f"{self.values_max:,}, this member stays out of the job",
        )

    def check_job(self, job: JobView) -> None:
        """Raise `LearnerError` unless the job complies."""
        if (why := self.why_not(job)) is not None:
            raise LearnerError(why)


NO_LIMITS = EgressPolicy()


def _update_values(job: JobView) -> int:
    """The size of a job's updates: as its recipe declares it while it is proposed, and the real one after round 0.

    Round 0 may drop unused categories, add those of open columns, and add BatchNorm moments. It sends no update.
    """
    if job.state is not JobState.PROPOSED:
        return job.length
    try:
        recipe = JobSpec.parse(job.terms.recipe).recipe
        return length_bound(recipe) if recipe.family.sums_histograms else declared_length(recipe)
    except LearnerError:
        # The approval rejects an invalid recipe with a better message.
        return 0
