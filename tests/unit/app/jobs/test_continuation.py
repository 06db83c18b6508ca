"""`job continue` starts the learning-rate schedule again, or resumes it at the round of its starting model."""

import hashlib
import json

import numpy as np
import pytest
import torch

from node.app.authoring.files.job_proposal import JobProposal
from node.app.folder.settings import Folder
from node.app.jobs.changed_terms import changed
from node.app.jobs.continuation import ContinuationError, continued, participants_after
from node.base.ml.ports import LearnerError
from node.learning.data.examples import read_rows
from node.learning.data.features import training_data
from node.learning.evaluation.baseline import train_baseline
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model, write_model
from node.learning.spec.preprocessing import read_preprocessing, write_preprocessing
from node.learning.spec.recipe import FILES_VARIABLE, canonical_json
from node.learning.spec.statistics import combine
from node.learning.training.initial_model import prepare_from
from node.learning.training.local import train_rounds
from node.learning.trees.boosting import sums_max
from node.ledger.contracts.training import JobOptions
from node.ledger.protocol import LATEST

pytestmark = pytest.mark.tier("ci")

RECORDING = """
from torch import nn

def build_model(config):
    return nn.Linear(config["inputs"], 1)

def train(model, batches, config):
    model.weight.data[0, 0], model.weight.data[0, 1] = config["round"], config["learning_rate"]
"""


@pytest.fixture
def data(tmp_path, monkeypatch):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))
    path = tmp_path / "rows.csv"
    path.write_text("age,ill\n" + "".join(f"{age},{int(age > 20)}\n" for age in range(40)))
    return path


def recipe(model, decay=0.5):
    training = {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.8, "learning_rate_decay": decay}
    columns = [{"kind": "numeric", "name": "age"}]
    return json.dumps({"label": "ill", "columns": columns, "model": model, "training": training, "seed": 0}).encode()


def terms_after(model, model_round, data, more=None, warn=print, *, resume=False, protocol=LATEST, **fields):
    """The terms that continue a job of ten rounds, whose best model is from `model_round`."""
    path = data.with_name("model.safetensors")
    path.write_bytes(model)
    job = {
        **{"name": "Illness", "purpose": "tests", "participants": ["east"], "rounds": 10, "minimum": 1},
        **{"deadline_ms": 5000, "weight_cap": 1, "model_path": path, "model_round": model_round},
        "id": "3f9a",
        "model": hashlib.sha256(model).hexdigest(),
        "recipe": read_preprocessing(open_model(model)[0]).recipe.model_dump(),
    }
    return continued(job | fields, Folder(data.parent), more, warn, resume_schedule=resume, protocol=protocol)


def test_zero_rounds_are_rejected_instead_of_meaning_the_default(tmp_path):
    with pytest.raises(ContinuationError, match="rounds must be from 1"):
        continued({"rounds": 10}, Folder(tmp_path), 0)


def test_a_continued_job_corrects_the_direction_of_its_metric(data):
    metric = {"name": "log_loss", "direction": "maximize"}
    stored = json.loads(recipe({"kind": "logistic"})) | {"held_out": True, "metric": metric}

    terms = terms_after(train_baseline(json.dumps(stored).encode(), [data], 1), 1, data)

    assert JobSpec.parse(terms.recipe).recipe.metric.direction == "minimize"


@pytest.mark.parametrize("unit", [None, "patient_id"])
def test_a_continued_private_job_spreads_the_same_epsilon_over_its_own_rounds(data, unit):
    private = json.loads(recipe({"kind": "logistic"})) | {"privacy": {"epsilon": 4.0, "rounds": 3, "unit": unit}}
    private["columns"][0]["range"] = [0, 100]
    declared = JobSpec.parse(json.dumps(private).encode()).recipe
    preprocessing, parameters = prepare_from(declared, combine(declared, {}), b"")
    model = write_model(write_preprocessing(preprocessing), parameters)

    terms = terms_after(model, 1, data, recipe=private)

    privacy = JobSpec.parse(terms.recipe).recipe.privacy
    assert (privacy.epsilon, privacy.unit, privacy.rounds, terms.rounds) == (4, unit, 10, 10)


def test_a_model_with_another_recipe_is_not_continued(data):
    approved = recipe({"kind": "logistic"})
    model = train_baseline(approved, [data], 1)

    with pytest.raises(LearnerError, match="not a model of the approved job"):
        terms_after(model, 1, data, recipe=json.loads(approved) | {"label": "hiv"})


