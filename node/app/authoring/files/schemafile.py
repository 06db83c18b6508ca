"""Reads schema files (TOML), and drafts them from the columns of a table."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from decimal import Decimal
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from node.app.authoring.files.checks.data import schema_problems
from node.base.config_files import parse_toml, read_config
from node.base.errors import ExplainedError, describe_errors
from node.base.file_limits import OversizedError
from node.base.spellings import fold, is_yes_and_no
from node.base.toml_text import comment_line, one_line, setting, to_toml
from node.ledger.contracts.contract import is_text
from node.ledger.contracts.schemas import TEXT_CHARACTERS_MAX, TYPES, Register, SchemaColumn

if TYPE_CHECKING:
    from node.tables import DraftColumn

EXPONENT_MAX = 100
"""Numbers with a larger exponent are not written out, because 1e99999999999 would take all memory."""
RARE_ROWS = 5
"""Categories with fewer rows could identify individuals. A draft only lists them in a comment."""

Bound = int | Decimal
_HEAD = """\
# Drafted from {source}. Review every line before registering: a schema is permanent and visible to all members.
# Choose ranges and categories that suit everyone and don't reveal your rows. Types: {types}.
name = {name}
about = ""
"""


class SchemaFileError(ExplainedError):
    """The schema file is invalid."""


class StrictModel(BaseModel):
    """An immutable model with strict types that rejects unknown fields."""

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True)


class FileColumn(StrictModel):
    """One column of the table."""

    name: str
    """The column's name."""
    type: str
    """`boolean`, `integer`, `number`, `text`, `date` (2013-01-31) or `time` (a date with a time of day)."""
    unit: str = ""
    """The unit, as documentation for readers."""
    least: Bound | None = None
    """The minimum of an `integer` or `number`."""
    most: Bound | None = None
    """The maximum of an `integer` or `number`."""
    categories: Annotated[tuple[str | int, ...], Field(strict=False)] = ()
    """The allowed values of a `text` or `integer` column. Default: any value."""
    meaning: str = ""
    """Documentation for readers."""
    required: bool = True
    """Whether a data set must have the column."""
    nullable: bool = False
    """Whether values may be missing."""


class SchemaFile(StrictModel):
    """The TOML file that `lepton schema register` reads. Unknown fields are errors.

    `lepton schema new` drafts it from your rows, without categories that fewer than five rows have, because they could
    identify individuals. For an example, see docs/formats.md#validate-and-convert-a-table.
    """

    name: str
    """The schema's versions are called `owner/name/1`, `owner/name/2` and so on, and are immutable. `owner/name` means
    the newest."""
    about: str = ""
    """A description for readers."""
    accept_header: bool = False
    """Publish column names that look like values. See docs/formats.md#keep-the-header."""
    column: Annotated[tuple[FileColumn, ...], Field(strict=False)]
    """The table's columns."""


def read_schema_file(path: Path, check_names: Callable[[Mapping[str, Sequence[str]]], None] | None = None) -> Register:
    """Read a schema file, and validate it with the ledger's rules. Raises `SchemaFileError`.

    `check_names` gets the categories of each column, unless the file accepts their names.
    """
    try:
        content = read_config(path)
        # As a Decimal, 0.1 keeps its exact value.
        parsed = SchemaFile.model_validate(parse_toml(content.decode("utf-8-sig"), parse_float=Decimal))
        schema = Register(parsed.name, parsed.about, tuple(_column(column) for column in parsed.column))
    except ValidationError as error:
        raise SchemaFileError(f"{path} is invalid: {describe_errors(error)}") from error
    except OSError as error:
        raise SchemaFileError(f"cannot read {path}: {error.strerror}") from error
    except OversizedError as error:
        raise SchemaFileError(f"{path} {error}") from error
    except ValueError as error:
        raise SchemaFileError(f"{path} is not valid TOML: {error}") from error
    if problem := next(schema_problems(schema), None):
        raise SchemaFileError(f"{path}: {problem}")
    if check_names is not None and not parsed.accept_header:
        check_names({column.name: column.categories for column in schema.columns})
    return schema


def draft_text(source: str, columns: "Sequence[DraftColumn]", name: str) -> str:
    """The text of a schema file for these columns, which the operator then edits."""
    head = _HEAD.format(source=one_line(source), types=", ".join(TYPES), name=to_toml(name))
    return head + "".join(f"\n{_draft_column(column)}" for column in columns)


def with_written_levels(column: "DraftColumn") -> "DraftColumn":
    """Make a column such as Yes and No text, because a boolean has no categories that would keep those words."""
    counts = column.counts
    if column.type != "boolean" or not counts or not is_yes_and_no(counts) or "true" in map(fold, counts):
        return column
    if min(counts.values()) < RARE_ROWS:
        return column  # The draft would omit the rare category, and the table would not fit it.
    return replace(column, types=["text"])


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


def _for_ledger(text: str) -> str:
    """The text in a form that the ledger accepts."""
    safe = "".join(character if is_text(character, 1) else " " for character in text)
    return " ".join(safe.split())[:TEXT_CHARACTERS_MAX]


def _draft_column(column: "DraftColumn") -> str:
    missing = f"{column.missing:,} of {column.values + column.missing:,} are missing" if column.missing else ""
    lines = [
        "[[column]]",
        setting("name", column.name),
        setting("type", column.type),
        setting("unit", ""),
        setting("meaning", _for_ledger(column.meaning)),
        setting("required", True),
        setting("nullable", bool(column.missing), missing),
    ]
    if column.least is not None and not column.categories:
        lines += [comment_line(f"observed range: {column.least} to {column.most}"), "# least = 0", "# most = 0"]
    if column.categories:
        rare = rare_categories(column)
        lines.append(setting("categories", [category for category in column.categories if category not in rare]))
        if rare:
            listed = ", ".join(map(to_toml, rare))
            lines.append(comment_line(f"in fewer than {RARE_ROWS} rows; add those that are safe to publish: {listed}"))
    return "\n".join(lines) + "\n"
