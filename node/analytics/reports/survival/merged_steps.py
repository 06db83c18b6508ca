"""The Kaplan-Meier report of page formats 1 to 3, which shows a guarded result's merged steps as the curve.

It equals R's `survfit` on those steps, with its default log bands. Later formats state only what the steps determine.
"""

import math
from bisect import bisect_left, bisect_right
from dataclasses import asdict, dataclass
from typing import Any

import numpy as np

from node.analytics.queries.survival import at_risk, median_span, product_limit
from node.analytics.reports.inputs import Analysis, Result
from node.analytics.reports.numbers import Z_95, count_cell, fixed, p_text, plain, text_cell
from node.analytics.reports.report import Cell, Curves, Report, Series, Table
from node.analytics.reports.survival.common import (
    COARSE_GRID_POINTS,
    NOT_REACHED,
    curves_title,
    describe_gaps,
    describe_rounding,
    event_facts,
    grid_remedy,
    log_rank_test,
    round_times,
    rounding_gaps,
    time_grid,
)
from node.analytics.spec.plan import SITE
from node.analytics.spec.survival import KaplanMeier


@dataclass(frozen=True, slots=True)
class _Step:
    time: float
    at_risk: int
    events: int
    censored: int
    survival: float
    std_error: float | None
    ci_low: float | None
    ci_high: float | None


@dataclass(frozen=True, slots=True)
class _Curve:
    label: str
    group: dict[str, Any]
    steps: tuple[_Step, ...]

    @property
    def medians(self) -> list[float | None]:
        """The median and its limits: the times at which the curve and its bands reach 0.5."""
        medians = []
        for name in ("survival", "ci_low", "ci_high"):
            span = median_span(np.array([getattr(step, name) for step in self.steps], np.float64))
            medians.append(span and (self.steps[span[0]].time + self.steps[span[1]].time) / 2)
        return medians

    @property
    def outer_limits(self) -> tuple[float | None, float | None]:
        """The steps just outside the median's interval. Merging can have moved its limits inwards from these."""
        _, low, high = self.medians
        times = [step.time for step in self.steps if step.events]
        before = max((time for time in times if low is None or time < low), default=0.0 if times else None)
        return before, None if high is None else min((time for time in times if time > high), default=None)

    def at_risk_at(self, time: float) -> int:
        index = bisect_left(self.steps, time, key=lambda step: step.time)
        return self.steps[index].at_risk if index < len(self.steps) else 0

    def step_at(self, time: float) -> _Step | None:
        """The step that holds at `time`, or None after the follow-up."""
        if time > self.steps[-1].time:
            return None
        index = bisect_right(self.steps, time, key=lambda step: step.time)
        return self.steps[index - 1] if index else _Step(0.0, self.steps[0].at_risk, 0, 0, 1.0, 0.0, 1.0, 1.0)


def merged_steps_report(result: Result, analysis: Analysis, query: KaplanMeier) -> Report:
    """Medians, survival at round times, the steps, and the curves."""
    curves = [_Curve(group["level"] or "all", group, _steps(group)) for group in result["groups"]]
    end = max(curve.steps[-1].time for curve in curves)
    ticks = round_times(end)
    grid = time_grid(analysis.plan, query.time)
    gaps = rounding_gaps(result, grid, end)
    test = log_rank_test(result)
    is_merged = result["rows_per_step"] > 1
    figure = Curves(
        style="survival",
        x_label=query.time,
        y_label="Survival probability",
        series=tuple(_series(curve, query.by) for curve in curves),
        at_risk_times=ticks,
        at_risk=tuple(tuple(map(curve.at_risk_at, ticks)) for curve in curves),
        caption=_caption(test, gaps, result["rows_per_step"]),
    )
    heading = query.by or "group"
    tables = (
        _median_table(heading, curves, is_merged=is_merged, is_rough=result["is_merged_by_site"]),
        _time_table(heading, curves, ticks[1:]),
        _step_table(heading, curves),
    )
    json = {
        **result,
        "groups": [_group_json(curve, ticks, is_merged=is_merged) for curve in curves],
        "log_rank": test,
        "time_resolution": max(gaps, default=0.0),
        "at_risk_times": list(ticks),
    }
    facts = (*event_facts(result, query, test), ("Resolution", _describe_resolution(result, gaps)))
    warnings = _warnings(result, curves, grid, end, analysis.page_format)
    return Report(curves_title(query), tables, facts, warnings, figure, json)


def _caption(test: Result | None, gaps: list[float], rows_per_step: int) -> str:
    sentences = []
    if test is not None:
        sentences.append(f"Log-rank {p_text(test['p'])}.")
    if gaps:
        sentences.append(f"Time resolution {describe_gaps(gaps)}.")
    if rows_per_step > 1:
        sentences.append(f"Steps of at least {rows_per_step} rows.")
    return " ".join(sentences)


def _group_json(curve: _Curve, ticks: tuple[float, ...], *, is_merged: bool) -> Result:
    median, low, high = curve.medians
    return curve.group | {
        "median": median,
        "median_ci_low": low,
        "median_ci_high": high,
        "median_ci_widened": list(curve.outer_limits) if is_merged else None,
        "steps": list(map(asdict, curve.steps)),
        "at_risk": list(map(curve.at_risk_at, ticks)),
    }


