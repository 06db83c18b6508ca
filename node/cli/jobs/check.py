"""`lepton job check`: test a job file locally, without a daemon."""

import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer
from rich import filesize
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TimeRemainingColumn

from node.api.jobs import Tried
from node.app.authoring.files.job_forms import form_of
from node.app.text.disclosures import LEARN_HISTOGRAMS
from node.app.text.terminal import text_column
from node.app.text.units import counted
from node.base.limits import GROUP_IDS
from node.base.ml.metrics import REPORTED_CLASS_ROWS_MIN, REPORTED_ROWS_MIN, format_metric
from node.base.ml.selection import resolution_notes
from node.cli.basics import Accept, Json, console, print_json, print_notes, print_table, print_text
from node.cli.common import call_member
from node.cli.jobs.draft_options import EnvironmentOption, Missing, ReadAs, Real, SiteArguments
from node.cli.jobs.naive import print_naive
from node.cli.jobs.verdict import verdict_lines, why_unapprovable
from node.cli.verbose import is_verbose
from node.learning.spec.columns import Categorical, Survival
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import Recipe
from node.ledger.contracts.training import ROUNDS_MAX
from node.ledger.contracts.training.validation import SECURE_MINIMUM

if TYPE_CHECKING:
    # For annotations only: these modules load pyarrow and torch.
    from node.base.ml.metrics import Evaluation
    from node.learning.backends.interface import Boosted
    from node.learning.evaluation.dry_run import Trial

FULL_BITS = 32
FEATURES_SHOWN = 5
TOO_FEW_TO_TEST = (
    f"These metrics are unreliable: they need at least {REPORTED_ROWS_MIN} held-out rows, and "
    f"{REPORTED_CLASS_ROWS_MIN} of each class."
)
POOLED_TOTAL = f"In a secure job with pooled_metrics, {REPORTED_ROWS_MIN} in total are enough."
TOO_FEW_ROWS = f"{TOO_FEW_TO_TEST} In a job, a member with fewer publishes no score."
TOO_FEW_REPORTED = (
    f"In a job, a member with fewer than {REPORTED_ROWS_MIN} validation examples publishes no score. Check that the "
    "program reports its number of examples, such as len(loader.dataset), and not its batches, such as len(loader)."
)
NOT_EVALUATED = "Nothing was evaluated, because there is no validation data. A job's result will be its last model."


def check(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="The job file (TOML or JSON).")],
    data: Annotated[Path, typer.Option(help="The file or folder to train on, or a data set in your vault.")],
    rounds: Annotated[
        int | None, typer.Option(min=1, max=ROUNDS_MAX, help="Number of training rounds. Default: the file's `rounds`.")
    ] = None,
    outputs: Annotated[
        Path | None, typer.Option(help="A new or empty folder in which to keep the files that a program writes.")
    ] = None,
    missing: Missing = None,
    real: Real = None,
    read_as: ReadAs = None,
    environment: EnvironmentOption = "",
    site_arguments: SiteArguments = None,
    accept: Accept = None,
    json: Json = False,
) -> None:
    """Test a job file by training on your data only.

    Reports the score and any warnings. --verbose adds what a federated run would share, and what could keep other
    members from joining. Nothing leaves this machine.

    A quarter of the rows is held out for evaluation, by group if `held_out` or the privacy `unit` names one; with
    `held_out.latest`, the latest fifth is. A Flower app or a script splits the data itself. A private job is trained
    with and without noise.

    Example: lepton job check job.toml --data rows.csv
    """
    with trial_progress(quiet=json) as show:
        tried = call_member(
            context.obj,
            lambda member: member.jobs.try_out(
                file,
                data,
                rounds=rounds,
                outputs=outputs,
                missing=missing or (),
                real=real or (),
                read_as=read_as or (),
                environment=environment,
                site_arguments=site_arguments or (),
                accept=accept or (),
                progress=show,
            ),
        )
    terms, trial = tried.terms, tried.trial
    spec = JobSpec.parse(terms.recipe)
    notes = [*trial.notes, *resolution_notes(spec.selection)]
    rounds = form_of(spec.family).file_rounds(spec.recipe, terms.rounds)
    if json:
        print_notes(notes)
        print_json(trial_as_json(terms.recipe, rounds, trial))
        return
    print_text("\n".join(verdict_lines(file, data, spec, trial, environment)))
    print_notes(notes)
    print_naive(trial.naive)
    # A program's sandbox writes its own trial, so only the recipe says whether the model is trees.
    boosted = trial.boosted if spec.family.sums_histograms else None
    if boosted is None:
        _print_reliability(trial, owns_loop=spec.family.owns_loop)
    else:
        _print_tree_problems(spec, trial, boosted)
    if (guarantee := _guarantee(terms.recipe)) is not None:
        console.print(
            f"Differential privacy: {guarantee}. The noise differs on every run, and it matters less in a federated "
            "run, which averages the members' noise. These metrics are not private.",
            soft_wrap=True,
        )
    if not is_verbose():
        print_text("To see what a federated run would share, and what could keep others from joining, add --verbose.")
    elif boosted is not None:
        _print_trees(file, data, rounds, tried, boosted)
    else:
        _print_metrics(file, data, rounds, trial)
        _print_shared(trial, tried.secure, tried.bits)
        obstacles = [*_policy_rows(terms.recipe, tried.secure, tried.minimum), *_obstacle_rows(terms.recipe, trial)]
        print_table("what could keep other members from joining", ["cause", "details"], obstacles)


