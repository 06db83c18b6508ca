"""The statistical analysis plan of a study: its columns, cohorts and disclosure threshold."""

import json
import shlex
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Annotated, Any, Literal, Self

from pydantic import AfterValidator, Field, StrictBool, ValidationError, model_serializer, model_validator

from node.analytics.errors import AnalyticsError
from node.analytics.spec.conditions import (
    CONDITION_CHARACTERS_MAX,
    ORDERINGS,
    PRESENCE_TESTS,
    as_number,
    parse_condition,
)
from node.analytics.spec.expressions.arrays import np
from node.analytics.spec.expressions.evaluation import Evaluator
from node.analytics.spec.expressions.factors import FACTOR_FUNCTIONS
from node.analytics.spec.expressions.guarded import Shape, level_shape, shape_of
from node.analytics.spec.expressions.syntax import CHARACTERS_MAX, PREDICTIONS, Node, parse_expression
from node.analytics.spec.expressions.values import Array, Value, date, logical, number
from node.analytics.spec.fields import Name, Strict, ascending, distinct, safe_text
from node.analytics.spec.landmarks import TimeUnit
from node.analytics.spec.level_texts import is_logical, level_numbers
from node.analytics.spec.names import listed, option, unknown, unknown_column
from node.base.errors import describe_errors
from node.base.messages import Message, edited
from node.base.ml.accounting import DEFAULT_DELTA, cost_of

SITE = "site"
"""The name of the factor whose levels are the data owners. No column of a plan has this name."""
SITE_IS_RESERVED = f"`{SITE}` is reserved for the data owners: rename the column in the data, such as to `{SITE}_name`"
ALL = "all"
"""The name of the cohort with every row."""

PLAN_BYTES_MAX = 60 << 10
COLUMNS_MAX = 256
DERIVED_MAX = 64
LEVELS_MAX = 256
CUTS_MAX = 100
TIME_GRID_MAX = 1_000
CODES_MAX = 16
COHORTS_MAX = 128
CONDITIONS_MAX = 16
K_DEFAULT = 5
K_MIN = 3
K_MAX = 1_000
MAGNITUDE_MAX = 1e15
EPSILON_MAX = 1_000
RANGE_WIDTH_MIN = 1e-12


# Adding zero turns -0.0 into 0.0, so that equal plans have one encoding.
_Number = Annotated[float, Field(strict=True, ge=-MAGNITUDE_MAX, le=MAGNITUDE_MAX), AfterValidator(lambda x: x + 0.0)]
_Codes = Annotated[tuple[Name, ...], Field(max_length=CODES_MAX), AfterValidator(distinct)]
_Condition = Annotated[str, Field(max_length=CONDITION_CHARACTERS_MAX), AfterValidator(safe_text)]
_Expression = Annotated[str, Field(max_length=CHARACTERS_MAX), AfterValidator(safe_text)]
Conditions = Annotated[tuple[_Condition, ...], Field(max_length=CONDITIONS_MAX)]


Disclosure = Literal["guarded", "exact", "private"]


