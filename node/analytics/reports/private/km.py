"""The report of private survival curves."""

import math
from bisect import bisect_left
from collections.abc import Iterator, Mapping

import numpy as np

from node.analytics.queries.survival import CENSORED, EVENTS
from node.analytics.reports.inputs import Analysis, Result
from node.analytics.reports.numbers import count_cell, fixed, number, p_text, plain, stable, text_cell
from node.analytics.reports.private import estimates
from node.analytics.reports.private.curves import Curve, Noise, estimate_curve, log_rank, reconcile
from node.analytics.reports.private.estimates import TOO_NOISY, noisy_count_cell, whole
from node.analytics.reports.private.noise import noise_fact, noise_warnings
from node.analytics.reports.render.survival import SurvivalFigure
from node.analytics.reports.report import Cell, Report, Series, Table
from node.analytics.reports.survival.common import (
    NOT_REACHED,
    curves_title,
    round_times,
)
from node.analytics.spec.names import listed
from node.analytics.spec.survival import KaplanMeier


def report(result: Result, analysis: Analysis) -> Report:
    """Medians, the curves at the query's times or at round ones, their steps, and the log-rank test."""
    query = analysis.query
    grid = tuple(result["times"])
    assert isinstance(query, KaplanMeier)
    counts, noise = reconcile(result)
    heading = query.by or "group"
    curves = {
        name or "all": estimate_curve(grid, own[EVENTS], own[CENSORED], np.array(reached), noise)
        for name, own, reached in zip(result["groups"], counts, result["reached"], strict=True)
    }
    end = grid[max(1, *(len(curve.steps) - 1 for curve in curves.values()))]
    # Between the grid's times, intervals are wider and the numbers at risk are unknown.
    ticks = tuple(dict.fromkeys(grid[bisect_left(grid, time)] for time in round_times(end)))
    times = query.at or ticks[1:]
    test = log_rank(counts[:, EVENTS], counts[:, CENSORED], noise) if query.by else None
    tables = (
        _median_table(heading, curves, counts[:, EVENTS], noise),
        _step_table("Survival over time", heading, curves, times),
        _step_table("Steps", heading, curves, None),
    )
    shares = [curve.at(time).noise_share for curve in curves.values() for time in times]
    facts = (
        ("Event", f"{query.event} = {result['event_level']}; other rows are censored"),
        *([("Log-rank test", f"chi-square {estimates.chi_square_text(test)}, for the rounded times")] if test else []),
        *estimates.count_facts(analysis),
        ("At risk", "still followed at that time, less any events exactly then. About marks an interpolated number"),
        noise_fact(shares),
        *([estimates.P_VALUE_FACT] if test else []),
        ("Resolution", _resolution(grid, curves)),
        ("Figure", "Dots are at the grid's times, in their pointwise 95% confidence band"),
    )
    warnings = (*noise_warnings(shares), *_warnings(curves, query, test))
    json = {key: result[key] for key in ("time", "event", "event_level", "by")} | {
        "method": "private",
        "groups": [
            _group_json(level, curve, own)
            for level, curve, own in zip(result["groups"], curves.values(), counts, strict=True)
        ],
        "log_rank": test and {"chi_square": test["statistic"], "df": test["df"], "p": test["p"]},
        "at": [
            {"group": level, **_step_json(curve, time)}
            for level, curve in zip(result["groups"], curves.values(), strict=True)
            for time in times
        ],
    }
    return Report(curves_title(query), tables, facts, warnings, _figure(curves, analysis, ticks, end, test), json)


def _at_risk(curve: Curve, time: float) -> int | None:
    at = bisect_left(curve.grid, time)
    return whole(float(np.interp(time, curve.grid, curve.at_risk))) if at < len(curve.steps) else None


def _at_risk_cell(curve: Curve, time: float) -> Cell:
    count = _at_risk(curve, time)
    return count_cell(count) if count is None or time in curve.grid else Cell(count, f"about {count:,}")


def _step_json(curve: Curve, time: float) -> Result:
    fields = {"time": time, "is_interpolated": time not in curve.grid, "at_risk": _at_risk(curve, time)}
    return fields | curve.at(time).json("survival")


def _group_json(level: str | None, curve: Curve, counts: estimates.Floats) -> Result:
    return {
        "level": level,
        "rows": whole(curve.at_risk[0]),
        "events": whole(math.fsum(counts[EVENTS])),
        **dict(zip(("median", "median_ci_low", "median_ci_high"), curve.medians(), strict=True)),
        "steps": [_step_json(curve, time) for time in curve.grid[: len(curve.steps)]],
    }


