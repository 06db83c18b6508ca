"""Console output of `lepton spawn`: progress while it runs, and the result tables."""

import math
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import mean
from types import TracebackType
from typing import Self

from rich import box
from rich.console import Console
from rich.progress import BarColumn, Progress, TimeElapsedColumn
from rich.table import Column, Table

from node.app.practice.comparison import Comparison
from node.app.text.terminal import text_column
from node.base.ml.metrics import Evaluation, format_metric
from node.base.ml.selection import Selection
from node.edge.rpc.shapes import JobSummary, Status

ROUND_LINES_MAX = 4
"""The number of training rounds to report when the output is not a terminal."""
OTHER_METRICS_MAX = 3
"""How many of a program's other metrics get a column."""


class Screen:
    """Shows a progress bar within its `with` block on a terminal, and prints a few lines otherwise."""

    def __init__(self, console: Console, *, is_verbose: bool = False) -> None:
        self._console = console
        self._is_verbose = is_verbose
        self._progress = Progress(
            text_column("{task.description}", Column(width=22, no_wrap=True)),
            BarColumn(bar_width=20),
            TimeElapsedColumn(),
            text_column("{task.fields[detail]}", Column(max_width=27, no_wrap=True)),
            console=console,
            refresh_per_second=4,
            transient=True,
        )
        self._task = self._progress.add_task("Starting", total=None, detail="")
        self._next_reported_round = 1

    def __enter__(self) -> Self:
        if self._console.is_interactive:
            self._progress.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._console.is_interactive:
            self._progress.stop()

    def say(self, text: str) -> None:
        """Print a line without inserting line breaks, so that links and paths can be copied."""
        print_line(self._console, text)

    def detail(self, text: str) -> None:
        """Print a line only if the output is verbose."""
        if self._is_verbose:
            self.say(text)

    def notes(self, heading: str, notes: Sequence[tuple[str, str]], *, is_detail: bool) -> None:
        """Print pairs of a subject and a text under a heading, word-wrapped with a hanging indent."""
        if not notes or (is_detail and not self._is_verbose):
            return
        self.say(heading)
        for subject, text in notes:
            grid = Table.grid(Column(no_wrap=True), Column(overflow="fold"), padding=(0, 1))
            grid.add_row(f"  {subject}:", text)
            self._console.print(grid, style="dim")

    def step(self, description: str, completed: int = 0, total: int | None = None, detail: str = "") -> None:
        """Update the progress bar. It pulses until a step has a `total`."""
        self._progress.update(self._task, description=description, completed=completed, total=total, detail=detail)

    def show(self, orgs: Sequence[str], statuses: Mapping[str, Status], job: JobSummary | None, rounds: int) -> None:
        """Show the job's progress. `statuses` has the members that are running, and `job` is None if none is."""
        current, noun = 0 if job is None else job["training_round"], "Training round"
        losses = [status["loss"] for status in statuses.values() if status["loss"] is not None]
        if job is not None and (boosting := job.get("boosting")) is not None:
            current, noun = boosting["rounds"] or 0, "Boosting round"
            losses = [] if boosting["training_loss"] is None else [boosting["training_loss"]]
        details = [f"loss {mean(losses):.3f}"] if losses else []
        if len(statuses) < len(orgs):
            details.append(f"{len(orgs) - len(statuses)} offline")
        if current == 0:
            self.step("Waiting for members" if job is None else "Preprocessing", detail=", ".join(details))
            return
        self.step(f"{noun} {current}/{rounds}", current - 1, rounds, ", ".join(details))
        if not self._console.is_interactive and current >= self._next_reported_round:
            self.say(", ".join([f"{noun} {current} of {rounds}", *details]))
            self._next_reported_round = current + math.ceil(rounds / ROUND_LINES_MAX)


def print_line(console: Console, text: str = "") -> None:
    """Print `text` literally, without markup or line breaks."""
    console.print(text, markup=False, highlight=False, soft_wrap=True)


def counted(count: int, noun: str) -> str:
    """`count` followed by the singular or the plural of `noun`."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def short_path(path: Path) -> Path:
    """`path` relative to the working directory, if it is inside it."""
    return path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path


def show_comparison(console: Console, comparison: Comparison, selection: Selection) -> None:
    """Print the test metrics per member, then those of all models on the combined test set."""
    default = "AUC" if comparison.pooled.mean_error is None else "R²"
    metric = default if comparison.pooled.selected is None else selection.title
    better = "higher" if selection.maximize else "lower"
    print_line(console, f"\n{metric} on each member's own test set ({better} is better)")
    console.print(_member_table(comparison))
    print_line(console, f"\n{metric} on the combined test set ({counted(comparison.together.rows, 'row')})")
    console.print(_model_table(comparison, metric))


def _member_table(comparison: Comparison) -> Table:
    is_binary = comparison.together.negatives is not None
    counts = ("Test rows", "Positives") if is_binary else ("Test rows",)
    table = _table(("Member",), (*counts, "Local-only", "Federated"))
    for member in comparison.members:
        positives = [str(member.together.positives)] if is_binary else []
        rows = str(member.together.rows)
        table.add_row(member.org, rows, *positives, _metric(member.alone), _metric(member.together))
    return table


def _model_table(comparison: Comparison, metric: str) -> Table:
    federated = comparison.together
    others = [name for name in federated.metrics if name != federated.selected][:OTHER_METRICS_MAX]

    def cells(evaluation: Evaluation | None) -> list[str]:
        values = {} if evaluation is None else evaluation.metrics
        return [_metric_with_error(evaluation), *(format_metric(values[n]) if n in values else "-" for n in others)]

    has_error = federated.auc_error is not None and federated.selected is None
    table = _table(("Model", "Trained on"), (f"{metric} ± std. error" if has_error else metric, *others))
    for member in comparison.members:
        table.add_row("Local-only", member.org, *cells(member.alone_everywhere))
    table.add_section()
    table.add_row("Federated", "all members, data stays local", *cells(federated), style="bold")
    table.add_row("Centralized", "all data copied to one place", *cells(comparison.pooled))
    return table


def _table(labels: Sequence[str], numbers: Sequence[str]) -> Table:
    return Table(*labels, *(Column(header, justify="right", no_wrap=True) for header in numbers), box=box.SQUARE)


def _metric(evaluation: Evaluation | None) -> str:
    return "-" if evaluation is None or evaluation.headline is None else format_metric(evaluation.headline)


def _metric_with_error(evaluation: Evaluation | None) -> str:
    """The main metric with its standard error, if it has one: differences on small test sets are often noise."""
    if evaluation is None or evaluation.auc_error is None or evaluation.selected is not None:
        return _metric(evaluation)
    return f"{evaluation.auc:.3f} ± {evaluation.auc_error:.3f}"
