"""`lepton data check` and `convert`: validate and convert tables locally."""

from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from node.api.converting import NotConverted
from node.api.data_results import derived_summary
from node.api.tables import Checked
from node.app.text.units import counted
from node.base.config_files import read_config_text
from node.base.file_limits import OversizedError
from node.base.messages import Message
from node.cli.basics import (
    INTEGER_MAX,
    Accept,
    CommandError,
    Json,
    Yes,
    console,
    print_json,
    print_table,
    print_text,
)
from node.cli.common import call_member
from node.cli.jobs.draft_options import ReadAs
from node.cli.progress import byte_bar

if TYPE_CHECKING:
    # For annotations only: it loads pyarrow, which the daemon and most commands do not need.
    from node.tables import Fit, Misfit

Schema = Annotated[str, typer.Option(help="OWNER/NAME for the latest version, OWNER/NAME/VERSION, or a schema file.")]


def check(
    context: typer.Context,
    table: Annotated[
        str,
        typer.Argument(help="A CSV, Excel, Parquet, JSON Lines, SPSS, Stata or SAS file, or a data set in your vault."),
    ],
    schema: Schema,
    version: Annotated[
        int | None, typer.Option(min=1, max=INTEGER_MAX, help="The data set version. Default: the latest.")
    ] = None,
    examples: Annotated[
        int, typer.Option(min=0, max=1_000, help="Number of example rows to show per column and rule.")
    ] = 3,
    read_as: ReadAs = None,
    accept: Accept = None,
    json: Json = False,
) -> None:
    """Validate a table against a schema.

    Reports violations by row and column, and exits with code 1 if there are any. Nothing leaves this machine, and data
    from the vault is never written to disk unencrypted.

    Example: lepton data check rows.csv --schema cleveland/heart
    """
    with byte_bar("checking", quiet=json) as bar:
        checked = call_member(
            context.obj,
            lambda member: member.data.check(
                table,
                schema,
                version=version,
                examples=examples,
                read_as=read_as or (),
                accept=accept or (),
                progress=bar,
            ),
        )
    if json:
        print_json({"table": checked.table, "schema": checked.schema, **_validation_json(checked.fit)})
    else:
        print_validation(checked)
    if checked.fit.misfits:
        raise CommandError(
            Message.of(
                "{table} does not match {schema}: {violations} in {rows}; to fix the data, use: {lepton data convert}",
                table=checked.table,
                schema=checked.schema,
                violations=counted(checked.fit.misfits, "violation"),
                rows=counted(checked.fit.rows, "row"),
            )
        )


def convert(
    context: typer.Context,
    table: Annotated[
        str,
        typer.Argument(help="A CSV, Excel, Parquet, JSON Lines, SPSS, Stata or SAS file, or a data set in your vault."),
    ],
    conversions: Annotated[
        Path | None,
        typer.Option("--with", help="The conversions file (TOML). Without it, only the format is normalised."),
    ] = None,
    out: Annotated[
        Path | None,
        typer.Option("--out", "-o", help="The CSV, Excel, Parquet or JSON Lines file to write. Default: preview only."),
    ] = None,
    name: Annotated[
        str | None,
        typer.Option(help="Instead of --out, store a data set's conversion as a derived data set with this name."),
    ] = None,
    schema: Annotated[
        str | None, typer.Option(help="Cast the columns to this schema's types and validate the result.")
    ] = None,
    version: Annotated[
        int | None, typer.Option(min=1, max=INTEGER_MAX, help="The data set version. Default: the latest.")
    ] = None,
    read_as: ReadAs = None,
    accept: Accept = None,
    yes: Yes = False,
) -> None:
    """Convert a table to another format, units or column names.

    A conversions file can drop, rename and add columns, mark missing values, map categories, and change units and
    types. See docs/reference/conversions-file.md. The output always uses UTF-8, decimal points and ISO dates
    (2024-01-31).

    Shows the first rows of the columns that --with changes, before and after. With --out, a row or value that cannot be
    converted is reported, and no file is written. A data set that --name stores inherits opt-outs and grants, and is
    rebuilt like a join. See docs/lineage.md#convert-a-data-set.

    Example: lepton data convert rows.csv --with conversions.toml --out heart.csv
    """
    rules = "" if conversions is None else _read_text(conversions)
    with byte_bar("converting", quiet=name is not None) as bar:
        try:
            result = call_member(
                context.obj,
                lambda member: member.data.convert(
                    table,
                    out,
                    name=name,
                    conversions=rules,
                    schema=schema,
                    version=version,
                    read_as=read_as or (),
                    accept=accept or (),
                    progress=bar,
                ),
                yes=yes,
            )
        except NotConverted as error:
            _print_violations("values that could not be converted", error.shown)
            raise
    for title, preview in (("before", result.before), ("after", result.after)):
        if result.before.names or result.after.names:
            rows = [(number, *map(_cell, cells)) for number, *cells in preview.rows]
            print_table(f"first rows {title} conversion", ["row", *preview.names], rows)
    if name is not None and result.stored is not None:
        print_text(derived_summary(name, result.stored))
        return
    if out is None:
        console.print("This was a preview. To write the result, add --out FILE.")
        return
    console.print(f"Wrote {counted(result.rows, 'row')} to {out}", soft_wrap=True)
    if result.checked is not None:
        print_validation(result.checked)
        if result.checked.fit.misfits:
            raise CommandError(
                f"wrote {out}, but it does not match {result.checked.schema}: "
                f"{counted(result.checked.fit.misfits, 'violation')}"
            )


def print_validation(checked: Checked) -> None:
    """Print the validation counts per column, and examples of violations."""
    schema, fit, columns = checked.schema, checked.fit, checked.columns
    types = {column.name: f"{column.type} {column.unit}".strip() for column in columns}
    print_table(
        f"{checked.table} against {schema}",
        ["column", "type", "values", "missing", "violations"],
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
        _print_violations("example violations (visible only to you)", fit.examples)
    if fit.broken_rows:
        console.print(f"{counted(fit.broken_rows, 'row')} could not be parsed.")
    if not fit.misfits:
        console.print(f"Checked {counted(fit.rows, 'row')} against {schema}: no violations.")


def _print_violations(title: str, violations: "Sequence[Misfit]") -> None:
    print_table(
        title,
        ["row", "column", "value", "reason"],
        [(violation.row, violation.column, violation.value, violation.words) for violation in violations],
    )


def _cell(value: Any) -> str:
    return "" if value is None else repr(value) if isinstance(value, str) else str(value)


def _validation_json(fit: "Fit") -> dict[str, Any]:
    return {
        "fits": not fit.misfits,
        "rows": fit.rows,
        "misfits": fit.misfits,
        "broken_rows": fit.broken_rows,
        "columns": [asdict(column) for column in fit.columns],
        "examples": [asdict(violation) for violation in fit.examples],
    }


def _read_text(path: Path) -> str:
    try:
        return read_config_text(path)
    except OversizedError as error:
        raise CommandError(f"{path} {error}") from error
    except UnicodeDecodeError as error:
        raise CommandError(f"{path} is not UTF-8 text; save it as UTF-8") from error