def _median_table(heading: str, curves: Mapping[str, Curve], events: estimates.Floats, noise: Noise) -> Table:
    def cell(curve: Curve, time: float | None) -> Cell:
        if not curve.steps:
            return TOO_NOISY
        if time is None:
            return Cell(None, f"{NOT_REACHED} by {plain(curve.grid[len(curve.steps) - 1])}")
        return Cell(time, plain(time) if time in curve.grid else number(time))

    rows = tuple(
        (
            text_cell(label),
            noisy_count_cell(curve.at_risk[0], float(noise.of_times(len(own)))),
            noisy_count_cell(math.fsum(own), float(noise.of_combination(len(own), len(own)))),
            *(cell(curve, time) for time in curve.medians()),
        )
        for (label, curve), own in zip(curves.items(), events, strict=True)
    )
    end = plain(next(iter(curves.values())).grid[-1])
    return Table("Median survival", (heading, "n", f"events by {end}", "median", "95% CI low", "95% CI high"), rows)


def _step_table(title: str, heading: str, curves: Mapping[str, Curve], times: tuple[float, ...] | None) -> Table:
    """Without `times`, a data table of every step."""
    rows = []
    for label, curve in curves.items():
        for time in curve.grid[: len(curve.steps)] if times is None else times:
            value, *others = curve.at(time).cells(3)
            value = Cell(None, "after the grid") if time > curve.grid[-1] else value
            rows.append((text_cell(label), Cell(time, plain(time)), _at_risk_cell(curve, time), value, *others))
    header = (heading, "time", "at risk (noisy)", "survival", *estimates.INTERVAL_HEADER)
    return Table(title, header, tuple(rows), is_data=times is None)


def _figure(
    curves: Mapping[str, Curve], analysis: Analysis, ticks: tuple[float, ...], end: float, test: Result | None
) -> SurvivalFigure:
    query = analysis.query
    plan = analysis.plan
    y_label = "Survival probability"
    assert isinstance(query, KaplanMeier)
    names = tuple(curves) if query.by else ("All",)
    series = tuple(
        Series(
            name,
            curve.grid[: len(curve.steps)],
            *(tuple(getattr(step, key) for step in curve.steps) for key in ("value", "ci_low", "ci_high")),
        )
        for name, curve in zip(names, curves.values(), strict=True)
    )
    return SurvivalFigure(
        "survival",
        plan.label(query.time),
        y_label,
        series,
        ticks,
        tuple(tuple(_at_risk(curve, time) for time in ticks) for curve in curves.values()),
        method="intervals",
        y_labels=(y_label,),
        is_incidence=False,
        end=end,
        legend_title="Site" if query.by == "site" else plan.label(query.by or query.event),
        marks=(),
        groups=names,
        test="" if test is None else f"Log-rank {p_text(test['p'])}",
    )


def _resolution(grid: tuple[float, ...], curves: Mapping[str, Curve]) -> str:
    effect = max((each for curve in curves.values() for each in curve.grid_effects), default=0.0)
    return (
        f"times are rounded to a grid of {len(grid):,} that ends at {plain(grid[-1])}, which can move a probability "
        f"by up to about {fixed(effect, 3)}. Medians and other times are interpolated, and their intervals widened to "
        "the grid. Later events are censored, and rows with a negative time are left out"
    )


def _warnings(curves: Mapping[str, Curve], query: KaplanMeier, test: Result | None) -> Iterator[str]:
    if short := [label for label, curve in curves.items() if len(curve.steps) < len(curve.grid)]:
        subject = f"For {query.by} = {listed(short)}, the curve" if query.by else "The curve"
        yield (
            f"{subject} ends before the grid does, because too few are at risk to show through the noise. Its last "
            "points tend to be too high. A larger --spend or a grid with fewer times extends it."
        )
    if query.by and test is None:
        yield "There is no test: it needs two groups that show through the noise."
    elif test and test["df"] < len(curves) - 1:
        yield "The test leaves out the groups that don't show through the noise."
    if any(
        stable(effect) > max(stable((step.ci_high or 0) - (step.ci_low or 0)) / 2, 0.01)
        for curve in curves.values()
        for step, effect in zip(curve.steps, curve.grid_effects, strict=True)
    ):
        yield (
            "The time grid is so coarse that rounding may matter more than the intervals show. Refine it with "
            "`lepton study amend --time-grid`."
        )
