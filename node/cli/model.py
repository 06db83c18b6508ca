"""`lepton model`: use a model anywhere, and look after the models of the jobs that a member trained in."""

import json as jsonlib
from pathlib import Path
from typing import Annotated

import typer

from node.api.models import Predictions
from node.api.shapes import ModelVersion
from node.cli.common import CommandError, Json, ask, console, legible, print_json, print_table, say, say_more, write_out
from node.cli.metrics import number
from node.cli.table import ReadingChoices

commands = typer.Typer(no_args_is_help=True, help="Use a model that a job made.")

ModelFile = Annotated[
    Path | None, typer.Option("--model", help="A safetensors file in place of a job; needs no daemon.")
]

VersionArgument = Annotated[
    str, typer.Argument(help="A job's id, or its first digits, for its result; 3f9a/7 is the model of round 7.")
]

AcceptedRanges = Annotated[
    list[str] | None,
    typer.Option(help="A column that is right although it lies far outside the expected range. May be repeated."),
]

SHOWN_ROWS = 10
SHOWN_COLUMNS = 5
"""More do not fit a terminal, and a model may have hundreds of classes."""
EXPLAINED_COLUMNS = 12


@commands.command()
def predict(
    context: typer.Context,
    data: Annotated[Path, typer.Option(help="Raw rows (CSV, Excel, Parquet, JSON lines) with the job's columns.")],
    version: VersionArgument = "",
    model: ModelFile = None,
    json: Annotated[Path | None, typer.Option("--json", help="Write the list of predictions to this file.")] = None,
    out: Annotated[
        Path | None,
        typer.Option("--out", "-o", help="Write the rows with their predictions to a .csv, .xlsx or .parquet file."),
    ] = None,
    accept_range: AcceptedRanges = None,
    read_as: ReadingChoices = None,
) -> None:
    """One prediction per row, in the rows' order: a probability, the likeliest class, or a number.

    Each class gets a column with its probability, such as churn_probability_Yes. Use that one to rank rows.

    Example: lepton --dir cleveland model predict 3f9a --data patients.csv

    Example: lepton model predict --model model.safetensors --data patients.csv --out predicted.xlsx
    """
    choice, named = read_as or [], _named(model, version)
    found = ask(
        context.obj, lambda member: member.models.predict(named, data, accept_range=accept_range or (), read_as=choice)
    )
    if json is not None:
        write_out(json, jsonlib.dumps(found.answers) + "\n", private=True)
        console.print(f"{len(found.answers)} predictions written to {json}")
    if out is not None:
        for note in found.write(data, out, read_as=choice):
            say(note)
        console.print(f"{len(found.answers)} rows written to {out}, with these columns added:", soft_wrap=True)
        _print_meanings(found)
    if json is None and out is None:
        _print_first_rows(found)
        _print_meanings(found)


@commands.command(name="list")
def list_models(
    context: typer.Context,
    job: Annotated[
        str, typer.Argument(help="A job's id, or its first digits: all its models. Default: all jobs.")
    ] = "",
    json: Json = False,
) -> None:
    """The models of your jobs; of one job those of all training rounds, with figures and participants.

    Example: lepton --dir cleveland model list 3f9a
    """
    if job:
        versions = ask(context.obj, lambda member: member.models.list(job))
        if json:
            print_json(versions)
            return
        print_table(f"the models of {job[:16]}", _VERSION_COLUMNS, [_version_row(one) for one in versions])
        return
    made = [found for found in ask(context.obj, lambda member: member.jobs.list()) if found["model"] is not None]
    if json:
        print_json(made)
        return
    rows = [(one["id"][:16], one["name"], one["state"], one["model_round"], _inside(one["model_path"])) for one in made]
    print_table("models", ["job", "name", "state", "training round", "file"], rows)
    say_more(made, "lepton model list JOB")


@commands.command()
def show(
    context: typer.Context,
    model: ModelFile = None,
    json: Json = False,
    version: VersionArgument = "",
) -> None:
    """What a model is: digest and columns; of a job's model also who contributed which rows, and how good it is.

    Example: lepton --dir cleveland model show 3f9a/7

    Example: lepton model show --model model.safetensors
    """
    found = ask(context.obj, lambda member: member.models.show(_named(model, version)))
    known = found.version
    described: dict[str, object] = {
        **({} if known is None else known),
        "digest": found.digest,
        "parameters": found.parameters,
        "preparation": found.preparation,
    }
    if json:
        print_json(described)
        return
    rows = [("digest", found.digest), ("parameters", found.parameters)]
    print_table(
        str(found.path),
        ["", ""],
        [*rows, ("preparation", jsonlib.dumps(found.preparation, indent=1, ensure_ascii=False))],
    )
    if known is not None:
        contributors = [
            (org, f"{part['rows']:,}", number(known["members"].get(org)), part["data"])
            for org, part in known["contributors"].items()
        ]
        print_table("who contributed", ["member", "training rows", "held out", "fingerprint of the rows"], contributors)