class NumericColumn(Strict):
    """A column of numbers."""

    kind: Literal["numeric"] = "numeric"
    range: tuple[_Number, _Number] | None = None
    """The public lower and upper bound, which a private study needs. Its means and models clip values to them."""
    resolution: Annotated[float, Field(strict=True, ge=1e-12, le=1e12)] | None = None
    """Every value is a multiple of this, and quantiles are searched on that grid. Without it, any float is valid."""
    cuts: Annotated[tuple[_Number, ...], Field(max_length=CUTS_MAX), AfterValidator(ascending)] = ()
    """Ascending edges of the histogram's bins, which are closed on the left. The outer bins are unbounded."""
    time_grid: Annotated[tuple[_Number, ...], Field(max_length=TIME_GRID_MAX), AfterValidator(ascending)] = ()
    """Ascending times at which Kaplan-Meier curves may step. Only columns with a grid are survival times."""
    time_unit: TimeUnit | None = None
    """Guarded curves are then published at its customary times first, such as 5 years. Needs protocol 8."""
    exposure: StrictBool = False
    """Whether `offset(log(column))` is permitted."""
    missing: _Codes = ()
    """Codes that stand for a missing value."""
    boundary_knots: Annotated[tuple[_Number, ...], Field(max_length=2), AfterValidator(ascending)] = ()
    """The default boundary knots of `ns()`. Without them, a formula with `knots` must state its own."""
    date: StrictBool = False
    """Whether it has dates. Queries cannot use those, but derived columns can."""
    identifier: StrictBool = False
    """Whether it has ids, as text or numbers. Results count them, but never show them. See
    docs/statistics.md#repeated-rows."""
    expression: _Expression = ""
    """Derives the column from others, such as `weight / (height / 100)^2`. See docs/derived-columns.md."""
    label: Name | None = None
    """The column's name in tables and figures."""
    unit: Name | None = None
    """Follows the label in tables and figures, such as `mg/dL`. Approvals compare it with the data's schema."""

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.range is not None and self.range[1] - self.range[0] < RANGE_WIDTH_MIN:
            raise ValueError("range must be a lower and a higher number, such as [0, 120]")
        if len(self.boundary_knots) == 1:
            raise ValueError("boundary_knots must be two numbers")
        if self.identifier and (others := self.model_dump(exclude_defaults=True).keys() - {"identifier", "missing"}):
            raise ValueError(f"an identifier can only have missing codes: remove {min(others)}")
        if self.time_grid and self.time_grid[0] < 0:
            raise ValueError("time_grid must not have negative times")
        return self


class CategoricalColumn(Strict):
    """A column of categories. A column with only two values, such as 0 and 1, is categorical too."""

    kind: Literal["categorical"] = "categorical"
    levels: Annotated[tuple[Name, ...], Field(min_length=1, max_length=LEVELS_MAX), AfterValidator(distinct)]
    """The first is the reference. Of two levels, the second is the outcome or event."""
    missing: _Codes = ()
    """Codes that stand for a missing value."""
    checkbox: StrictBool = False
    """Whether an empty cell means no, and a mark such as x means yes. The first two levels stand for those."""
    open: StrictBool = False
    """Whether each owner's approval adds the other levels that it has. Only for exact studies."""
    expression: _Expression = ""
    """Derives the column from others, such as `age >= 65`. See docs/derived-columns.md."""
    r_class: Literal["factor", "character"] | None = None
    """With `factor`, levels such as 1 to 4 are labels, not numbers. A derived column gets it from `expression`."""
    label: Name | None = None
    """The column's name in tables and figures."""

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.checkbox and len(self.levels) < 2:
            raise ValueError('a checkbox needs two levels, such as ["no", "yes"]')
        if self.open and (self.checkbox or self.expression):
            raise ValueError("a checkbox or a derived column cannot be `open`: remove that line")
        if both := [level for level in self.levels if level in self.missing]:
            raise ValueError(f"{both[0]!r} is both a level and a missing code: remove one")
        return self


Column = Annotated[NumericColumn | CategoricalColumn, Field(discriminator="kind")]


def is_identifier(column: Column | None) -> bool:
    """Whether the column has ids, which can only group rows."""
    return isinstance(column, NumericColumn) and column.identifier


def reject_identifier(columns: Mapping[str, Column], name: str) -> None:
    """Raise `AnalyticsError` if the column has ids."""
    if is_identifier(columns.get(name)):
        raise AnalyticsError(f"{name!r} is an identifier, so only cluster(), (1 | id) and !duplicated() can use it")


def column_numbers(column: Column | None) -> tuple[float, ...]:
    """The numbers that a column's levels stand for. Labels from `factor`, `cut` or quotes stand for none."""
    return level_numbers(column.levels) if isinstance(column, CategoricalColumn) and not column.r_class else ()


