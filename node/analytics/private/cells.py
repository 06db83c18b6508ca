"""Queries that count each row in one cell: crosstabs, histograms and survival curves. They need one round."""

import math
from abc import abstractmethod
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.analytics.errors import AnalyticsError
from node.analytics.private.procedure import Forecast, NoisySum, NoisyTotal, PrivateProcedure, Steps, Vectors
from node.analytics.queries.km import check_survival, event_code, grid_points, time_grid
from node.analytics.spec.descriptive import Crosstab, Histogram
from node.analytics.spec.names import option
from node.analytics.spec.query import Analysis
from node.analytics.spec.survival import KaplanMeier
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result
from node.base.messages import Message

CELLS_MAX: Final = 100_000
_SIZES_SHARE: Final = 0.125
_CENSORED, _SIDE = 0.99, 0.14
"""A censored row's entries for its time on the grid, and for whether it reached that time. Their norm is below 1."""
_ABOVE_ROUNDING_ERROR: Final = 1 + 1e-12

Indices = NDArray[np.int64]


def group_names(analysis: Analysis, by: str | None) -> tuple[str | None, ...]:
    """Every declared level is a group, because whether it has rows is private."""
    return (None,) if by is None else analysis.levels(by)


def group_codes(frame: Frame, by: str | None) -> Indices:
    """Each row's index into `group_names`."""
    return np.zeros(frame.rows, np.int64) if by is None else frame.codes[by].astype(np.int64)


def check_size(cells: int) -> None:
    """Raise `AnalyticsError` if a result would be too large."""
    if cells > CELLS_MAX:
        raise AnalyticsError(
            f"The query needs {cells:,} noisy sums, but may have {CELLS_MAX:,}. Use fewer groups, levels or variables."
        )


class _Cells(PrivateProcedure):
    """The result has `fields`, the noisy `counts` in this shape, and their `noise_sd`."""

    def __init__(self, analysis: Analysis, shape: tuple[int, ...], fields: Result) -> None:
        super().__init__(analysis)
        self._shape, self._size, self._fields = shape, math.prod(shape), fields
        check_size(self._size)

    @property
    def lengths(self) -> tuple[int, ...]:
        return (self._size,)

    def steps(self) -> Steps[Result]:
        (total,) = yield (NoisySum(self._size, 1.0, 1.0, lambda frame: (self._cells(frame), 1.0)),)
        return self._result(total)

    def forecast(self, units: int) -> list[Forecast]:
        return [Forecast("count in a cell", self.noise_sd(1.0, 1.0), math.sqrt(units / self._size))]

    def _result(self, total: NoisyTotal) -> Result:
        return self._fields | {"counts": total.values.reshape(self._shape).tolist(), "noise_sd": total.sd}

    @abstractmethod
    def _cells(self, frame: Frame) -> Indices:
        """Each row's index into the flat counts, or -1 for none."""


class PrivateCrosstab(_Cells):
    """Counts by row and column."""

    def __init__(self, analysis: Analysis) -> None:
        assert isinstance(analysis.query, Crosstab)
        self._row, self._column = row, column = analysis.query.row, analysis.query.column
        if row == column:
            raise AnalyticsError(
                Message.error(
                    "column-repeated",
                    "A crosstab needs two different columns. For {column} alone, use `{lepton stats table1}`.",
                    column=row,
                )
            )
        rows, columns = list(analysis.levels(row)), list(analysis.levels(column))
        fields = {"row": row, "column": column, "row_levels": rows, "column_levels": columns}
        super().__init__(analysis, (len(rows), len(columns)), fields)

    def _cells(self, frame: Frame) -> Indices:
        return group_codes(frame, self._row) * self._shape[1] + frame.codes[self._column]


