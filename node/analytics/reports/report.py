"""A result as the analyst sees it, independent of the output format."""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import Any, Final, Literal, Self, TypeAlias

HIDDEN_COUNT: Final = -1
"""Stands for a hidden count in `Bars`."""

Fact: TypeAlias = tuple[str, str]
"""A label and its text."""


@dataclass(frozen=True, slots=True)
class Cell:
    """A value with its printed form. Spreadsheets and data frames get the value at full precision."""

    value: float | int | str | None
    text: str


@dataclass(frozen=True, slots=True)
class Table:
    """A table whose first column names the rows."""

    title: str
    header: tuple[str, ...]
    rows: tuple[tuple[Cell, ...], ...]
    is_data: bool = False
    """Whether it is too long to read, and so appears only in CSV and Excel files."""


@dataclass(frozen=True, slots=True)
class Estimate:
    """A row of a forest plot. A reference level has no interval."""

    label: str
    value: float
    low: float | None
    high: float | None


@dataclass(frozen=True, slots=True)
class Forest:
    """Estimates with confidence intervals. Ratios are drawn on a logarithmic axis."""

    x_label: str
    is_ratio: bool
    estimates: tuple[Estimate, ...]


@dataclass(frozen=True, slots=True)
class Series:
    """A named line, with an optional confidence band."""

    label: str
    x: tuple[float, ...]
    y: tuple[float, ...]
    low: tuple[float | None, ...] = ()
    high: tuple[float | None, ...] = ()


@dataclass(frozen=True, slots=True)
class Curves:
    """Survival curves, which step at each x, or calibration points with a diagonal."""

    style: Literal["survival", "calibration"]
    x_label: str
    y_label: str
    series: tuple[Series, ...]
    at_risk_times: tuple[float, ...] = ()
    at_risk: tuple[tuple[int | None, ...], ...] = ()
    """For each series, the number at risk at each of those times."""
    caption: str = ""


@dataclass(frozen=True, slots=True)
class Bars:
    """One group's histogram. Bins may differ in width, and an outer edge is None if its bin is unbounded."""

    label: str
    edges: tuple[float | None, ...]
    counts: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class Histograms:
    """A histogram for each group."""

    x_label: str
    groups: tuple[Bars, ...]


Figure: TypeAlias = Forest | Curves | Histograms


@dataclass(frozen=True, slots=True)
class Report:
    """Everything that is printed or saved for a query."""

    title: str
    tables: tuple[Table, ...]
    """The first is the main one."""
    facts: tuple[Fact, ...] = ()
    """Labelled lines, such as the rows used, the sites and the reference levels."""
    warnings: tuple[str, ...] = ()
    figure: Figure | None = None
    json: dict[str, Any] = field(default_factory=dict)
    """What `--json` prints."""

    def extended(
        self,
        *,
        tables: Iterable[Table] = (),
        facts: Iterable[Fact] = (),
        warnings: Iterable[str] = (),
        json: dict[str, Any] | None = None,
    ) -> Self:
        """The report with these parts after its own."""
        return replace(
            self,
            tables=(*self.tables, *tables),
            facts=(*self.facts, *facts),
            warnings=(*self.warnings, *warnings),
            json=self.json | (json or {}),
        )

    @property
    def shown_tables(self) -> list[tuple[str, Table]]:
        """The tables to print, with their headings. A single table needs none."""
        shown = [table for table in self.tables if not table.is_data]
        return [("" if len(shown) == 1 or table.title == self.title else table.title, table) for table in shown]
