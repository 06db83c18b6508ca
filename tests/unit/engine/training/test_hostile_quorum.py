"""Three of four participants agree on a forged model file. The fourth neither trains on it nor stores it."""

import asyncio
import hashlib
import json

import pytest

from node.base.ml.ports import LearnerError, PreparedModel, Statistics
from node.base.types import Digest
from node.engine.exchange import Served
from node.engine.training.algorithms.fedavg import FedAvg
from node.engine.training.algorithms.interface import State
from node.engine.training.heartbeat import STEP_MS_MAX
from node.engine.training.requests import ModelRequest, StatisticsRequest
from node.engine.training.starts import stage_start
from node.learning.spec import columns
from node.learning.spec.approval import require_approved
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model, write_model
from node.learning.spec.models import Perceptron, Program
from node.learning.spec.preprocessing import Preprocessing, prepare, read_preprocessing, write_preprocessing
from node.learning.spec.recipe import Recipe, canonical_json
from node.learning.spec.settings import UNUSED_TRAINING, Metric, Privacy, Start, Training
from node.learning.spec.statistics import combine, write_blob
from node.ledger.contracts.training import Aggregation, JobState, Rule
from tests.tools.training import WAIT_S, FakeLearner, TrainingWorld
from tests.tools.variants import in_release, sample

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]