def _steps(group: dict[str, Any]) -> tuple[_Step, ...]:
    """The estimates, with Greenwood's standard errors."""
    events, censored = (np.array([step[key] for step in group["steps"]], np.int64) for key in ("events", "censored"))
    steps = []
    greenwood = 0.0
    columns = at_risk(events, censored).tolist(), product_limit(events, censored).tolist()
    for step, rows, survival in zip(group["steps"], *columns, strict=True):
        error = low = high = None
        if survival > 0:
            greenwood += step["events"] / (rows * (rows - step["events"]))
            factor = math.exp(Z_95 * math.sqrt(greenwood))
            error = survival * math.sqrt(greenwood)
            low = survival / factor
            high = min(1.0, survival * factor)
        steps.append(_Step(step["time"], rows, step["events"], step["censored"], survival, error, low, high))
    return tuple(steps)


def _series(curve: _Curve, by: str | None) -> Series:
    points = [(0.0, 1.0, 1.0, 1.0), *((step.time, step.survival, step.ci_low, step.ci_high) for step in curve.steps)]
    return Series(curve.label if by in (None, SITE) else f"{by} = {curve.label}", *zip(*points, strict=True))


def _median_table(heading: str, curves: list[_Curve], *, is_merged: bool, is_rough: bool) -> Table:
    rows = []
    for curve in curves:
        events = count_cell(curve.group["events"])
        events = text_cell(f"at least {events.text}") if curve.group["hides_events"] else events
        medians = [Cell(time, _time_text(time)) for time in curve.medians]
        if is_merged:
            low, high = curve.outer_limits
            medians.append(text_cell(NOT_REACHED if low is None else f"{plain(low)} to {_time_text(high)}"))
        rows.append((text_cell(curve.label), count_cell(curve.group["rows"]), events, *medians))
    median = "approximate median" if is_rough else "median"
    header = (heading, "n", "events", median, "95% CI low", "95% CI high", *(["widened CI"] if is_merged else []))
    return Table("Median survival", header, tuple(rows))


def _time_text(time: float | None) -> str:
    return NOT_REACHED if time is None else plain(time)


def _time_table(heading: str, curves: list[_Curve], times: tuple[float, ...]) -> Table:
    rows = tuple(
        (text_cell(curve.label), Cell(time, plain(time)), count_cell(curve.at_risk_at(time)), *_estimates(step))
        for curve in curves
        for time in times
        if (step := curve.step_at(time)) is not None
    )
    return Table("Survival over time", (heading, "time", "at risk", "survival", "95% CI low", "95% CI high"), rows)


def _step_table(heading: str, curves: list[_Curve]) -> Table:
    rows = tuple(
        (
            text_cell(curve.label),
            Cell(step.time, plain(step.time)),
            *map(count_cell, (step.at_risk, step.events, step.censored)),
            *_estimates(step),
        )
        for curve in curves
        for step in curve.steps
    )
    header = (heading, "time", "at risk", "events", "censored", "survival", "95% CI low", "95% CI high")
    return Table("Steps", header, rows, is_data=True)


def _estimates(step: _Step) -> list[Cell]:
    return [Cell(value, fixed(value, 2)) for value in (step.survival, step.ci_low, step.ci_high)]


def _describe_resolution(result: Result, gaps: list[float]) -> str:
    text = describe_rounding(gaps)
    if (rows := result["rows_per_step"]) == 1:
        return text
    where = " at each site" if result["is_merged_by_site"] else ""
    return (
        f"{text}. Events and censorings are each merged{where} into steps of at least {rows} rows, placed at their "
        "median time. So a curve can be off by half a step's height or more, a number at risk by a few rows, and "
        "a median or its limits by the time between two steps. The widened CI extends one step each way"
    )


def _warnings(
    result: Result, curves: list[_Curve], grid: tuple[float, ...], end: float, page_format: int
) -> tuple[str, ...]:
    warnings = []
    rows = result["rows_per_step"]
    if result["is_merged_by_site"] and any(curve.medians[0] is not None for curve in curves):
        warnings.append(
            "The medians are approximate, and differ from R's on the pooled rows, because each site merged its own "
            "rows into steps. They can be off by a step or more, and groups can change order. Report the widened CI."
        )
    for curve in curves:
        name = "The cohort" if result["by"] is None else f"Group {curve.label}"
        if not curve.group["events"]:
            warnings.append(f"{name} has no events, so its curve stays at 1 and its band has no width.")
        elif rows > 1 and curve.group["events"] < 4 * rows:
            warnings.append(f"{name} has only {curve.group['events']} events, so its curve is coarse.")
        if curve.group["hides_events"]:
            where = " at a site" if result["is_merged_by_site"] else ""
            warnings.append(
                f"{name} has fewer than {rows} censored rows{where}. To hide their number, its last events are shown "
                "as censored."
            )
    if any(curve.group["events_beyond_grid"] for curve in curves):
        warnings.append(
            f"Some events are after the grid's end at {plain(grid[-1])}, where the curves and the test stop. "
            + grid_remedy(result["time"], page_format)
        )
    if result["is_rounded"] and bisect_right(grid, end) < COARSE_GRID_POINTS:
        warnings.append("The time grid is coarse. Refine it with `lepton study amend --time-grid`.")
    return tuple(warnings)
