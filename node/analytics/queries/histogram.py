"""The counts between a numeric column's cut points."""

import numpy as np

from node.analytics.errors import AnalyticsError, InconsistentSumsError
from node.analytics.queries.rules import check_merging, is_small
from node.analytics.queries.suppression import (
    Counts,
    Flags,
    add_up,
    choose_merged,
    choose_removed_edges,
    edges_beside_small_bins,
    printable,
    units,
)
from node.analytics.queries.tables import CELLS_MAX, unit_name
from node.analytics.spec.descriptive import Histogram
from node.analytics.spec.names import option
from node.analytics.spec.query import Analysis
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Procedure, Result, Size, Steps, Sum, counts
from node.base.limits import MASKING_SITES_MIN
from node.base.messages import Message


class HistogramProcedure(Procedure):
    """Merges small groups, and small bins with their neighbours.

    All groups get the same bins. Otherwise the overall histogram minus one group's would show another's small bins.
    An exact study merges nothing, and hides the small counts.
    """

    def __init__(self, analysis: Analysis) -> None:
        super().__init__(analysis)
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
        self._groups = ("all",) if query.by is None else analysis.levels(query.by)
        self._cells = (len(self._cuts) + 1) * len(self._groups)
        if self._cells > CELLS_MAX:
            raise AnalyticsError(f"The histogram has more than {CELLS_MAX:,} bins. Use fewer groups or cut points.")

    @property
    def sizes(self) -> tuple[Size, ...]:
        return Size(counts=self._cells), Size(counts=len(self._cuts) + 1, flags=len(self._groups) + len(self._cuts))

    @property
    def sums_max(self) -> int:
        return 2

    @property
    def groups_max(self) -> int:
        return self._cells

    def check_site(self, frame: Frame, *, own_cells: bool) -> None:
        check_merging(self.analysis, [self._count(frame)])

    def steps(self) -> Steps[Result]:
        return self._guarded() if self.analysis.is_guarded else self._exact()

    def _exact(self) -> Steps[Result]:
        yield from self.require_sites(self._cells, self._count)
        cells = (yield from counts(self._cells, self._count)).reshape(-1, len(self._groups))
        k = self.analysis.printed_min
        if not cells.any():
            raise InconsistentSumsError
        hidden = is_small(cells, k)
        # The number of rows would give the hidden counts away.
        if is_small(cells[hidden].sum(), k):
            hidden.flat[np.where(cells >= k, cells, cells.max() + 1).argmin()] = True
        printed = printable(cells.T, hidden.T)
        groups = [{"name": self._groups[at], "counts": printed[at]} for at in np.flatnonzero(cells.any(axis=0))]
        query = self._query
        return {"column": query.column, "by": query.by, "cuts": list(self._cuts), "groups": groups, "merged": False}

    def _guarded(self) -> Steps[Result]:
        cells = np.zeros((len(self._cuts) + 1, len(self._groups)), np.int64)
        if self.own_cells:
            merges = yield from self._unite_merges()
        else:
            cells = (yield from counts(self._cells, lambda frame: self._count(frame).ravel())).reshape(cells.shape)
            merges = self._choose_merges(cells)

        def printed(frame: Frame) -> Counts:
            return self._merge(self._count(frame), merges).ravel()

        table = self._merge(cells, merges)
        yield from self.require_sites(table.size, printed)
        if self.own_cells:
            table = (yield from counts(table.size, printed)).reshape(table.shape)
        if not table.any():
            raise InconsistentSumsError
        merged_groups, removed = np.split(merges, [len(self._groups)])
        return {
            "column": self._query.column,
            "by": self._query.by,
            "cuts": [cut for cut, is_removed in zip(self._cuts, removed, strict=True) if not is_removed],
            "groups": [
                {"name": unit_name(self._groups, unit), "counts": bins.tolist()}
                for unit, bins in zip(units(merged_groups), table.T, strict=True)
                if bins.any()
            ],
            "merged": bool(merges.any()),
        }

    def _unite_merges(self) -> Steps[Flags]:
        """What any site merges for its own rows, and the bins that the overall histogram would merge."""
        share = 0 if self.sites_are_exposed else 1
        totals = yield Sum(
            self.sizes[1],
            lambda frame: (share * self._count(frame).sum(axis=1), ()),
            lambda frame: self._choose_merges(self._count(frame)),
        )
        merges = totals.flags
        merges[len(self._groups) :] |= choose_removed_edges(totals.counts[:, None], self.analysis.k)
        return merges

    def _count(self, frame: Frame) -> Counts:
        bins = np.searchsorted(self._cuts, frame.numbers[self._query.column], side="right")
        cells = bins if self._query.by is None else bins * len(self._groups) + frame.codes[self._query.by]
        return np.bincount(cells, minlength=self._cells).reshape(-1, len(self._groups))

    def _choose_merges(self, cells: Counts) -> Flags:
        """A flag for each merged group, and then for each removed cut point."""
        analysis = self.analysis
        groups = choose_merged(cells.sum(axis=0), analysis.k, by_order=analysis.merges_by_order)
        table = add_up(cells, [[at] for at in range(len(cells))], units(groups))
        removed = choose_removed_edges(table, analysis.k)
        # These owners could also publish the histogram under the pooled rules, whose bins must not be split.
        if analysis.merges_by_order and self.sites_are_exposed and len(analysis.sites) >= MASKING_SITES_MIN:
            removed |= edges_beside_small_bins(table, analysis.k)
        return np.concatenate([groups, removed])

    def _merge(self, cells: Counts, merges: Flags) -> Counts:
        groups, removed = np.split(merges, [len(self._groups)])
        bins = np.split(np.arange(len(cells)), np.flatnonzero(~removed) + 1)
        return add_up(cells, [unit.tolist() for unit in bins], units(groups))
