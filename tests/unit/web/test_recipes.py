"""The summary of a recipe on a job's page."""

import pytest

from node.learning.spec.job import JobSpec
from node.learning.spec.settings import UNUSED_TRAINING
from node.web.i18n import Translations
from node.web.recipes import summarize, without_source

TRAINING = {"epochs": 5, "batch_rows": None, "optimiser": "adam", "learning_rate": 0.01, "proximal_mu": 0.5}
TABLE = {
    "label": {"kind": "categorical", "name": "grade", "categories": ["low", "high"]},
    "columns": [
        {"kind": "numeric", "name": "age", "unit": "years", "range": [18, 110]},
        {"kind": "categorical", "name": "ward", "categories": ["a"], "open": True},
    ],
    "model": {"kind": "mlp", "hidden": [64, 32]},
    "training": TRAINING,
    "held_out": "patient",
    "seed": 7,
}


def own_loop(training=UNUSED_TRAINING, **config):
    model = {"kind": "program", "source": "pass", "config": {"initial_arrays": "start.safetensors", **config}}
    return JobSpec.from_json({"model": model, "training": training, "seed": 0})


def test_a_tabular_recipe_is_summarized():
    summary = summarize(JobSpec.from_json(TABLE), Translations("en"))

    assert summary.model == "MLP with hidden layers of 64, 32 units"
    assert dict(summary.rows) == {
        "Label": "grade (categorical: low, high)",
        "Epochs per round": "5",
        "Batch size": "Full batch",
        "Optimizer": "AdamW",
        "Learning rate": "0.01",
        "Other training settings": "proximal_mu = 0.5",
        "Validation": "About 20% of each member's rows, grouped by patient",
        "Metric": "AUC · Higher is better.",
        "Seed": "7",
    }
    assert summary.columns == [
        ("age", "numeric", "18 to 110 years"),
        ("ward", "categorical", "a, any others that members have"),
    ]


@pytest.mark.parametrize(
    ("config", "model", "command"),
    [
        ({}, "Flower app", None),
        ({"script": "train.py", "arguments": ["--name", "a b"]}, "Training script", "train.py --name 'a b'"),
        ({"script": 1, "arguments": True}, "Training script", "1 True"),
    ],
)
def test_a_program_with_its_own_loop_shows_no_placeholder_settings(config, model, command):
    summary = summarize(own_loop(**config), Translations("en"))

    assert (summary.model, dict(summary.rows).get("Command")) == (model, command)
    assert dict(summary.rows).keys() - {"Command"} == {"Data", "Validation"}


def test_claiming_an_own_loop_does_not_hide_chosen_settings():
    assert dict(summarize(own_loop(TRAINING), Translations("en")).rows)["Learning rate"] == "0.01"


@pytest.mark.parametrize("recipe", [None, {}, {"model": 1}, TABLE | {"unknown": 1}, TABLE | {"algorithm": "other"}])
def test_a_recipe_that_cannot_be_summarized_is_shown_in_full(recipe):
    spec = JobSpec.from_json(recipe)

    assert summarize(spec, Translations("en")) is None
    assert without_source(spec) == recipe


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"label": "ill", "held_out": False}, ["ill"]),
        ({"weight": "w", "held_out": {"latest": "day"}}, ["grade", "w", "day"]),
        ({"label": {"kind": "survival", "name": "time", "event": "died"}}, ["time", "died", "patient"]),
        ({"held_out": False, "privacy": {"epsilon": 1, "rounds": 2, "unit": "person"}}, ["grade", "person"]),
    ],
)
def test_the_columns_besides_the_features_are_named(changes, expected):
    training = TRAINING | {"batch_rows": 32}
    spec = JobSpec.from_json(TABLE | {"columns": TABLE["columns"][:1], "training": training} | changes)

    assert [name for _, name in summarize(spec, Translations("en")).other_columns] == expected


def test_forecast_shows_its_history():
    history = {"step": "1d", "known": ["age"], "features": [{"columns": ["grade"], "lags": ["7d"]}]}
    spec = JobSpec.from_json(TABLE | {"group": "patient", "time": "day", "horizon": "2d", "history": history})

    summary = summarize(spec, Translations("en"))

    assert {("Forecast horizon", "2d"), ("Known in advance", "age"), ("Lagged by the horizon", "ward")} < {
        *summary.rows
    }
    assert summary.columns[-1] == ("grade_lag_7d", "categorical", "low, high")
    assert ("Time column", "day") in summary.other_columns