def column_value(column: Column, data: Array) -> Value:
    """A column as R reads it, given its numbers or the indices of its levels."""
    if isinstance(column, NumericColumn):
        return Value("date" if column.date else "number", data)
    text = Value("text", data, column.levels, is_factor=column.r_class == "factor")
    if not (numbers := column_numbers(column)):
        return text
    data = text.translated(numbers)
    if is_logical(column.levels):
        return logical(data, np.isnan(data))
    return replace(number(data, numbers), declared=numbers)


def type_of(columns: Mapping[str, Column], node: Node) -> Value:
    """An expression's value for no rows. Raises `AnalyticsError` if it is invalid."""

    def read(name: str) -> Value:
        if name == SITE:
            raise AnalyticsError(f"An expression cannot use `{SITE}`. In a formula, write an interaction with it.")
        if name not in columns:
            raise AnalyticsError(unknown_column(name, list(columns)))
        reject_identifier(columns, name)
        return column_value(columns[name], np.empty(0))

    return Evaluator(read).value(node)


def shape_in(columns: Mapping[str, Column], derived: Mapping[str, Shape], node: Node) -> Shape:
    """A number's shape, given those of the earlier derived ones. Raises `AnalyticsError` if it is too risky."""
    levels = {name: column_numbers(columns[name]) for name in node.columns if columns[name].kind == "categorical"}
    return shape_of(node, lambda own: level_shape(own, levels[own]) if own in levels else derived.get(own, Shape(1)))


class Cohort(Strict):
    """A named set of rows."""

    where: Conditions = ()
    """Conditions that all hold, such as `age >= 65`, or `entry < exit` for two numeric columns.

    In an exact study, `!duplicated(id)` keeps each person's first row.
    """
    complete: Annotated[tuple[Name, ...], Field(max_length=COLUMNS_MAX), AfterValidator(distinct)] = ()
    """Columns in which the cohort has no missing values."""


