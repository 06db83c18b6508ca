"""`lepton job new | check`: a job's file, before anybody else sees it. No daemon is needed."""

import json as jsonlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

from node.api import Member
from node.cli.common import CommandError, Json, ask, console, print_json, print_table, say, write_out
from node.cli.progress import byte_bar
from node.cli.table import ReadingChoices, say_notes
from node.ledger.contracts.training import ROUNDS_MAX

if TYPE_CHECKING:
    # Imported where they are used: they load pyarrow and torch.
    from node.app.jobs.draft import Input
    from node.learning.evaluation.dry_run import Trial
    from node.learning.evaluation.metrics import Evaluation

VALUE_BYTES = 4


def add_to(job: typer.Typer) -> None:
    """Add `new` and `check` to `lepton job`."""
    job.command()(new)
    job.command()(check)


def new(
    context: typer.Context,
    label: Annotated[str, typer.Option(help="The column that is to be predicted: 0 and 1, classes or numbers.")],
    table: Annotated[
        Path | None, typer.Argument(help="A CSV, Excel, Parquet or JSON lines file with rows of yours.")
    ] = None,
    schema: Annotated[
        str | None, typer.Option(help="Instead of rows: a registered schema, owner/name, or a schema file of yours.")
    ] = None,
    out: Annotated[Path, typer.Option("--out", "-o", help="The draft to write.")] = Path("job.toml"),
    name: Annotated[str | None, typer.Option(help="What the members are asked to approve.")] = None,
    purpose: Annotated[str | None, typer.Option(help="What the model is for.")] = None,
    read_as: ReadingChoices = None,
) -> None:
    """Draft a training job from rows or from a schema, for you to edit. Nothing is published.

    Example: lepton job new rows.csv --label disease --out job.toml

    Example: lepton --dir cleveland job new --schema cleveland/heart --label disease
    """
    if (table is None) == (schema is None):
        raise CommandError("say what to draft the job from: a file with rows, or --schema OWNER/NAME")
    if out.exists():
        raise CommandError(f"{out} exists already and is not overwritten: name another file with --out")
    with byte_bar("reading") as bar:
        draft = ask(
            context.obj,
            lambda member: member.jobs.draft(
                table, label=label, schema=schema or "", read_as=read_as or (), progress=bar
            ),
        )
    say_notes(draft.job.notes)
    write_out(out, draft.text(out, name=name or "", purpose=purpose or ""), private=True)
    print_table(f"{out}, a draft", ["column", "kind", "what to look at"], [_drafted(one) for one in draft.job.inputs])
    # What is too long or too large for a job is said at once, and the draft is there to be cut.
    Member(context.obj.dir, say=say).jobs.read(out)
    data = "FILE" if table is None else table
    console.print(f"Read and edit {out}. Try it here: lepton job check {out} --data {data}", soft_wrap=True)


def check(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="The job, in TOML (.toml) or JSON.")],
    data: Annotated[Path, typer.Option(help="The rows to try it on.")],
    rounds: Annotated[
        int | None, typer.Option(min=1, max=ROUNDS_MAX, help="Training rounds, instead of the file's.")
    ] = None,
    json: Json = False,
) -> None:
    """Train a job on your rows alone, as it will train them, and say what it reaches and what would leave.

    Every fourth row is held out for the figures. Nothing leaves this machine.

    Example: lepton job check job.toml --data rows.csv
    """
    with trial_progress(quiet=json) as show:
        tried = ask(context.obj, lambda member: member.jobs.try_out(file, data, rounds=rounds, progress=show))
    terms, trial = tried.terms, tried.trial
    say_notes(trial.notes)
    if json:
        print_json(trial_as_json(terms.recipe, terms.rounds, trial))
        return
    print_trial(file, data, terms.rounds, trial)
    print_table("what others could refuse", ["why", "look at"], _refusable(terms.recipe, trial))


def _drafted(column: "Input") -> tuple[str, str, str]:
    if not column.is_taken:
        return column.name, "left out", column.why_not
    notes = [f"in a comment, being rare: {len(column.rare)} of its categories"] * bool(column.rare)
    notes += [f"{', '.join(map(str, column.missing))} for a gap"] * bool(column.missing)
    return column.name, column.kind, "; ".join([*notes, *column.remarks])


