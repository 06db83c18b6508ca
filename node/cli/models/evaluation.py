"""`lepton model evaluate` and `lepton model finetune`."""

from dataclasses import asdict
from pathlib import Path
from typing import Annotated

import typer
from rich.text import Text

from node.app.text.scores import TOO_FEW_ROWS, metric_names, metric_table, metric_title, report_verdict, with_error
from node.app.text.terminal import plain_console
from node.app.text.units import counted
from node.base.ml.metrics import C_INDEX
from node.cli.basics import Accept, Json, print_json, print_note, print_table, print_text, sanitize
from node.cli.common import call_member
from node.cli.jobs.draft_options import EnvironmentOption, Missing, ReadAs, Real
from node.cli.jobs.naive import print_naive
from node.cli.models.options import AcceptedRanges, ModelFile, VersionArgument, model_command, model_source
from node.learning.evaluation.reports import MODEL_TITLES, ModelComparison
from node.ledger.contracts.training import ROUNDS_MAX

FINE_TUNED_CAVEAT = (
    "It is not the model that the network agreed on. It is not differentially private, and can reveal the rows that "
    "it was fine-tuned on."
)

Since = Annotated[
    str | None,
    typer.Option(
        metavar="TIME",
        help="Score only the rows of --data from this date, time or counter value on. Earlier rows serve as history.",
    ),
]
Plot = Annotated[
    Path | None,
    typer.Option(help="Plot predicted and actual values over time to this .svg file. It shows single rows."),
]


def evaluate(
    context: typer.Context,
    version: VersionArgument = "",
    data: Annotated[
        Path | None,
        typer.Option(
            help="A labelled CSV, Excel, Parquet, JSON Lines, SPSS, Stata or SAS file, a data set in your vault, or "
            "what a program's `load_data` reads. Default: your validation rows in the job."
        ),
    ] = None,
    model: ModelFile = None,
    json: Json = False,
    accept: Accept = None,
    accept_range: AcceptedRanges = None,
    read_as: ReadAs = None,
    missing: Missing = None,
    real: Real = None,
    environment: EnvironmentOption = "",
    since: Since = None,
    plot: Plot = None,
    interval: Annotated[
        float | None,
        typer.Option(metavar="LEVEL", help="For a forecast of a number: the intervals to test and plot. Default: 0.9."),
    ] = None,
) -> None:
    """Score a model on labelled rows, with standard errors. Nothing is sent to other members.

    Forecasts and regressions are compared with naive baselines. With --json, a classifier's result also has its
    ROC and calibration curves.

    Example: lepton model evaluate 3f9a --data test.csv

    Example: lepton model evaluate --model model.safetensors --data test.csv --json
    """
    source = model_source(model, version)
    report = call_member(
        context.obj,
        lambda member: member.models.evaluate(
            source,
            data,
            accept=accept or (),
            accept_range=accept_range or (),
            read_as=read_as or (),
            missing=missing or (),
            real=real or (),
            environment=environment,
            since=since,
            plot=plot,
            interval=interval,
        ),
    )
    if not json:
        print_text(report_verdict(report, "row" if data else "validation row"))
    # Only a model that Lepton has scored by its predictions has these. A script's model cannot predict.
    if not json and (report.roc or report.naive or report.metric == C_INDEX):
        print_text(f"If you are satisfied, use it with: {model_command('predict', model, version)} --data FILE")
    for note in report.notes:
        print_note(note)
    if json:
        print_json(asdict(report))
        return
    print_table(*metric_table(report))
    print_naive(report.naive)
    if (coverage := report.coverage) is not None:
        print_text(
            f"{100 * coverage.level:g}% intervals from the earlier half of these rows covered {coverage.covered:.0%} "
            f"of the {counted(coverage.rows, 'later row')}. Intervals assume errors like the recent ones."
        )
    if plot is not None:
        print_text(f"Wrote the plot to {plot}")


def finetune(
    context: typer.Context,
    version: VersionArgument,
    out: Annotated[
        Path | None,
        typer.Option("--out", "-o", help="The .safetensors file to write. Default: JOB-finetuned.safetensors."),
    ] = None,
    rounds: Annotated[
        int | None,
        typer.Option(
            min=1, max=ROUNDS_MAX, help="The most rounds to train each model. Default: twice the job's, at least 20."
        ),
    ] = None,
    learning_rate: Annotated[
        float | None, typer.Option(help="The learning rate for fine-tuning. Default: tuned on your training rows.")
    ] = None,
    missing: Missing = None,
    real: Real = None,
    accept: Accept = None,
    json: Json = False,
) -> None:
    """Adapt a job's model to your own rows, and compare local-only, federated and fine-tuned models.

    Trains on the rows that you approved for the job, and compares on the validation rows that the job held out.
    Nothing is sent to other members. The fine-tuned model is not differentially private.

    Example: lepton model finetune 3f9a --out ours.safetensors
    """
    path = out or Path(f"{version[:16].partition('/')[0]}-finetuned.safetensors")
    status = plain_console(stderr=True).status("")

    def show(line: str) -> None:
        # Start only now, so that the spinner does not overwrite a prompt for the vault's passphrase.
        status.start()
        status.update(Text(sanitize(line, keep_newlines=False)))

    try:
        comparison = call_member(
            context.obj,
            lambda member: member.models.finetune(
                version,
                path,
                rounds=rounds,
                learning_rate=learning_rate,
                progress=show,
                missing=missing or (),
                real=real or (),
                accept=accept or (),
            ),
        )
    finally:
        status.stop()
    for note in comparison.notes:
        print_note(note)
    if json:
        print_note(f"saved the fine-tuned model to {path}. {FINE_TUNED_CAVEAT}")
        print_json({**asdict(comparison), "path": str(path)})
        return
    _print_comparison(comparison)
    print_text(f"Saved the fine-tuned model to {path}. {FINE_TUNED_CAVEAT}")


def _print_comparison(comparison: ModelComparison) -> None:
    reports, federated = comparison.reports, comparison.federated
    rows = [
        (metric_title(name), *(with_error(report.metrics.get(name)) for report in reports.values()))
        for name in metric_names(federated)
    ]
    schedules = {"local_only": comparison.local_only_schedule, "fine_tuned": comparison.fine_tuned_schedule}
    shown = [schedules.get(name) for name in reports]
    rows.append(("local rounds", *(str(schedule.rounds) if schedule else "" for schedule in shown)))
    rows.append(("learning rate", *(f"{one.learning_rate:.3g}" if one and one.rounds else "" for one in shown)))
    title = f"Your {counted(federated.rows, 'validation row')} (± standard error)"
    print_table(title, ["", *(MODEL_TITLES[name] for name in reports)], rows)
    if all(difference.verdict == "too_few_rows" for difference in comparison.differences):
        print_text(f"There are too few validation rows to tell which model is better. {TOO_FEW_ROWS}")
        return
    for difference in comparison.differences:
        size = with_error(difference.estimate)
        print_text(f"{difference.sentence} Difference in {metric_title(federated.metric)}: {size}.")
