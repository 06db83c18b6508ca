"""The variables of the imputation models, and the rounds that count their values and standardize them."""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final, Literal, NamedTuple

import numpy as np
from numpy.typing import NDArray

from node.analytics.errors import AnalyticsError, Blocked, Rule
from node.analytics.queries.near_ties import merge_near_ties
from node.analytics.queries.regression.algebra import Array
from node.analytics.spec.formula.levels import event_code
from node.analytics.spec.plan import SITE
from node.analytics.spec.query import Analysis
from node.analytics.spec.regression import Cox, Glm, Regression
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Size, Steps, Sum, flags, reals
from node.base.messages import Message

HAZARD: Final = "Nelson-Aalen hazard"
_CONSTANT: Final = 1e-12
"""A smaller standard deviation, relative to the mean, is a rounding error."""
_NEAR_ZERO: Final = 2.326
"""If a normal distribution's mean is fewer standard deviations above 0, over 1% of its draws are negative."""


class _Counts(NamedTuple):
    observed: int
    invalid: int
    """Observed values that are not finite on the variable's scale."""
    empty_sites: int
    """Those that have rows, but no observed value."""


@dataclass(frozen=True, slots=True, eq=False)
class Numeric:
    """A numeric variable. The models see it on its `scale`, standardized."""

    name: str
    scale: Literal["none", "log", "sqrt"] = "none"
    survival: tuple[Cox, int] | None = None
    """With a model and its event's code, the variable is the site's cumulative hazard instead of a column."""
    mean: float = 0.0
    deviation: float = 1.0
    missing: int = 0
    has_empty_site: bool = False

    @property
    def width(self) -> int:
        """The number of its columns in a design matrix."""
        return 1

    def present(self, frame: Frame) -> NDArray[np.bool_]:
        return frame.present(self.name) if self.survival is None else np.ones(frame.rows, np.bool_)

    def read(self, frame: Frame) -> Array:
        """The standardized values, with NaN for the missing ones."""
        values = frame.numbers[self.name] if self.survival is None else nelson_aalen(*self.survival, frame)
        if self.scale == "log":
            values = np.log(values)
        if self.scale == "sqrt":
            values = np.sqrt(values)
        return (values - self.mean) / self.deviation

    def encode(self, values: Array) -> Array:
        """The design matrix of values like those of `read`, transposed."""
        return values[None]

    def restore(self, values: Array) -> Array:
        """The inverse of `read`."""
        values = values * self.deviation + self.mean
        if self.scale == "log":
            return np.exp(values)
        if self.scale == "sqrt":
            return np.square(values)
        return values


@dataclass(frozen=True, slots=True, eq=False)
class Categorical:
    """A categorical variable. The models see a standardized indicator of each observed level but the first."""

    name: str
    codes: tuple[int, ...]
    """The levels that are observed."""
    shares: tuple[float, ...] = ()
    """Their shares of the observed rows."""
    missing: int = 0
    has_empty_site: bool = False

    @property
    def width(self) -> int:
        """The number of its columns in a design matrix."""
        return len(self.codes) - 1

    def present(self, frame: Frame) -> NDArray[np.bool_]:
        return frame.present(self.name)

    def read(self, frame: Frame) -> Array:
        """Each row's index into `codes`, with NaN for a missing value."""
        return np.where(self.present(frame), np.searchsorted(self.codes, frame.codes[self.name]), np.nan)

    def encode(self, values: Array) -> Array:
        """The design matrix of values like those of `read`, transposed."""
        shares = np.array(self.shares)[1:, None]
        indicators = values == np.arange(1, len(self.codes))[:, None]
        return np.asarray((indicators - shares) / np.sqrt(shares * (1 - shares)))

    def restore(self, values: Array) -> NDArray[np.int16]:
        """The inverse of `read`."""
        return np.array(self.codes, np.int16)[values.astype(np.intp)]


Variable = Numeric | Categorical


def declare(analysis: Analysis, query: Regression, names: Sequence[str]) -> list[Variable]:
    """The variables for these columns, before any row is counted."""
    variables: list[Variable] = []
    for name in names:
        if isinstance(query, Cox) and name == query.time:
            # The event and this hazard stand for the time (White and Royston 2009).
            variables.append(Numeric(HAZARD, survival=(query, event_code(analysis.plan, query))))
        elif analysis.is_numeric(name):
            variables.append(Numeric(name, scale_of(query, name)))
        else:
            variables.append(Categorical(name, tuple(range(len(analysis.levels(name))))))
    return variables


def survey_size(variables: Sequence[Variable]) -> Size:
    """A bound on the sums of `survey`."""
    levels = sum(len(each.codes) for each in variables if isinstance(each, Categorical))
    return Size(counts=1 + len(_Counts._fields) * len(variables) + levels, reals=len(variables))


