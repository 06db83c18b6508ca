"""Summarizes a job's recipe for its page."""

import json
import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, assert_never

from node.base.ml.ports import LearnerError
from node.learning.program.catalog import TRAINING_PROGRAMS
from node.learning.spec.columns import Boolean, Categorical, Column, Date, Numeric, Survival
from node.learning.spec.families import INITIAL_ARRAYS
from node.learning.spec.history_text import series_settings
from node.learning.spec.job import JobSpec
from node.learning.spec.models import Logistic, Perceptron, Program
from node.learning.spec.recipe import Recipe
from node.learning.spec.settings import Training
from node.learning.spec.shared_tables import TABLES_SETTING
from node.learning.spec.site_arguments import describe_declared
from node.learning.spec.split_rule import ByGroup, ByTime, split_rule
from node.learning.spec.trees import Trees
from node.web.charts import loss_title, title_of
from node.web.i18n import Translations

OPTIMIZERS = {"sgd": "SGD", "adam": "AdamW"}

Row = tuple[str, str]
"""A translated topic and its text."""


@dataclass(frozen=True, slots=True)
class Summary:
    """A valid recipe in the reader's language."""

    model: str
    rows: list[Row]
    columns: list[tuple[str, str, str]]
    """The name, type and expected values of each feature."""
    other_columns: list[Row]
    """The columns that the job reads for other purposes."""


def summarize(spec: JobSpec, translate: Translations) -> Summary | None:
    """None if the recipe is invalid, or belongs to another algorithm."""
    try:
        recipe = spec.recipe
    except LearnerError:
        return None
    rows = [
        *(_program_rows(recipe.model, translate) if isinstance(recipe.model, Program) else ()),
        *_data_rows(recipe, translate),
        *_series_rows(recipe, translate),
        *(_tree_rows(recipe.model, translate) if isinstance(recipe.model, Trees) else ()),
        *(() if "training" in spec.placeholders else _training_rows(recipe.training, translate)),
        (translate("Validation"), _validation(recipe, translate)),
    ]
    if recipe.held_out and spec.trees is not None:
        loss = loss_title(spec.tree_loss, translate, is_weighted=spec.is_tree_loss_weighted)
        rows.append((translate("Metric"), f"{loss} · {translate('Lower is better.')}"))
    elif recipe.held_out:
        direction = translate("Higher is better.") if spec.selection.maximize else translate("Lower is better.")
        rows.append((translate("Metric"), f"{title_of(spec.selection.name, translate)} · {direction}"))
    if recipe.start is not None and recipe.start.rounds:
        rows.append((translate("Rounds in earlier jobs"), str(recipe.start.rounds)))
    if "seed" not in spec.placeholders:
        rows.append((translate("Seed"), str(recipe.seed)))
    columns = [(column.name, *_column(column, translate)) for column in recipe.inputs]
    return Summary(_model(recipe, translate), rows, columns, _other_columns(spec, translate) if columns else [])


def without_source(spec: JobSpec) -> Any:
    """The decoded recipe without a valid program's source, which has its own page."""
    fields = spec.as_json()
    if spec.program is not None:
        fields["model"].pop("source", None)
    return fields


def _model(recipe: Recipe, translate: Translations) -> str:
    match model := recipe.model:
        case Logistic():
            return translate("Logistic regression") if recipe.is_classification else translate("Linear model")
        case Perceptron():
            return translate("MLP with hidden layers of {widths} units", widths=", ".join(map(str, model.hidden)))
        case Program():
            if (name := TRAINING_PROGRAMS.name_of(model.digest)) is not None:
                return translate("Built-in program {name}", name=name)
            if recipe.family.has_partitions:
                return translate("Flower app")
            return translate("Training script") if recipe.family.is_resident else translate("Custom program")
    return {"trees": translate("Gradient-boosted trees")}.get(model.kind, model.kind)


def _other_columns(spec: JobSpec, translate: Translations) -> list[Row]:
    label, privacy = spec.recipe.label, spec.recipe.privacy
    names = (
        (translate("Outcome"), label if label is None or isinstance(label, str) else label.name),
        (translate("Outcome event"), label.event if isinstance(label, Survival) else None),
        (translate("Sample weights"), spec.weight_column),
        (translate("Group column"), spec.recipe.group),
        (translate("Time column"), spec.recipe.time),
        (translate("Groups or orders the rows for validation"), spec.split_column),
        (translate("Identifies a person (privacy unit)"), None if privacy is None else privacy.unit),
    )
    return [(topic, name) for topic, name in names if name]


