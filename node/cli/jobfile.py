"""`lepton job new` and `check`: draft a job file and test it locally, without a daemon."""

import shlex
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

from node.api import Member
from node.app.common.units import counted
from node.app.formats.protection_tables import AUTO_PARTICIPANTS_MIN
from node.app.jobs.draft_program import require_replaceable
from node.app.jobs.draft_templates import PUBLIC_KNOWLEDGE
from node.cli.common import CommandError, Json, call_member, console, print_json, print_note, print_table, write_out
from node.cli.draft_options import (
    ExtraFiles,
    NodeConfig,
    ReadAs,
    RunConfig,
    ScriptArguments,
    reject_arguments,
    reject_options,
)
from node.cli.progress import byte_bar
from node.cli.table import print_notes
from node.learning.spec.columns import Categorical, Survival
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import Recipe
from node.ledger.contracts.training import PARTICIPANTS_MAX, ROUNDS_MAX
from node.ml.metrics import REPORTED_CLASS_ROWS_MIN, REPORTED_ROWS_MIN, format_metric
from node.ml.selection import resolution_notes

if TYPE_CHECKING:
    # For annotations only: these modules load pyarrow and torch.
    from node.app.jobs.draft_columns import Input
    from node.app.jobs.flower import FlowerDraft
    from node.app.jobs.script import ScriptDraft
    from node.learning.evaluation.dry_run import Trial
    from node.learning.evaluation.metrics import Evaluation

VALUE_BYTES = 4
TOO_FEW_ROWS = (
    f"These metrics are unreliable: they need at least {REPORTED_ROWS_MIN} held-out rows, and "
    f"{REPORTED_CLASS_ROWS_MIN} of each class. In a job, a member with fewer publishes no score."
)
TOO_FEW_REPORTED = (
    f"In a job, a member with fewer than {REPORTED_ROWS_MIN} validation examples publishes no score. Check that the "
    "program reports its number of examples, such as len(loader.dataset), and not its batches, such as len(loader)."
)
NOT_EVALUATED = "Nothing was evaluated, because there is no validation data. A job's result will be its last model."


def add_to(job: typer.Typer) -> None:
    """Add `new` and `check` to `lepton job`."""
    job.command()(new)
    job.command()(check)


