"""A continued job takes changes by the job file's names, and keeps everything else."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from node.app.authoring.drafts.changed_arguments import merged_arguments
from node.app.authoring.files.job_proposal import JobFileError
from node.app.authoring.files.jobfile import read_proposal
from node.app.jobs.changed_terms import changed
from node.app.jobs.continuation import with_masks_for
from node.base.ml.accounting import cost_of
from node.learning.script.environment import ScriptError
from node.learning.spec.job import JobSpec
from node.ledger.protocol import LATEST

pytestmark = pytest.mark.tier("ci")

ORGS = ["a", "b", "c", "d"]
START = {"sha256": "a" * 64, "values": 2}
RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age", "range": [0, 100]}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": 8, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
    "start": START,
}
TREES = {name: value for name, value in RECIPE.items() if name != "training"} | {"model": {"kind": "trees"}}


def proposal(**fields):
    job = {"name": "Illness", "purpose": "tests", "rounds": 5, "participants": ORGS, "recipe": RECIPE} | fields
    return read_proposal(Path("job.json"), job=job, count=4, protocol=LATEST)


def sent(proposed):
    """The transaction, whatever the spelling of the recipe."""
    recipe = json.dumps(JobSpec.of(proposed).recipe.model_dump()).encode()
    return replace(proposed, terms=replace(proposed.terms, recipe=recipe)).call(LATEST)


@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"participants": ["a", "b"], "aggregation": {"bits": 8, "weighting": "rows"}},
        {"aggregation": {"secure": False, "momentum": 0.5}, "minimum": 4, "deadline_ms": 9000},
        {"aggregation": {"secure": True, "bits": 8, "max_update": 2.0}, "start_with": 3},
        {"aggregation": {"rule": "median"}},
        {"aggregation": {"server_optimizer": "yogi", "tau": 0.1}},
        {"aggregation": {"nesterov": True, "momentum": 0.9}},
        {"privacy": {"epsilon": 4.0}, "about": {"contact": "office"}, "keep_until": "2099-01-01"},
        {"recipe": RECIPE | {"held_out": True}, "patience": 2, "pooled_metrics": ["accuracy"]},
        {"recipe": TREES | {"held_out": True}, "patience": 2},
    ],
)
def test_one_change_leaves_all_other_terms(fields):
    assert sent(changed(proposal(**fields), {"name": "Again"}, None, LATEST)) == sent(proposal(**fields, name="Again"))


@pytest.mark.parametrize(
    ("before", "settings", "after"),
    [
        ({}, {"rule": "median"}, {"rule": "median"}),
        ({"rule": "median"}, {"rule": "fedavg"}, {}),
        ({}, {"bits": 8}, {"secure": True, "bits": 8}),
        ({"secure": True, "bits": 8}, {"secure": False}, {"secure": False}),
        ({"secure": False}, {"secure": True}, {"secure": True}),
        ({"server_optimizer": "yogi", "tau": 0.1}, {"server_optimizer": "sgd"}, {"server_optimizer": "sgd"}),
        ({"server_optimizer": "yogi"}, {"server_optimizer": None}, {}),
        ({"momentum": 0.5}, {"server_optimizer": "adam"}, {"server_optimizer": "adam"}),
        ({}, {"weighting": "equal"}, {"weighting": "equal"}),
    ],
)
def test_a_changed_aggregation_has_the_terms_of_a_new_job(before, settings, after):
    named = {f"aggregation.{name}": value for name, value in settings.items()}

    assert sent(changed(proposal(aggregation=before), named, None, LATEST)) == sent(proposal(aggregation=after))


def test_steps_replace_epochs():
    new = changed(proposal(), {"recipe.training.steps_per_round": 7}, None, LATEST)

    training = JobSpec.of(new).recipe.training
    assert (training.epochs, training.steps_per_round) == (None, 7)


def test_a_changed_epsilon_is_charged():
    new = changed(proposal(privacy={"epsilon": 4.0}), {"privacy.epsilon": 8}, None, LATEST)

    assert new.options.privacy_cost == JobSpec.of(new).recipe.privacy.cost == cost_of(8)


@pytest.mark.parametrize(
    "name",
    [
        *("participants", "purpose", "keep_until", "rounds", "recipe", "recipe.model", "recipe.model.config"),
        *("recipe.start", "recipe.start.sha256", "recipe.privacy.rounds", "recipe.label", "recipe.columns"),
        *("recipe.held_out", "recipe.model.file", "recipe.model.source", "recipe.model.files.secret", "lr"),
    ],
)
def test_a_setting_cannot_change_the_model_its_code_or_who_gets_it(name):
    with pytest.raises(JobFileError, match=f"`{name}`"):
        changed(proposal(), {name: "other"}, None, LATEST)


@pytest.mark.parametrize("bits", [8, 12, 16])
def test_a_secure_narrow_job_that_loses_its_masks_gets_full_precision_and_says_so(bits):
    secure, notes = proposal(aggregation={"secure": True, "bits": bits}), []
    pair = replace(secure, terms=replace(secure.terms, participants=("a", "b")))

    new = with_masks_for(pair, 4, notes.append)

    assert sent(new) == sent(proposal(participants=["a", "b"]))
    assert "not masked" in notes[0]


def test_a_plain_8_bit_pair_that_grows_says_that_it_has_no_masks():
    pair, notes = proposal(participants=["a", "b"], aggregation={"bits": 8}), []
    grown = replace(pair, terms=replace(pair.terms, participants=tuple(ORGS)))

    new = with_masks_for(grown, 2, notes.append)

    assert not new.aggregation.secure
    assert "--set aggregation.secure=true" in notes[0]
    assert changed(new, {"aggregation.secure": True}, None, LATEST).aggregation.has_scales


@pytest.mark.parametrize(
    ("old", "new", "merged"),
    [
        ("--data {data} --lr 0.1 --amp", "--lr 0.01", "--data {data} --lr 0.01 --amp"),
        ("--learning_rate=0.1 -b 8", "--learning-rate 1 --shift -2", "--learning-rate 1 -b 8 --shift -2"),
        ("--steps 1 2 --amp", "--steps 5 6 7", "--steps 5 6 7 --amp"),
        ("--lr 0.1 cosine", "--lr 0.01 cosine", "--lr 0.01 cosine"),
        ("--skip a --lr 1 --skip b", "--skip c --skip d", "--skip c --skip d --lr 1"),
        ("--lr 0.1 {data}", "--lr=1", "--lr=1 {data}"),
        ("fit --config a=b optim.lr=1 +seed=2", "optim.lr=3", "fit --config a=b optim.lr=3 +seed=2"),
    ],
)
def test_new_options_replace_those_of_the_same_name(old, new, merged):
    assert merged_arguments(old.split(), new.split()) == merged.split()


def test_a_positional_argument_is_not_guessed():
    with pytest.raises(ScriptError, match="'test' replaces"):
        merged_arguments(["train"], ["test"])


@pytest.mark.parametrize(("old", "new"), [("--lr 0.1 7", "--lr 1"), ("--lr 0.1 7", "--lr=1"), ("--amp 7", "--amp")])
def test_a_word_that_may_be_positional_is_not_dropped(old, new):
    with pytest.raises(ScriptError, match="'7' may be its value or a positional argument"):
        merged_arguments(old.split(), new.split())


def test_a_time_limit_can_be_added_and_removed():
    timed = proposal(recipe=RECIPE | {"time_limit": {"seconds": 60, "steps_min": 5}})
    settings = {"recipe.time_limit.seconds": 60, "recipe.time_limit.steps_min": 5}

    assert sent(changed(proposal(), settings, None, LATEST)) == sent(timed)
    assert sent(changed(timed, {"recipe.time_limit": None}, None, LATEST)) == sent(proposal())
    with pytest.raises(JobFileError, match="`time_limit` needs protocol version 8"):
        timed.call(7)


@pytest.mark.parametrize(("before", "after", "position"), [(2, 4, 30), (2, 10, 15), (10, 1, 60)])
def test_the_position_in_the_data_counts_batches_as_they_are_trained(before, after, position):
    training = {"steps_per_round": 10, "batch_rows": before, "optimiser": "sgd", "learning_rate": 0.1}
    earlier = proposal(recipe=RECIPE | {"training": training, "start": START | {"rounds": 3}})

    new = changed(earlier, {"recipe.training.batch_rows": after}, None, LATEST)

    assert JobSpec.of(new).recipe.start.steps_before(10) == position