def train_on(model, model_round, data, rounds, *, resume=True, settings=None):
    terms = terms_after(model, model_round, data, resume=resume)
    if settings is not None:
        terms = changed(JobProposal(terms, JobOptions()), settings, None, LATEST).terms
    declared = JobSpec.parse(terms.recipe).recipe
    plan, parameters = prepare_from(declared, None, model)
    features, labels, _ = training_data(plan, read_rows(declared, data, labelled=True))
    *_, parameters = train_rounds(plan, parameters, features, labels, rounds)
    return write_model(write_preprocessing(plan), parameters)


def values(model):
    return np.frombuffer(open_model(model)[1], "<f4")


@pytest.mark.parametrize("model", [{"kind": "logistic"}, {"kind": "program", "source": RECORDING}])
def test_a_job_resumed_twice_gives_the_model_of_one_long_job(data, model):
    first = train_baseline(recipe(model), [data], 2)

    third = train_on(train_on(first, 2, data, 3), 3, data, 1)

    np.testing.assert_array_equal(values(third), values(train_baseline(recipe(model), [data], 6)))


def test_a_program_is_told_the_continued_round_and_rate(data):
    first = train_baseline(recipe({"kind": "program", "source": RECORDING}), [data], 4)

    assert values(train_on(first, 4, data, 1))[1:].tolist() == pytest.approx([5, 0.025])


def test_a_schedule_starts_again_by_default_and_a_later_job_resumes_that_one(data):
    first = train_baseline(recipe({"kind": "program", "source": RECORDING}), [data], 4)

    second = train_on(first, 4, data, 2, resume=False)
    third = train_on(second, 2, data, 1)

    assert values(second)[1:].tolist() == pytest.approx([2, 0.2])
    assert values(third)[1:].tolist() == pytest.approx([3, 0.1])


def test_a_built_in_model_starts_again_at_the_rates_of_plain_pytorch(data):
    first = train_baseline(recipe({"kind": "logistic"}), [data], 4)
    plan = read_preprocessing(open_model(first)[0])
    features, labels, _ = training_data(plan, read_rows(plan.recipe, data, labelled=True))
    bias, weight = (torch.tensor(part, requires_grad=True) for part in (values(first)[:1], values(first)[1:]))
    optimizer = torch.optim.SGD([bias, weight], lr=0.8)
    scheduler = torch.optim.lr_scheduler.LambdaLR(optimizer, lambda done: 0.5 ** (done + 1))
    for _ in range(3):
        optimizer.zero_grad()
        logits = torch.as_tensor(features) @ weight + bias
        torch.nn.functional.binary_cross_entropy_with_logits(logits, torch.as_tensor(labels).float()).backward()
        optimizer.step()
        scheduler.step()

    second = train_on(first, 4, data, 3, resume=False)

    assert values(second).tolist() == pytest.approx([*bias.tolist(), *weight.tolist()], abs=1e-6)


LINEAR = RECORDING.partition("def train")[0]


@pytest.mark.parametrize("model", [{"kind": "logistic"}, {"kind": "program", "source": LINEAR}])
def test_the_data_goes_on_when_the_schedule_starts_again(data, model):
    stepped = json.loads(recipe(model, decay=1))
    stepped["training"] |= {"epochs": None, "steps_per_round": 1, "batch_rows": 5}
    encoded = json.dumps(stepped).encode()

    second = train_on(train_baseline(encoded, [data], 2), 2, data, 2, resume=False)
    third = train_on(second, 2, data, 1, resume=False)

    assert read_preprocessing(open_model(third)[0]).recipe.start.rounds_before == 0
    np.testing.assert_array_equal(values(third), values(train_baseline(encoded, [data], 5)))


def stepped_recipe(steps, batch_rows=5):
    stepped = json.loads(recipe({"kind": "logistic"}, decay=1))
    stepped["training"] |= {"epochs": None, "steps_per_round": steps, "batch_rows": batch_rows}
    return json.dumps(stepped).encode()


def test_the_data_goes_on_when_the_rounds_get_another_length(data):
    first = train_baseline(stepped_recipe(3), [data], 1)

    second = train_on(first, 1, data, 2, resume=False, settings={"recipe.training.steps_per_round": 2})
    third = train_on(second, 2, data, 1, resume=False)

    np.testing.assert_allclose(values(third), values(train_baseline(stepped_recipe(9), [data], 1)), atol=1e-6)


