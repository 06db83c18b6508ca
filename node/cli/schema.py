"""`lepton schema`: new, register, list, show."""

import asyncio
from dataclasses import asdict
from pathlib import Path
from typing import Annotated, Any

import typer

from node.api import Member
from node.app.formats.schemafile import RARE_ROWS, rare_categories, read_schema_file
from node.cli.common import (
    CommandError,
    Json,
    Yes,
    ask,
    console,
    legible,
    print_json,
    print_table,
    publish,
    say,
    say_more,
    write_out,
)
from node.cli.progress import byte_bar
from node.cli.table import ReadingChoices
from node.ledger.contracts.schemas import SchemaColumn

commands = typer.Typer(
    no_args_is_help=True,
    help="Say on the ledger what the columns of data sets are: types, units, ranges, categories, meaning. A version "
    "never changes; all members see it for ever. Then: lepton data check, lepton data convert.",
)


@commands.command()
def new(
    table: Annotated[
        Path, typer.Argument(help="A CSV, Excel, Parquet or JSON lines file with rows as they should be.")
    ],
    out: Annotated[Path, typer.Option("--out", "-o", help="The draft to write.")] = Path("schema.toml"),
    name: Annotated[str | None, typer.Option(help="The schema's name (default: the file's).")] = None,
    read_as: ReadingChoices = None,
) -> None:
    """Draft a schema from the rows of a file, for you to edit. Nothing is published.

    Example: lepton schema new rows.csv --out heart.toml --name heart
    """
    if out.exists():
        raise CommandError(f"{out} exists already and is not overwritten: name another file with --out")
    with byte_bar("reading") as bar:
        draft = asyncio.run(
            Member(Path(), say=say).schemas.draft(table, name=name or "", read_as=read_as or (), progress=bar)
        )
    columns = draft.columns
    write_out(out, draft.text, private=True)
    print_table(
        f"{out}, a draft",
        ["column", "type", "missing", "categories", "in a comment"],
        [
            (
                column.name,
                column.type,
                column.missing or "",
                len(column.categories) - len(rare_categories(column)) or "",
                len(rare_categories(column)) or "",
            )
            for column in columns
        ],
    )
    left_out = [column.name for column in columns if rare_categories(column)]
    if left_out:
        console.print(
            f"Left out, for they may tell of single persons: the categories in fewer than {RARE_ROWS} rows of "
            f"{legible(', '.join(left_out), lines=False)}. They stand as a comment in {out}: add those that are no "
            "secret. A column that names categories takes no other, so the rows that hold one left out would not fit.",
            markup=False,
            soft_wrap=True,
        )
    console.print(f"Edit {out}: units, meanings, ranges. Then: lepton schema register {out}", soft_wrap=True)


@commands.command()
def register(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="The schema file (TOML).")],
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Put a schema on the ledger; a name of yours again makes its next version. All members see all of it for ever.

    Example: lepton --dir cleveland schema register heart.toml
    """
    if not yes and not json:
        _show_columns(read_schema_file(file).columns)
    publish(context.obj, lambda member: member.schemas.register(file), yes=yes, json=json)


@commands.command(name="list")
def list_schemas(
    context: typer.Context,
    owner: Annotated[str | None, typer.Option(help="Only this organisation's.")] = None,
    json: Json = False,
) -> None:
    """The network's schemas, every version, the newest first; or one owner's, by name.

    Example: lepton --dir cleveland schema list
    """
    found = ask(context.obj, lambda member: member.schemas.list(owner or ""))
    if json:
        print_json(found)
        return
    print_table(
        "schemas",
        ["schema", "columns", "about"],
        [(schema["schema"], schema["columns"], schema["about"]) for schema in found],
    )
    say_more(found, "lepton schema show OWNER/NAME")


@commands.command()
def show(
    context: typer.Context,
    schema: Annotated[str, typer.Argument(help="owner/name for the newest version, or owner/name/number.")],
    json: Json = False,
) -> None:
    """One schema with its columns.

    Example: lepton --dir cleveland schema show cleveland/heart
    """
    found = ask(context.obj, lambda member: member.schemas.get(schema))
    if json:
        shown = asdict(found)
        print_json({"schema": shown.pop("name"), **shown})
        return
    print_table(found.name, ["", ""], [("about", found.about), ("registered by", found.name.split("/")[0])])
    _show_columns(found.columns)


def _show_columns(columns: tuple[SchemaColumn, ...]) -> None:
    print_table(
        "columns", ["name", "type", "unit", "allowed", "must be", "meaning"], [_column(column) for column in columns]
    )


def _column(column: SchemaColumn) -> tuple[Any, ...]:
    from node.tables import describe_ranges

    allowed = [words for words in (describe_ranges(column), ", ".join(column.categories)) if words]
    must = ("there" if column.required else "") + ("" if column.nullable else ", never missing")
    return (column.name, column.type, column.unit, "; ".join(allowed), must.removeprefix(", "), column.meaning)
