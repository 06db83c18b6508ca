"""The facts that all private results state: their cost, their unit, and what remains of the budget."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from node.analytics.reports.inputs import Analysis, Result
from node.analytics.reports.numbers import plain, share_text
from node.analytics.reports.report import Fact, Report

ENVELOPE: Final = ("kind", "sites", "cohort")
COST: Final = "Cost"
WEIGHTING: Final = "each of a person's n selected rows counts 1/n. This is not an analysis of person means"


def privacy_json(result: Result, analysis: Analysis) -> Result:
    """The result's `private`, with the study's ε and the cost as a share of it."""
    private = result["private"]
    return {**private, "epsilon": analysis.plan.epsilon, "share": private["cost"] / private["limit"]}


def privacy_facts(private: Result) -> Iterator[Fact]:
    """Describes what `privacy_json` returns."""
    unit = private["unit"]
    budget = f"ε = {plain(private['epsilon'])}, δ = {plain(private['delta'])}"
    protected = "each row" if unit is None else f"each person ({unit})"
    yield "Privacy", f"differentially private for {protected}"
    if unit is not None:
        yield "Weighting", WEIGHTING
    yield COST, f"{share_text(private['share'])} of the study's budget ({budget})"


def with_remaining(report: Report, share: float, *, note: str = "") -> Report:
    """Add the share of the study's budget that remains. It is no part of the result, because later queries lower it."""
    at = 1 + [label for label, _ in report.facts].index(COST)
    facts = (*report.facts[:at], ("Remaining", f"{share_text(share)} of the budget{note}"), *report.facts[at:])
    private = report.json["private"] | {"remaining_share": share}
    return replace(report, facts=facts, json=report.json | {"private": private})
