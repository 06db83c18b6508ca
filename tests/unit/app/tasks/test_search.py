"""The trials that the built-in task `search` proposes."""

import json
import math
from statistics import median

import pytest

from node.app.tasks.builtin import search
from node.app.tasks.builtin.inputs import InputError
from node.app.tasks.builtin.trials import key_of

MIXED = {
    "rate": {"least": 1e-5, "most": 0.1, "log": True},
    "momentum": {"least": 0, "most": 0.9},
    "rows": {"least": 8, "most": 512, "log": True},
    "hidden": [[16], [64, 32]],
}
TWELVE = {"epochs": {"least": 1, "most": 4}, "hidden": [[16], [32], [64, 32]]}


def searches(folder, space, trials, score):
    """Yields the trials of one search after another, each given the result of the last."""
    config = {"files": {}, "search": space, "trials": trials}
    while True:
        proposed = search.split(config)
        yield proposed
        value = search.combine([[{"settings": trial, "score": score(trial)}] for trial in proposed], config)
        (folder / "result.json").write_text(json.dumps({"value": value}))
        config["files"] = {"result.json": str(folder / "result.json")}


@pytest.mark.parametrize("score", [lambda trial: trial["epochs"], lambda _trial: None], ids=["scored", "unscored"])
def test_follow_ups_try_each_setting_once_and_then_say_that_none_is_left(tmp_path, score):
    chain = searches(tmp_path, TWELVE, 5, score)

    trials = [next(chain) for _ in range(3)]

    assert list(map(len, trials)) == [5, 5, 2]
    assert len({key_of(trial) for some in trials for trial in some}) == 12
    with pytest.raises(InputError, match="widen the ranges"):
        next(chain)


def test_follow_ups_of_a_few_trials_repeat_none(tmp_path):
    chain = searches(tmp_path, MIXED, 4, lambda trial: trial["rate"])

    assert len({key_of(trial) for _ in range(5) for trial in next(chain)}) == 20


def test_unlikely_settings_are_found_too():
    trials = search.split({"files": {}, "search": {"rows": {"least": 1, "most": 300, "log": True}}, "trials": 400})

    assert sorted(trial["rows"] for trial in trials) == list(range(1, 301))


def test_a_follow_up_does_better_and_stays_in_the_ranges(tmp_path):
    def loss(trial):
        return abs(math.log10(trial["rate"]) + 2) + trial["momentum"] + len(trial["hidden"]) - 1

    chain = searches(tmp_path, MIXED, 50, lambda trial: -loss(trial))

    first, second = next(chain), next(chain)

    assert median(map(loss, second)) < median(map(loss, first)) / 2
    assert min(map(loss, second)) < min(map(loss, first))
    for trial in first + second:
        assert 1e-5 <= trial["rate"] <= 0.1
        assert 0 <= trial["momentum"] <= 0.9
        assert type(trial["rows"]) is int
        assert 8 <= trial["rows"] <= 512


def test_the_trials_are_the_same_on_every_machine(tmp_path):
    chain = searches(tmp_path, dict(reversed(MIXED.items())), 2, lambda trial: trial["rate"])

    assert [next(chain)[-1], next(chain)[-1]] == [
        {"hidden": [64, 32], "momentum": 0.3644407237053729, "rate": 0.013651939536141031, "rows": 27},
        {"hidden": [64, 32], "momentum": 0.231827476741188, "rate": 0.01646081895466289, "rows": 33},
    ]


def test_earlier_trials_of_other_ranges_are_ignored(tmp_path):
    earlier = [{"score": 1, "settings": settings} for settings in ({"epochs": 9, "hidden": [16]}, {"other": 1})]
    (tmp_path / "result.json").write_text(json.dumps({"value": {"trials": earlier}}))

    trials = search.split({"files": {"result.json": str(tmp_path / "result.json")}, "search": TWELVE})

    assert sorted(trial["epochs"] for trial in trials) == sorted([1, 2, 3, 4] * 3)


@pytest.mark.parametrize(
    ("config", "words"),
    [
        ({"search": {"rate": []}}, "must be a list of values"),
        ({"search": {"rate": {"least": 1}}}, "must be a list of values"),
        ({"search": {"rate": {"least": 2, "most": 1}}}, "swap them"),
        ({"search": {"rate": {"least": 0, "most": 1, "log": True}}}, "must be above 0"),
        ({"trials": "many"}, "positive integer"),
        ({"files": {"result.json": __file__}}, "not the result of a finished search"),
    ],
)
def test_a_wrong_config_is_explained(config, words):
    with pytest.raises(InputError, match=words):
        search.split({"files": {}, **config})


def test_a_numbered_item_beyond_the_last_setting_is_explained():
    with pytest.raises(InputError, match="only 12 different settings"):
        search.run(12, None, {"files": {}, "search": TWELVE})
