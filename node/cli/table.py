"""`lepton data check` and `lepton data convert`: rows held against a schema, and brought into its form, at home."""

from collections.abc import Iterable, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from node.api.converting import NotConverted
from node.api.tables import Checked
from node.cli.common import INTEGER_MAX, CommandError, Json, ask, console, print_json, print_table, say
from node.cli.progress import byte_bar

if TYPE_CHECKING:
    # Imported where it is used: it loads pyarrow, for which neither the daemon, started by this same program, nor most
    # commands have a use.
    from node.tables import Fit, Misfit

ReadingChoices = Annotated[
    list[str] | None,
    typer.Option(
        "--read-as",
        help="Where the file can be read in more than one way: decimal-comma, decimal-point, day-first, month-first, "
        "separator=CHARACTER, encoding=NAME, sheet=NAME, unit=TEXT (left out beside numbers). May be repeated.",
    ),
]

Schema = Annotated[
    str, typer.Option(help="owner/name (the newest version), owner/name/number, or a schema file of yours.")
]


def add_to(data: typer.Typer) -> None:
    """Add `check` and `convert` to `lepton data`."""
    data.command()(check)
    data.command()(convert)


def check(
    context: typer.Context,
    table: Annotated[
        str, typer.Argument(help="A CSV, Excel, Parquet or JSON lines file, or a data set of your vault.")
    ],
    schema: Schema,
    version: Annotated[
        int | None, typer.Option(min=1, max=INTEGER_MAX, help="Of the data set (default: the newest).")
    ] = None,
    examples: Annotated[int, typer.Option(min=0, max=1_000, help="Rows shown of each column and rule.")] = 3,
    read_as: ReadingChoices = None,
    json: Json = False,
) -> None:
    """Hold rows against a schema and print what does not fit, by row and column. Exit code 1 when anything does not.

    Nothing leaves this machine. A data set of the vault is read chunk by chunk; nothing is written in the clear.

    Example: lepton --dir cleveland data check rows.csv --schema cleveland/heart
    """
    with byte_bar("checking", quiet=json) as bar:
        found = ask(
            context.obj,
            lambda member: member.data.check(
                table, schema, version=version, examples=examples, read_as=read_as or (), progress=bar
            ),
        )
    if json:
        print_json({"table": found.table, "schema": found.schema, **_fit_json(found.fit)})
    else:
        print_fit(found)
    if found.fit.misfits:
        raise CommandError(
            f"{found.table} does not fit {found.schema}: {found.fit.misfits:,} misfits in {found.fit.rows:,} rows; "
            "mend them with: lepton data convert"
        )


def convert(
    context: typer.Context,
    table: Annotated[
        str, typer.Argument(help="A CSV, Excel, Parquet or JSON lines file, or a data set of your vault.")
    ],
    conversions: Annotated[
        Path | None, typer.Option("--with", help="The conversions (TOML). Default: none, for a file in a plain form.")
    ] = None,
    out: Annotated[
        Path | None,
        typer.Option("--out", "-o", help="The new CSV, Excel, Parquet or JSON lines file (default: preview only)."),
    ] = None,
    schema: Annotated[
        str | None, typer.Option(help="Give the columns this schema's types, and hold the new rows against it.")
    ] = None,
    version: Annotated[
        int | None, typer.Option(min=1, max=INTEGER_MAX, help="Of the data set (default: the newest).")
    ] = None,
    read_as: ReadingChoices = None,
) -> None:
    """Apply declared conversions: drop, rename, missing values, category maps, units, types, constants.

    Also without any, the new file has what every program reads: UTF-8, decimal points, days as 2024-01-31.

    Shows the first rows before and after. The file is written whole or not at all: a value that cannot be converted
    is named, and then there is no file.

    A conversions file: [column.chol] / rename = "cholesterol_mg_dl" / unit = { factor = 38.67 } / missing = [0]

    Example: lepton --dir budapest data convert rows.csv --with conversions.toml --out heart.csv
    """
    declared = "" if conversions is None else _text(conversions)
    with byte_bar("converting") as bar:
        try:
            found = ask(
                context.obj,
                lambda member: member.data.convert(
                    table,
                    out,
                    conversions=declared,
                    schema=schema,
                    version=version,
                    read_as=read_as or (),
                    progress=bar,
                ),
            )
        except NotConverted as error:
            _print_misfits("what could not be converted", error.shown)
            raise
    for title, preview in (("before", found.before), ("after", found.after)):
        if found.before.names or found.after.names:
            rows = [(number, *map(_cell, cells)) for number, *cells in preview.rows]
            print_table(f"{title}, first rows", ["row", *preview.names], rows)
    if out is None:
        console.print("nothing was written: name a file with --out")
        return
    console.print(f"{found.rows:,} rows written to {out}", soft_wrap=True)
    if found.checked is not None:
        print_fit(found.checked)
        if found.checked.fit.misfits:
            raise CommandError(
                f"{out} is written, but does not fit {found.checked.schema}: {found.checked.fit.misfits:,} misfits"
            )


def print_fit(found: Checked) -> None:
    """Counts by column, and the rows that are examples."""
    schema, fit, columns = found.schema, found.fit, found.columns
    types = {column.name: f"{column.type} {column.unit}".strip() for column in columns}
    print_table(
        f"{found.table} against {schema}",
        ["column", "type", "values", "missing", "does not fit"],
        [
            (
                column.name,
                types.get(column.name),
                f"{column.values:,}",
                f"{column.missing:,}" if column.missing else "",
                ", ".join(f"{rule}: {count:,}" for rule, count in column.misfits.items()),
            )
            for column in fit.columns
        ],
    )
    if fit.examples:
        _print_misfits("what does not fit (values are shown to you alone)", fit.examples)
    if fit.broken_rows:
        console.print(f"{fit.broken_rows:,} rows cannot be read")
    if not fit.misfits:
        console.print(f"all {fit.rows:,} rows fit {schema}")


def _print_misfits(title: str, misfits: "Sequence[Misfit]") -> None:
    print_table(
        title,
        ["row", "column", "value", "why"],
        [(misfit.row, misfit.column, misfit.value, misfit.words) for misfit in misfits],
    )


def say_notes(notes: Iterable[str]) -> None:
    """How a file was read, on standard error, where it is in no program's way."""
    for note in notes:
        say(note)


def _cell(value: Any) -> str:
    return "" if value is None else repr(value) if isinstance(value, str) else str(value)


def _fit_json(fit: "Fit") -> dict[str, Any]:
    return {
        "fits": not fit.misfits,
        "rows": fit.rows,
        "misfits": fit.misfits,
        "broken_rows": fit.broken_rows,
        "columns": [asdict(column) for column in fit.columns],
        "examples": [asdict(misfit) for misfit in fit.examples],
    }


def _text(path: Path) -> str:
    try:
        return path.read_text("utf-8-sig")
    except UnicodeDecodeError as error:
        raise CommandError(f"{path} is no text") from error
