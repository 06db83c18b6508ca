"""`lepton job new`: draft a job file, without a daemon."""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, TypedDict

import typer

from node.api import Member
from node.app.authoring.drafts.program import require_replaceable
from node.app.text.member_lists import some_of
from node.app.text.units import counted
from node.base.findings.acceptance import accepting
from node.cli.basics import Accept, CommandError, MemberFolder, console, print_notes, print_table, print_text, write_out
from node.cli.common import call_member
from node.cli.jobs.draft_options import (
    AcceptHeader,
    EnvironmentOption,
    ExtraFiles,
    Missing,
    ModelName,
    NodeConfig,
    ReadAs,
    Real,
    RunConfig,
    ScriptArguments,
    reject_arguments,
    reject_options,
)
from node.cli.jobs.steps import check_step
from node.cli.progress import byte_bar
from node.learning.spec.families import DRAFTABLE
from node.ledger.contracts.training import PARTICIPANTS_MAX

if TYPE_CHECKING:
    # For annotations only: loads pyarrow.
    from node.app.authoring.drafts.columns import Input

CLASSES_SHOWN = 10


@dataclass(frozen=True, slots=True)
class _Target:
    """The options that every kind of draft has."""

    out: Path
    name: str
    purpose: str
    force: bool
    accept: Sequence[str]


@dataclass(frozen=True, slots=True)
class _Source:
    """A table and how to read it, or else a schema."""

    path: Path | None
    schema: str
    read_as: Sequence[str]
    missing: Sequence[str]
    real: Sequence[str]
    accept_header: bool


class _Series(TypedDict):
    """The options for a log of machines, persons or periods."""

    group: str | None
    time: str | None
    horizon: str | None
    known: Sequence[str]
    naive: str | None
    smallest_unit: float | None


