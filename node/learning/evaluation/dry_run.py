"""Tries a job on the rows of one member before anybody sees it: what it reaches there, and what would leave.

Reads, withholds and trains as the job itself does; the other members' part alone is missing.
"""

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import numpy as np
import torch
from pydantic import TypeAdapter

from node.base.types import OrgId
from node.learning.data.examples import read_rows
from node.learning.data.features import statistics_of, to_train_on
from node.learning.data.split import split_rows
from node.learning.data.summary import summarise
from node.learning.evaluation.baseline import train_rounds
from node.learning.evaluation.metrics import Evaluation
from node.learning.evaluation.predict import evaluate_rows
from node.learning.spec.preprocessing import prepare
from node.learning.spec.recipe import Numeric, Recipe, parse_recipe
from node.learning.spec.statistics import Blob, Scaling, categories_of, combine, read_blob
from node.learning.training.start_model import begun, prepare_from


@dataclass(frozen=True, slots=True)
class Trial:
    """What a job came to on one member's rows."""

    rows: int
    """All of them, as the ledger would count them."""
    trained_on: int
    held_out: Evaluation
    """On the rows that the trial did not train on."""
    round_s: float
    """How long a training round took, on average."""
    told: Blob
    """The statistics that the participants would get, of all rows."""
    update_values: int
    """How many an update has if every category has a feature."""
    update_norm: float
    """The greatest Euclidean norm of an update."""
    notes: tuple[str, ...]
    """What an approval would say of the rows."""
    outside: Mapping[str, str]
    """Columns for which an approval would be refused, and why."""


TRIAL: Final = TypeAdapter(Trial)
"""A trial of a program comes from another process, as JSON."""


def try_job(recipe: bytes, data: Path, rounds: int, progress: Callable[[int], None] = lambda _round: None) -> Trial:
    """Train on three quarters of the rows, and score the rest. `progress` hears of each training round that is done.

    Raises `LearnerError` where the job cannot be trained on these rows.
    """
    # As in the learning process, so that the time is that of a job.
    torch.set_num_threads(1)
    declared, start = begun(parse_recipe(recipe))
    summary, (blob,) = summarise(recipe, data)
    rows = read_rows(declared, data, labelled=True)
    assert rows.labels is not None, "labelled rows have labels"
    # Of classes, a share of each is held out; numbers may all differ.
    strata = [0] * rows.count if isinstance(declared.label, Numeric) else rows.labels.tolist()
    kept, held = (rows.part(numbers) for numbers in split_rows(strata))
    scaling = combine(declared, {OrgId("alone"): statistics_of(declared, kept)}, withheld=False)
    plan, parameters = prepare_from(declared, scaling, start)
    features, labels, weights = to_train_on(plan, kept)
    norm, started_s = 0.0, time.monotonic()
    for number, trained in enumerate(train_rounds(plan, parameters, features, labels, rounds, weights), 1):
        update = np.frombuffer(trained, "<f4") - np.frombuffer(parameters, "<f4")
        norm, parameters = max(norm, float(np.linalg.norm(update))), trained
        progress(number)
    round_s = (time.monotonic() - started_s) / rounds
    return Trial(
        rows=summary["rows"],
        trained_on=len(labels),
        held_out=evaluate_rows(plan, parameters, [held]),
        round_s=round_s,
        told=read_blob(declared, blob),
        update_values=plan.length if declared.start else _values_at_most(declared, scaling),
        update_norm=norm,
        notes=(*summary["reading"], *summary["notes"]),
        outside=summary["outside"],
    )


def _values_at_most(declared: Recipe, scaling: Scaling) -> int:
    """Others may have the categories that are too rare here."""
    categories = {column.name: categories_of(column) for column in declared.columns if column.kind != "numeric"}
    return prepare(declared, Scaling(scaling.numeric, categories)).length