def test_the_data_goes_on_at_the_same_row_with_another_batch_size(data):
    terms = terms_after(train_baseline(stepped_recipe(2, batch_rows=10), [data], 1), 1, data)

    new = changed(JobProposal(terms, JobOptions()), {"recipe.training.batch_rows": 5}, None, LATEST)

    assert JobSpec.parse(new.terms.recipe).recipe.start.steps_before(2) == 4


def test_before_the_vote_a_built_in_model_with_steps_resumes_as_the_previous_release_does(data):
    stepped, notes = json.loads(recipe({"kind": "logistic"})), []
    stepped["training"] |= {"epochs": None, "steps_per_round": 1}
    first = train_baseline(json.dumps(stepped).encode(), [data], 2)

    start = json.loads(terms_after(first, 2, data, warn=notes.append, protocol=7).recipe)["start"]

    assert (start["rounds"], "schedule_rounds" in start) == (2, False)
    assert "its schedule resumes" in notes[0]


def test_before_the_vote_a_program_resumes_as_the_previous_release_does(data):
    first, notes = train_baseline(recipe({"kind": "program", "source": RECORDING}), [data], 4), []

    start = json.loads(terms_after(first, 4, data, warn=notes.append, protocol=7).recipe)["start"]

    assert (start["rounds"], "schedule_rounds" in start) == (4, False)
    assert "its schedule resumes" in notes[0]


@pytest.mark.parametrize(("earlier", "expected"), [(3, 4), (2, 2), (4, 4)])
def test_a_continuation_gets_the_newest_start_version_with_the_same_units(data, earlier, expected):
    encoded, parameters = open_model(train_baseline(recipe({"kind": "program", "source": RECORDING}), [data], 1))
    stored = json.loads(encoded)
    stored["recipe"]["start"]["version"] = earlier
    model = write_model(canonical_json(stored), parameters)

    following = JobSpec.parse(terms_after(model, 1, data).recipe).recipe

    assert following.start.version == expected
    assert prepare_from(following, None, model)[1] == parameters


def test_a_job_without_a_schedule_or_a_program_has_only_fields_that_earlier_releases_know(data):
    first = train_baseline(recipe({"kind": "logistic"}, decay=1), [data], 1)

    assert json.loads(terms_after(first, 1, data).recipe)["start"].keys() == {"sha256", "values"}


def test_a_member_that_left_must_be_removed_or_added_again():
    previous, left = ["a", "b", "c"], ["c", "never-approved"]

    assert participants_after(previous, [], ["c"], left) == ["a", "b"]
    assert participants_after(previous, ["c"], [], left) == previous
    with pytest.raises(ContinuationError, match=r"add: --without c\. .* add: --participant c$"):
        participants_after(previous, ["d"], ["a"], left)


def test_participants_are_added_and_removed_only_explicitly():
    assert participants_after(["a", "b"], ["c"], ["a"]) == ["b", "c"]
    assert participants_after(["a", "b"], ["a", "b", "c"], []) == ["a", "b", "c"]
    for added, removed in (["a", "c"], []), ([], ["c"]), (["a"], ["a"]), ([], ["a", "b"]):
        with pytest.raises(ContinuationError):
            participants_after(["a", "b"], added, removed)


TREES = {"label": "ill", "columns": [{"kind": "numeric", "name": "age"}], "seed": 0}
TREES["model"] = {"kind": "trees", "min_child_weight": 1}


@pytest.mark.parametrize(("more", "expected"), [(None, 2), (7, 7)])
def test_a_continued_tree_job_adds_boosting_rounds_and_needs_all_its_participants(data, more, expected):
    model = train_baseline(json.dumps(TREES).encode(), [data], 2)

    terms = terms_after(model, 13, data, more, participants=["east", "west"])

    following = JobSpec.parse(terms.recipe).recipe
    assert (following.model.n_estimators, terms.rounds, terms.minimum) == (expected, sums_max(following), 2)
    assert following.start.sha256 == hashlib.sha256(model).hexdigest()


def test_continuing_trees_with_too_few_participants_for_masks_warns(data):
    model, warnings = train_baseline(json.dumps(TREES).encode(), [data], 2), []

    terms_after(model, 13, data, warn=warnings.append, participants=["east", "west"], minimum=3)

    assert warnings == ["WARNING: The new job's histograms are not masked, because that needs 3 participants."]