def _print_tree_problems(spec: JobSpec, trial: "Trial", boosted: "Boosted") -> None:
    if not any(boosted.importances.values()):
        penalties = [name for name in ("gamma", "reg_alpha") if getattr(spec.trees, name)]
        print_text(f"No tree has a split; try a lower {' or '.join([*penalties, 'min_child_weight'])}.")
    if not trial.held_out.has_enough_rows:
        print_text(TOO_FEW_TO_TEST)


def _print_trees(file: Path, data: Path, rounds_max: int, tried: Tried, boosted: "Boosted") -> None:
    trial, spec = tried.trial, JobSpec.parse(tried.terms.recipe)
    rounds = f"{boosted.rounds} of {rounds_max}" + (", stopped early" if boosted.rounds < rounds_max else "")
    features = [f"{name} {share:.0%}" for name, share in boosted.importances.items() if share][:FEATURES_SHOWN]
    results = [
        *_metric_rows(trial.held_out, trial.auc_error),
        *_majority_rows(trial.class_rows),
        ("trained on", f"{counted(trial.trained_on, 'row')}, in {trial.round_s * boosted.rounds:.1f} s"),
        ("boosting rounds", f"{rounds}; the model keeps {boosted.kept_rounds}"),
        ("top features by gain", ", ".join(features) or "none"),
    ]
    print_table(f"local-only run of {file} on {data}", ["", ""], results)
    masking = {
        True: "masked",
        "auto": f"masked if the job has {SECURE_MINIMUM} or more participants",
        False: f"not masked, because the file has secure = false or fewer than {SECURE_MINIMUM} participants",
    }[tried.secure]
    histograms = f"histograms for each sum: up to {_values(trial)}, {masking}"
    print_table(
        "what a federated run would share",
        ["shared with", "data"],
        [*_shared_rows(trial), ("participants", histograms)],
    )
    console.print(LEARN_HISTOGRAMS, soft_wrap=True)
    limits = [
        "allow_trees = false",
        "k_min without allow_trees = true",
        "any epsilon_max or norm_max",
        "any unit",
        f"values_max below {trial.update_values:,}",
    ]
    limits.append(f"contributors_min above {tried.minimum or 'the number of participants'}")
    if tried.secure is not True:
        limits.append(f"require_secure with fewer than {SECURE_MINIMUM} participants")
    if spec.has_open_columns:
        limits.append("allow_open_columns = false")
    obstacles = [
        ("privacy budget", "a data set with a budget cannot train trees"),
        ("[egress] limits", "; ".join(limits)),
    ]
    print_table("what could keep other members from joining", ["cause", "details"], obstacles + _column_rows(spec))


