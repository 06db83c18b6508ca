"""The actual and predicted values that `lepton model evaluate --plot` shows."""

from collections.abc import Callable

import numpy as np

from node.base.ml.ports import LearnerError
from node.learning.backends import backend_for
from node.learning.backends.interface import Model
from node.learning.data.arrays import Indices
from node.learning.data.history.features import at_step
from node.learning.data.rows import Rows, untransformed
from node.learning.evaluation.reports import GROUP_CHARACTERS_MAX, TRACE_POINTS_MAX, TRACES_MAX, Trace
from node.learning.evaluation.series.intervals import Calibration
from node.learning.evaluation.series.periods import times_of
from node.learning.spec.columns import Numeric


def traces_of(
    model: Model, log: Rows, scored: Indices, calibration: Calibration | None, note: Callable[[str], None]
) -> tuple[Trace, ...]:
    """The latest `scored` rows of the file's first groups, a whole horizon ahead. Raises `LearnerError`."""
    recipe = model[0].recipe
    rows = (log if recipe.last_step is None else at_step(recipe, log, recipe.last_step)).part(scored)
    timeline = times_of(rows)
    in_order = np.argsort(timeline.times, kind="stable")
    in_order = in_order[timeline.is_placed[in_order]]
    if not len(in_order):
        raise LearnerError("There is nothing to plot: no row has both a group and a time. Fill in these columns.")
    groups = timeline.groups[in_order]
    parts = [in_order[groups == group][-TRACE_POINTS_MAX:] for group in np.unique(groups)[:TRACES_MAX]]
    if sum(map(len, parts)) < len(in_order):
        note(f"the plot shows at most {TRACES_MAX} groups, and the latest {TRACE_POINTS_MAX} rows of each")
    return tuple(_trace(model, rows.part(part), calibration) for part in parts)


def _trace(model: Model, rows: Rows, calibration: Calibration | None) -> Trace:
    recipe = model[0].recipe
    timeline = times_of(rows)
    outputs = backend_for(recipe).outputs(model, rows)
    actual = untransformed(recipe.label, outputs.labels) if isinstance(recipe.label, Numeric) else outputs.labels
    predicted = outputs.predictions[:, 1] if recipe.classes else outputs.predictions
    if not np.isfinite(predicted).all():
        raise LearnerError("Cannot plot predictions that are not finite. Check the data for extreme values.")
    times = timeline.times if timeline.local is None else timeline.local
    title = "" if recipe.group is None else f"{recipe.group} {timeline.ids[timeline.groups[0]].as_py()}"
    points = zip(times.tolist(), actual.tolist(), predicted.tolist(), strict=True)
    band: tuple[tuple[float, float], ...] = ()
    if calibration is not None:
        bounds = calibration.bounds(recipe, rows, predicted)
        lower, upper = (np.where(np.isnan(bound), predicted, bound).tolist() for bound in bounds)
        band = tuple(zip(lower, upper, strict=True))
    return Trace(title[:GROUP_CHARACTERS_MAX], timeline.is_dates, tuple(points), band)
