"""Kaplan-Meier curves and the log-rank test from noisy counts on a grid. The delta method adds the noise.

Negative counts stay as they are, because raising them to zero would bias the curve.
"""

import math
from bisect import bisect_right
from dataclasses import dataclass
from typing import Final

import numpy as np

from node.analytics.reports.inputs import Result
from node.analytics.reports.numbers import Z_95, stable
from node.analytics.reports.private.estimates import (
    PROBABILITY_NOISE_MAX,
    Estimate,
    Floats,
    chi_square,
    is_visible,
)

_LATER: Final = 0.8
_ROWS_MIN: Final = 1e-6
_RANK_TOLERANCE: Final = 1e-9


@dataclass(frozen=True, slots=True)
class Noise:
    """The noise in a group's counts, once least squares has reconciled them with its noisy size."""

    sd: float
    """Of a count of events before that."""
    weight: float
    """The variance of a count of censorings, relative to that of events."""
    pull: float
    """The part of the difference between the size and the counts' sum that each count of events gets."""

    def of_times(self, times: Floats | int) -> Floats:
        """The standard deviation in the sum of the events and censorings at this many times."""
        return self.of_combination((1 + self.weight) * times, (1 + self.weight) * times)

    def of_combination(self, total: Floats | float, squares: Floats | float) -> Floats:
        """The same for a linear combination, given the weighted sums of its coefficients and of their squares."""
        return np.asarray(self.sd * np.sqrt(np.maximum(squares - self.pull * total * total, 0)))


def reconcile(result: Result) -> tuple[Floats, Noise]:
    """The counts by group, event or censoring, and time."""
    counts = np.array(result["counts"], np.float64)
    weight = (result["censored_sd"] / result["noise_sd"]) ** 2
    pull = 1 / ((1 + weight) * counts.shape[2] + (result["size_sd"] / result["noise_sd"]) ** 2)
    gaps = np.array([size - math.fsum(own.ravel()) for size, own in zip(result["sizes"], counts, strict=True)])
    return counts + pull * gaps[:, None, None] * [[1], [weight]], Noise(result["noise_sd"], weight, pull)


@dataclass(frozen=True, slots=True)
class Curve:
    """A group's survival at the grid's first times. It ends where noise swamps the number at risk."""

    grid: tuple[float, ...]
    at_risk: tuple[float, ...]
    """Those followed to each grid time. Events at exactly that time are left out, except at 0."""
    steps: tuple[Estimate, ...]
    grid_effects: tuple[float, ...]
    """For each step, about the most that the unknown order of events and censorings in the gaps could change it."""

    def at(self, time: float) -> Estimate:
        """Between two grid times, the value is interpolated, and the interval covers those of both."""
        later = bisect_right(self.grid, time)
        if later <= len(self.steps) and self.grid[later - 1] == time:
            return self.steps[later - 1]
        if later >= len(self.steps):
            return Estimate()
        before, after = self.steps[later - 1 : later + 1]
        part = (time - self.grid[later - 1]) / (self.grid[later] - self.grid[later - 1])
        value = (1 - part) * (before.value or 0) + part * (after.value or 0)
        return Estimate(value, after.ci_low, before.ci_high, after.std_error, after.noise_std_error)

    def medians(self) -> tuple[float | None, float | None, float | None]:
        """The interpolated median, and its limits widened to the grid. None is not reached within the curve."""
        middle, low, high = (
            next((at for at, step in enumerate(self.steps) if stable(getattr(step, name)) <= 0.5), None)
            for name in ("value", "ci_low", "ci_high")
        )
        median = None if middle is None else self.grid[middle]
        if middle:
            before, after = (step.value or 0 for step in self.steps[middle - 1 : middle + 1])
            median = self.grid[middle] - (self.grid[middle] - self.grid[middle - 1]) * (0.5 - after) / (before - after)
        return median, None if low is None else self.grid[max(low - 1, 0)], None if high is None else self.grid[high]