@commands.command()
def export(
    context: typer.Context,
    out: Annotated[Path, typer.Option("--out", "-o", help="The .onnx file to write.")],
    model: ModelFile = None,
    version: VersionArgument = "",
    data: Annotated[
        Path | None, typer.Option("--data", help="For a program with load_data: a file that shows its inputs' shape.")
    ] = None,
) -> None:
    """Write a model with its preparation as ONNX, for programs that know nothing of Lepton.

    The file has one input for each column, of shape (rows, 1): numbers as double, categories as text, yes and no as 1
    and 0 in double. A missing value is NaN, or an empty text. As in `lepton model predict`, case and extra spaces in
    categories are ignored, and an invalid value is an error. The file does not check whole columns for a wrong unit.
    A program with load_data has one input instead, `examples`, which takes what that function gives.

    Example: lepton model export --model model.safetensors --out model.onnx
    """
    ask(context.obj, lambda member: member.models.export(_named(model, version), out, data=data))
    console.print(f"written to {out}", soft_wrap=True, markup=False)


@commands.command()
def restore(context: typer.Context, version: VersionArgument, json: Json = False) -> None:
    """Bring back a model that is not in your folder any more, from the job's other participants.

    Example: lepton --dir cleveland model restore 3f9a/7
    """
    path = str(ask(context.obj, lambda member: member.models.restore(version)))
    if json:
        print_json({"path": path})
        return
    console.print(f"the model is in {path}", soft_wrap=True, markup=False)


@commands.command()
def remove(context: typer.Context, version: VersionArgument, json: Json = False) -> None:
    """Delete a model from your folder. The other participants keep theirs, and the ledger what it says of it.

    Example: lepton --dir cleveland model remove 3f9a/7
    """
    path = str(ask(context.obj, lambda member: member.models.remove(version)))
    if json:
        print_json({"path": path})
        return
    console.print(f"deleted: {path}", soft_wrap=True, markup=False)


def _print_first_rows(predictions: Predictions) -> None:
    names = list(predictions.columns)[:SHOWN_COLUMNS]
    shown = [
        [f"{cell:.4f}" if isinstance(cell, float) else cell for cell in predictions.columns[name][:SHOWN_ROWS]]
        for name in names
    ]
    rows = [(number, *cells) for number, cells in enumerate(zip(*shown, strict=True), 1)]
    columns = f", {len(names)} of {len(predictions.columns)} columns" if len(names) < len(predictions.columns) else ""
    title = f"{len(rows)} of {len(predictions.answers)} rows{columns}; --out FILE writes all"
    print_table(title, ["row", *map(legible, names)], rows)


def _print_meanings(predictions: Predictions) -> None:
    lines = [f"  {name}: {meaning}" for name, meaning in predictions.meanings.items()]
    if len(lines) > EXPLAINED_COLUMNS + 1:
        lines[EXPLAINED_COLUMNS:] = [f"  and likewise for {len(lines) - EXPLAINED_COLUMNS} more classes"]
    console.print(legible("\n".join(lines)), soft_wrap=True, markup=False)


_VERSION_COLUMNS = ["training round", "together", "here", "contributors", "digest", "file"]


def _version_row(version: ModelVersion) -> tuple[str, ...]:
    here = version["here"]
    return (
        f"{version['training_round']}{' (the result)' if version['is_result'] else ''}",
        number(version["together"]),
        number(None if here is None else here["headline"]),
        str(len(version["contributors"])),
        version["model"][:16],
        _inside(version["path"]),
    )


def _inside(path: str | None) -> str:
    """Where a model lies in the member's folder; empty for none."""
    return "" if path is None else "/".join(Path(path).parts[-3:])


def _named(model: Path | None, version: str) -> Path | str:
    if (model is None) == (not version):
        raise CommandError("name a job's model, as 3f9a or 3f9a/7, or a file: --model FILE")
    return model or version