@contextmanager
def trial_progress(*, quiet: bool) -> Iterator[Callable[[int, int], None]]:
    """Show a progress bar. Yields a callback that takes the completed and the total number of rounds."""
    columns = (text_column("training rounds"), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    with Progress(*columns, console=console, disable=quiet or not console.is_terminal, transient=True) as progress:
        task = progress.add_task("", total=None)
        yield lambda done, total: progress.update(task, completed=done, total=total)


def print_trial(file: Path, data: Path, rounds: int, trial: "Trial") -> None:
    """Print the metrics of a program's dry run, and what a federated run would share."""
    _print_metrics(file, data, rounds, trial)
    print_naive(trial.naive)
    _print_reliability(trial, owns_loop=False)
    _print_shared(trial, False, FULL_BITS)
    if trial.outside:
        print_text(why_unapprovable(trial))


def _print_metrics(file: Path, data: Path, rounds: int, trial: "Trial") -> None:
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


def _print_reliability(trial: "Trial", *, owns_loop: bool) -> None:
    if not trial.held_out.rows:
        console.print(NOT_EVALUATED, soft_wrap=True)
    elif not trial.held_out.has_enough_rows:
        console.print(TOO_FEW_REPORTED if owns_loop else TOO_FEW_ROWS, POOLED_TOTAL, soft_wrap=True)


def _print_shared(trial: "Trial", secure: bool | Literal["auto"], bits: int) -> None:
    rows = [*_shared_rows(trial), _update_row(trial, secure, bits)]
    print_table("what a federated run would share", ["shared with", "data"], rows)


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


def _values(trial: "Trial", bits: int = FULL_BITS) -> str:
    size_bytes = math.ceil(trial.update_values * bits / 8)
    size = filesize.decimal(size_bytes)
    if bits < FULL_BITS:
        # Buffers and small tensors keep their full width.
        size = f"about {size} at {bits} bits each"
    return f"{trial.update_values:,} values ({size})"


def _update_row(trial: "Trial", secure: bool | Literal["auto"], bits: int) -> tuple[str, str]:
    masking = {
        True: "masked by secure aggregation, so that only sums can be read",
        "auto": f"masked by secure aggregation if the job has {SECURE_MINIMUM} or more participants",
        False: "not masked, because secure aggregation is off",
    }[secure]
    update = "update" if trial.without_noise is None else "update with noise"
    return "participants, in shards", f"one {update} per round: up to {_values(trial, bits)}{_growth(trial)}, {masking}"


def _shared_rows(trial: "Trial") -> list[tuple[str, str]]:
    """What is shared before training. Trees allow hundreds of categories per column, so they are only counted."""
    # Imported lazily: it slows down the start of every command.
    from node.learning.spec.privacy import counted_noun

    count = "row count" if trial.privacy_unit is None else f"number of {counted_noun(trial.privacy_unit)}"
    statistics = trial.told
    numeric = [("participants", f"approximate statistics of: {', '.join(statistics.numeric)}")]
    present = [
        f"categories present in {name}: {', '.join(names)}" for name, names in statistics.categories.items() if names
    ]
    if trial.boosted is not None and present:
        counts = ", ".join(f"{len(names):,} in {name}" for name, names in statistics.categories.items() if names)
        present = [f"which of the job's categories you have: {counts}"]
    return [
        ("all members", f"your {count} ({trial.rows:,}) and a salted hash of your data"),
        *(numeric if statistics.numeric else ()),
        *(("participants", line) for line in present),
        *(
            ("participants", f"names of your other categories in {name}: {', '.join(categories)}")
            for name, categories in statistics.additions.items()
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
    unit, units = None if privacy is None else privacy.unit, "any unit blocks the job"
    if unit == GROUP_IDS:
        budget = f"any budget blocks the job, because {GROUP_IDS} is not an id column"
    elif unit is not None:
        budget, units = f"{budget}, and have the unit {unit}", f"a unit other than {unit} blocks the job"
    elif privacy is not None:
        budget += ", and have no unit"
    limits = [epsilon, units, f"contributors_min above {minimum or 'the minimum per round'} blocks the job"]
    if secure is not True:
        condition = f" if it has fewer than {SECURE_MINIMUM} participants" if secure else ""
        limits.insert(0, f"require_secure blocks the job{condition}")
    return [("privacy budget", budget), *(("[egress] limits", limit) for limit in limits)]


def _obstacle_rows(recipe: bytes, trial: "Trial") -> list[tuple[str, str]]:
    spec = JobSpec.parse(recipe)
    few_rows = (
        "too few rows",
        "a member needs at least 5 rows with the same label; values in fewer than 5 rows are excluded",
    )
    rows = [("[egress] limits", f"values_max below {trial.update_values:,}{_growth(trial)} blocks the job")]
    if trial.values_per_participant:
        rows.append(("[egress] limits", "allow_open_columns = false blocks the job"))
    if trial.update_norm:
        rows.append(("[egress] limits", f"norm_max below {trial.update_norm:.2g} clips updates like yours"))
    if isinstance(spec.recipe.label, Survival):
        few_rows = ("too few rows", "a member needs at least 5 rows; input values in fewer than 5 rows are excluded")
    has_columns = bool(_column_names(spec.recipe))
    if trial.without_noise is None:
        rows.append(few_rows if has_columns else ("too few examples", "a member needs at least 5"))
    return rows + _column_rows(spec) if has_columns else rows


def _column_rows(spec: JobSpec) -> list[tuple[str, str]]:
    columns, ranged = _column_names(spec.recipe), list(spec.ranges)
    categorical = [column for column in _categorical(spec.recipe) if not column.open]
    rows = [("missing column", f"all {len(columns)} columns are required; any but the label may be empty")]
    rows += [("different category names", f"{column.name}: {', '.join(column.categories)}") for column in categorical]
    if ranged:
        rows.append(("values out of range", ", ".join(ranged)))
    return rows


def _guarantee(recipe: bytes) -> str | None:
    # Imported lazily: it slows down the start of every command.
    from node.learning.spec.privacy import describe_privacy

    return describe_privacy(JobSpec.parse(recipe).recipe)


def _evaluation_as_json(evaluation: "Evaluation") -> dict[str, Any]:
    return {**evaluation.as_json(), "auc_error": evaluation.auc_error}


def _column_names(recipe: Recipe) -> list[str]:
    """The inputs, the label, the group and the time."""
    if recipe.label is None:
        return []
    events = [recipe.label.event] if isinstance(recipe.label, Survival) else []
    return list(dict.fromkeys([*recipe.sources, *events, *recipe.series_columns]))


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
        "naive": None if trial.naive is None else asdict(trial.naive),
        "privacy": _guarantee(recipe),
        "precision": [asdict(tensor) for tensor in trial.precision],
        "round_s": trial.round_s,
        "device": trial.device,
        "boosting": None if trial.boosted is None else asdict(trial.boosted),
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
