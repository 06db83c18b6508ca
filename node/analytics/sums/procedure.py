"""How a query is written: as a generator that yields sums, receives their totals, and returns its result.

    def mean(column: str) -> Steps[float]:
        (rows,) = yield from counts(1, lambda frame: [frame.rows])
        (total,) = yield from reals(1, lambda frame: [frame.numbers[column].sum()])
        return float(total / rows)

The functions in a `Sum` run at each site, on private rows. They must not change the procedure's variables, because
the daemon runs the procedure without them. Everything else is public. Every member computes it from the totals, so it
must give the same bits on every CPU: use only integers, `math.fsum`, elementwise + - * / and square roots, and stable
sorts.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Generator
from dataclasses import dataclass, field
from typing import Any, TypeAlias

import numpy as np
from numpy.typing import ArrayLike, NDArray

from node.analytics.errors import Blocked, Rule
from node.analytics.spec.query import Analysis
from node.analytics.sums.frame import Frame

Result: TypeAlias = dict[str, Any]
"""A JSON object that holds only what is printed."""


@dataclass(frozen=True, slots=True)
class Size:
    """The number of values in a sum."""

    counts: int = 0
    reals: int = 0
    flags: int = 0


@dataclass(frozen=True, slots=True)
class Sum:
    """One round. `local` returns a site's counts and reals. If it raises `Blocked`, the site leaves the query."""

    size: Size
    local: Callable[[Frame], tuple[ArrayLike, ArrayLike]]
    flags: Callable[[Frame], ArrayLike] = lambda frame: ()
    """A site's flags. The total shows whether any site raised one, but not which or how many."""


@dataclass(frozen=True, slots=True)
class Totals:
    """The result of a `Sum`."""

    counts: NDArray[np.int64]
    reals: NDArray[np.float64]
    flags: NDArray[np.bool_] = field(default_factory=lambda: np.zeros(0, np.bool_))

    @property
    def size(self) -> Size:
        """The number of values."""
        return Size(self.counts.size, self.reals.size, self.flags.size)


type Steps[T] = Generator[Sum, Totals, T]


class Procedure(ABC):
    """One kind of query. The constructor validates the query against the plan, and raises `AnalyticsError`."""

    def __init__(self, analysis: Analysis) -> None:
        self.analysis = analysis
        self.own_cells = False
        """Whether each site applies the rules on the sum to its own rows. It is set before `steps` is called."""
        self.sites_are_exposed = False
        """Whether that holds for another reason than the query's use of `site`, so that even pooled sums need it."""

    @property
    @abstractmethod
    def sizes(self) -> tuple[Size, ...]:
        """Upper bounds: each sum fits one of them. They fix the length of the job's vector."""

    @property
    @abstractmethod
    def sums_max(self) -> int:
        """The largest number of sums that `steps` yields."""

    @property
    def groups_max(self) -> int:
        """The most groups that `steps` passes to `require_sites`, which it may call once."""
        return 0

    @property
    def complete_columns(self) -> tuple[str, ...]:
        """The columns in which a site's frame must have no missing value."""
        return self.analysis.query.complete_columns

    def require_sites(self, size: int, rows: Callable[[Frame], ArrayLike]) -> Steps[None]:
        """Raise `Blocked` if a group has rows at too few sites. `rows` counts a site's rows in each printed group."""
        if size and (least := self.analysis.safeguards.sites_min) > 1:
            sites = yield from counts(size, lambda frame: np.ravel(rows(frame)) > 0)
            if ((sites > 0) & (sites < least)).any():
                raise Blocked(
                    Rule.CONTRIBUTORS,
                    f"An owner's egress policy requires each group and cell to have rows at {least} sites, or none. "
                    "Use fewer or coarser variables, or a cohort without the levels that few sites have.",
                )

    @abstractmethod
    def check_site(self, frame: Frame, *, own_cells: bool) -> None:
        """Raise `Blocked` to veto the query in the first round. Only the rule leaves the site.

        With `own_cells`, the site applies the rules on the sum to its own rows.
        """

    @abstractmethod
    def steps(self) -> Steps[Result]:
        """The rounds after the vetoes: counts first, then values. Raises `Blocked` to withhold the result."""

    def is_uninformative(self, frame: Frame) -> bool:
        """Whether a site's rows cannot affect the result, but would prevent one. It then answers as if it had none."""
        return False

    def explain_veto(self, rule: str) -> str:
        """What the analyst can change after an unknown site's veto; empty for the general advice."""
        return ""


def counts(size: int, local: Callable[[Frame], ArrayLike]) -> Steps[NDArray[np.int64]]:
    """Sum a flat vector of counts."""
    return (yield Sum(Size(counts=size), lambda frame: (local(frame), ()))).counts


def reals(size: int, local: Callable[[Frame], ArrayLike]) -> Steps[NDArray[np.float64]]:
    """Sum a flat vector of real numbers."""
    return (yield Sum(Size(reals=size), lambda frame: ((), local(frame)))).reals


def flags(size: int, local: Callable[[Frame], ArrayLike]) -> Steps[NDArray[np.bool_]]:
    """Find out which of a flat vector of flags any site raises."""
    return (yield Sum(Size(flags=size), lambda frame: ((), ()), local)).flags