class Plan(Strict):
    """The columns, cohorts and disclosure threshold of a study. See docs/statistics.md."""

    disclosure: Disclosure = "guarded"
    """`exact` gives R's results on the pooled rows, to analysts whom the owners trust. See docs/disclosure.md.

    `private` adds noise, which protects the rows from any analyst. See docs/private-studies.md.
    """
    epsilon: Annotated[float, Field(strict=True, gt=0, le=EPSILON_MAX)] | None = None
    """The ε of a private study: what all its queries may spend together."""
    delta: float = Field(default=DEFAULT_DELTA, strict=True, gt=0, lt=1)
    """The δ of that guarantee."""
    unit: Name | None = None
    """The identifier column of persons. A private study then protects all of a person's rows at a site, not one row."""
    k: int = Field(default=K_DEFAULT, ge=K_MIN, le=K_MAX, strict=True)
    """The smallest number of rows in a cell or cohort."""
    per_site_rules: StrictBool = False
    """Whether each site also applies the cell rules to its own rows."""
    complete_cases: StrictBool = False
    """Whether a guarded query may use its own complete cases, although no cohort names them. Needs protocol 8."""
    print_small_counts: StrictBool = False
    """Whether an exact study's results print counts below k."""
    exclusive: StrictBool = True
    """Whether a guarded study's queries give each owner a veto over studies of the other owners' tables without it.

    Each owner must accept `false`. See docs/disclosure.md#several-studies-of-one-table.
    """
    columns: dict[Name, Column] = Field(max_length=COLUMNS_MAX)
    """Each is a table `[columns.NAME]`. One with `levels` is categorical."""
    cohorts: dict[Name, Cohort] = Field(min_length=1, max_length=COHORTS_MAX)
    """If two differ by fewer than k of a site's rows, that site trims the later one, or vetoes it."""

    def may_add_level(self, level: str, rows: int) -> bool:
        """Whether a site's value may enter the public plan unconfirmed. A short one, such as IV, is no name or id."""
        return rows >= self.k or (self.disclosure == "exact" and len(level) <= 2)

    @property
    def limit(self) -> int:
        """The most that a private study's queries may cost together: μ² in millionths. It is 0 for other studies."""
        return 0 if self.epsilon is None else cost_of(self.epsilon, self.delta)

    @property
    def open_columns(self) -> tuple[str, ...]:
        """The columns to which approvals add levels."""
        return tuple(name for name, each in self.columns.items() if isinstance(each, CategoricalColumn) and each.open)

    @property
    def identifiers(self) -> tuple[str, ...]:
        """The columns of ids."""
        return tuple(name for name, column in self.columns.items() if is_identifier(column))

    @property
    def declared_factors(self) -> tuple[str, ...]:
        """The table's own columns whose levels never count as numbers."""
        categorical = {name: each for name, each in self.columns.items() if isinstance(each, CategoricalColumn)}
        return tuple(name for name, each in categorical.items() if each.r_class and not each.expression)

    def column(self, name: str) -> NumericColumn | CategoricalColumn:
        if name == SITE:
            raise AnalyticsError(f"`{SITE}` stands for the data owners, and cannot be used here: choose a column")
        if name not in self.columns:
            raise unknown("column", name, self.columns)
        return self.columns[name]

    def numeric(self, name: str) -> NumericColumn:
        column = self.column(name)
        if not isinstance(column, NumericColumn):
            raise AnalyticsError(
                Message.error(
                    "not-numeric",
                    "{column!r} is categorical, but must be numeric here: choose another column, or run: "
                    "{lepton study amend} --numeric {quoted}",
                    column=name,
                    quoted=shlex.quote(name),
                )
            )
        return column

    def categorical(self, name: str) -> CategoricalColumn:
        column = self.column(name)
        if not isinstance(column, CategoricalColumn):
            raise AnalyticsError(
                Message.error(
                    "not-categorical",
                    "{column!r} is numeric, but must be categorical here: choose another column, or declare each "
                    "of its levels with: {lepton study amend} {level}",
                    column=name,
                    level=option("--level", name, "LEVEL"),
                )
            )
        return column

    def level(self, column: str, name: str) -> int:
        """The index of a level."""
        levels = self.categorical(column).levels
        if name not in levels:
            raise AnalyticsError(f"in {column!r}, {unknown('level', name, levels)}")
        return levels.index(name)

    def cohort(self, name: str) -> Cohort:
        if name not in self.cohorts:
            raise unknown("cohort", name, self.cohorts)
        return self.cohorts[name]

    @model_serializer(mode="wrap")
    def _serialize(self, serialize: Callable[[Self], dict[str, Any]]) -> dict[str, Any]:
        """Stored plans lack these keys at their defaults, and must keep their bytes."""
        fields = serialize(self)
        if self.exclusive:
            fields.pop("exclusive", None)
        if not self.print_small_counts:
            fields.pop("print_small_counts", None)
        if not self.complete_cases:
            fields.pop("complete_cases", None)
        return fields

    @model_validator(mode="after")
    def _check(self) -> Self:
        if SITE in self.columns:
            raise ValueError(f"columns.{SITE}: {SITE_IS_RESERVED}")
        if self.disclosure != "exact" and self.open_columns:
            raise ValueError(f"columns.{self.open_columns[0]}: `open` needs an exact study: remove that line")
        if self.disclosure != "exact" and self.declared_factors:
            raise ValueError(f"columns.{self.declared_factors[0]}: `r_class` needs an exact study: remove that line")
        if self.disclosure != "exact" and self.print_small_counts:
            raise ValueError("`print_small_counts` needs an exact study: remove that line")
        self._check_derived()
        self._check_privacy()
        for name, cohort in self.cohorts.items():
            try:
                for column in cohort.complete:
                    self.column(column)
                for text in cohort.where:
                    self.check_condition(text, is_guarded=self.disclosure == "guarded")
                    if self.disclosure == "guarded" and parse_condition(text).operator in PRESENCE_TESTS:
                        raise AnalyticsError(f"{text!r} needs an exact study; `complete` excludes missing values")
            except AnalyticsError as error:
                raise ValueError(Message.of("cohorts.{name}: {error}", name=name, error=error)) from error
        return self

    def _check_privacy(self) -> None:
        if self.disclosure != "private":
            if self.epsilon is not None or self.delta != DEFAULT_DELTA or self.unit is not None:
                raise ValueError('epsilon, delta and unit need disclosure = "private"')
            return
        if self.epsilon is None:
            raise ValueError("a private study needs epsilon, such as 4")
        if not self.limit:
            raise ValueError(f"epsilon: {self.epsilon:g} is too small to account for; use a larger epsilon or delta")
        if self.per_site_rules or self.k != K_DEFAULT:
            raise ValueError("a private study adds noise instead of hiding small cells: remove k and per_site_rules")
        if self.unit is not None and not is_identifier(self.columns.get(self.unit)):
            raise ValueError(f"unit: {self.unit!r} must be a column with `identifier = true`")
        if self.unit is not None and self.columns[self.unit].missing:
            raise ValueError(
                Message.of(
                    "columns.{unit}: the unit cannot have `missing` codes, because the published number of persons "
                    "would show whether a site has such an id. Each owner can use `{lepton study approve} --missing` "
                    "instead",
                    unit=self.unit,
                )
            )
        numeric = {name: own for name, own in self.columns.items() if isinstance(own, NumericColumn)}
        if unbounded := [name for name, own in numeric.items() if own.range is None and self.is_variable(name)]:
            raise ValueError(
                f"a private study needs a public range for {listed(unbounded)}: write `range = [LOW, HIGH]` in the "
                f"study file, or pass " + Message.option(option("--range", unbounded[0], "LOW,HIGH"))
            )

    def _check_derived(self) -> None:
        """A derived column can read the table's columns, and those derived before it."""
        known = {name: column for name, column in self.columns.items() if not column.expression}
        if len(self.columns) - len(known) > DERIVED_MAX:
            raise ValueError(f"a plan can have at most {DERIVED_MAX} derived columns")
        shapes: dict[str, Shape] = {}
        for name, column in self.columns.items():
            if not column.expression:
                continue
            try:
                node = parse_expression(column.expression)
                if node.calls(*PREDICTIONS):
                    raise AnalyticsError("a derived column cannot use a fit: write the expression in the query")
                if node.calls("cbind") or (self.disclosure == "private" and node.calls(*FACTOR_FUNCTIONS)):
                    raise AnalyticsError(f"{node} cannot be a derived column of this study: use factor() and ifelse()")
                _check_fit(column, node, value := type_of(known, node))
                if self.disclosure == "guarded" and isinstance(column, NumericColumn):
                    shapes[name] = shape_in(known, shapes, node)
            except AnalyticsError as error:
                raise ValueError(Message.of("columns.{name}: {error}", name=name, error=error)) from error
            if isinstance(column, CategoricalColumn):
                self.columns[name] = column.model_copy(update={"r_class": value.r_class})
            known[name] = self.columns[name]

    def is_variable(self, name: str) -> bool:
        """Whether a query can describe the column."""
        return not (self.is_date(name) or is_identifier(self.columns.get(name)))

    def is_date(self, name: str) -> bool:
        column = self.columns.get(name)
        return isinstance(column, NumericColumn) and column.date

    def check_condition(self, text: str, *, is_guarded: bool) -> None:
        """Raise `AnalyticsError` unless the text is a condition on the plan's columns and levels."""
        condition = parse_condition(text)
        if condition.deduplicates:
            if is_guarded or self.disclosure == "private":
                raise AnalyticsError(f"{text} needs an exact study. Otherwise use a table with one row per person")
            if not is_identifier(self.column(condition.column)):
                raise AnalyticsError(f"{text} needs a column of ids: declare it with only `identifier = true`")
            return
        for name in condition.columns:
            reject_identifier(self.columns, name)
        if self.is_date(condition.column) and condition.other is None and not is_guarded:
            for value in condition.values:
                date(value)
            return
        if self.is_date(condition.column) != self.is_date(condition.other or ""):
            raise AnalyticsError(
                "a condition can compare a date only with another date column, or in an exact study with a date such "
                "as 2020-01-01. Otherwise derive a column such as "
                "late = 'entry >= \"2020-01-01\"', and write late == TRUE"
            )
        if isinstance(self.column(condition.column), NumericColumn):
            if condition.other is not None:
                if not isinstance(self.columns.get(condition.other), NumericColumn):
                    raise AnalyticsError(
                        f"{condition.other!r} is not a number or a numeric column: "
                        "write one comparison for each condition"
                    )
            elif wrong := [value for value in condition.values if as_number(value) is None]:
                raise AnalyticsError(f"{wrong[0]!r} is not a number: write one comparison for each condition")
        elif condition.operator in ORDERINGS:
            numbers = column_numbers(self.columns[condition.column])
            if is_guarded or not numbers or as_number(condition.values[0]) is None:
                raise AnalyticsError(f"{condition.column!r} is categorical: list its levels with `in [...]`")
        else:
            for value in condition.values:
                self.level(condition.column, value)


