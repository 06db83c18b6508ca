"""Adds derived columns to a plan: those that a study declares, and the expressions in a query's formula."""

from collections.abc import Collection, Iterable, Mapping
from typing import Any, Final

from pydantic import TypeAdapter, ValidationError

from node.analytics.errors import AnalyticsError
from node.analytics.spec.base_query import BaseQuery
from node.analytics.spec.bases import basis_argument, needed_statistics
from node.analytics.spec.expressions.factors import FACTOR_FUNCTIONS
from node.analytics.spec.expressions.guarded import Shape
from node.analytics.spec.expressions.syntax import Node, parse_expression
from node.analytics.spec.names import quote
from node.analytics.spec.plan import CategoricalColumn, Column, NumericColumn, Plan, parse_plan, shape_in, type_of
from node.analytics.spec.pooled import ResolvedPlan, Resolver, Statistic, call
from node.base.messages import Message

PIECES_SINCE: Final = 8
"""The first protocol version in which a guarded study can derive `exp()`, piecewise numbers and combined factors."""

_COLUMN: Final[TypeAdapter[Column]] = TypeAdapter(Column, config={"defer_build": True})
_NUMERIC_KEYS: Final = NumericColumn.model_fields.keys() - CategoricalColumn.model_fields.keys()


def inferred_fields(columns: Mapping[str, Column], expression: str) -> dict[str, Any]:
    """The kind of a derived column, and its levels. Raises `AnalyticsError`."""
    value = type_of(columns, parse_expression(expression))
    if levels := value.categories:
        return {"kind": "categorical", "levels": levels, "expression": expression, "r_class": value.r_class}
    return {"kind": "numeric", "expression": expression} | ({"date": True} if value.kind == "date" else {})


def declared_fields(plan: Plan, name: str) -> dict[str, Any]:
    """A column's fields, without the defaults and without what its expression implies."""
    column = plan.columns[name]
    fields = {"kind": column.kind, **column.model_dump(exclude_defaults=True)}
    if not column.expression:
        return fields
    inferred = inferred_fields(plan.columns, column.expression)
    return {"expression": column.expression} | {key: own for key, own in fields.items() if inferred.get(key) != own}


def parse_with_derived(fields: Mapping[str, Any]) -> Plan:
    """Like `parse_plan`, but a derived column needs only its expression, and may precede the columns of the table."""
    if not isinstance(columns := fields.get("columns"), dict):
        return parse_plan(fields)
    derived = {name: own for name, own in columns.items() if isinstance(own, dict) and own.get("expression")}
    filled = dict(columns)
    try:
        known = {name: _COLUMN.validate_python(own) for name, own in columns.items() if name not in derived}
        for name, own in derived.items():
            try:
                inferred = inferred_fields(known, str(own["expression"]))
            except AnalyticsError as error:
                raise AnalyticsError(
                    Message.of("invalid plan: columns.{name}: {error}", name=name, error=error)
                ) from error
            if "levels" in inferred and (own.get("kind") == "numeric" or own.keys() & _NUMERIC_KEYS):
                inferred = {"kind": "numeric"}
            filled[name] = inferred | own
            known[name] = _COLUMN.validate_python(filled[name])
    except ValidationError:
        pass  # The plan's own validation names the key.
    return parse_plan({**fields, "columns": filled})


def parse_definitions(texts: Iterable[str]) -> dict[str, str]:
    """The expressions of a repeated `--derive NAME=EXPRESSION`, by name. Raises `AnalyticsError`."""
    definitions = {}
    for text in [texts] if isinstance(texts, str) else texts:
        name, _, expression = (part.strip() for part in text.partition("="))
        if not name or not expression or expression[0] == "=" or name[-1] in "<>!":
            raise AnalyticsError(
                Message.of(
                    "invalid {--derive} {text!r}: write NAME=EXPRESSION, such as 'old = age >= 65'", text=text[:100]
                )
            )
        if name.strip("`") in definitions:
            raise AnalyticsError(Message.of("{--derive} defines {name!r} twice: use another name", name=name))
        definitions[name.strip("`")] = expression
    return definitions


