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
from node.analytics.spec.expressions.syntax import PREDICTIONS, Node, parse_expression
from node.analytics.spec.expressions.values import Array, Value, date, logical, number
from node.analytics.spec.fields import Name, Strict, distinct, safe_text
from node.analytics.spec.level_texts import is_logical, level_numbers
from node.analytics.spec.names import listed, option, unknown, unknown_column
from node.analytics.spec.plan_columns import CategoricalColumn as CategoricalColumn
from node.analytics.spec.plan_columns import Column as Column
from node.analytics.spec.plan_columns import NumericColumn as NumericColumn
from node.base.errors import describe_errors
from node.base.messages import Message, edited
from node.base.ml.accounting import DEFAULT_DELTA, cost_of

SITE = "site"
"""The name of the factor whose levels are the data owners. No column of a plan has this name."""
SITE_IS_RESERVED = Message.of(
    "`site` is reserved for the data owners: rename the column in the data, such as to `site_name`"
)
ALL = "all"
"""The name of the cohort with every row."""

PLAN_BYTES_MAX = 60 << 10
COLUMNS_MAX = 256
DERIVED_MAX = 64
COHORTS_MAX = 128
CONDITIONS_MAX = 16
K_DEFAULT = 5
K_MIN = 3
K_MAX = 1_000
EPSILON_MAX = 1_000


_Condition = Annotated[str, Field(max_length=CONDITION_CHARACTERS_MAX), AfterValidator(safe_text)]
Conditions = Annotated[tuple[_Condition, ...], Field(max_length=CONDITIONS_MAX)]


Disclosure = Literal["guarded", "exact", "private"]


def is_identifier(column: Column | None) -> bool:
    """Whether the column has ids, which can only group rows."""
    return isinstance(column, NumericColumn) and column.identifier