def _check_fit(column: Column, node: Node, value: Value) -> None:
    if not node.columns:
        raise AnalyticsError(f"{node} uses no column")
    if column.missing or (isinstance(column, CategoricalColumn) and column.checkbox):
        raise AnalyticsError("a derived column has no missing codes or checkbox: declare them for its inputs")
    if isinstance(column, NumericColumn):
        if value.kind == "text" or column.date != (value.kind == "date"):
            raise AnalyticsError(f"{node} is of the kind {value.kind}: remove the keys other than `expression`")
    elif set(column.levels) != set(value.categories):
        given = f"the levels {listed(value.categories)}" if value.categories else "no levels"
        raise AnalyticsError(f"{node} has {given}: `levels` can only reorder them, so correct or remove it")


def parse_plan(fields: Mapping[str, Any]) -> Plan:
    """Validate a plan. Raises `AnalyticsError`, which names the key."""
    try:
        return Plan.model_validate(fields)
    except ValidationError as error:
        raise AnalyticsError("invalid plan: " + edited(describe_errors(error), _printable)) from error


def _printable(message: str) -> str:
    message = message.replace(".numeric.", ".").replace(".categorical.", ".")
    # Locations repeat the keys of the input, which may be a peer's.
    return "".join(character if character.isprintable() else "?" for character in message[:2_000])