def new(
    context: typer.Context,
    label: Annotated[
        str | None, typer.Option(help="The column to predict: binary (0 and 1), categorical or numeric.")
    ] = None,
    table: Annotated[str | None, typer.Argument(help="Your data: a CSV, Excel, Parquet or JSON Lines file.")] = None,
    arguments: ScriptArguments = None,
    event: Annotated[
        str | None,
        typer.Option(help="Draft a Cox survival model: this column is 1 (event) or 0 (censored); --label is the time."),
    ] = None,
    schema: Annotated[
        str | None, typer.Option(help="Draft from a schema instead: a registered OWNER/NAME, or a schema file.")
    ] = None,
    out: Annotated[Path, typer.Option("--out", "-o", help="The job file to write.")] = Path("job.toml"),
    name: Annotated[str | None, typer.Option(help="The job name that other members see.")] = None,
    purpose: Annotated[str | None, typer.Option(help="What the model will be used for.")] = None,
    epsilon: Annotated[
        float | None, typer.Option(min=0.01, max=1000, help="Draft a differentially private job with this epsilon.")
    ] = None,
    read_as: ReadAs = None,
    script: Annotated[Path | None, typer.Option(help="Draft from this training script instead. Needs --data.")] = None,
    flower: Annotated[Path | None, typer.Option(help="Draft from the Flower app in this folder instead.")] = None,
    members: Annotated[
        int | None,
        typer.Option(min=1, max=PARTICIPANTS_MAX, help="With --flower: the number of participants, for FedTrimmedAvg."),
    ] = None,
    data: Annotated[Path | None, typer.Option(help="Your data, instead of the argument.")] = None,
    file: ExtraFiles = None,
    run_config: RunConfig = None,
    node_config: NodeConfig = None,
    force: Annotated[
        bool, typer.Option("--force", help="Replace an earlier draft, including your edits to its job file.")
    ] = False,
) -> None:
    """Draft a job file from a table, a schema, a training script or a Flower app.

    Nothing is published. Review and edit the draft before you propose it.

    Example: lepton job new rows.csv --label disease --out job.toml

    Example: lepton job new rows.csv --label disease --epsilon 4 --out private.toml

    Example: lepton job new rows.csv --label days --event died

    Example: lepton job new --schema cleveland/heart --label disease

    Example: lepton job new --script train.py --data ./images -- --lr 0.01

    Example: lepton job new --flower ./my-app --out job.toml
    """
    if script is not None:
        reject_options("a table", label=label, event=event, schema=schema, read_as=read_as)
        reject_options("--flower", members=members, run_config=run_config, node_config=node_config)
        if flower is not None:
            raise CommandError("specify either --script or --flower")
        if epsilon is not None:
            raise CommandError("a script has its own training loop, so it cannot be private; remove --epsilon")
        if data is None:
            raise CommandError("the draft runs the script up to its loop, so give it your data with --data PATH")
        from node.app.jobs.script import draft_script

        words = [] if table is None else [table, *(arguments or ())]
        titles = {"name": name or "", "purpose": purpose or ""}
        _print_script_draft(draft_script(script, out, data, words, files=file or (), force=force, **titles), out, data)
        return
    reject_arguments(arguments)
    if table is not None and data is not None:
        raise CommandError("name your data either as the argument or with --data")
    path = data if table is None else Path(table)
    if flower is not None:
        if epsilon is not None:
            raise CommandError("a Flower app has its own training loop, so it cannot be private; remove --epsilon")
        if label or event or schema or read_as:
            raise CommandError("a Flower app reads its own data; remove --label, --event, --schema and --read-as")
        from node.app.jobs.flower import draft_flower

        drafted = draft_flower(
            flower,
            out,
            data=path,
            members=members,
            name=name or "",
            purpose=purpose or "",
            files=file or (),
            run_config=run_config or (),
            node_config=node_config or (),
            force=force,
        )
        _print_flower_draft(drafted, out, path)
        return
    reject_options("--script or --flower", file=file)
    reject_options("--flower", members=members, run_config=run_config, node_config=node_config)
    if label is None:
        raise typer.BadParameter("name the column to predict", param_hint="'--label'")
    if (path is None) == (schema is None):
        raise CommandError("specify either a data file or --schema OWNER/NAME to draft the job from")
    require_replaceable(out, force=force)
    with byte_bar("reading") as bar:
        draft = call_member(
            context.obj,
            lambda member: member.jobs.draft(
                path, label=label, event=event, schema=schema or "", read_as=read_as or (), progress=bar
            ),
        )
    print_notes(draft.job.notes)
    write_out(out, draft.text(out, name=name or "", purpose=purpose or "", epsilon=epsilon), private=True)
    print_table(f"columns in {out}", ["column", "kind", "notes"], [_draft_row(column) for column in draft.job.inputs])
    if epsilon is not None:
        print_note(PUBLIC_KNOWLEDGE)
    # Validate after writing, so that a draft that exceeds a limit is there to be edited.
    Member(context.obj.dir, say=print_note).jobs.read(out)
    _print_next_step(out, path or "FILE")


def _print_script_draft(draft: "ScriptDraft", out: Path, data: Path) -> None:
    summary = [("rounds", str(draft.rounds)), ("arguments", shlex.join(draft.arguments) or "none")]
    summary += [("program", str(draft.program)), ("files for participants", ", ".join(draft.files))]
    print_table(f"training script in {out}", ["", ""], summary)
    print_notes(draft.notes)
    _print_next_step(out, data)


def _print_flower_draft(draft: "FlowerDraft", out: Path, data: Path | None) -> None:
    summary = [("strategy", draft.strategy), ("rounds", str(draft.rounds)), ("program", str(draft.program))]
    print_table(f"Flower app in {out}", ["", ""], [*summary, ("files for participants", ", ".join(draft.files))])
    print_table("differences from Flower", [""], [(difference,) for difference in draft.differences])
    _print_next_step(out, data or "PATH")