HONEST = "m3"
SHA256 = "a" * 64
RECIPE = {
    "label": "ill",
    "columns": [
        {"kind": "numeric", "name": "age", "range": [18, 110]},
        {"kind": "categorical", "name": "town", "categories": ["east", "west"]},
    ],
    "model": {"kind": "mlp", "hidden": [2]},
    "training": {"epochs": 1, "batch_rows": 8, "optimiser": "sgd", "learning_rate": 0.1},
    "held_out": True,
    "metric": {"name": "loss", "direction": "minimize"},
    "seed": 0,
}
PROGRAM = {"kind": "program", "source": "# approved", "config": {"width": 1}, "files": {"base.bin": SHA256}}
FOLDER = PROGRAM | {"sha256": hashlib.sha256(b"# approved").hexdigest()}
CLASSES = {"kind": "categorical", "name": "ill", "categories": ["no", "yes"]}
START_FILE = b"initial parameters"
START = {"sha256": hashlib.sha256(START_FILE).hexdigest(), "values": 15}
BOUNDED = {"max_update_billionths": 10**9}
KINDS = {
    "plain": (RECIPE, {}),
    "8-bit": (RECIPE | {"label": CLASSES}, {"aggregation": Aggregation(bits=8)}),
    "secure": (RECIPE, {"aggregation": Aggregation(secure=True, **BOUNDED)}),
    "robust": (RECIPE, {"aggregation": Aggregation(rule=Rule.MEDIAN, max_byzantine=1)}),
    "private": (
        RECIPE | {"privacy": {"epsilon": 4, "rounds": 1}},
        {"aggregation": Aggregation(**BOUNDED), "privacy_cost": 1},
    ),
    "by steps": (RECIPE | {"training": RECIPE["training"] | {"epochs": None, "steps_per_round": 2}}, {}),
    "forecast": (RECIPE | {"group": "ward", "time": "day", "horizon": 2, "history": {"step": 1}}, {}),
    "continued": (RECIPE | {"start": START}, {}),
    "program": (RECIPE | {"model": PROGRAM, "start": START}, {}),
    "program folder": (RECIPE | {"model": FOLDER, "start": START, "label": {"kind": "numeric", "name": "ill"}}, {}),
}
SCRIPT = {
    "model": PROGRAM | {"config": {"script": "train.py", "initial_arrays": "base.bin"}},
    "training": dict(UNUSED_TRAINING),
    "held_out": True,
    "seed": 0,
    "start": START | {"version": 4, "rounds": 1},
}
PRIVATE_SCRIPT = SCRIPT | {
    "model": SCRIPT["model"] | {"source": "# approved, with lepton.private"},
    "privacy": {"epsilon": 4, "rounds": 1},
}
CHANGES = {
    "label": "hiv",
    "columns": RECIPE["columns"][:1],
    "clip": 5,
    "model": {"kind": "logistic"},
    "training": RECIPE["training"] | {"epochs": 9},
    "seed": 1,
    "start": START | {"sha256": "b" * 64},
    "weight": "salary",
    "held_out": "patient",
    "metric": None,
    "privacy": None,
    "reproducible": True,
    "standardize_targets": True,
    "evaluation": {"metrics": ["loss"]},
    "group": "bed",
    "time": "hour",
    "horizon": 1,
    "fold_groups": True,
    "time_limit": {"seconds": 1, "steps_min": 1},
    "history": {"step": 1, "known": ["age"]},
    "columns.0.name": "salary",
    "columns.0.unit": "years",
    "columns.0.missing": [57],
    "columns.0.transform": "signed_log",
    "columns.0.indicate_missing": False,
    "columns.0.range": [56, 58],
    "columns.0.typical": [56, 58],
    "columns.1.categories": ["east", "a patient's name"],
    "columns.1.open": True,
    "columns.1.unknown": "refuse",
    "model.hidden": [3],
    "model.bins": 2,
    "model.bins_limit": 4,
    "model.source": "# not approved",
    "model.sha256": "b" * 64,
    "model.config": {"width": True},
    "model.files": {"base.bin": "b" * 64},
    "model.shared": {"base.bin": 1},
    "model.sums": [{"name": "rows", "shape": [], "type": "integer"}],
    "model.site_arguments": {"--batch-size": [8]},
    "training.epochs": 2,
    "training.steps_per_round": 1,
    "training.batch_rows": None,
    "training.optimiser": "adam",
    "training.learning_rate": 1,
    "training.learning_rate_max": 5,
    "training.learning_rate_decay": 0.5,
    "training.momentum": 0.5,
    "training.weight_decay": 10,
    "training.positive_weight": 1000,
    "training.class_weights": {"yes": 1000},
    "training.proximal_mu": 1,
    "start.sha256": "b" * 64,
    "start.values": 16,
    "start.frozen": SHA256,
    "start.version": 2,
    "start.rounds": 7,
    "start.schedule_rounds": 3,
    "start.steps": 5,
    "metric.name": "accuracy",
    "metric.direction": "maximize",
    "metric.range": [0, 1],
    "privacy.epsilon": 99,
    "privacy.delta": 0.5,
    "privacy.max_grad_norm": 100,
    "privacy.rounds": 2,
    "privacy.unit": "patient",
    "privacy.steps_per_round": 9,
    "privacy.learning_rate_decay": 0.5,
}
"""Another value for each field of a recipe."""
PREPROCESSING_CHANGES = {
    "numeric": {"age": {"mean": 57.0, "scale": 0.001}},
    "categories": {"town": ["west"]},
    "tensors": [["other", [15]]],
    "fine_tuned_from": SHA256,
    "learning_rate": 50.0,
}


def changed(recipe, path):
    """The recipe with one changed field; None if it has no such field, or if the result is the same or invalid."""
    content = parent = json.loads(json.dumps(recipe))
    *parents, name = path.split(".")
    for key in parents:
        parent = parent[int(key)] if key.isdecimal() else parent.get(key, {})
    parent[name] = CHANGES[path]
    if path == "model.sha256":
        parent.pop("source", None)
    try:
        before, after = (
            canonical_json(JobSpec.parse(canonical_json(each)).recipe.model_dump()) for each in (recipe, content)
        )
    except LearnerError:
        return None
    return None if before == after else content


def preprocessing_for(content):
    recipe = JobSpec.parse(canonical_json(content)).recipe
    numeric = {column.name: range(20) for column in recipe.numeric}
    categories = {column.name: dict.fromkeys(column.categories, 5) for column in recipe.discrete}
    tensors = (("weight", (recipe.start.values,)),) if isinstance(recipe.model, Program) else None
    return write_preprocessing(prepare(recipe, combine(recipe, {"m0": write_blob(numeric, categories)}), tensors))


