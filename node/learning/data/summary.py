"""Summarizes a member's data: statistics for the other participants, and warnings for its owner."""

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

import numpy as np

from node.base.messages import Message
from node.learning.data.additions import coded_differently, notes_on_additions
from node.learning.data.arrays import Floats
from node.learning.data.code_scan import CODES_MAX
from node.learning.data.codes import suspected_codes
from node.learning.data.examples import check_classes, read_rows
from node.learning.data.features import require_enough_examples, rows_to_train_on, statistics_of
from node.learning.data.holdout import split_holdout
from node.learning.data.persons import notes_on_unit, published_count, with_persons
from node.learning.data.ranges import outside_bounds, outside_recipe
from node.learning.data.rows import Rows
from node.learning.data.streaming import StreamedRows
from node.learning.data.survival import notes_on_events
from node.learning.spec.columns import Numeric, Survival
from node.learning.spec.job import JobSpec
from node.learning.spec.models import Program
from node.learning.spec.recipe import Recipe
from node.learning.spec.split_rule import ByRow, split_rule
from node.learning.spec.statistics import CATEGORY_ROWS_MIN, merge_blobs, waived_protections
from node.tables import SuspectedCode, describe_codes
from node.tables.reader_notes import for_private_work

_SCALE_MAX: Final = 10
"""Usual initializations and learning rates suit targets within this factor of 1."""


def summarize(
    recipe_json: bytes,
    data: Path,
    split_key: bytes = b"",
    loaded: Rows | StreamedRows | None = None,
    *,
    finds_codes: bool = False,
) -> tuple[dict[str, Any], list[bytes]]:
    """Return the header and parts of the reply to a `statistics` request.

    Pass `loaded` to avoid reading `data` again. With `finds_codes`, the header's `codes` describes suspected missing
    codes, including those in held-out rows. Raises `LearnerError`.
    """
    recipe = JobSpec.parse(recipe_json).recipe
    all_rows = read_rows(recipe, data, labelled=True) if loaded is None else loaded
    parts: Iterable[tuple[Recipe, Rows]]
    codes: list[SuspectedCode] = []
    if isinstance(all_rows, StreamedRows):
        rows, held_out = all_rows.training_rows(), None
        inspect = (lambda *column: codes.extend(suspected_codes(*column))) if finds_codes else None
        parts, all_rows = all_rows.by_column(rows, inspect), all_rows.resident
    else:
        check_classes(all_rows, is_strict=True)
        all_rows = with_persons(recipe, all_rows, data)
        rows, held_out = split_holdout(recipe, all_rows, data, split_key)
        parts = [(recipe, rows)]
    notes = list(all_rows.notes)
    if recipe.privacy is not None:
        notes = [for_private_work(note) for note in notes]
    notes += [*notes_on_additions(recipe, rows), *waived_protections(recipe)]
    notes += notes_on_unit(recipe, all_rows, data)
    if recipe.uses_load_data and held_out is not None and not held_out.count:
        notes.append(
            Message.note(
                "no-evaluation",
                "no examples are held out, so you cannot evaluate the job's models: give the program an evaluation",
            )
            if recipe.family.owns_loop
            else Message.note(
                "no-held-out-examples",
                "no examples are held out, so you cannot evaluate the job's models: add examples or groups",
            )
        )
    notes += _notes_on_split(recipe, rows, all_rows)
    if rows.labels is None:
        if recipe.privacy is None:
            require_enough_examples(rows.count)
        if recipe.label is not None and recipe.privacy is None:
            notes.append(
                f"the targets are tensors, so classes with fewer than {CATEGORY_ROWS_MIN} examples are not excluded "
                "from training: an update can reveal that you have such examples"
            )
    elif isinstance(recipe.label, Survival):
        require_enough_examples(rows.count)
        notes += notes_on_events(recipe.label, rows.labels)
    elif recipe.is_classification:
        notes += _notes_on_classes(recipe, rows.labels)
    elif isinstance(recipe.model, Program):
        notes += _notes_on_units(recipe, rows.labels)
    are_identical, outside, blobs = not recipe.uses_load_data, coded_differently(recipe, all_rows), []
    for part_recipe, part in parts:
        are_identical = are_identical and _are_identical(part)
        outside |= outside_recipe(part_recipe, part)
        blobs.append(statistics_of(part_recipe, part))
    if recipe.privacy is None:
        outside = outside_bounds(recipe, all_rows) | outside
    if are_identical:
        notes.append(
            Message.of(
                "all {count} examples have identical inputs, so the model cannot learn to tell them apart: "
                "check the job's columns",
                count=rows.count,
            )
        )
    if finds_codes:
        codes += suspected_codes(recipe, all_rows)
    return (
        {
            "kind": "done",
            "rows": rows.count if recipe.privacy is None else published_count(all_rows),
            "notes": notes,
            "reading": all_rows.reading,
            "outside": outside,
            "codes": describe_codes(codes[:CODES_MAX]) if codes else "",
        },
        blobs if len(blobs) == 1 else [merge_blobs(blobs)],
    )