def _print_next_step(out: Path, data: Path | str) -> None:
    advice = f"Wrote {out}. Review it, then test it with: lepton job check {out} --data {data}"
    console.print(advice, markup=False, soft_wrap=True)


def check(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="The job file (TOML or JSON).")],
    data: Annotated[Path, typer.Option(help="The file or folder to train on.")],
    rounds: Annotated[
        int | None, typer.Option(min=1, max=ROUNDS_MAX, help="Number of training rounds. Default: the file's `rounds`.")
    ] = None,
    outputs: Annotated[
        Path | None, typer.Option(help="A new or empty folder in which to keep the files that a program writes.")
    ] = None,
    json: Json = False,
) -> None:
    """Test a job file by training on your data only.

    Reports the metrics, what a federated run would share, and what could keep other members from joining. A quarter of
    the rows is held out for evaluation, by group if `held_out` names a column; with `held_out.latest`, the latest
    fifth is. A Flower app or a script splits the data itself. A private job is trained with and without noise. Nothing
    leaves this machine.

    Example: lepton job check job.toml --data rows.csv
    """
    with trial_progress(quiet=json) as show:
        tried = call_member(
            context.obj, lambda member: member.jobs.try_out(file, data, rounds=rounds, outputs=outputs, progress=show)
        )
    terms, trial = tried.terms, tried.trial
    print_notes([*trial.notes, *resolution_notes(JobSpec.parse(terms.recipe).selection)])
    if json:
        print_json(trial_as_json(terms.recipe, terms.rounds, trial))
        return
    print_trial(
        file, data, terms.rounds, trial, secure=tried.secure, has_own_loop=JobSpec.parse(terms.recipe).has_own_loop
    )
    if (guarantee := _guarantee(terms.recipe)) is not None:
        console.print(
            f"Differential privacy: {guarantee}. The noise differs on every run, and it matters less in a federated "
            "run, which averages the members' noise. The metrics above are not private.",
            soft_wrap=True,
        )
    obstacles = [*_policy_rows(terms.recipe, tried.secure, tried.minimum), *_obstacle_rows(terms.recipe, trial)]
    print_table("what could keep other members from joining", ["cause", "details"], obstacles)


def _draft_row(column: "Input") -> tuple[str, str, str]:
    if not column.is_taken:
        return column.name, "excluded", column.why_not
    notes = [f"rare categories commented out: {len(column.rare)}"] * bool(column.rare)
    notes += [f"treated as missing: {', '.join(map(str, column.missing))}"] * bool(column.missing)
    return column.name, column.kind, "; ".join([*notes, *column.remarks])


