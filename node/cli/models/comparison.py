"""`lepton model compare`."""

from dataclasses import asdict
from pathlib import Path
from typing import Annotated

import typer

from node.app.text.scores import TOO_FEW_ROWS, metric_names, metric_title, with_error
from node.app.text.units import counted
from node.cli.basics import Accept, Json, print_json, print_note, print_table, print_text
from node.cli.common import call_member
from node.cli.jobs.draft_options import EnvironmentOption, Missing, ReadAs, Real
from node.learning.evaluation.reports import TrainingOverlap, VersionComparison

_MODEL_HELP = "a job id or prefix, with an optional /ROUND, or a .safetensors file."


def compare(
    context: typer.Context,
    first: Annotated[str, typer.Argument(help=f"The older model: {_MODEL_HELP}")],
    second: Annotated[str, typer.Argument(help=f"The newer model: {_MODEL_HELP}")],
    data: Annotated[
        Path | None,
        typer.Option(
            help="Labelled data, as for `lepton model evaluate`. Default: your validation rows in the second's job."
        ),
    ] = None,
    json: Json = False,
    accept: Accept = None,
    read_as: ReadAs = None,
    missing: Missing = None,
    real: Real = None,
    environment: EnvironmentOption = "",
) -> None:
    """Score two models on the same rows, and say whether you have trained on those. Nothing is sent to other members.

    A script selects its own examples, so the second model's script and arguments score both models. The same holds for
    a program that defines `load_data`. The code runs in the sandbox.

    Example: lepton model compare 3f9a 77c2

    Example: lepton model compare 3f9a/2 3f9a/7 --data test.csv
    """
    comparison = call_member(
        context.obj,
        lambda member: member.models.compare(
            first,
            second,
            data,
            accept=accept or (),
            read_as=read_as or (),
            missing=missing or (),
            real=real or (),
            environment=environment,
        ),
    )
    for note in comparison.notes:
        print_note(note)
    if json:
        print_json(asdict(comparison))
        return
    reports = comparison.first, comparison.second
    rows = [
        (metric_title(name), *(with_error(report.metrics.get(name)) for report in reports))
        for name in metric_names(comparison.second)
    ]
    noun = "row" if data else "validation row"
    print_text(f"Both models were scored on the same {counted(comparison.second.rows, noun)}.")
    print_table("", ["metric", first, second], rows)
    print_text(_verdict(comparison, first, second))
    if comparison.training_rows == "none":
        print_text("You have trained neither model on these rows.")
    for overlap in comparison.overlaps:
        if overlap.includes != "none":
            print_text(_overlap_text(overlap, (first, second)))
    if comparison.training_rows != "none":
        print_text("A model scores too well on its training rows. For a fair comparison, use --data with unseen rows.")


def _verdict(comparison: VersionComparison, first: str, second: str) -> str:
    report = comparison.second
    metric = metric_title(report.metric)
    if comparison.difference is None:
        return f"The models cannot be ranked: {metric} is undefined for at least one of them on these rows."
    direction = "higher" if report.maximize else "lower"
    difference = with_error(comparison.difference)
    size = f"Difference in {metric}, {second} minus {first}: {difference} ({direction} is better)."
    sentences = {
        "better": f"{second} is better.",
        "worse": f"{second} is worse.",
        "inconclusive": "The models do not differ significantly.",
        "too_few_rows": f"There are too few rows to tell which is better. {TOO_FEW_ROWS}",
        "untested": "It has no standard error, because the model's code reports only totals.",
    }
    return f"{size} {sentences[comparison.verdict]}"


def _overlap_text(overlap: TrainingOverlap, names: tuple[str, str]) -> str:
    source = overlap.source if overlap.source in names else f"job {overlap.source[:8]}"
    if overlap.includes == "unknown":
        return f"These rows may include training rows of {source}: {overlap.reason}."
    if overlap.rows is None:
        return f"These rows include your training rows in {source}."
    return f"These rows include {counted(overlap.rows, 'row')} that you trained on in {source}."