class PrivateHistogram(_Cells):
    """Counts by group and bin. The outer bins are unbounded, so nothing is clipped."""

    def __init__(self, analysis: Analysis) -> None:
        assert isinstance(analysis.query, Histogram)
        self._query = query = analysis.query
        self._cuts = analysis.numeric(query.column).cuts
        if not self._cuts:
            example = option("--cuts", query.column, "FROM:TO:STEP")
            raise AnalyticsError(
                Message.error(
                    "no-cut-points",
                    "Column {column} has no cut points. Run: {lepton study amend} {example}",
                    column=query.column,
                    example=example,
                )
            )
        groups = list(group_names(analysis, query.by))
        fields = {"column": query.column, "by": query.by, "cuts": list(self._cuts), "groups": groups}
        super().__init__(analysis, (len(groups), len(self._cuts) + 1), fields)

    def _cells(self, frame: Frame) -> Indices:
        bins = np.searchsorted(self._cuts, frame.numbers[self._query.column], side="right")
        return group_codes(frame, self._query.by) * self._shape[1] + bins


class PrivateKaplanMeier(_Cells):
    """Counts by group, event or censoring, and time on the grid. Rows with a negative time are left out."""

    def __init__(self, analysis: Analysis) -> None:
        assert isinstance(analysis.query, KaplanMeier)
        self._query = query = analysis.query
        if query.competing:
            raise AnalyticsError(
                Message.error(
                    "competing-risks-unsupported",
                    "A private study cannot use {--competing}, because it has no intervals for cumulative incidences. "
                    "Name one cause with {--event-level}, which censors the others, or use an exact study.",
                )
            )
        check_survival(analysis, query)
        self._grid, self._event = np.array(time_grid(analysis, query.time)), event_code(analysis, query)
        groups = list(group_names(analysis, query.by))
        fields = {
            "time": query.time,
            "event": query.event,
            "event_level": analysis.levels(query.event)[self._event],
            "by": query.by,
            "groups": groups,
            "times": self._grid.tolist(),
        }
        super().__init__(analysis, (len(groups), 2, len(self._grid)), fields)

    @property
    def lengths(self) -> tuple[int, ...]:
        return (self._size + self._size // 2 + self._shape[0],)

    def steps(self) -> Steps[Result]:
        """With the groups' sizes, an early number at risk doesn't carry the noise of all later times."""
        groups = self._shape[0]
        cells, sizes = yield (
            NoisySum(self._size + self._size // 2, 1.0, 1 - _SIZES_SHARE, self._vectors),
            NoisySum(groups, 1.0, _SIZES_SHARE, lambda frame: (self._cells(frame) // (self._size // groups), 1.0)),
        )
        counts = cells.values[: self._size].reshape(self._shape) / [[1.0], [_CENSORED]]
        sides = cells.values[self._size :].reshape(groups, -1) / _SIDE
        return self._result(NoisyTotal(counts, cells.sd)) | {
            "censored_sd": cells.sd / _CENSORED,
            "reached": ((counts[:, 1] + sides) / 2).tolist(),
            "sizes": sizes.values.tolist(),
            "size_sd": sizes.sd,
        }

    def forecast(self, units: int) -> list[Forecast]:
        """For equal groups without censoring, whose curves reach 0.5 halfway along the grid."""
        groups, _, times = self._shape
        rows = max(units / groups, 1)
        noise_sd = self.noise_sd(1.0, 1.0) * math.sqrt(0.5 * times) / rows
        return [Forecast("survival probability near the median", noise_sd, 0.5 / math.sqrt(rows))]

    def _vectors(self, frame: Frame) -> Vectors:
        """Censorings move to the nearest grid time, but only those that reached it are at risk then."""
        cells, size = self._cells(frame), len(self._grid)
        is_censored, points = (cells >= 0) & (cells // size % 2 == 1), cells % size
        has_reached = frame.numbers[self._query.time] >= self._grid[points] / _ABOVE_ROUNDING_ERROR
        sides = np.where(is_censored, self._size + cells // (2 * size) * size + points, -1)
        values = np.where(is_censored, _CENSORED, 1.0), np.where(has_reached, _SIDE, -_SIDE) * is_censored
        return np.column_stack([cells, sides]), np.column_stack(values)

    def _cells(self, frame: Frame) -> Indices:
        times, size = frame.numbers[self._query.time], len(self._grid)
        is_censored = frame.codes[self._query.event] != self._event
        points = grid_points(self._grid, times, is_censored)
        # Follow-up ends with the grid.
        state = group_codes(frame, self._query.by) * 2 + (is_censored | (points == size))
        return np.where(times >= 0, state * size + np.minimum(points, size - 1), -1)