def plan_json(plan: Plan) -> bytes:
    """Compact JSON in declared order. It omits defaults, so that a new field leaves older plans' encoding unchanged."""
    fields = plan.model_dump(exclude_defaults=True)
    fields["columns"] = {name: {"kind": plan.columns[name].kind, **own} for name, own in fields["columns"].items()}
    return json.dumps(fields, ensure_ascii=False, separators=(",", ":")).encode()


def encode_plan(plan: Plan) -> bytes:
    """The plan for the ledger. Raises `AnalyticsError` if it is too long."""
    if len(encoded := plan_json(plan)) > PLAN_BYTES_MAX:
        advice = "remove columns, cohorts or time grids"
        raise AnalyticsError(f"the plan has {len(encoded):,} bytes, but may have {PLAN_BYTES_MAX:,}: {advice}")
    return encoded


def decode_plan(encoded: bytes) -> Plan:
    """Parse a peer's plan. Only the output of `encode_plan` is valid. Raises `AnalyticsError`."""
    if len(encoded) > PLAN_BYTES_MAX:
        raise AnalyticsError(f"invalid plan: it is longer than {PLAN_BYTES_MAX:,} bytes")
    try:
        fields = json.loads(encoded.decode())
    except (ValueError, RecursionError) as error:
        raise AnalyticsError("invalid plan: it is not JSON") from error
    plan = parse_plan(fields)
    if encode_plan(plan) != encoded:
        template = "invalid plan: its encoding is not canonical; propose it with `{lepton study propose}`"
        raise AnalyticsError(Message.of(template))
    return plan