@contextmanager
def trial_progress(*, quiet: bool) -> Iterator[Callable[[int, int], None]]:
    """A bar of training rounds; it is told how many are done, and how many there are."""
    columns = (TextColumn("training rounds"), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    with Progress(*columns, console=console, disable=quiet) as progress:
        task = progress.add_task("", total=None)
        yield lambda done, total: progress.update(task, completed=done, total=total)


def print_trial(file: Path, data: Path, rounds: int, trial: "Trial") -> None:
    """What a trial reached, and what would leave this organisation."""
    print_table(
        f"{file} on {data} alone",
        ["", ""],
        [
            *_figures(trial.held_out),
            ("trained on", f"{trial.trained_on:,} rows, {rounds} rounds"),
            ("a round took", f"{trial.round_s:.2f} s"),
        ],
    )
    print_table("what would leave this organisation", ["who sees it", "what"], _leaving(trial))
    if trial.outside:
        words = "; ".join(f"{name}: {why}" for name, why in trial.outside.items())
        console.print(f"These rows could not be approved as they are: {words}", markup=False, soft_wrap=True)


def _figures(found: "Evaluation") -> list[tuple[str, str]]:
    held_out = f"{found.positives + (found.negatives or 0):,} held-out rows"
    if found.mean_error is not None:
        explained = "none: they do not vary" if found.r_squared is None else f"{found.r_squared:.3f}"
        return [(f"R² on {held_out}", explained), ("off by, on average", f"{found.mean_error:.4g}")]
    area = "none: they have one label only" if found.auc is None else f"{found.auc:.3f}"
    if found.auc_error is not None:
        area += f" \N{PLUS-MINUS SIGN} {found.auc_error:.3f}"
    return [(f"AUC on {held_out}", area), ("right", "" if found.accuracy is None else f"{found.accuracy:.1%}")]


def _leaving(trial: "Trial") -> list[tuple[str, str]]:
    told = trial.told
    size = trial.update_values * VALUE_BYTES / 1024
    return [
        ("all members", f"your count of rows, {trial.rows:,}, and a salted fingerprint of the file"),
        ("participants", f"roughly where the values lie of: {', '.join(told.numeric) or 'no column'}"),
        *(
            ("participants", f"that {name} has {', '.join(categories)}")
            for name, categories in told.categories.items()
            if categories
        ),
        ("participants, in parts", f"in each round an update of up to {trial.update_values:,} values, {size:,.1f} KiB"),
    ]


def _refusable(recipe: bytes, trial: "Trial") -> list[tuple[str, str]]:
    columns = _declared(recipe)
    spelled = [column for column in columns if column["kind"] == "categorical"]
    ranged = [column["name"] for column in columns if column.get("range")]
    found = [
        ("limits in [egress]", f"values_max under {trial.update_values:,} refuses the job"),
        ("limits in [egress]", f"norm_max under {trial.update_norm:.2g} shortens such updates as yours"),
        ("too few rows", "a member needs 5 rows of one label; what under 5 rows have is left out"),
        ("a column is lacking", f"all {len(columns)} columns must be there; all but the label may be empty"),
    ]
    found += [("other spellings", f"{column['name']}: {', '.join(column['categories'])}") for column in spelled]
    return found + [("values out of range", ", ".join(ranged))] * bool(ranged)


def _declared(content: bytes) -> list[dict[str, Any]]:
    """The recipe's columns, and the label as one of them."""
    recipe = jsonlib.loads(content)
    label = recipe["label"]
    return [*recipe["columns"], label if isinstance(label, dict) else {"kind": "label", "name": label}]


def trial_as_json(recipe: bytes, rounds: int, trial: "Trial") -> dict[str, Any]:
    """All that the tables say, and what they leave out."""
    told = trial.told
    columns = _declared(recipe)
    return {
        "rounds": rounds,
        "rows": trial.rows,
        "trained_on": trial.trained_on,
        "held_out": {**asdict(trial.held_out), "auc_error": trial.held_out.auc_error},
        "round_s": trial.round_s,
        "notes": trial.notes,
        "leaves": {
            "statistics": {name: moments.model_dump() for name, moments in told.numeric.items()},
            "categories": told.categories,
            "update_values": trial.update_values,
            "update_norm": trial.update_norm,
        },
        "others_need": {
            "columns": [column["name"] for column in columns],
            "categories": {column["name"]: column["categories"] for column in columns if "categories" in column},
            "ranges": {column["name"]: column["range"] for column in columns if column.get("range")},
        },
        "outside": trial.outside,
    }
