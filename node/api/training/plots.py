"""Writes the plot of `Models.evaluate`."""

from pathlib import Path

from node.api.errors import InvalidArgument
from node.base.atomic_files import PRIVATE, atomic_write
from node.learning.evaluation.reports import ModelReport
from node.learning.spec.columns import Survival
from node.learning.spec.recipe import Recipe


def check_plot(recipe: Recipe, out: Path) -> None:
    """Raise `InvalidArgument` unless the model's predictions can be plotted to this file."""
    if out.suffix.lower() != ".svg":
        raise InvalidArgument(f"--plot must be a .svg file, got {out}")
    if recipe.time is None:
        raise InvalidArgument("--plot needs a model whose recipe names a `time` column; draft its job with --time")
    if isinstance(recipe.label, Survival) or len(recipe.classes) > 2:
        raise InvalidArgument("--plot needs a label that is a number or has two classes; remove the option")


def write_plot(recipe: Recipe, report: ModelReport, out: Path) -> None:
    """Write a file that only its owner can read."""
    # Imported lazily: loads the reports of studies.
    from node.app.documents.forecast_plot import forecast_svg

    label = f"{recipe.label_name} is {recipe.classes[1]}" if recipe.classes else recipe.label_name
    level = None if report.coverage is None else report.coverage.level
    with atomic_write(out, mode=PRIVATE) as file:
        file.write(forecast_svg(label, report.traces, level).encode())
