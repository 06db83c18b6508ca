"""Table 1 with weights, in an exact study. The table without them comes first, and decides which counts are hidden."""

import math
from collections.abc import Iterator, Mapping, Sequence
from functools import partial

import numpy as np

from node.analytics.errors import AnalyticsError, InconsistentSumsError, Rule
from node.analytics.queries.exact_table1 import ExactTable1Procedure, levels_smd
from node.analytics.queries.summaries import TOO_LARGE, require_summable
from node.analytics.queries.suppression import Flags
from node.analytics.queries.survival import Floats
from node.analytics.queries.table1 import Entry
from node.analytics.queries.weights import WEIGHT_MIN, Weights
from node.analytics.spec.query import Analysis
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result, Size, Steps, Sum, reals
from node.base.messages import Message


class WeightedTable1Procedure(ExactTable1Procedure):
    """Adds the key `weighted`. Each array of sums has a column for all rows, and one for each printed group."""

    def __init__(self, analysis: Analysis, weights: str) -> None:
        super().__init__(analysis)
        if self._has_tests or self._has_ranges:
            raise AnalyticsError(
                Message.of("A table with {--weights} has no tests or ranges. Compare the groups by their SMDs.")
            )
        self._weights = Weights(analysis, weights)
        # The numbers of lines in `_sums`.
        self._lines = [2, *(2 if name in self._numeric else len(analysis.levels(name)) for name in self._variables)]

    @property
    def sizes(self) -> tuple[Size, ...]:
        return (*super().sizes, Size(reals=sum(self._lines) * (1 + len(self._levels))))

    @property
    def sums_max(self) -> int:
        return super().sums_max + 2

    def check_site(self, frame: Frame, *, own_cells: bool) -> None:
        super().check_site(frame, own_cells=own_cells)
        self._weights.check_site(frame)
        for name in self._numeric:
            require_summable(frame.numbers[name] * math.sqrt(self._weights.of(frame).max(initial=0)))

    def explain_veto(self, rule: str) -> str:
        return f"{self._weights.requirement} If they are: {TOO_LARGE}" if rule == Rule.DOMAIN else ""

    def steps(self) -> Steps[Result]:
        result = yield from super().steps()
        groups = [self._levels.index(group["name"]) for group in result["groups"]]
        columns = 1 + len(groups)
        totals = yield from reals(sum(self._lines) * columns, partial(self._sums, groups))
        (weights, squares), *tables = np.split(totals.reshape(-1, columns), np.cumsum(self._lines)[:-1])
        if min(*weights, *squares) <= 0:
            raise InconsistentSumsError
        sums = dict(zip(self._variables, tables, strict=True))
        moments = yield from self._moments(groups, sums)
        variables = []
        for variable in result["variables"]:
            name = variable["name"]
            if name in self._numeric:
                variables.append(_describe_number(variable, *moments[name]))
            else:
                levels = [self.analysis.levels(name).index(level) for level in variable["levels"]]
                variables.append(_describe_levels(variable, sums[name][levels]))
        is_shown = [True, *(group["rows"] is not None for group in result["groups"])]
        weighted = {
            "weights": _shown(weights, is_shown),
            "effective_rows": _shown(weights * weights / squares, is_shown),  # Kish (1965)
            "variables": variables,
        }
        return result | {"weighted": weighted}

    def _moments(self, groups: Sequence[int], sums: Mapping[str, Floats]) -> Steps[dict[str, tuple[Floats, Floats]]]:
        """Each number's means and SDs. A variance is the weighted mean square times n / (n - 1)."""
        if not self._numeric:
            return {}
        weights, products = np.stack([sums[name] for name in self._numeric], axis=1)
        means = products / weights

        def local(frame: Frame) -> tuple[list[int], list[float]]:
            rows, squares = [], []
            own = self._weights.of(frame)
            for name, centres in zip(self._numeric, means, strict=True):
                for is_member, centre in zip(self._members(groups, frame), centres, strict=True):
                    used = is_member & frame.present(name)
                    rows.append(int(used.sum()))
                    squares.append(float(own[used] @ np.square(frame.numbers[name][used] - centre)))
            return rows, squares

        totals = yield Sum(Size(counts=means.size, reals=means.size), local)
        rows = totals.counts.reshape(means.shape)
        variances = totals.reals.reshape(means.shape) / weights * rows / (rows - 1)
        return {name: (means[at], np.sqrt(variances[at])) for at, name in enumerate(self._numeric)}

    def _sums(self, groups: Sequence[int], frame: Frame) -> Floats:
        """The weights and their squares. Then each number's weights and weighted values, or each level's weights."""
        weights = self._weights.of(frame)
        columns = []
        for is_member in self._members(groups, frame):
            sums = [weights[is_member].sum(), np.square(weights[is_member]).sum()]
            for name in self._variables:
                used = is_member & frame.present(name)
                if name in self._numeric:
                    sums += [weights[used].sum(), weights[used] @ frame.numbers[name][used]]
                else:
                    sums.extend(np.bincount(frame.codes[name][used], weights[used], len(self.analysis.levels(name))))
            columns.append(sums)
        return np.array(columns, np.float64).T

    def _members(self, groups: Sequence[int], frame: Frame) -> Iterator[Flags]:
        yield np.ones(frame.rows, np.bool_)
        for group in groups:
            yield self._groups(frame) == group


def _describe_number(variable: Entry, means: Floats, sds: Floats) -> Entry:
    entries = []
    for plain, mean, sd in zip([variable["overall"], *variable["groups"]], means.tolist(), sds.tolist(), strict=True):
        if plain["sd"]:
            entries.append({"mean": mean, "sd": sd})
        else:
            # Without two distinct values, weights would only add rounding errors.
            entries.append({"mean": plain["mean"], "sd": plain["sd"]})
    overall, *groups = entries
    return {"overall": overall, "groups": groups}


def _describe_levels(variable: Entry, sums: Floats) -> Entry:
    """`sums` has a line for each printed level."""
    cells = np.where(sums < WEIGHT_MIN / 2, 0.0, sums)  # The dither must not fill an empty cell.
    entries = []
    for plain, column in zip([variable["overall"], *variable["groups"]], cells.T, strict=True):
        is_shown = [count is not None for count in plain["counts"]]
        has_share = [each and bool(plain["n"]) for each in is_shown]
        percentages = 100 * column / math.fsum(column)
        entries.append({"counts": _shown(column, is_shown), "percentages": _shown(percentages, has_share)})
    overall, *groups = entries
    smd = levels_smd(cells[:, 1:])
    if smd == math.inf:
        return {"overall": overall, "groups": groups, "smd": None, "smd_infinite": True}
    return {"overall": overall, "groups": groups, "smd": smd}


def _shown(values: Floats, is_shown: Sequence[bool]) -> list[float | None]:
    return [value if shown else None for value, shown in zip(values.tolist(), is_shown, strict=True)]
