"""Plans and queries, as this format reads them from the ledger's JSON. They extend those of format 1.

Unknown fields are rejected, because a page that ignored one would misdescribe its result.
"""

from dataclasses import dataclass
from typing import Annotated, Final, Literal, TypeAlias

from pydantic import Field, TypeAdapter

from node.analytics.reports.format1 import inputs
from node.analytics.reports.format1.inputs import Result, Validate

__all__ = ["Result", "Validate"]


class Column(inputs.Column):
    """A column. It is categorical if it has levels."""

    checkbox: bool = False
    open: bool = False
    identifier: bool = False
    boundary_knots: tuple[float, ...] = ()
    date: bool = False
    expression: str = ""
    r_class: Literal["factor", "character"] | None = None
    label: str = ""
    unit: str = ""
    range: tuple[float, float] | None = None


class Plan(inputs.Plan):
    """A study's plan."""

    disclosure: Literal["guarded", "exact", "private"] = "guarded"
    epsilon: float | None = None
    delta: float = 1e-5
    unit: str | None = None
    columns: dict[str, Column]  # type: ignore[assignment]

    def label(self, name: str, *, unit: bool = True) -> str:
        """A column as readers know it, such as `Follow-up (days)`."""
        column = self.columns.get(name, Column())
        return (column.label or name) + (f" ({column.unit})" if unit and column.unit else "")


class Descriptive(inputs.Descriptive):
    """A query that fits no model."""

    at: tuple[float, ...] = ()
    competing: bool = False
    censor_level: str | None = None
    where: tuple[str, ...] = ()
    tests: bool = False
    cost: int = 0


class Variable(inputs.Variable):
    """A column, a function of one, or an expression."""

    knots: tuple[float, ...] = ()

    @property
    def label(self) -> str:
        return self.column if self.transform in ("expression", "spline") else super().label


class Correlation(Descriptive):
    """A correlation matrix."""

    kind: Literal["correlation"]  # type: ignore[assignment]

    @property
    def complete_columns(self) -> tuple[str, ...]:
        return self.variables


class _Model(inputs._Regression):
    terms: tuple[tuple[Variable, ...], ...] = ()
    expressions: dict[str, tuple[str, ...]] = Field(default_factory=dict)
    where: tuple[str, ...] = ()
    robust: bool = False
    cluster: str | None = None
    weights: str | None = None
    ipw: "Glm | None" = None
    contrasts: tuple[str, ...] = ()
    anova: bool = False
    meta_analysis: bool = False
    cost: int = 0

    @property
    def weighting_columns(self) -> tuple[str, ...]:
        return (*filter(None, (self.cluster, self.weights)), *(self.ipw.complete_columns if self.ipw else ()))

    def unquoted(self, formula: str) -> str:
        """A formula without backticks around its expressions."""
        for text in self.expressions:
            formula = formula.replace(inputs.quote(text), text)
        return formula

    @property
    def cluster_term(self) -> str:
        return "" if self.cluster is None else f" + cluster({inputs.quote(self.cluster)})"


class Glm(_Model, inputs.Glm):
    """A generalized linear model."""

    kind: Literal["glm"] = "glm"
    response: Variable

    @property
    def complete_columns(self) -> tuple[str, ...]:
        return (*super().complete_columns, *self.weighting_columns)

    @property
    def formula(self) -> str:
        return self.unquoted(super().formula) + self.cluster_term


class Cox(_Model, inputs.Cox):
    """A Cox model."""

    ph_test: bool = False

    @property
    def complete_columns(self) -> tuple[str, ...]:
        return (*super().complete_columns, *self.weighting_columns)

    @property
    def formula(self) -> str:
        return self.unquoted(super().formula) + self.cluster_term


Query: TypeAlias = Annotated[Descriptive | Correlation | Validate | Glm | Cox, Field(discriminator="kind")]
_QUERY: Final[TypeAdapter[Query]] = TypeAdapter(Query)


@dataclass(frozen=True, slots=True)
class Analysis(inputs.Analysis):
    """Everything besides the result that a report depends on."""

    plan: Plan
    query: Query

    @property
    def is_guarded(self) -> bool:
        """False in an exact study, and for a user's own file, whose k is 1."""
        return self.plan.disclosure == "guarded" and self.k > 1

    @property
    def is_private(self) -> bool:
        """Whether the result has privacy noise. A user's own file gets an exact plan."""
        return self.plan.disclosure == "private"


def read_analysis(plan: object, query: object, k: int | None = None) -> Analysis:
    """Parse a plan and a query. `k` overrides the plan's threshold. Raises `ValueError`."""
    parsed, asked = Plan.model_validate(plan), _QUERY.validate_python(query)
    if isinstance(asked, _Model):
        expressions = asked.expressions | (asked.ipw.expressions if asked.ipw else {})
        columns = parsed.columns | {text: Column(levels=levels) for text, levels in expressions.items()}
        parsed = parsed.model_copy(update={"columns": columns})
    return Analysis(parsed, asked, k or parsed.k)
