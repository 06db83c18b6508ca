"""The cell rule, which all queries share: a cell has no rows, or at least k."""

import math
import shlex
from collections.abc import Iterable, Sequence

import numpy as np
from numpy.typing import ArrayLike, NDArray

from node.analytics.errors import Blocked, Rule
from node.analytics.spec.query import Analysis
from node.analytics.sums.frame import Frame


def is_small(counts: ArrayLike, k: int) -> NDArray[np.bool_]:
    """Which cells have from 1 to k - 1 rows."""
    cells = np.asarray(counts)
    return np.asarray((cells > 0) & (cells < k))


def require_cells(counts: ArrayLike, k: int, what: str, remedy: str) -> None:
    """Raise `Blocked` if a cell is small. `what` starts the message, and `remedy` is a sentence."""
    if is_small(counts, k).any():
        raise Blocked(Rule.CELL_SIZE, f"{what} has a cell with fewer than {k} rows. {remedy}")


def check_merging(analysis: Analysis, tables: Iterable[ArrayLike]) -> None:
    """Veto a site's small cells if an earlier result may have hidden them behind other partners."""
    if analysis.is_guarded and analysis.safeguards.vetoes_small_cells:
        for table in tables:
            require_cells(table, analysis.k, "A table", "Exclude its rare levels with a cohort.")


def exclusion(analysis: Analysis, column: str, levels: Sequence[str]) -> str:
    """The commands that run the query without these levels of a column."""
    values = (level if level.isalnum() else f"'{level}'" if '"' in level else f'"{level}"' for level in levels)
    commands = restriction(analysis, column, [f"{in_condition(column)} != {each}" for each in values])
    if column != analysis.query.event_column:
        return commands
    return (
        f"{commands}. That selects rows by their outcome, which can bias the result. To keep them, have each site "
        "add a column with only two levels: the event, and everything else"
    )


def in_condition(column: str) -> str:
    """A column's name, as a cohort's condition writes it."""
    return column if column.replace(".", "_").isidentifier() else f"`{column}`"


def restriction(analysis: Analysis, column: str, conditions: Sequence[str]) -> str:
    """The commands that run the query on the rows that also meet these conditions on a column."""
    if not analysis.is_guarded:
        return f"add {shlex.join(word for text in conditions for word in ('--where', text))}"
    cohort = analysis.plan.cohort(analysis.query.cohort)
    words = [word for text in (*cohort.where, *conditions) for word in ("--where", text)]
    words += [word for each in cohort.complete if each != column for word in ("--complete", each)]
    return f"run `lepton study amend --cohort NAME {shlex.join(words)}`, and pass --cohort NAME"


def cell_counts(analysis: Analysis, frame: Frame, factors: Sequence[str]) -> NDArray[np.int64]:
    """The rows in each combination of levels, with one axis per factor. The factors have no missing values."""
    shape = tuple(len(analysis.levels(factor)) for factor in factors)
    cells = np.zeros(frame.rows, np.int64)
    for factor, levels in zip(factors, shape, strict=True):
        cells = cells * levels + frame.codes[factor]
    return np.bincount(cells, minlength=math.prod(shape)).reshape(shape)
