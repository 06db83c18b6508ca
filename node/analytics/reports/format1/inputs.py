"""Plans and queries, as this format reads them from the ledger's JSON.

Unknown fields are rejected, because a page that ignored one would misdescribe its result.
"""

import re
from dataclasses import dataclass
from typing import Annotated, Any, Final, Literal, TypeAlias

from pydantic import BaseModel, ConfigDict, Field, TypeAdapter

SITE: Final = "site"
_LABELS: Final = {
    "none": "{}",
    "log": "log({})",
    "sqrt": "sqrt({})",
    "square": "I({}^2)",
    "cube": "I({}^3)",
    "factor": "factor({})",
}
_SYNTACTIC: Final = re.compile(r"(?:[^\W\d_]|\.(?!\d))[\w.]*")
_LITERAL: Final = re.compile(r"-?[0-9]+(\.[0-9]+)?|TRUE|FALSE")
_RESERVED: Final = re.compile(r"if|else|repeat|while|function|for|in|next|break|TRUE|FALSE|NULL|Inf|NaN|NA")

Result: TypeAlias = dict[str, Any]


class _Record(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid", allow_inf_nan=False)


class Column(_Record):
    """A column. It is categorical if it has levels."""

    kind: Literal["numeric", "categorical"] | None = None
    levels: tuple[str, ...] = ()
    resolution: float | None = None
    cuts: tuple[float, ...] = ()
    time_grid: tuple[float, ...] = ()
    exposure: bool = False
    missing: tuple[str, ...] = ()


class Cohort(_Record):
    """A named set of rows."""

    where: tuple[str, ...] = ()
    complete: tuple[str, ...] = ()


class Plan(_Record):
    """A study's plan."""

    k: int = 5
    per_site_rules: bool = False
    columns: dict[str, Column]
    cohorts: dict[str, Cohort]


class Validate(_Record):
    """The validation of a trained model."""

    kind: Literal["validate"]
    cohort: str = "held-out rows"
    job: str
    task: str
    outcome: str


class Descriptive(_Record):
    """Any other query that fits no model."""

    kind: Literal["count", "table1", "crosstab", "histogram", "km"]
    cohort: str = "all"
    variables: tuple[str, ...] = ()
    row: str = ""
    column: str = ""
    time: str = ""
    event: str = ""
    by: str | None = None
    event_level: str | None = None

    @property
    def complete_columns(self) -> tuple[str, ...]:
        return tuple(filter(None, (self.row, self.column, self.time, self.event, self.by)))


class Variable(_Record):
    """A column, or a function of one."""

    column: str
    transform: str = "none"

    @property
    def label(self) -> str:
        return _LABELS[self.transform].format(quote(self.column))


class _Regression(_Record):
    cohort: str = "all"
    terms: tuple[tuple[Variable, ...], ...] = ()
    references: dict[str, str] = {}
    event_level: str | None = None

    @property
    def variables(self) -> tuple[Variable, ...]:
        return tuple(dict.fromkeys(variable for term in self.terms for variable in term))

    @property
    def term_labels(self) -> list[str]:
        return [":".join(variable.label for variable in term) for term in self.terms]


class Glm(_Regression):
    """A generalized linear model."""

    kind: Literal["glm"]
    family: str = "gaussian"
    response: Variable
    intercept: bool = True
    exposure: str | None = None
    robust: bool = False

    @property
    def outcome(self) -> str:
        return self.response.column

    @property
    def complete_columns(self) -> tuple[str, ...]:
        return tuple(filter(None, (self.outcome, *(each.column for each in self.variables), self.exposure)))

    @property
    def formula(self) -> str:
        parts = [*([] if self.intercept else ["0"]), *self.term_labels]
        offset = [] if self.exposure is None else [f"offset(log({quote(self.exposure)}))"]
        left = self.response.label if self.event_level is None else f"I({comparison(self.outcome, self.event_level)})"
        return f"{left} ~ {' + '.join(parts + offset) or '1'}"


class Cox(_Regression):
    """A Cox model."""

    kind: Literal["cox"]
    start: str | None = None
    time: str
    event: str
    strata: tuple[str, ...] = ()
    ties: str = "efron"

    @property
    def outcome(self) -> str:
        return self.event

    @property
    def complete_columns(self) -> tuple[str, ...]:
        outcome = filter(None, (self.start, self.time, self.event))
        return (*outcome, *(each.column for each in self.variables), *self.strata)

    @property
    def formula(self) -> str:
        strata = f"strata({', '.join([SITE, *map(quote, self.strata)])})"
        times = ", ".join(map(quote, filter(None, (self.start, self.time))))
        return f"Surv({times}, {comparison(self.event, self.event_level)}) ~ {' + '.join([*self.term_labels, strata])}"


_Query: TypeAlias = Annotated[Descriptive | Validate | Glm | Cox, Field(discriminator="kind")]
_QUERY: Final[TypeAdapter[_Query]] = TypeAdapter(_Query)


@dataclass(frozen=True, slots=True)
class Analysis:
    """Everything besides the result that a report depends on."""

    plan: Plan
    query: _Query
    k: int


def read_analysis(plan: object, query: object, k: int | None = None) -> Analysis:
    """Parse a plan and a query. `k` overrides the plan's threshold. Raises `ValueError`."""
    parsed = Plan.model_validate(plan)
    return Analysis(parsed, _QUERY.validate_python(query), k or parsed.k)


def quote(column: str) -> str:
    """A column's name as R writes it in a formula."""
    if _SYNTACTIC.fullmatch(column) and not _RESERVED.fullmatch(column):
        return column
    return "`" + column.replace("\\", "\\\\").replace("`", "\\`") + "`"


def comparison(column: str, level: str | None) -> str:
    """An outcome as R writes it: `status == 2`, `status == "dead"`, or without a level the plain column."""
    if level is None:
        return quote(column)
    mark = "" if _LITERAL.fullmatch(level) else "'" if '"' in level else '"'
    return f"{quote(column)} == {mark}{level}{mark}"
