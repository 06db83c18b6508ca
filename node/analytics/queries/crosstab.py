"""A contingency table of two categorical columns."""

import numpy as np

from node.analytics.errors import AnalyticsError, Blocked, InconsistentSumsError, Rule
from node.analytics.queries.independence import chi_square, fisher
from node.analytics.queries.rules import cell_counts, check_merging
from node.analytics.queries.suppression import choose_hidden, printable
from node.analytics.queries.tables import SUMS_MAX, TableSpec, sum_tables, table_sizes, unit_name
from node.analytics.spec.descriptive import Crosstab
from node.analytics.spec.plan import SITE
from node.analytics.spec.query import Analysis
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Procedure, Result, Size, Steps, counts
from node.base.messages import Message


class CrosstabProcedure(Procedure):
    """Counts the cells. Empty levels are dropped, and small cells are hidden or, if guarded, merged."""

    def __init__(self, analysis: Analysis) -> None:
        super().__init__(analysis)
        assert isinstance(analysis.query, Crosstab)
        self._factors = factors = row, column = analysis.query.row, analysis.query.column
        if row == column:
            raise AnalyticsError(
                Message.error(
                    "column-repeated",
                    "A crosstab needs two different columns. For {column} alone, use `{lepton stats table1}`.",
                    column=row,
                )
            )
        self._spec = TableSpec(
            len(analysis.levels(row)),
            len(analysis.levels(column)),
            lambda frame: cell_counts(analysis, frame, factors),
            factors.index(SITE) if SITE in factors else None,
        )
        self._sizes = table_sizes([self._spec])

    @property
    def sizes(self) -> tuple[Size, ...]:
        return self._sizes

    @property
    def sums_max(self) -> int:
        return SUMS_MAX

    @property
    def groups_max(self) -> int:
        return self._spec.size

    def check_site(self, frame: Frame, *, own_cells: bool) -> None:
        check_merging(self.analysis, [self._spec.count(frame)])

    def steps(self) -> Steps[Result]:
        return self._guarded() if self.analysis.is_guarded else self._exact()

    def _exact(self) -> Steps[Result]:
        (row, column), spec = self._factors, self._spec
        yield from self.require_sites(spec.rows * spec.columns, spec.count)
        table = (yield from counts(spec.rows * spec.columns, spec.count)).reshape(spec.rows, spec.columns)
        rows, columns = np.flatnonzero(table.any(axis=1)), np.flatnonzero(table.any(axis=0))
        if not (cells := table[np.ix_(rows, columns)]).size:
            raise InconsistentSumsError
        hidden, hidden_rows, hidden_columns = choose_hidden(cells, self.analysis.printed_min)
        result = {
            "row": row,
            "column": column,
            "row_levels": [self.analysis.levels(row)[at] for at in rows],
            "column_levels": [self.analysis.levels(column)[at] for at in columns],
            "counts": printable(cells, hidden),
            "row_totals": printable(cells.sum(axis=1), hidden_rows),
            "column_totals": printable(cells.sum(axis=0), hidden_columns),
            "merged": False,
        }
        return result | {"chi_square": chi_square(cells), "fisher": fisher(cells)} if hidden.any() else result

    def _guarded(self) -> Steps[Result]:
        row, column = self._factors
        (table,) = yield from sum_tables(self, [self._spec])
        if table is None:
            raise self._blocked()
        rows = [at for at, total in enumerate(table.row_totals) if total]
        columns = [at for at, total in enumerate(table.column_totals) if total]
        cells = [[table.cells[i][j] for j in columns] for i in rows]
        is_merged = any(len(unit) > 1 for unit in (*table.rows, *table.columns))
        if all(cell is None for line in cells for cell in line) or (is_merged and min(len(rows), len(columns)) < 2):
            raise self._blocked()
        return {
            "row": row,
            "column": column,
            "row_levels": [unit_name(self.analysis.levels(row), table.rows[at]) for at in rows],
            "column_levels": [unit_name(self.analysis.levels(column), table.columns[at]) for at in columns],
            "counts": cells,
            "row_totals": [table.row_totals[at] for at in rows],
            "column_totals": [table.column_totals[at] for at in columns],
            "merged": is_merged,
        }

    def _blocked(self) -> Blocked:
        row, column = self._factors
        where = " at one or more sites" if self.sites_are_exposed else ""
        return Blocked(
            Rule.CELL_SIZE,
            f"The table of {row} by {column} has a cell with fewer than {self.analysis.k} rows{where}, and any other "
            "cell would reveal it. Use a larger cohort or another column; `lepton stats table1` shows the totals.",
        )