def estimate_curve(grid: tuple[float, ...], events: Floats, censored: Floats, reached: Floats, noise: Noise) -> Curve:
    """Without noise, the values and intervals are those of R's `survfit` for the rounded times.

    `reached` counts those of `censored` whose times were not rounded up.
    """
    risk = _at_risk(events + censored)
    times = np.arange(len(grid), 0, -1, dtype=np.float64)
    sds = noise.of_times(times)
    # The first test keeps out empty groups. A strict one at later times would end mostly the curves that fall fast.
    end = _visible(risk, _LATER * sds) if is_visible(risk[0], sds[0]) else 0
    rows = risk[:end]
    deaths = events[:end]
    left = np.maximum(rows - deaths, _ROWS_MIN)
    survival = np.cumprod(left / rows)
    greenwood = np.cumsum(deaths / (rows * left))
    # By a count up to time k, log S(k) has the derivative greenwood, less 1 / left for an event. By a later count, it
    # has greenwood[k].
    later = (1 + noise.weight) * (times[:end] - 1)
    squares = np.cumsum((greenwood - 1 / left) ** 2 + noise.weight * greenwood**2) + later * greenwood**2
    total = np.cumsum((1 + noise.weight) * greenwood - 1 / left) + later * greenwood
    errors = survival * noise.of_combination(total, squares)
    end = next((at for at, each in enumerate(errors.tolist()) if stable(each) > PROBABILITY_NOISE_MAX), end)
    survival = survival[:end]
    monotone = np.clip((np.minimum.accumulate(survival) + np.maximum.accumulate(survival[::-1])[::-1]) / 2, 0, 1)
    steps = tuple(
        map(
            _step,
            monotone.tolist(),
            np.maximum.accumulate(np.maximum(greenwood, 0)).tolist(),
            errors.tolist(),
            strict=False,
        )
    )
    # Those censored at the grid's end include all later ones, which are in no gap.
    inner = np.append(0.0, censored[:-1])[:end]
    effects = monotone * np.maximum(np.cumsum(deaths[:end] * inner / (2 * rows[:end] ** 2)), 0)
    followed = np.append(risk[0], (risk - events - censored + reached)[1:])
    return Curve(grid, tuple(followed.tolist()), steps, tuple(effects.tolist()))


def log_rank(events: Floats, censored: Floats, noise: Noise) -> Result | None:
    """The test for one row of counts per group. It leaves out groups and late times that may have nobody at risk."""
    risk = _at_risk(events + censored)
    size = events.shape[1]
    kept = [is_visible(rows, float(noise.of_times(size))) for rows in risk[:, 0]]
    events = events[kept]
    risk = risk[kept]
    groups = sum(kept)
    end = _visible(risk.sum(axis=0), math.sqrt(groups) * noise.of_times(np.arange(size, 0, -1, dtype=np.float64)))
    if groups < 2 or not end:
        return None
    events = events[:, :end]
    rows = risk[:, :end].sum(axis=0)
    deaths = events.sum(axis=0)
    shares = risk[:, :end] / rows
    excess = (events - deaths * shares).sum(axis=1)
    weights = deaths * (rows - deaths) / np.maximum(rows - 1, 1)
    sampling = np.diag(shares @ weights) - (shares * weights) @ shares.T
    # The derivatives of each group's excess by each group's counts at each time.
    own = np.eye(groups)[:, :, None] - shares[:, None, :]
    through_risk = -np.cumsum(own * (deaths / rows), axis=2)
    slopes = np.hstack([own + through_risk, math.sqrt(noise.weight) * through_risk]).reshape(groups, -1)
    last = through_risk[:, :, -1]
    later = (1 + noise.weight) * (size - end)
    totals = (own + (1 + noise.weight) * through_risk).sum(axis=2) + later * last
    added = noise.sd**2 * (slopes @ slopes.T + later * last @ last.T - noise.pull * totals @ totals.T)
    values, vectors = np.linalg.eigh(sampling)
    values, vectors = np.linalg.eigh((vectors * np.maximum(values, 0)) @ vectors.T + added)
    used = values > _RANK_TOLERANCE * values[-1]
    return chi_square(math.fsum((excess @ vectors)[used] ** 2 / values[used]), int(used.sum())) if used.any() else None


def _step(value: float, greenwood: float, noise_se: float) -> Estimate:
    """Adds the noise in quadrature to each side of the log interval."""
    error = math.sqrt(greenwood)
    factor = math.exp(min(Z_95 * error, 50))
    margin = Z_95 * noise_se
    low = value - math.hypot(value - value / factor, margin)
    high = value + math.hypot(value * factor - value, margin)
    return Estimate(value, max(low, 0.0), min(high, 1.0), math.hypot(value * error, noise_se), noise_se)


def _at_risk(counts: Floats) -> Floats:
    return np.flip(np.cumsum(np.flip(counts, -1), -1), -1)


def _visible(risk: Floats, sds: Floats) -> int:
    """The number of times before noise swamps the number at risk."""
    return next((at for at, each in enumerate(zip(risk, sds, strict=True)) if not is_visible(*each)), len(risk))
