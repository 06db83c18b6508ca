"""The embedding tables that a job shares. This module must not import torch.

Secure aggregation hides a member's update in a sum. But if nobody else changes a row, such as a customer's embedding,
the sum is that member's update. So the proposer declares each table that the members average, and each member compares
the declaration with the model that it builds. A private job needs none, because its noise covers every row.
"""

import ast
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from node.base.messages import Message
from node.base.sandbox.output import printable

TABLES_SETTING: Final = "tables"
"""The key in a job's `config` for the names of the embedding tables that the proposer has declared shared."""
ROWS_MIN: Final = 10
"""A smaller table holds kinds of input, such as the two segments of a text."""

SHARED_TABLES: Final = (
    "The members average these embedding tables: {tables}. A row that only one member changes shows that member's "
    "data to all participants, even with secure aggregation. Approve only if no table's rows are persons, such as "
    "customers."
)
"""The dashboard translates it."""
DRAFT_REMEDY: Final = (
    "If its rows are persons, such as customers, keep it at each member: list it in the script's `exclude`. If they "
    "mean the same at every member, such as products or words, declare it shared by accepting this."
)
SCRIPT_REMEDY: Final = (
    "If its rows are persons, such as customers, the script must list it in `exclude`. Otherwise, the proposer adds it "
    f"to `{TABLES_SETTING}` in the job file's `config`."
)
PROGRAM_REMEDY: Final = (
    "If its rows are persons, such as customers, the job needs a training script, whose `exclude` keeps the table at "
    f"each member. Otherwise, the proposer lists it as `{TABLES_SETTING} = [...]` in the job file's `config`."
)
_LAYERS_SHOWN_MAX: Final = 3
_LOOKUPS: Final = ("embedding", "embedding_bag", "index_select")


def declared_tables(config: Mapping[str, Any]) -> list[str]:
    """The tables that a job's `config` declares shared."""
    names = config.get(TABLES_SETTING)
    return [name for name in names if isinstance(name, str)] if isinstance(names, list | tuple) else []


def undeclared_tables(tables: Iterable[str], config: Mapping[str, Any], remedy: str) -> list[str]:
    """A finding for each of a model's averaged tables that the job's `config` does not declare."""
    declared = declared_tables(config)
    template = (
        "the members would average the embedding table {table}, which is not declared shared. The model would show "
        "every participant what a row has learned, even with secure aggregation. {remedy}"
    )
    names = [printable(name) for name in tables if name not in declared]
    return [Message.finding("shared-table", template, table=name, remedy=remedy) for name in names]


def exported_layers_findings(names: Sequence[str], owner: str = "this member") -> list[str]:
    """The finding for an export that has these excluded tensors, as `owner` has trained them."""
    if not names:
        return []
    template = (
        "the export includes {names}: these excluded layers were trained only on the data of {owner}, and can reveal "
        "it, such as what each customer has bought. Don't pass the export on"
    )
    return [Message.finding("excluded-layers-exported", template, names=listed_layers(names), owner=owner)]


def untrained_layers_findings(names: Sequence[str]) -> list[str]:
    """The finding for a score at a member that has not trained these excluded tensors."""
    if not names:
        return []
    template = "the script's excluded layers are untrained here, so the score would not be the trained model's: {names}"
    return [Message.finding("excluded-layers-untrained", template, names=listed_layers(names))]


def listed_layers(names: Sequence[str]) -> str:
    """The first names, for a message. The proposer has chosen them."""
    more = len(names) - _LAYERS_SHOWN_MAX
    return printable(", ".join(names[:_LAYERS_SHOWN_MAX])) + (f" and {more} more" if more > 0 else "")


def indexed_tables(parameters: Sequence[str], sources: Mapping[str, str]) -> list[str]:
    """Those parameters whose rows the code looks up, as in `self.customers[ids]`. `sources` has its files by name."""
    if not parameters:
        return []
    indexed = set()
    for text in (text for name, text in sources.items() if name.endswith(".py")):
        with suppress(SyntaxError, ValueError, RecursionError, MemoryError):
            indexed |= {_last_name(table) for node in ast.walk(ast.parse(text)) for table in _looked_up(node)}
    return [name for name in parameters if name.rpartition(".")[2] in indexed]


def _looked_up(node: ast.AST) -> Iterator[ast.expr]:
    """The expressions of which this one may take some rows. A slice takes positions."""
    match node:
        case ast.Subscript(value=table, slice=ast.Tuple(elts=[index, *_]) | index):
            if not isinstance(index, ast.Slice | ast.Constant | ast.UnaryOp):
                yield table
        case ast.Call(func=ast.Attribute(value=owner, attr=function), args=arguments) if function in _LOOKUPS:
            yield from (owner, *arguments)


def _last_name(expression: ast.expr) -> str:
    match expression:
        case ast.Name(id=name) | ast.Attribute(attr=name) | ast.Subscript(slice=ast.Constant(value=str(name))):
            return name
    return ""