def _program_rows(program: Program, translate: Translations) -> Iterator[Row]:
    config = dict(program.config)
    config.pop(INITIAL_ARRAYS, None)
    if program.family.is_resident:
        # The protections name the tables.
        config.pop(TABLES_SETTING, None)
        script, arguments = config.pop("script"), config.pop("arguments", ())
        words = (script, *(arguments if isinstance(arguments, tuple) else (arguments,)))
        yield translate("Command"), shlex.join(map(str, words))
    if program.site_arguments:
        yield translate("Site arguments"), describe_declared(program.site_arguments)
    if config:
        yield translate("Program settings"), _settings(config)
    if program.files:
        yield translate("Extra files"), ", ".join(program.files)


def _data_rows(recipe: Recipe, translate: Translations) -> Iterator[Row]:
    if recipe.uses_load_data:
        yield translate("Data"), translate("The program reads a file or folder of your choice.")
    match label := recipe.label:
        case str():
            yield translate("Label"), translate("{name} (0 or 1)", name=label)
        case Survival():
            yield (
                translate("Label"),
                translate("Time {name} until the event {event}", name=label.name, event=label.event),
            )
        case Numeric() | Categorical():
            yield translate("Label"), f"{label.name} ({': '.join(filter(None, _column(label, translate)))})"
    if recipe.weight is not None:
        yield translate("Sample weights"), recipe.weight


def _series_rows(recipe: Recipe, translate: Translations) -> list[Row]:
    topics = {
        "group column": translate("Group column"),
        "time column": translate("Time column"),
        "forecast horizon": translate("Forecast horizon"),
        "time step": translate("Time step"),
        "known in advance": translate("Known in advance"),
        "lagged by the horizon": translate("Lagged by the horizon"),
        "history features": translate("History features"),
        "forecast steps": translate("Forecast steps"),
        "latest known values of": translate("Latest known values of"),
        "forecast bounds": translate("Forecast bounds"),
        "corrects the naive rule": translate("Corrects the naive rule"),
        "weights rows by that rule's past error": translate("Weights rows by that rule's past error"),
        "forecasts the change from": translate("Forecasts the change from"),
    }
    return [(topics[topic], text) for topic, text in series_settings(recipe).items()]


def _training_rows(training: Training, translate: Translations) -> Iterator[Row]:
    if training.epochs is not None:
        yield translate("Epochs per round"), str(training.epochs)
    yield translate("Batch size"), str(training.batch_rows or translate("Full batch"))
    yield translate("Optimizer"), OPTIMIZERS[training.optimiser]
    yield translate("Learning rate"), f"{training.learning_rate:g}"
    # By their names in the job file, so that a new setting needs no entry here.
    optional = {name: field.default for name, field in Training.model_fields.items() if not field.is_required()}
    del optional["epochs"]
    if changed := {name: value for name, default in optional.items() if (value := getattr(training, name)) != default}:
        yield translate("Other training settings"), _settings(changed)


def _tree_rows(trees: Trees, translate: Translations) -> Iterator[Row]:
    yield translate("Boosting rounds"), translate("at most {count}", count=trees.n_estimators)
    yield translate("Tree depth"), str(trees.max_depth)
    yield translate("Learning rate"), f"{trees.learning_rate:g}"
    shown = {"kind", "n_estimators", "early_stopping_rounds", "max_depth", "learning_rate"}
    if changed := trees.model_dump(exclude=shown, exclude_defaults=True):
        yield translate("Other training settings"), _settings(changed)


def _validation(recipe: Recipe, translate: Translations) -> str:
    if not recipe.held_out:
        return translate("none")
    match split_rule(recipe):
        case ByTime(column):
            return translate("The latest 20% of each member's rows, by {column}", column=column)
        case ByGroup(column):
            return translate("About 20% of each member's rows, grouped by {column}", column=column)
    if recipe.family.owns_loop:
        return translate("The program's own validation data")
    if recipe.uses_load_data:
        return translate("About 20% of each member's examples, unless the program has its own split")
    return translate("About 20% of each member's rows")


def _column(column: Column, translate: Translations) -> tuple[str, str]:
    """A column's type, and the values that the job expects in it."""
    match column:
        case Numeric():
            limits = [f"{limit:.10g}" for limit in column.range or ()]
            bounds = translate("{low} to {high}", low=limits[0], high=limits[1]) if limits else ""
            return translate("numeric"), " ".join(filter(None, (bounds, column.unit)))
        case Categorical():
            others = [translate("any others that members have")] if column.open else []
            return translate("categorical"), ", ".join((*column.categories, *others))
        case Boolean():
            return translate("boolean"), translate("an empty cell means no") if column.checkbox else ""
        case Date():
            return translate("date"), "" if column.zone is None else f"zone = {column.zone}"
        case _:
            assert_never(column)


def _settings(settings: dict[str, Any]) -> str:
    return ", ".join(f"{name} = {json.dumps(value, ensure_ascii=False)}" for name, value in settings.items())
