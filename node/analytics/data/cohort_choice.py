"""Chooses a query's cohort from what is on the ledger: the plan, and the columns that are incomplete at any site."""

from collections.abc import Collection, Sequence

from node.analytics.data.choices import remedy
from node.analytics.errors import AnalyticsError
from node.analytics.spec.conditions import parse_condition
from node.analytics.spec.names import listed, option
from node.analytics.spec.plan import Cohort, Plan
from node.base.messages import Message


def choose_cohort(plan: Plan, columns: Sequence[str], incomplete: Collection[str], requested: str | None = None) -> str:
    """The cohort that is complete in `columns` and in the fewest others. Raises `AnalyticsError` if there is none.

    It has no conditions. A requested cohort is never replaced: if it is incomplete, the error names one that fits.
    """
    base = Cohort() if requested is None else plan.cohort(requested)
    needed = _needed(plan, [*base.complete, *columns], incomplete)
    exact = complete_in(Cohort(where=base.where, complete=needed))
    if requested is not None and exact <= complete_in(base):
        return requested
    alike = {name: cohort for name, cohort in plan.cohorts.items() if _conditions(cohort) == _conditions(base)}
    if not alike:
        raise AnalyticsError(
            Message.of(
                "every cohort of this study has conditions: pass {--cohort} with {cohorts}",
                cohorts=listed(plan.cohorts),
            )
        )
    extras = {
        name: [column for column in cohort.complete if column in incomplete and column not in exact]
        for name, cohort in alike.items()
        if exact <= complete_in(cohort)
    }
    best = min(extras, key=lambda name: (len(extras[name]), len(alike[name].complete)), default=None)
    if requested is not None:
        lacking = [name for name in needed if name not in complete_in(base)]
        remedies = [] if best is None else [Message.of("pass {cohort}", cohort=remedy("cohort", best))]
        if best is None or extras[best]:
            remedies.append(
                Message.of("add the exact cohort with: {amendment}", amendment=_amendment(base.where, needed))
            )
        raise AnalyticsError(
            Message.error(
                "cohort-incomplete",
                "cohort {cohort} does not exclude the rows with missing values in {columns}: {advice}",
                cohort=requested,
                columns=listed(lacking),
                advice=Message(", or ").join(remedies),
            )
        )
    if best is None:
        raise AnalyticsError(
            Message.error(
                "no-complete-cohort",
                "some sites have missing values in {columns}, and no cohort excludes those rows. To add one, run: "
                "{amendment}",
                columns=listed(needed),
                amendment=_amendment(base.where, needed),
            )
        )
    return best


def unneeded_columns(
    plan: Plan, name: str, columns: Sequence[str], incomplete: Collection[str]
) -> tuple[tuple[str, ...], str]:
    """The columns for which a cohort excludes more than the complete cases of `columns`, and how to avoid that."""
    cohort, needed = plan.cohort(name), _needed(plan, columns, incomplete)

    def extras(other: Cohort) -> tuple[str, ...]:
        return tuple(column for column in other.complete if column in incomplete and column not in exact)

    exact = complete_in(Cohort(where=cohort.where, complete=needed))
    for other_name, other in plan.cohorts.items():
        if _conditions(other) == _conditions(cohort) and exact <= complete_in(other) and not extras(other):
            return extras(cohort), f"pass {option('--cohort', other_name)}"
    return extras(cohort), Message.of("run: {amendment}", amendment=_amendment(cohort.where, needed))


def complete_in(cohort: Cohort) -> set[str]:
    """The columns in which a cohort has no missing values."""
    return {*cohort.complete, *(name for text in cohort.where for name in parse_condition(text).complete_columns)}


def _needed(plan: Plan, columns: Sequence[str], incomplete: Collection[str]) -> tuple[str, ...]:
    return tuple(name for name in dict.fromkeys(columns) if name in incomplete and plan.column(name))


def _amendment(where: Sequence[str], complete: Sequence[str]) -> str:
    options = [*(option("--where", text) for text in where), *(option("--complete", name) for name in complete)]
    return Message.of("{lepton study amend} {options}", options=" ".join(options) or "--cohort all")


def _conditions(cohort: Cohort) -> frozenset[object]:
    return frozenset(map(parse_condition, cohort.where))
