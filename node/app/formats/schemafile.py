"""Reads schema files (TOML), and drafts them from the columns of a table."""

import json
import tomllib
from collections.abc import Sequence
from decimal import Decimal
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from node.base.errors import ExplainedError, describe_errors
from node.ledger.contracts.schemas import TYPES, Register, SchemaColumn, fault

if TYPE_CHECKING:
    from node.tables import DraftColumn

FILE_BYTES_MAX = 1 << 20
EXPONENT_MAX = 100
"""Numbers with a larger exponent are not written out, because 1e99999999999 would take all memory."""
RARE_ROWS = 5
"""Categories with fewer rows may reveal single persons. A draft only lists them in a comment."""

Bound = int | Decimal
_HEAD = """\
# A draft from {source}: read every line before you register it. All members see it for ever, so a range and a
# category say what makes sense for everybody, not what your rows hold. Types: {types}.
name = {name}
about = ""
"""


class SchemaFileError(ExplainedError):
    """The schema file cannot be used. The text says what to correct."""


class StrictModel(BaseModel):
    """Base of the file's parts: types are strict and unknown fields are refused."""

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True)


class FileColumn(StrictModel):
    """A `[[column]]` of the file."""

    name: str
    type: str
    unit: str = ""
    least: Bound | None = None
    most: Bound | None = None
    categories: Annotated[tuple[str | int, ...], Field(strict=False)] = ()
    meaning: str = ""
    required: bool = True
    nullable: bool = False


class SchemaFile(StrictModel):
    """The whole file."""

    name: str
    about: str = ""
    column: Annotated[tuple[FileColumn, ...], Field(strict=False)]


def read_schema_file(path: Path) -> Register:
    """Read a schema file, and check it like the ledger. Raises `SchemaFileError`."""
    try:
        with path.open("rb") as file:
            content = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise SchemaFileError(f"cannot read {path}: {error.strerror}") from error
    if len(content) > FILE_BYTES_MAX:
        raise SchemaFileError(f"{path} has more than {FILE_BYTES_MAX} bytes: it is no schema")
    try:
        # As a Decimal, 0.1 keeps its exact value.
        found = SchemaFile.model_validate(tomllib.loads(content.decode("utf-8-sig"), parse_float=Decimal))
        schema = Register(found.name, found.about, tuple(_column(column) for column in found.column))
    except ValidationError as error:
        raise SchemaFileError(f"{path} cannot be used: {describe_errors(error)}") from error
    except (ValueError, RecursionError) as error:
        # Python also raises these for numbers that are too long and lists that are nested too deeply.
        raise SchemaFileError(f"{path} is no TOML: {error}") from error
    if words := fault(schema.name, schema.about, schema.columns):
        raise SchemaFileError(f"{path}: {words}")
    return schema


def draft_text(source: str, columns: "Sequence[DraftColumn]", name: str) -> str:
    """The text of a schema file for these columns, which the operator then edits."""
    head = _HEAD.format(source=source, types=", ".join(TYPES), name=quoted(name))
    return head + "".join(f"\n{_draft_column(column)}" for column in columns)


def rare_categories(column: "DraftColumn") -> tuple[str, ...]:
    """Categories that the draft only lists in a comment, because few rows have them."""
    return tuple(category for category in column.categories if column.rows_of(category) < RARE_ROWS)


def _column(column: FileColumn) -> SchemaColumn:
    return SchemaColumn(
        name=column.name,
        type=column.type,
        unit=column.unit,
        least=_decimal(column.least),
        most=_decimal(column.most),
        categories=tuple(str(category) for category in column.categories),
        meaning=column.meaning,
        required=column.required,
        nullable=column.nullable,
    )


def _decimal(bound: Bound | None) -> str | None:
    if isinstance(bound, Decimal) and abs(bound.adjusted()) < EXPONENT_MAX:
        # The format `f` has no exponent, which the ledger would refuse.
        return f"{bound:f}"
    return None if bound is None else str(bound)


def _draft_column(column: "DraftColumn") -> str:
    lines = [
        "[[column]]",
        f"name = {quoted(column.name)}",
        f"type = {quoted(column.type)}",
        'unit = ""',
        'meaning = ""',
        "required = true",
        f"nullable = {'true' if column.missing else 'false'}"
        + (f"    # {column.missing:,} of {column.values + column.missing:,} are missing" if column.missing else ""),
    ]
    if column.least is not None and not column.categories:
        lines += [f"# seen here: {column.least} to {column.most}", "# least = 0", "# most = 0"]
    if column.categories:
        rare = rare_categories(column)
        common = [category for category in column.categories if category not in rare]
        lines.append(f"categories = [{', '.join(map(quoted, common))}]")
        if rare:
            lines.append(
                f"# in fewer than {RARE_ROWS} rows here; add what is no secret: {', '.join(map(quoted, rare))}"
            )
    return "\n".join(lines) + "\n"


def quoted(text: Any) -> str:
    """Write a text or number in TOML."""
    # TOML's strings are like JSON's, except that this character must be escaped.
    return json.dumps(text, ensure_ascii=False).replace("\x7f", "\\u007f")