def reject_identifier(columns: Mapping[str, Column], name: str) -> None:
    """Raise `AnalyticsError` if the column has ids."""
    if is_identifier(columns.get(name)):
        raise AnalyticsError(
            Message.of("{name!r} is an identifier, so only cluster(), (1 | id) and !duplicated() can use it", name=name)
        )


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
            raise AnalyticsError(
                Message.of("An expression cannot use `{site}`. In a formula, write an interaction with it.", site=SITE)
            )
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
            raise AnalyticsError(
                Message.of("`{site}` stands for the data owners, and cannot be used here: choose a column", site=SITE)
            )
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
            raise AnalyticsError(
                Message.of("in {column!r}, {error}", column=column, error=unknown("level", name, levels))
            )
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
            raise ValueError(Message(f"columns.{SITE}: ", SITE_IS_RESERVED))
        if self.disclosure != "exact" and self.open_columns:
            raise ValueError(
                Message.of("columns.{name}: `open` needs an exact study: remove that line", name=self.open_columns[0])
            )
        if self.disclosure != "exact" and self.declared_factors:
            raise ValueError(
                Message.of(
                    "columns.{name}: `r_class` needs an exact study: remove that line", name=self.declared_factors[0]
                )
            )
        if self.disclosure != "exact" and self.print_small_counts:
            raise ValueError(Message.of("`print_small_counts` needs an exact study: remove that line"))
        self._check_derived()
        self._check_privacy()
        for name, cohort in self.cohorts.items():
            try:
                for column in cohort.complete:
                    self.column(column)
                for text in cohort.where:
                    self.check_condition(text, is_guarded=self.disclosure == "guarded")
                    if self.disclosure == "guarded" and parse_condition(text).operator in PRESENCE_TESTS:
                        raise AnalyticsError(
                            Message.of("{text!r} needs an exact study; `complete` excludes missing values", text=text)
                        )
            except AnalyticsError as error:
                raise ValueError(Message.of("cohorts.{name}: {error}", name=name, error=error)) from error
        return self

    def _check_privacy(self) -> None:
        if self.disclosure != "private":
            if self.epsilon is not None or self.delta != DEFAULT_DELTA or self.unit is not None:
                raise ValueError(Message.of('epsilon, delta and unit need disclosure = "private"'))
            return
        if self.epsilon is None:
            raise ValueError(Message.of("a private study needs epsilon, such as 4"))
        if not self.limit:
            raise ValueError(
                Message.of(
                    "epsilon: {epsilon:g} is too small to account for; use a larger epsilon or delta",
                    epsilon=self.epsilon,
                )
            )
        if self.per_site_rules or self.k != K_DEFAULT:
            raise ValueError(
                Message.of("a private study adds noise instead of hiding small cells: remove k and per_site_rules")
            )
        if self.unit is not None and not is_identifier(self.columns.get(self.unit)):
            raise ValueError(Message.of("unit: {unit!r} must be a column with `identifier = true`", unit=self.unit))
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
                Message.of(
                    "a private study needs a public range for {columns}: write `range = [LOW, HIGH]` in the "
                    "study file, or pass {option}",
                    columns=listed(unbounded),
                    option=Message.option(option("--range", unbounded[0], "LOW,HIGH")),
                )
            )

    def _check_derived(self) -> None:
        """A derived column can read the table's columns, and those derived before it."""
        known = {name: column for name, column in self.columns.items() if not column.expression}
        if len(self.columns) - len(known) > DERIVED_MAX:
            raise ValueError(Message.of("a plan can have at most {limit} derived columns", limit=DERIVED_MAX))
        shapes: dict[str, Shape] = {}
        for name, column in self.columns.items():
            if not column.expression:
                continue
            try:
                node = parse_expression(column.expression)
                if node.calls(*PREDICTIONS):
                    raise AnalyticsError(
                        Message.of("a derived column cannot use a fit: write the expression in the query")
                    )
                if node.calls("cbind") or (self.disclosure == "private" and node.calls(*FACTOR_FUNCTIONS)):
                    raise AnalyticsError(
                        Message.of(
                            "{node} cannot be a derived column of this study: use factor() and ifelse()", node=node
                        )
                    )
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
                raise AnalyticsError(
                    Message.of("{text} needs an exact study. Otherwise use a table with one row per person", text=text)
                )
            if not is_identifier(self.column(condition.column)):
                raise AnalyticsError(
                    Message.of("{text} needs a column of ids: declare it with only `identifier = true`", text=text)
                )
            return
        for name in condition.columns:
            reject_identifier(self.columns, name)
        if self.is_date(condition.column) and condition.other is None and not is_guarded:
            for value in condition.values:
                date(value)
            return
        if self.is_date(condition.column) != self.is_date(condition.other or ""):
            raise AnalyticsError(
                Message.of(
                    "a condition can compare a date only with another date column, or in an exact study with a "
                    "date such as 2020-01-01. Otherwise derive a column such as late = 'entry >= \"2020-01-01\"', "
                    "and write late == TRUE"
                )
            )
        if isinstance(self.column(condition.column), NumericColumn):
            if condition.other is not None:
                if not isinstance(self.columns.get(condition.other), NumericColumn):
                    raise AnalyticsError(
                        Message.of(
                            "{other!r} is not a number or a numeric column: write one comparison for each condition",
                            other=condition.other,
                        )
                    )
            elif wrong := [value for value in condition.values if as_number(value) is None]:
                raise AnalyticsError(
                    Message.of("{value!r} is not a number: write one comparison for each condition", value=wrong[0])
                )
        elif condition.operator in ORDERINGS:
            numbers = column_numbers(self.columns[condition.column])
            if is_guarded or not numbers or as_number(condition.values[0]) is None:
                raise AnalyticsError(
                    Message.of("{column!r} is categorical: list its levels with `in [...]`", column=condition.column)
                )
        else:
            for value in condition.values:
                self.level(condition.column, value)


def _check_fit(column: Column, node: Node, value: Value) -> None:
    if not node.columns:
        raise AnalyticsError(Message.of("{node} uses no column", node=node))
    if column.missing or (isinstance(column, CategoricalColumn) and column.checkbox):
        raise AnalyticsError(
            Message.of("a derived column has no missing codes or checkbox: declare them for its inputs")
        )
    if isinstance(column, NumericColumn):
        if value.kind == "text" or column.date != (value.kind == "date"):
            raise AnalyticsError(
                Message.of(
                    "{node} is of the kind {kind}: remove the keys other than `expression`", node=node, kind=value.kind
                )
            )
    elif set(column.levels) != set(value.categories):
        given = Message.of("no levels")
        if value.categories:
            given = Message.of("the levels {levels}", levels=listed(value.categories))
        raise AnalyticsError(
            Message.of(
                "{node} has {given}: `levels` can only reorder them, so correct or remove it", node=node, given=given
            )
        )


def parse_plan(fields: Mapping[str, Any]) -> Plan:
    """Validate a plan. Raises `AnalyticsError`, which names the key."""
    try:
        return Plan.model_validate(fields)
    except ValidationError as error:
        problem = edited(describe_errors(error), _printable)
        raise AnalyticsError(Message.of("invalid plan: {error}", error=problem)) from error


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
        raise AnalyticsError(
            Message.of(
                "the plan has {size:,} bytes, but may have {limit:,}: remove columns, cohorts or time grids",
                size=len(encoded),
                limit=PLAN_BYTES_MAX,
            )
        )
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
