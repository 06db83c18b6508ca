"""What a query of a private study costs, and whether it was paid for before. Functions raise `InvalidArgument`."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from fractions import Fraction
from typing import Any, Final

from node.analytics.errors import AnalyticsError
from node.analytics.reports.numbers import share_text
from node.analytics.spec.conditions import Condition, parse_condition
from node.analytics.spec.plan import Plan
from node.analytics.spec.query import Query
from node.api.errors import InvalidArgument
from node.api.shapes import QuerySummary, Study
from node.api.study.choice import plan_of, short
from node.base.messages import Message

DISPLAY_FIELDS: Final = ("at", "tests")
"""The fields of a query that change only its report."""
_PERCENTAGE: Final = re.compile(r"\s*([0-9]{1,3}(?:\.[0-9]{0,9})?|\.[0-9]{1,9})\s*%\s*")
_SUGGESTED_PERCENT: Final = 10
_HAS_RESULT: Final = ("waiting", "running", "done")


@dataclass(frozen=True, slots=True)
class Spending:
    """The analyst's options for a private study."""

    spend: str | None = None
    dry_run: bool = False
    again: bool = False

    def reject(self, because: str) -> None:
        """Raise if any option is set."""
        given = {
            Message.option("--spend"): self.spend is not None,
            Message.option("--dry-run"): self.dry_run,
            Message.option("--again"): self.again,
        }
        if options := Message(" and ").join(name for name, is_given in given.items() if is_given):
            raise InvalidArgument(
                Message.error(
                    "no-budget",
                    "remove {options}: only a private study has a budget, and {reason}",
                    options=options,
                    reason=because,
                )
            )

    def cost(self, plan: Plan) -> int:
        """The share of the plan's budget, rounded down. A bare number could be a fraction, a percentage or an ε."""
        match = _PERCENTAGE.fullmatch(self.spend) if isinstance(self.spend, str) else None
        if match is None or not 0 < Fraction(match[1]) <= 100:
            raise InvalidArgument(
                Message.error(
                    "invalid-percentage",
                    "{--spend} must be a percentage of the study's budget, above 0% and at most 100%, such as "
                    "'30%', not {spend!r}",
                    spend=self.spend,
                )
            )
        return max(1, int(Fraction(match[1]) * plan.limit / 100))


@dataclass(frozen=True, slots=True)
class Paid:
    """An earlier query with the same terms, and the version of the study in which it was asked."""

    query: QuerySummary
    study: Study

    def why_unusable(self, current: Study, query: Query) -> str:
        """Why it cannot stand in for `query`; empty if it can."""
        id_, state = short(self.query["id"]), self.query["state"]
        if state not in _HAS_RESULT:
            reason = f": {self.query['reason']}" if self.query["reason"] else ""
            return f"the same query was paid for as {id_}, and has no result ({state}{reason})"
        show = Message.of("To see its result for free, run: {lepton stats show} {id}", id=id_)
        if not _has_same_meaning(self.study, current):
            return Message.of(
                "the same query was paid for as {id}, before an amendment changed the columns or the data. {show}",
                id=id_,
                show=show,
            )
        if state != "done" and self.query["query"] != query.model_dump(mode="json") | {"cost": self.query["cost"]}:
            return Message.of("query {id} computes the same, and has not finished. {show}", id=id_, show=show)
        return ""


def find_paid(versions: list[Study], query: Query, spending: Spending, org: str) -> Paid | None:
    """The newest query that computes the same for the same share, for a reader `org`. One with a result comes first."""
    asked = _computed(query.model_dump(mode="json"))
    matches = [
        Paid(each, study)
        for study in versions
        if study["privacy"] is not None and study["queries"]
        for cost in [spending.cost(plan_of(study))]
        for each in study["queries"]
        if _computed(each["query"] or {}) == asked | {"cost": cost}
        if org in (each["analyst"], *each["sites"]) and not each["refunded"]
    ]
    return min(matches, key=lambda paid: bool(paid.why_unusable(versions[0], query)), default=None)


def why_unaffordable(study: Study, cost: int) -> str:
    """Why the ledger would refuse this cost, and what to do; empty if it wouldn't."""
    privacy, id_ = study["privacy"], short(study["id"])
    if privacy is None or cost <= (left := privacy["remaining"]):
        return ""
    if left < privacy["limit"] - privacy["spent"]:
        cause = Message.of("a data owner's own budget, which training jobs and other studies also use,")
        more = Message.of("That owner can raise it, or set it again if it was removed")
    else:
        cause = Message.of("the budget of study {id}", id=id_)
        more = Message.of("If the data owners agree to more, run: {lepton study amend} {id} --epsilon EPSILON", id=id_)
    most = _percent_left(left, privacy["limit"])
    state = Message.of("is spent")
    if most:
        state = Message.of("allows at most {spend}", spend=Message.remedy("spend", f"{most:g}%"))
    return Message.error(
        "budget-exceeded",
        "the query needs {share}, but {cause} {state}. Earlier results stay free, with `{lepton stats show}`. {advice}",
        share=share_text(cost / privacy["limit"]),
        cause=cause,
        state=state,
        advice=more,
    )


def why_spend_needed(study: Study) -> str:
    """The refusal of a private query that names no share. It suggests one that the study can afford."""
    privacy = study["privacy"]
    assert privacy is not None
    advice = Message.of("That is too little for another query. Earlier results stay free, with `{lepton stats show}`")
    if percent := min(_SUGGESTED_PERCENT, _percent_left(privacy["remaining"], privacy["limit"])):
        advice = Message.of(
            "Add an option such as {spend}, and {--dry-run} to see the expected noise for free",
            spend=Message.remedy("spend", f"{percent:g}%"),
        )
    return Message.error(
        "spend-needed",
        "study {study} is private, so each query pays a share of its budget, of which {remaining_share} remains. "
        "{advice}",
        study=short(study["id"]),
        remaining_share=share_text(privacy["remaining_share"]),
        advice=advice,
    )


def _percent_left(remaining: int, limit: int) -> float:
    """Rounded down to two decimals, so that a query can spend it."""
    return remaining * 10_000 // limit / 100


def _computed(fields: Mapping[str, Any]) -> dict[str, Any]:
    kept = {name: value for name, value in fields.items() if name not in DISPLAY_FIELDS}
    return kept | {"where": frozenset(map(_condition, fields.get("where", ())))}


def _condition(text: str) -> Condition | str:
    """Another analyst's query may have an invalid one."""
    try:
        return parse_condition(text)
    except AnalyticsError:
        return text


def _has_same_meaning(earlier: Study, current: Study) -> bool:
    """Whether amendments have at most added columns and cohorts, or changed terms such as the budget."""
    old, new = plan_of(earlier), plan_of(current)
    is_kept = old.columns.items() <= new.columns.items() and old.cohorts.items() <= new.cohorts.items()
    return is_kept and old.unit == new.unit and earlier["sites"] == current["sites"]