def with_field(preprocessing, name):
    """The preprocessing with one changed field, and tensors to match; None if that is invalid."""
    content = json.loads(preprocessing) | {name: PREPROCESSING_CHANGES[name]}
    if name == "categories" and content["recipe"]["model"]["kind"] == "mlp":
        dict(content["tensors"])["layers.0.weight"][1] -= 1
    try:
        read_preprocessing(canonical_json(content))
    except LearnerError:
        return None
    return canonical_json(content)


class Colluding(FedAvg):
    """Accepts any model file."""

    def open(self, file):
        preprocessing, parameters = open_model(file)
        return State(parameters, file[: len(file) - len(parameters)], preprocessing)


class Learner(FakeLearner):
    """Reads and checks real model files, and proposes `preprocessing` in round 0 after `delay_s`."""

    def __init__(self, org, preprocessing, *, delay_s=0, initial=0):
        super().__init__(org, read_preprocessing(preprocessing).length)
        self._prepared = PreparedModel(preprocessing, self.length, bytes([initial, 0, 0, 0]) * self.length)
        self._delay_s = delay_s
        self.fedavg = FedAvg if org == HONEST else Colluding

    async def statistics(self, job, recipe, data):
        parsed = JobSpec.parse(recipe).recipe
        return Statistics(write_blob({}, {} if parsed.privacy else {column.name: {} for column in parsed.discrete}), 10)

    async def prepare(self, job, recipe, blobs, start=None):
        await asyncio.sleep(self._delay_s)
        return self._prepared


def recipe_on_ledger(kind):
    recipe, _ = KINDS[kind]
    return canonical_json(recipe | {"model": FOLDER | {"source": ""}} if kind == "program folder" else recipe)


async def run_job(folder, kind, forged, *, derives=False, initial=0):
    """Return what the honest member did with the model that the others agreed on, and its status.

    Unless it `derives` its own preprocessing first, it has only its approval to compare the model with.
    """
    recipe, terms = KINDS[kind]
    stage_start(folder / "m0" / "models", START_FILE)
    async with TrainingWorld(folder, rounds=1, minimum=3, recipe=recipe_on_ledger(kind), **terms) as world:
        for org, member in world.members.items():
            await member.stop()
            if org == HONEST:
                member.learner = Learner(org, preprocessing_for(recipe), delay_s=0 if derives else 3600)
            else:
                member.learner = Learner(org, forged, delay_s=1, initial=initial)
            member.start()
        honest, actions = world.members[HONEST], set()
        world.on_served = lambda server, peer, request, chunk: (
            server == HONEST
            and not isinstance(request, StatisticsRequest)
            and chunk != START_FILE
            and actions.add("served")
        )
        world.approve()
        await world.until(lambda job: job.training_round == 1)
        # A member that is still preparing downloads the model only after this long.
        await world.until(lambda job: job.phase.name != "COMMITTING", WAIT_S + STEP_MS_MAX / 1000)
        status = honest.engine.status()["failing_jobs"].get(world.id.hex(), "")
        await world.until_done()
        await asyncio.sleep(10)
        assert world.job.state is JobState.DONE
        stored = [path.read_bytes() for path in honest.folder.rglob("*.safetensors")]
        agreed = [world.record(number).model for number in (0, 1)]
        observed = {
            "read its rows": honest.learner.loads,
            "trained": honest.learner.trainings,
            "committed": any(commitment.org == HONEST for commitment in world.record(1).commitments),
            "stored": any(hashlib.sha256(file).digest() in agreed for file in stored),
        }
        return actions | {name for name, happened in observed.items() if happened}, status


def test_every_field_has_a_change_that_is_valid_in_some_job():
    models = {
        "": [Recipe],
        "columns.": [columns.Numeric, columns.Categorical],
        "model.": [Perceptron, Program],
        "training.": [Training],
        "start.": [Start],
        "metric.": [Metric],
        "privacy.": [Privacy],
    }
    fields = {prefix + name for prefix in models for model in models[prefix] for name in model.model_fields}
    recipes = [*(recipe for recipe, _ in KINDS.values()), SCRIPT, PRIVATE_SCRIPT]
    valid = [path for path in CHANGES if any(changed(recipe, path) for recipe in recipes)]

    assert {path.replace(".0", "").replace(".1", "") for path in valid} == fields - {"columns.kind", "model.kind"}
    # The others have only one valid value for a given recipe, except for the sums, which only scripts have.
    assert set(Preprocessing.model_fields) - set(PREPROCESSING_CHANGES) == {
        "recipe",
        "sums",
        "version",
        "epsilon_excludes_starting_model",
    }