def with_inputs(plan: Plan, names: Iterable[str]) -> list[str]:
    """The plan's columns that are among `names`, or that those are derived from."""
    needed = set(names)
    for name, column in reversed(plan.columns.items()):
        if name in needed and column.expression:
            needed.update(parse_expression(column.expression).columns)
    return [name for name in plan.columns if name in needed]


def with_dependents(plan: Plan, names: Collection[str]) -> set[str]:
    """`names`, and the columns that are derived from them."""
    found = set(names)
    for name, column in plan.columns.items():
        if column.expression and found.intersection(parse_expression(column.expression).columns):
            found.add(name)
    return found


def query_pieces(plan: Plan, query: BaseQuery) -> dict[Node, str]:
    """The pieces of the derived numbers that a guarded query uses, each with its column."""
    shapes = _guarded_shapes(plan)
    return {piece: name for name in query.columns if name in shapes for piece in shapes[name].pieces}


def check_derived_protocol(plan: Plan, protocol: int) -> None:
    """Raise `AnalyticsError` if some owners of a guarded study may be unable to read a derived column."""
    if plan.disclosure != "guarded" or protocol >= PIECES_SINCE:
        return
    numbers = [name for name, shape in _guarded_shapes(plan).items() if shape.is_extended]
    for name, column in plan.columns.items():
        if name in numbers or (column.expression and parse_expression(column.expression).calls(*FACTOR_FUNCTIONS)):
            raise AnalyticsError(
                Message.of(
                    "In a guarded study, {expression} needs protocol version {needed}, but the network has {protocol}. "
                    "Run: {lepton network upgrade}",
                    expression=column.expression,
                    needed=PIECES_SINCE,
                    protocol=protocol,
                )
            )


def _guarded_shapes(plan: Plan) -> dict[str, Shape]:
    shapes: dict[str, Shape] = {}
    for name, column in plan.columns.items():
        if plan.disclosure == "guarded" and column.expression and isinstance(column, NumericColumn):
            shapes[name] = shape_in(plan.columns, shapes, parse_expression(column.expression))
    return shapes


def with_expressions(plan: Plan, expressions: Collection[str]) -> Plan:
    """The plan with a column for each expression of a formula, named by its text. It is never encoded.

    The column of a spline or a polynomial has its argument. Raises `AnalyticsError`.
    """
    added: dict[str, Column] = {}
    for text in expressions:
        node = parse_expression(text)
        if str(node) != text or node.kind == "column" or not Resolver().resolve(node).reads_rows:
            raise AnalyticsError(
                Message.of("{node} cannot be a variable of a model. Write an expression of columns.", node=node)
            )
        source = str(Resolver(plan).resolve(basis_argument(node)))
        if text in plan.columns and plan.columns[text].expression != source:
            raise AnalyticsError(
                Message.of(
                    "{text} is also the name of a column. Write {quoted} for that, or I({text}).",
                    text=text,
                    quoted=quote(text),
                )
            )
        template = str(Resolver().resolve(basis_argument(node)))
        fields = inferred_fields(plan.columns, template) | {"expression": source}
        # A constant that happens to be whole must not turn a number into a category.
        if "levels" in fields and source != template:
            fields = inferred_fields(plan.columns, source)
        if fields.get("date"):
            raise AnalyticsError(
                Message.of("{node} is a date. Subtract another date to get days.", node=basis_argument(node))
            )
        if isinstance(plan, ResolvedPlan) and text in plan.columns:
            continue  # It may have gained cut points.
        try:
            added[text] = _COLUMN.validate_python(fields | ({} if "levels" in fields else {"exposure": True}))
        except ValidationError as error:
            raise AnalyticsError(
                Message.of("{node} has too many levels, or one that is empty or too long.", node=basis_argument(node))
            ) from error
    return plan.model_copy(update={"columns": plan.columns | added}) if added else plan


def query_statistics(query: BaseQuery) -> list[Statistic]:
    """The pooled constants that a query needs. Raises `AnalyticsError`."""
    nodes = [parse_expression(text) for text in query.computed_columns]
    nodes += [call("range", parse_expression(text)) for text in query.ranged_columns]
    return list(dict.fromkeys(statistic for node in nodes for statistic in needed_statistics(node)))
