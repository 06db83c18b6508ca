"""What a report depends on besides its result: the plan, the query and the page format."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Literal, Self, TypeAlias

from pydantic import TypeAdapter

from node.analytics.spec.compatibility import newer_part
from node.analytics.spec.fields import ANSWERED, Strict
from node.analytics.spec.landmarks import TimeUnit
from node.analytics.spec.query import Query

LATEST_FORMAT: Final = 6
"""The format of everything but saved pages. docs/internals/reports.md says what each format changed."""
PAGE_FORMATS: Final = range(1, LATEST_FORMAT + 1)

_EARLY_PLAN_FIELDS: Final = frozenset(("k", "per_site_rules", "columns", "cohorts"))
_EARLY_COLUMN_FIELDS: Final = frozenset(("kind", "levels", "resolution", "cuts", "time_grid", "exposure", "missing"))
_QUERY: Final[TypeAdapter[Query]] = TypeAdapter(Query, config={"defer_build": True})

Result: TypeAlias = dict[str, Any]


class Column(Strict):
    """A column. It is categorical if it has levels."""

    kind: Literal["numeric", "categorical"] | None = None
    levels: tuple[str, ...] = ()
    resolution: float | None = None
    cuts: tuple[float, ...] = ()
    time_grid: tuple[float, ...] = ()
    time_unit: TimeUnit | None = None
    exposure: bool = False
    missing: tuple[str, ...] = ()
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


class Cohort(Strict):
    """A named set of rows."""

    where: tuple[str, ...] = ()
    complete: tuple[str, ...] = ()


class Plan(Strict):
    """A study's plan, without the rules of `spec.plan.Plan`: a stricter rule must not invalidate saved pages."""

    disclosure: Literal["guarded", "exact", "private"] = "guarded"
    epsilon: float | None = None
    delta: float = 1e-5
    unit: str | None = None
    k: int = 5
    per_site_rules: bool = False
    complete_cases: bool = False
    print_small_counts: bool = False
    exclusive: bool = True
    columns: dict[str, Column]
    cohorts: dict[str, Cohort]

    def column(self, name: str) -> Column:
        """A column. A name that the plan doesn't declare, such as `site`, has the defaults."""
        return self.columns.get(name) or Column()

    def label(self, name: str, *, unit: bool = True) -> str:
        """A column as readers know it, such as `Follow-up (days)`."""
        column = self.column(name)
        label = column.label or name
        return f"{label} ({column.unit})" if unit and column.unit else label

    def with_levels(self, levels: Mapping[str, Sequence[str]]) -> Self:
        """The plan with the levels of a formula's expressions, or those that the owners added to open columns."""
        columns = dict(self.columns)
        for name, own in levels.items():
            columns[name] = self.column(name).model_copy(update={"levels": tuple(own)})
        return self.model_copy(update={"columns": columns})


@dataclass(frozen=True, slots=True)
class Analysis:
    """Everything besides the result that a report depends on."""

    plan: Plan
    query: Query
    k: int
    page_format: int

    @property
    def is_guarded(self) -> bool:
        """False in an exact study, and for a user's own file, whose k is 1."""
        return self.plan.disclosure == "guarded" and self.k > 1

    @property
    def is_private(self) -> bool:
        """Whether the result has privacy noise. A user's own file gets an exact plan."""
        return self.plan.disclosure == "private"


def read_analysis(plan: object, query: object, k: int | None = None, *, page_format: int = LATEST_FORMAT) -> Analysis:
    """Parse a plan and a query. `k` overrides the plan's threshold.

    Raises:
        ValueError: A field is unknown, or newer than the format. A page that ignored it would misdescribe its result.
    """
    parsed = Plan.model_validate(plan)
    asked = _QUERY.validate_python(query, context=ANSWERED)
    if page_format < 4 and (part := newer_part(asked) or _newer_field(parsed, page_format)):
        raise ValueError(f"page format {page_format} cannot show `{part}`")
    parsed = parsed.with_levels(asked.expression_levels)
    return Analysis(parsed, asked, k or parsed.k, page_format)


def _newer_field(plan: Plan, page_format: int) -> str | None:
    """A field of the plan that this format, one of 1 to 3, doesn't know."""
    fields = plan.model_fields_set - _EARLY_PLAN_FIELDS
    for column in plan.columns.values():
        fields |= column.model_fields_set - _EARLY_COLUMN_FIELDS
    if page_format >= 3:
        fields.discard("checkbox")
    return min(fields, default=None)
