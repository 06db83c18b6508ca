"""Measures the updates of a dry run, for every backend. This module must not import torch."""

import math
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final, cast

import numpy as np

from node.base.buffers.disk_copy import DiskCopy
from node.base.ml.precision import TensorPrecision, precision_notes, precision_report, range_warnings
from node.base.ml.vectors import Vector, vector_in
from node.learning.backends.interface import DryRun, LocalJob
from node.learning.spec.first_range import first_exponent
from node.learning.spec.modelfile import fine_spans
from node.learning.spec.models import Program
from node.learning.spec.preprocessing import Preprocessing, pooled_layers, write_preprocessing
from node.learning.spec.private_rate import with_private_rate
from node.learning.spec.statistics import Scaling
from node.learning.spec.trained_statistics import TrainedStatistics, trained_statistics
from node.learning.training.initial_model import prepare_from

_BLOCK_VALUES: Final = 1 << 18


def trial_model(job: LocalJob, scaling: Scaling, published_rows: int) -> tuple[Preprocessing, bytes]:
    """The model that a dry run starts from. Raises `LearnerError`."""
    preprocessing, initial = _initial_model(job, scaling)
    return with_private_rate(preprocessing, [published_rows]), initial


def measure_rounds(
    job: LocalJob,
    preprocessing: Preprocessing,
    parameters: bytes,
    trained_rounds: Iterator[tuple[bytes, Sequence[float] | None]],
    evaluate: Callable[[bytes], object],
    max_update: float | None,
) -> DryRun:
    """Run the job's rounds from these parameters.

    `trained_rounds` yields each round's parameters, with the progress of the BatchNorm layers if the averaging of
    their statistics is to be tested.
    """
    recipe, rounds, ((train_rows, _),) = job.recipe, job.rounds, job.splits
    document = write_preprocessing(preprocessing)
    sizes = [(tensor.name, tensor.length) for tensor in preprocessing.layout]
    notes: list[str] = []
    reports: list[TensorPrecision] = []
    statistics: list[TrainedStatistics] = []
    # A job evaluates the base model before each round, which can change a program's state.
    if evaluates := isinstance(recipe.model, Program) and bool(recipe.held_out):
        evaluate(parameters)
    base = _before_training(parameters)
    norm, round_s, started_s = 0.0, 0.0, time.monotonic()
    for number, (parameters, progress) in enumerate(trained_rounds, 1):
        new = np.frombuffer(parameters, "<f4")
        # A report reads only its second model in blocks. It counts absolute changes, so the order doesn't matter.
        if max_update is not None:
            reports += precision_report(new, base, sizes, max_update, pooled_layers(document), fine_spans(document))
        elif number == 1:
            # Later ranges depend on the other members' updates.
            limit = 2.0 ** first_exponent(recipe, job.exponent)
            first = precision_report(new, base, sizes, limit, pooled_layers(document))
            notes += range_warnings(first, limit, is_first_round=True)
        if progress is not None and number in (1, rounds):
            statistics += trained_statistics(preprocessing, base, new, progress)
        norm = max(norm, math.sqrt(sum(_squared_changes(preprocessing, base, new).values())))
        round_s += (time.monotonic() - started_s) / rounds
        if evaluates and number < rounds:
            evaluate(parameters)
        job.progress(number)
        if number < rounds:
            del base
            base = _before_training(parameters)
        started_s = time.monotonic()
    worst = {report.name: report for report in sorted(reports, key=_severity)}
    precision = tuple(worst.values())
    notes += precision_notes(precision, max_update) if max_update else ()
    return DryRun(
        model=(preprocessing, parameters),
        trained_on=train_rows.count,
        round_s=round_s,
        update_values=preprocessing.length,
        update_norm=norm,
        notes=tuple(notes),
        precision=precision,
        statistics=tuple(statistics),
    )


def _initial_model(job: LocalJob, scaling: Scaling) -> tuple[Preprocessing, bytes]:
    """A start file in a `bytearray` has been given up. It loses its header, and is then trained in place."""
    if not isinstance(start := cast("object", job.start), bytearray):
        return prepare_from(job.recipe, scaling, job.start)
    preprocessing = prepare_from(job.recipe, scaling, memoryview(start), None)[0]
    del start[: len(start) - 4 * preprocessing.length]
    return preprocessing, job.start


def _before_training(parameters: bytes) -> Vector:
    """The values as they are now, even if training overwrites them."""
    if isinstance(cast("object", parameters), bytearray):
        return vector_in(DiskCopy(parameters, Path.cwd()))
    return np.frombuffer(parameters, "<f4")


def _squared_changes(preprocessing: Preprocessing, base: Vector, new: Vector) -> dict[str, float]:
    """The squared L2 norm of each tensor's update."""
    squares = {}
    stop = 0
    for tensor in preprocessing.layout:
        starts = range(stop, stop + tensor.length, _BLOCK_VALUES)
        stop += tensor.length
        blocks = [slice(start, min(start + _BLOCK_VALUES, stop)) for start in starts]
        squares[tensor.name] = sum(float(np.square(new[at] - base[at], dtype=np.float64).sum()) for at in blocks)
    return squares


def _severity(report: TensorPrecision) -> tuple[float, int]:
    """The largest clipped change counts first, because the suggested `max_update` must fit it."""
    return report.peak if report.clipped else 0.0, report.underflowed