@pytest.mark.parametrize("path", ["privacy.steps_per_round", "privacy.learning_rate_decay"])
def test_other_terms_for_a_private_script_are_detected(path):
    with pytest.raises(LearnerError, match=r"differs from the approved one in: privacy$"):
        require_approved(canonical_json(PRIVATE_SCRIPT), preprocessing_for(changed(PRIVATE_SCRIPT, path)))


@pytest.mark.parametrize("path", ["model.sums", "model.site_arguments"])
def test_settings_of_a_script_that_were_not_approved_are_detected(path):
    with pytest.raises(LearnerError, match=r"differs from the approved one in: model$"):
        require_approved(canonical_json(SCRIPT), preprocessing_for(changed(SCRIPT, path)))


@pytest.mark.parametrize("kind", sample(KINDS, *list(KINDS)[::3]))
async def test_the_approved_model_is_trained(tmp_path, kind):
    actions, status = await run_job(tmp_path, kind, preprocessing_for(KINDS[kind][0]))

    assert (actions, status) == ({"read its rows", "trained", "committed", "served", "stored"}, "")


@pytest.mark.parametrize("kind", KINDS)
def test_every_changed_field_of_a_recipe_is_detected(kind):
    for path in CHANGES:
        if (recipe := changed(KINDS[kind][0], path)) is not None:
            with pytest.raises(LearnerError, match=f"differs from the approved one in: {path.partition('.')[0]}$"):
                require_approved(recipe_on_ledger(kind), preprocessing_for(recipe))


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("paths", [["seed"], in_release(CHANGES)], ids=["seed", "every field"])
async def test_a_model_with_another_recipe_is_rejected(tmp_path, kind, paths):
    assert any(changed(KINDS[kind][0], path) for path in paths)
    for path in paths:
        if (recipe := changed(KINDS[kind][0], path)) is not None:
            actions, status = await run_job(tmp_path / path, kind, preprocessing_for(recipe))

            assert not actions, path
            assert f"differs from the approved one in: {path.partition('.')[0]}." in status


@pytest.mark.parametrize("kind", sample(KINDS, "plain", "private", "continued", "program"))
async def test_a_model_with_another_preprocessing_is_rejected(tmp_path, kind):
    for name in PREPROCESSING_CHANGES:
        if (forged := with_field(preprocessing_for(KINDS[kind][0]), name)) is not None:
            # The scaling comes from the members' statistics or the start file, except in a new private job.
            derives = kind != "private" and name not in ("fine_tuned_from", "learning_rate")
            actions, status = await run_job(tmp_path / name, kind, forged, derives=derives)

            assert not actions, name
            assert status.startswith("Rejected the model")


async def test_other_initial_parameters_are_rejected(tmp_path):
    actions, status = await run_job(tmp_path, "plain", preprocessing_for(RECIPE), derives=True, initial=1)

    assert not actions
    assert "derived another initial model" in status


async def test_a_later_model_with_another_header_is_not_restored(tmp_path):
    async with TrainingWorld(tmp_path, rounds=1, recipe=canonical_json(RECIPE)) as world:
        approved = preprocessing_for(RECIPE)
        for org, member in world.members.items():
            await member.stop()
            member.learner = Learner(org, approved)
            member.start()
        world.approve()
        await world.finished()
        file = write_model(with_field(approved, "numeric"), bytes(4 * world.job.length))
        digest = Digest(hashlib.sha256(file).digest())

        async def answer(peer, request):
            yield file

        for member in world.members.values():
            member.server._served[ModelRequest.TAG] = Served(ModelRequest, lambda *_: None, answer)

        with pytest.raises(LearnerError, match="not the one that the job started with"):
            await world.members[HONEST].engine.results.restore(world.job, 1, digest)
