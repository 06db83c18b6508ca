"""Chooses a query's cohort from what is on the ledger: the plan, and the columns that are incomplete at any site."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from node.analytics.data.choices import option
from node.analytics.errors import AnalyticsError
from node.analytics.spec.conditions import parse_condition
from node.analytics.spec.names import listed
from node.analytics.spec.plan import SITE, Cohort, Plan


@dataclass(frozen=True, slots=True)
class CohortChoice:
    """The cohort to query."""

    name: str
    note: str = ""
    """If the cohort may exclude more rows than R's complete cases: why, and the command that adds the exact one."""


def choose_cohort(
    plan: Plan, columns: Sequence[str], incomplete: Collection[str], requested: str | None = None
) -> CohortChoice:
    """The cohort that is complete in `columns` and in the fewest others. Raises `AnalyticsError` if there is none.

    It has the conditions and the complete columns of the requested cohort, and no conditions if none is requested.
    """
    base = Cohort() if requested is None else plan.cohort(requested)
    own = [name for name in columns if name != SITE and plan.column(name)]
    needed = [name for name in dict.fromkeys([*base.complete, *own]) if name in incomplete]
    exact = _complete_in(Cohort(where=base.where, complete=tuple(needed)))
    alike = {name: cohort for name, cohort in plan.cohorts.items() if _conditions(cohort) == _conditions(base)}
    if not alike:
        raise AnalyticsError(f"every cohort of this study has conditions: pass --cohort with {listed(plan.cohorts)}")
    extras = {
        name: [column for column in cohort.complete if column in incomplete and column not in exact]
        for name, cohort in alike.items()
        if exact <= _complete_in(cohort)
    }
    command = " ".join(
        [
            "lepton study amend",
            *(option("--where", text) for text in base.where),
            *(option("--complete", name) for name in needed),
        ]
    )
    if not needed and not base.where:
        command += " --cohort all"
    if not extras:
        raise AnalyticsError(
            f"some sites have missing values in {listed(needed)}, and no cohort excludes those rows. "
            f"To add one, run: {command}"
        )
    best = min(extras, key=lambda name: (len(extras[name]), name != requested, len(alike[name].complete)))
    if not extras[best]:
        return CohortChoice(best)
    return CohortChoice(
        best,
        f"Cohort {best!r} also excludes rows without {listed(extras[best])}, which this query does not use. "
        f"For its own complete cases, run: {command}",
    )


def _conditions(cohort: Cohort) -> frozenset[object]:
    return frozenset(map(parse_condition, cohort.where))


def _complete_in(cohort: Cohort) -> set[str]:
    return {*cohort.complete, *(parse_condition(text).column for text in cohort.where)}
