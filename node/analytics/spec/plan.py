"""The statistical analysis plan of a study: its columns, cohorts and disclosure threshold."""

from typing import Annotated, Literal

from pydantic import Field

from node.analytics.spec.fields import Name, Strict

SITE = "site"
"""The name of the factor whose levels are the data owners. No column of a plan has this name."""


class NumericColumn(Strict):
    """A column of numbers."""

    kind: Literal["numeric"] = "numeric"
    resolution: float = Field(gt=0)
    """Every value is a multiple of this. Quantiles are searched on that grid."""
    cuts: tuple[float, ...] = ()
    """Ascending edges of the histogram's bins, which are closed on the left. The outer bins are unbounded."""
    time_grid: tuple[float, ...] = ()
    """Ascending times at which Kaplan-Meier curves may step. Only columns with a grid are survival times."""
    exposure: bool = False
    """Whether `offset(log(column))` is permitted."""
    missing: tuple[str, ...] = ()
    """Codes that stand for a missing value."""


class CategoricalColumn(Strict):
    """A column of categories. A column with only two values, such as 0 and 1, is categorical too."""

    kind: Literal["categorical"] = "categorical"
    levels: tuple[Name, ...]
    """The first is the reference. Of two levels, the second is the outcome or event."""
    missing: tuple[str, ...] = ()
    """Codes that stand for a missing value."""


Column = Annotated[NumericColumn | CategoricalColumn, Field(discriminator="kind")]


class Cohort(Strict):
    """A named set of rows."""

    where: tuple[str, ...] = ()
    """Conditions that all hold, such as `age >= 65`."""
    complete: tuple[Name, ...] = ()
    """Columns in which the cohort has no missing values."""


class Plan(Strict):
    """The part of a study that the ledger stores without interpreting it."""

    k: int = Field(default=5, ge=3)
    """The smallest number of rows that a result may describe."""
    per_site_rules: bool = False
    """Whether each site also applies the cell rules to its own rows."""
    columns: dict[Name, Column]
    cohorts: dict[Name, Cohort]