def new(
    context: typer.Context,
    label: Annotated[
        str | None, typer.Option(help="The column to predict: binary (0 and 1), categorical or numeric.")
    ] = None,
    table: Annotated[
        str | None,
        typer.Argument(help="A CSV, Excel, Parquet, JSON Lines, SPSS, Stata or SAS file, or a data set in your vault."),
    ] = None,
    arguments: ScriptArguments = None,
    event: Annotated[
        str | None,
        typer.Option(help="Draft a Cox survival model: this column is 1 (event) or 0 (censored); --label is the time."),
    ] = None,
    model: Annotated[
        ModelName | None,
        typer.Option(help="The kind of model to draft. Default: a linear model or an MLP, by the table's size."),
    ] = None,
    group: Annotated[
        str | None,
        typer.Option(metavar="COLUMN", help="Each row's machine, sensor or person. Whole groups are held out."),
    ] = None,
    time: Annotated[
        str | None,
        typer.Option(metavar="COLUMN", help="The dates or counter that order the rows. Adds history features."),
    ] = None,
    horizon: Annotated[
        str | None,
        typer.Option(metavar="SPAN", help="Forecast this far ahead, such as 24h, 7d or 3mo, or 10 for a counter."),
    ] = None,
    known: Annotated[
        list[str] | None,
        typer.Option(metavar="COLUMN", help="With --horizon: a column that is known in advance. Repeatable."),
    ] = None,
    naive: Annotated[
        str | None,
        typer.Option(
            metavar="RULE",
            help="With --horizon: the rule that the model corrects: last, seasonal=SPAN or mean=SPAN. Default: the "
            "best on your rows, or none with --epsilon.",
        ),
    ] = None,
    smallest_unit: Annotated[
        float | None,
        typer.Option(help="With --horizon: the label's smallest change, such as 1. Needed with --epsilon and --naive."),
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
    accept_header: AcceptHeader = False,
    accept: Accept = None,
    missing: Missing = None,
    real: Real = None,
    script: Annotated[Path | None, typer.Option(help="Draft from this training script instead. Needs --data.")] = None,
    flower: Annotated[Path | None, typer.Option(help="Draft from the Flower app in this folder instead.")] = None,
    members: Annotated[
        int | None,
        typer.Option(min=1, max=PARTICIPANTS_MAX, help="With --flower: the number of participants, for FedTrimmedAvg."),
    ] = None,
    data: Annotated[Path | None, typer.Option(help="Your data, instead of the argument.")] = None,
    file: ExtraFiles = None,
    environment: EnvironmentOption = "",
    run_config: RunConfig = None,
    node_config: NodeConfig = None,
    force: Annotated[
        bool, typer.Option("--force", help="Replace an earlier draft, including your edits to its job file.")
    ] = False,
) -> None:
    """Draft a job file from a table, a schema, a training script or a Flower app.

    Nothing is published. Review and edit the draft before you propose it.

    Example: lepton job new rows.csv --label disease --out job.toml

    Example: lepton job new rows.csv --label late --model trees

    Example: lepton job new rows.csv --label disease --epsilon 4 --out private.toml

    Example: lepton job new rows.csv --label days --event died

    Example: lepton job new log.csv --label count --group sensor --time timestamp --horizon 24h

    Example: lepton job new --schema cleveland/heart --label disease

    Example: lepton job new --script train.py --data ./images -- --lr 0.01

    Example: lepton job new --flower ./my-app --out job.toml
    """
    target = _Target(out, name or "", purpose or "", force, accept or ())
    series = _Series(
        group=group, time=time, horizon=horizon, known=known or (), naive=naive, smallest_unit=smallest_unit
    )
    if script is not None or flower is not None:
        reject_options("a table", missing=missing, real=real, accept_header=accept_header, **series)
    if script is not None:
        reject_options("a table", label=label, event=event, model=model, schema=schema, read_as=read_as)
        reject_options("--flower", members=members, run_config=run_config, node_config=node_config)
        if flower is not None:
            raise CommandError("specify either --script or --flower")
        words = [] if table is None else [table, *(arguments or ())]
        with accepting(target.accept):
            _from_script(context.obj, target, script, data, words, file or (), environment, epsilon)
        return
    reject_options("--script", environment=environment)
    reject_arguments(arguments)
    if table is not None and data is not None:
        raise CommandError("name your data either as the argument or with --data")
    path = data if table is None else Path(table)
    if flower is not None:
        if epsilon is not None:
            raise CommandError("a Flower app has its own training loop, so it cannot be private; remove --epsilon")
        reject_options("a table", model=model)
        if label or event or schema or read_as:
            raise CommandError("a Flower app reads its own data; remove --label, --event, --schema and --read-as")
        with accepting(target.accept):
            _from_flower(context.obj, target, flower, path, members, file or (), run_config or (), node_config or ())
        return
    reject_options("--script or --flower", file=file)
    reject_options("--flower", members=members, run_config=run_config, node_config=node_config)
    if label is None:
        raise typer.BadParameter("name the column to predict", param_hint="'--label'")
    if (path is None) == (schema is None):
        raise CommandError("specify either a data file or --schema OWNER/NAME to draft the job from")
    source = _Source(path, schema or "", read_as or (), missing or (), real or (), accept_header)
    _from_table(context.obj, target, source, label, event, model, epsilon, series)


def _from_table(
    folder: MemberFolder,
    target: _Target,
    source: _Source,
    label: str,
    event: str | None,
    model: ModelName | None,
    epsilon: float | None,
    series: _Series,
) -> None:
    # Imported lazily: loads pyarrow.
    from node.app.authoring.drafts.job import require_options

    if model is not None:
        require_options(DRAFTABLE[model], event=event, epsilon=epsilon)
    out = target.out
    require_replaceable(out, force=target.force)
    with byte_bar("reading", quiet=not console.is_terminal) as bar:
        draft = call_member(
            folder,
            lambda member: member.jobs.draft(
                source.path,
                label=label,
                event=event,
                model=model,
                schema=source.schema,
                read_as=source.read_as,
                missing=source.missing,
                real=source.real,
                accept_header=source.accept_header,
                accept=target.accept,
                progress=bar,
                **series,
            ),
        )
    write_out(out, draft.text(out, name=target.name, purpose=target.purpose, epsilon=epsilon), private=True)
    plan = draft.job.plan(is_private=epsilon is not None)
    notes = draft.job.findings(is_private=epsilon is not None)
    try:
        # Validate after writing, so that a draft that exceeds a limit is there to be edited.
        Member(folder.dir, say=notes.append).jobs.read(out)
        is_data_set = source.path is not None and not Path(source.path).exists()
        _print_next_step(out, source.path or "FILE", draft.job.options, is_data_set=is_data_set)
        print_text(_columns_summary(draft.job.label, plan.inputs))
    finally:
        print_notes(notes)
        rows = [_label_row(draft.job.label), *map(_draft_row, plan.inputs)]
        print_table(f"columns in {out}", ["column", "kind", "notes"], rows)


def _columns_summary(label: "Input", inputs: Sequence["Input"]) -> str:
    # Imported lazily: loads pyarrow.
    from node.app.authoring.drafts.leakage import may_leak

    taken = [column for column in inputs if column.is_taken]
    summary = f"The job predicts {label.name} from {counted(len(taken), 'column')}"
    if excluded := len(inputs) - len(taken):
        summary += f", and excludes {excluded:,}"
    advice = "Delete any input that you won't know when you predict"
    if suspects := [column.name for column in taken if may_leak(column)]:
        advice += f", and check {some_of(suspects)}"
    return f"{summary}. {advice}."


def _label_row(label: "Input") -> tuple[str, str, str]:
    name, _, notes = _draft_row(label)
    classes = [
        f"{one} ({counted(label.category_rows[one], 'row')})" if one in label.category_rows else one
        for one in label.categories[:CLASSES_SHOWN]
    ]
    if more := len(label.categories) - len(classes):
        classes.append(f"and {more:,} more")
    listed = f"classes: {', '.join(classes)}" if classes else ""
    return name, "label", "; ".join(filter(None, [listed, notes]))


def _draft_row(column: "Input") -> tuple[str, str, str]:
    if not column.is_taken:
        return column.name, "excluded", column.why_not
    notes = [f"rare categories commented out: {len(column.rare)}"] if column.rare else []
    if column.missing:
        notes.append(f"treated as missing: {', '.join(map(str, column.missing))}")
    return column.name, column.kind, "; ".join([*notes, *column.comments])


def _from_script(
    folder: MemberFolder,
    target: _Target,
    script: Path,
    data: Path | None,
    words: list[str],
    files: Sequence[Path],
    environment: str,
    epsilon: float | None,
) -> None:
    if data is None:
        raise CommandError("the draft runs the script up to its loop, so give it your data with --data PATH")
    # Imported lazily: loads torch.
    from node.app.authoring.drafts.script import draft_script
    from node.app.consent.lifecycle.environments import command_environment

    out = target.out
    draft = draft_script(
        script,
        out,
        data,
        words,
        files=files,
        force=target.force,
        name=target.name,
        purpose=target.purpose,
        environment=command_environment(folder.dir, environment),
        epsilon=epsilon,
    )
    summary = [("rounds", str(draft.rounds)), ("arguments", shlex.join(draft.arguments) or "none")]
    summary += [("program", str(draft.program)), ("files for participants", ", ".join(draft.files))]
    if draft.classes:
        summary.append(("classes, for participants", draft.classes))
    _print_next_step(out, data, environment=environment)
    print_notes(draft.notes)
    print_table(f"training script in {out}", ["", ""], summary)


def _from_flower(
    folder: MemberFolder,
    target: _Target,
    app: Path,
    data: Path | None,
    members: int | None,
    files: Sequence[Path],
    run_config: Sequence[str],
    node_config: Sequence[str],
) -> None:
    # Imported lazily: loads torch.
    from node.app.authoring.drafts.flower import draft_flower

    out = target.out
    draft = draft_flower(
        app,
        out,
        data=data,
        members=members,
        name=target.name,
        purpose=target.purpose,
        files=files,
        run_config=run_config,
        node_config=node_config,
        force=target.force,
    )
    _print_next_step(out, data or "PATH")
    summary = [("strategy", draft.strategy), ("rounds", str(draft.rounds)), ("program", str(draft.program))]
    print_table(f"Flower app in {out}", ["", ""], [*summary, ("files for participants", ", ".join(draft.files))])
    print_table("differences from Flower", [""], [(difference,) for difference in draft.differences])


def _print_next_step(
    out: Path, data: Path | str, options: str = "", *, is_data_set: bool = False, environment: str = ""
) -> None:
    advice = f"Wrote {out}. {check_step(out, data, environment)}"
    if options:
        approve = shlex.join(["lepton", "job", "approve", "JOB", "--dataset" if is_data_set else "--data", str(data)])
        advice += f" {options}\nThese options are not part of the job, so approve it with: {approve} {options}"
    print_text(advice)