def survey(analysis: Analysis, declared: Sequence[Variable]) -> Steps[tuple[int, list[Variable]]]:
    """The number of rows, and the variables with their counts and moments. It takes two rounds."""

    def local(frame: Frame) -> tuple[NDArray[np.float64], list[float]]:
        own_counts = [[frame.rows], *(_count(each, frame) for each in declared)]
        return np.concatenate(own_counts), [_observed(each, frame).sum() for each in declared]

    totals = yield Sum(survey_size(declared), local)
    rows, *rest = totals.counts.tolist()
    has_site = any(each.name == SITE for each in declared)
    counted: list[Variable] = []
    for variable, total in zip(declared, totals.reals.tolist(), strict=True):
        own = _Counts(*_take(rest, len(_Counts._fields)))
        _check(variable, own, analysis.k, has_site=has_site)
        variable = replace(variable, missing=rows - own.observed, has_empty_site=own.empty_sites > 0)
        if isinstance(variable, Numeric):
            counted.append(replace(variable, mean=total / own.observed))
            continue
        by_level = _take(rest, len(variable.codes))
        codes = tuple(code for code in variable.codes if by_level[code])
        counted.append(replace(variable, codes=codes, shares=tuple(by_level[code] / own.observed for code in codes)))
    squares = yield from reals(len(counted), lambda frame: [np.square(_observed(v, frame)).sum() for v in counted])
    pairs = zip(counted, squares.tolist(), strict=True)
    return rows, [_with_deviation(variable, square / (rows - variable.missing)) for variable, square in pairs]


def bounded_at_zero(variables: Sequence[Variable]) -> Steps[list[str]]:
    """The incomplete variables that are never negative, although many normal draws would be, as with most counts."""
    numbers = [each for each in variables if isinstance(each, Numeric) and each.missing and each.scale != "log"]
    near_zero = [each.name for each in numbers if 0 < each.mean < _NEAR_ZERO * each.deviation]
    signed = yield from flags_by_name(near_zero, lambda frame, name: bool((frame.numbers[name] < 0).any()))
    return [name for name in near_zero if name not in signed]


def flags_by_name(names: Sequence[str], holds: Callable[[Frame, str], bool]) -> Steps[list[str]]:
    """The columns for which a condition holds at any site. It takes one round, unless there are no names."""
    if not names:
        return []
    raised = yield from flags(len(names), lambda frame: [holds(frame, name) for name in names])
    return [name for name, is_raised in zip(names, raised, strict=True) if is_raised]


def nelson_aalen(query: Cox, event: int, frame: Frame) -> Array:
    """The site's cumulative hazard over each row's time at risk."""
    times = merge_near_ties(np.array([frame.numbers[name] for name in query.outcome_columns[:-1]]))
    stop = times[-1]
    start = np.full(frame.rows, -np.inf) if query.start is None else times[0]
    event_times, events = np.unique(stop[frame.codes[query.event] == event], return_counts=True)
    at_risk = np.searchsorted(np.sort(start), event_times) - np.searchsorted(np.sort(stop), event_times)
    # Nobody is at risk only if a row ends before it starts, which the model itself reports.
    hazard = np.concatenate([[0], np.cumsum(events / np.maximum(at_risk, 1))])
    at_stop = hazard[np.searchsorted(event_times, stop, "right")]
    at_start = hazard[np.searchsorted(event_times, start, "right")]
    return np.asarray(at_stop - at_start)


def scale_of(query: Regression, name: str) -> Literal["none", "log", "sqrt"]:
    """On the scale of the formula, imputed values stay within the domain of its function."""
    transforms = {each.transform for each in (*query.variables, *query.responses) if each.column == name}
    if "log" in transforms or (isinstance(query, Glm) and name == query.exposure):
        return "log"
    if "sqrt" in transforms:
        return "sqrt"
    return "none"


def _count(variable: Variable, frame: Frame) -> list[int]:
    present = variable.present(frame)
    observed = int(present.sum())
    is_empty = frame.rows > 0 and not observed
    if isinstance(variable, Numeric):
        return [*_Counts(observed, observed - len(_observed(variable, frame)), is_empty)]
    by_level = np.bincount(frame.codes[variable.name][present], minlength=len(variable.codes))
    return [*_Counts(observed, 0, is_empty), *by_level.tolist()]


def _observed(variable: Variable, frame: Frame) -> Array:
    """A numeric variable's valid values."""
    if isinstance(variable, Categorical):
        return np.zeros(0)
    values = variable.read(frame)
    return values[np.isfinite(values)]


def _take(values: list[int], count: int) -> list[int]:
    taken = values[:count]
    del values[:count]
    return taken


def _check(variable: Variable, own: _Counts, k: int, *, has_site: bool) -> None:
    name = variable.name
    if own.observed < k:
        few = f"Fewer than {k} rows have" if k > 1 else "No row has"
        raise Blocked(Rule.COHORT_SIZE, f"{few} a value of {name}, so it cannot be imputed. Leave it out.")
    if own.invalid and isinstance(variable, Numeric):
        needs = {
            "none": f"{name} must be finite",
            "log": f"log() needs {name} > 0",
            "sqrt": f"sqrt() needs {name} >= 0",
        }
        raise Blocked(
            Rule.DOMAIN,
            f"The model is undefined for some rows: {needs[variable.scale]}. No row is dropped silently. Leave those "
            "rows out with --where, or declare a missing code.",
        )
    if own.empty_sites and has_site:
        raise AnalyticsError(
            Message.of(
                "A site has no value of {name}. The imputation models include `site`, so nothing says how that site's "
                "values differ from the others'. Leave out the column, or the site with {--where}.",
                name=name,
            )
        )


def _with_deviation(variable: Variable, variance: float) -> Variable:
    if isinstance(variable, Categorical):
        return variable
    deviation = math.sqrt(variance)
    is_constant = deviation <= _CONSTANT * abs(variable.mean)
    return variable if is_constant else replace(variable, deviation=deviation)