def _notes_on_split(recipe: Recipe, training: Rows, all_rows: Rows) -> Iterator[str]:
    rule = split_rule(recipe)
    splits = recipe.held_out and recipe.series_fields and recipe.privacy is None and recipe.evaluation is None
    if splits and not isinstance(rule, ByRow) and training.count == all_rows.count:
        yield (
            Message.of(
                "column {column} has too few distinct values to hold any out, so you train on all your rows, "
                "and only other members can evaluate the job's models",
                column=rule.column,
            )
        )


def _are_identical(rows: Rows) -> bool:
    """Whether there are several rows, and all have the same inputs."""
    columns: list[np.ndarray[Any, Any]] = [*rows.numeric.values(), *rows.codes.values()]
    return rows.count > 1 and all(
        np.array_equal(values[1:], values[:-1], equal_nan=values.dtype.kind == "f") for values in columns
    )


def _notes_on_units(recipe: Recipe, labels: Floats) -> Iterator[str]:
    """Say in which units a program gets a numeric label, where that may surprise its author."""
    assert isinstance(recipe.label, Numeric)
    name, mean, spread = recipe.label_name, labels.mean(), labels.std()
    if recipe.uses_load_data and recipe.label.transform != "none":
        yield (
            f"column {name}: `transform` is undone for predictions and metrics, but not applied to the targets from "
            "load_data: apply it there, or remove it from the job"
        )
    if not recipe.follows_pytorch:
        yield f"column {name}: the program's targets and outputs are standardized, and so are its own metrics"
    elif recipe.has_raw_targets and (max(abs(mean), spread) > _SCALE_MAX or 0 < spread < 1 / _SCALE_MAX):
        yield (
            f"column {name}: the program's targets are not standardized (mean {mean:.3g}, standard deviation "
            f"{spread:.3g}); if it learns slowly or diverges, set standardize_targets = true in [recipe]"
        )


def _notes_on_classes(recipe: Recipe, labels: Floats) -> list[str]:
    """Return warnings about classes that are too small, and about data with a single class."""
    names = recipe.classes or ("0", "1")
    if not recipe.family.excludes_rare_classes:
        # Excluding rows would make the trees depend on how the rows are partitioned.
        require_enough_examples(len(labels))
        is_trainable = np.ones(len(labels), np.bool_)
        notes = [
            Message.of(
                "column {column}: label {label} has fewer than {count} training rows, which the histograms "
                "could reveal",
                column=recipe.label_name,
                label=names[index],
                count=CATEGORY_ROWS_MIN,
            )
            for index, count in enumerate(np.bincount(labels.astype(np.int64)))
            if 0 < count < CATEGORY_ROWS_MIN
        ]
    else:
        is_trainable = rows_to_train_on(recipe, labels) if recipe.privacy is None else np.ones(len(labels), np.bool_)
        notes = [
            Message.finding(
                "label-excluded",
                "column {column}: excluded label {label} from training; it has fewer than {minimum} rows, which an "
                "update could reveal",
                column=recipe.label_name,
                label=names[index],
                minimum=CATEGORY_ROWS_MIN,
            )
            for index in np.unique(labels[~is_trainable]).astype(int)
        ]
    trained_classes = np.unique(labels[is_trainable]).astype(int)
    if len(trained_classes) == 1:
        only_class = names[trained_classes[0]]
        others = " or ".join(name for name in names if name != only_class)
        notes.append(
            Message.note(
                "single-label",
                "column {name}: all training rows have label {label}; unless another participant has rows with label "
                "{others}, the model will always predict {label}",
                name=recipe.label_name,
                label=only_class,
                others=others,
            )
        )
    return notes
