"""`lepton schema`: draft, register and inspect table schemas."""

from dataclasses import asdict
from pathlib import Path
from typing import Annotated, Any

import typer

from node.app.authoring.files.schemafile import RARE_ROWS, rare_categories, read_schema_file
from node.cli.basics import (
    Accept,
    CommandError,
    Json,
    Yes,
    console,
    print_json,
    print_table,
    sanitize,
    suggest,
    write_out,
)
from node.cli.common import call_member, publish
from node.cli.daemon import print_truncation_hint
from node.cli.jobs.draft_options import AcceptHeader, ReadAs
from node.cli.progress import byte_bar
from node.ledger.contracts.schemas import SchemaColumn

commands = typer.Typer(
    no_args_is_help=True,
    help="Define and publish table schemas.\n\nA schema gives each column's type, unit, range, categories "
    "and meaning. Registered versions are immutable and visible to all members. Use them with `lepton "
    "data check` and `lepton data convert`.",
)


@commands.command()
def new(
    context: typer.Context,
    table: Annotated[
        Path,
        typer.Argument(help="A CSV, Excel, Parquet, JSON Lines, SPSS, Stata or SAS file, or a data set in your vault."),
    ],
    out: Annotated[Path, typer.Option("--out", "-o", help="The schema file to write.")] = Path("schema.toml"),
    name: Annotated[str | None, typer.Option(help="The schema name. Default: derived from the file name.")] = None,
    read_as: ReadAs = None,
    accept_header: AcceptHeader = False,
    accept: Accept = None,
) -> None:
    """Draft a schema file from a table.

    Nothing is published. Review and edit the draft before you register it.

    Example: lepton schema new rows.csv --out heart.toml --name heart
    """
    if out.exists():
        raise CommandError(f"{out} already exists; choose another file with --out")
    with byte_bar("reading") as bar:
        draft = call_member(
            context.obj,
            lambda member: member.schemas.draft(
                table,
                name=name or "",
                read_as=read_as or (),
                accept_header=accept_header,
                accept=accept or (),
                progress=bar,
            ),
        )
    columns = draft.columns
    write_out(out, draft.text, private=True)
    print_table(
        f"columns in {out}",
        ["column", "type", "missing", "categories", "rare categories"],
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
    with_rare = [column.name for column in columns if rare_categories(column)]
    if with_rare:
        console.print(
            f"Categories with fewer than {RARE_ROWS} rows could identify individuals, so they are commented out for: "
            f"{sanitize(', '.join(with_rare), keep_newlines=False)}. Add back those that are safe to publish. "
            "Rows with an unlisted category fail validation.",
            markup=False,
            soft_wrap=True,
        )
    console.print(
        f"Wrote {out}. Add units, meanings and ranges, then run: {suggest('schema register')} {out}", soft_wrap=True
    )


@commands.command()
def register(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="The schema file (TOML).")],
    accept: Accept = None,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Publish a schema on the ledger.

    The whole schema is recorded permanently, and all members can read it. Reusing one of your schema names adds a new
    version.

    Example: lepton schema register heart.toml
    """
    if not yes and not json:
        _show_columns(read_schema_file(file).columns)
    publish(
        context.obj,
        lambda member: member.schemas.register(file, accept=accept or ()),
        yes=yes,
        json=json,
        done=f"Registered the schema in {file}. To see its version, run: {suggest('schema list')}",
    )


@commands.command(name="list")
def list_schemas(
    context: typer.Context,
    owner: Annotated[str | None, typer.Option(help="List only this organisation's schemas, sorted by name.")] = None,
    json: Json = False,
) -> None:
    """List all schema versions, newest first.

    Example: lepton schema list
    """
    schemas = call_member(context.obj, lambda member: member.schemas.list(owner or ""))
    if json:
        print_json(schemas)
        return
    print_table(
        "schemas",
        ["schema", "columns", "description"],
        [(schema["schema"], schema["columns"], schema["about"]) for schema in schemas],
    )
    print_truncation_hint(schemas, f"{suggest('schema show')} OWNER/NAME")


@commands.command()
def show(
    context: typer.Context,
    schema: Annotated[str, typer.Argument(help="OWNER/NAME for the latest version, or OWNER/NAME/VERSION.")],
    json: Json = False,
) -> None:
    """Show a schema and its columns.

    Example: lepton schema show cleveland/heart
    """
    details = call_member(context.obj, lambda member: member.schemas.get(schema))
    if json:
        shown = asdict(details)
        print_json({"schema": shown.pop("name"), **shown})
        return
    print_table(details.name, ["", ""], [("description", details.about), ("registered by", details.name.split("/")[0])])
    _show_columns(details.columns)


def _show_columns(columns: tuple[SchemaColumn, ...]) -> None:
    print_table(
        "columns",
        ["name", "type", "unit", "allowed values", "constraints", "meaning"],
        [_column_row(column) for column in columns],
    )


def _column_row(column: SchemaColumn) -> tuple[Any, ...]:
    from node.tables import describe_ranges

    allowed = [text for text in (describe_ranges(column), ", ".join(column.categories)) if text]
    constraints = ("column required" if column.required else "") + ("" if column.nullable else ", no missing values")
    return (column.name, column.type, column.unit, "; ".join(allowed), constraints.removeprefix(", "), column.meaning)