@contextmanager
def trial_progress(*, quiet: bool) -> Iterator[Callable[[int, int], None]]:
    """Show a progress bar. Yields a callback that takes the completed and the total number of rounds."""
    columns = (TextColumn("training rounds"), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    with Progress(*columns, console=console, disable=quiet) as progress:
        task = progress.add_task("", total=None)
        yield lambda done, total: progress.update(task, completed=done, total=total)


def print_trial(
    file: Path,
    data: Path,
    rounds: int,
    trial: "Trial",
    *,
    secure: bool | Literal["auto"] = False,
    has_own_loop: bool = False,
) -> None:
    """Print a dry run's metrics, and what a federated run would share."""
    noiseless = [] if trial.without_noise is None else _metric_rows(trial.without_noise)
    print_table(
        f"local-only run of {file} on {data}",
        ["", ""],
        [
            *_metric_rows(trial.held_out, trial.auc_error),
            *_majority_rows(trial.class_rows),
            *((f"without noise: {name}", value) for name, value in noiseless),
            ("trained on", f"{counted(trial.trained_on, 'row')}, {counted(rounds, 'round')}"),
            ("device", trial.device),
            ("time per round", f"{trial.round_s:.2f} s"),
        ],
    )
    if not trial.held_out.rows:
        console.print(NOT_EVALUATED, soft_wrap=True)
    elif not trial.held_out.has_enough_rows:
        console.print(TOO_FEW_REPORTED if has_own_loop else TOO_FEW_ROWS, soft_wrap=True)
    print_table("what a federated run would share", ["shared with", "data"], _shared_rows(trial, secure))
    if trial.outside:
        reasons = "; ".join(f"{name}: {why}" for name, why in trial.outside.items())
        console.print(f"Approving the job with this data would fail: {reasons}", markup=False, soft_wrap=True)


def _majority_rows(class_rows: tuple[int, ...]) -> list[tuple[str, str]]:
    """The accuracy to beat: with a skewed label, a useless model has a high accuracy too."""
    return [("majority-class accuracy", f"{max(class_rows) / sum(class_rows):.1%}")] if class_rows else []


def _metric_rows(evaluation: "Evaluation", auc_error: float | None = None) -> list[tuple[str, str]]:
    held_out = f"{evaluation.rows:,} held-out rows"
    rows = [(f"{name} on {held_out}", format_metric(value)) for name, value in evaluation.metrics.items()]
    if evaluation.rows and evaluation.selected is not None and evaluation.headline is None:
        rows.append((f"{evaluation.selected} on {held_out}", "undefined"))
    has_label = evaluation.accuracy is not None or evaluation.mean_error is not None
    return rows + _label_metric_rows(evaluation, held_out, auc_error) if has_label else rows


def _label_metric_rows(evaluation: "Evaluation", held_out: str, auc_error: float | None) -> list[tuple[str, str]]:
    if evaluation.mean_error is not None:
        r_squared = (
            "undefined (the label is constant)" if evaluation.r_squared is None else f"{evaluation.r_squared:.3f}"
        )
        return [(f"R² on {held_out}", r_squared), ("mean absolute error", f"{evaluation.mean_error:.4g}")]
    auc = "undefined (only one class)" if evaluation.auc is None else f"{evaluation.auc:.3f}"
    auc_error = evaluation.auc_error if auc_error is None else auc_error
    if auc_error is not None:
        auc += f" \N{PLUS-MINUS SIGN} {auc_error:.3f}"
    return [
        (f"AUC on {held_out}", auc),
        ("accuracy", "" if evaluation.accuracy is None else f"{evaluation.accuracy:.1%}"),
    ]


def _shared_rows(trial: "Trial", secure: bool | Literal["auto"]) -> list[tuple[str, str]]:
    statistics = trial.told
    size_bytes = trial.update_values * VALUE_BYTES
    size = counted(size_bytes, "byte") if size_bytes < 1024 else f"{size_bytes / 1024:,.1f} KiB"
    masking = {
        True: "masked by secure aggregation, so that only sums can be read",
        "auto": f"masked by secure aggregation if the job has {AUTO_PARTICIPANTS_MIN} or more participants",
        False: "not masked, because secure aggregation is off",
    }[secure]
    numeric = [("participants", f"approximate statistics of: {', '.join(statistics.numeric)}")]
    update = "update" if trial.without_noise is None else "update with noise"
    return [
        ("all members", f"your row count ({trial.rows:,}) and a salted hash of your data"),
        *(numeric if statistics.numeric else ()),
        *(
            ("participants", f"categories present in {name}: {', '.join(categories)}")
            for name, categories in statistics.categories.items()
            if categories
        ),
        *(
            ("participants", f"names of your other categories in {name}: {', '.join(categories)}")
            for name, categories in statistics.additions.items()
        ),
        (
            "participants, in shards",
            f"one {update} per round: up to {trial.update_values:,} values ({size}){_growth(trial)}, {masking}",
        ),
    ]


def _growth(trial: "Trial") -> str:
    values = trial.values_per_participant
    return f" plus up to {values:,} per participant for open columns" if values else ""


def _policy_rows(recipe: bytes, secure: bool | Literal["auto"], minimum: int | None) -> list[tuple[str, str]]:
    """The egress settings and privacy budgets that the job's terms would violate."""
    if (privacy := JobSpec.lenient(recipe).privacy) is None:
        epsilon = "any epsilon_max blocks the job, which has no [privacy]"
        budget = "a data set with a budget allows only jobs with [privacy]"
    else:
        guarantee = f"{privacy.epsilon:g} (at δ = {privacy.delta:g})"
        epsilon = f"epsilon_max below {guarantee} blocks the job"
        budget = f"a data set with a budget must have room for a job with ε = {guarantee}"
    limits = [epsilon, f"contributors_min above {minimum or 'the minimum per round'} blocks the job"]
    if secure is not True:
        condition = f" if it has fewer than {AUTO_PARTICIPANTS_MIN} participants" if secure else ""
        limits.insert(0, f"require_secure blocks the job{condition}")
    return [("privacy budget", budget), *(("[egress] limits", limit) for limit in limits)]


def _obstacle_rows(recipe: bytes, trial: "Trial") -> list[tuple[str, str]]:
    spec = JobSpec.parse(recipe)
    columns, ranged = _column_names(spec.recipe), list(spec.ranges)
    categorical = [column for column in _categorical(spec.recipe) if not column.open]
    few_rows = (
        "too few rows",
        "a member needs at least 5 rows with the same label; values in fewer than 5 rows are excluded",
    )
    rows = [
        ("[egress] limits", f"values_max below {trial.update_values:,}{_growth(trial)} blocks the job"),
        *[("[egress] limits", "allow_open_columns = false blocks the job")] * bool(trial.values_per_participant),
        ("[egress] limits", f"norm_max below {trial.update_norm:.2g} clips updates like yours"),
    ]
    if isinstance(spec.recipe.label, Survival):
        few_rows = ("too few rows", "a member needs at least 5 rows; input values in fewer than 5 rows are excluded")
    if not columns:
        return rows + [("too few examples", "a member needs at least 5")] * (trial.without_noise is None)
    rows += [few_rows] * (trial.without_noise is None)
    rows.append(("missing column", f"all {len(columns)} columns are required; any but the label may be empty"))
    rows += [("different category names", f"{column.name}: {', '.join(column.categories)}") for column in categorical]
    return rows + [("values out of range", ", ".join(ranged))] * bool(ranged)


def _guarantee(recipe: bytes) -> str | None:
    # Imported lazily: it slows down the start of every command.
    from node.learning.spec.privacy import describe_privacy

    return describe_privacy(JobSpec.parse(recipe).recipe)


def _evaluation_as_json(evaluation: "Evaluation") -> dict[str, Any]:
    return {**asdict(evaluation), "auc_error": evaluation.auc_error}


def _column_names(recipe: Recipe) -> list[str]:
    """The inputs and the label."""
    if recipe.label is None:
        return []
    events = [recipe.label.event] if isinstance(recipe.label, Survival) else []
    return [*(column.name for column in recipe.columns), recipe.label_name, *events]


def _categorical(recipe: Recipe) -> list[Categorical]:
    return [column for column in (*recipe.columns, recipe.label) if isinstance(column, Categorical)]


def trial_as_json(recipe: bytes, rounds: int, trial: "Trial") -> dict[str, Any]:
    """The full result of a dry run, for `--json`."""
    statistics = trial.told
    spec = JobSpec.parse(recipe)
    categorical = _categorical(spec.recipe)
    return {
        "rounds": rounds,
        "rows": trial.rows,
        "trained_on": trial.trained_on,
        "held_out": _evaluation_as_json(trial.held_out) | {"auc_error": trial.auc_error},
        "without_noise": None if trial.without_noise is None else _evaluation_as_json(trial.without_noise),
        "privacy": _guarantee(recipe),
        "precision": [asdict(tensor) for tensor in trial.precision],
        "round_s": trial.round_s,
        "device": trial.device,
        "notes": trial.notes,
        "leaves": {
            "statistics": {name: moments.model_dump() for name, moments in statistics.numeric.items()},
            "categories": statistics.categories,
            "added_categories": statistics.additions,
            "update_values": trial.update_values,
            "values_per_participant": trial.values_per_participant,
            "update_norm": trial.update_norm,
        },
        "others_need": {
            "columns": _column_names(spec.recipe),
            "categories": {column.name: list(column.categories) for column in categorical},
            "open": [column.name for column in categorical if column.open],
            "ranges": spec.ranges,
        },
        "outside": trial.outside,
    }
