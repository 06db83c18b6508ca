"""A job's worker gets only the approved recipe, and commands use only a model that has it."""

import hashlib
import json

import pytest

from node.app.jobs.stored_model import require_job_model
from node.base.ml.ports import LearnerError
from node.base.sandbox.extra_files import ExtraFiles
from node.learning.program.catalog import builtin_programs
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import write_model
from node.learning.spec.preprocessing import prepare, write_preprocessing
from node.learning.spec.recipe import canonical_json
from node.learning.spec.statistics import Scaling
from node.learning.worker.learner import ProcessLearner

JOB = bytes(32)
PERCEPTRON = builtin_programs()["perceptron"]


def recipe(source=PERCEPTRON, **program):
    return {
        "label": "ill",
        "columns": [{"kind": "numeric", "name": "age"}],
        "model": {"kind": "program", "source": source, **program},
        "training": {"epochs": 1, "batch_rows": 8, "optimiser": "sgd", "learning_rate": 0.1},
        "start": {"sha256": "a" * 64, "values": 1},
        "seed": 0,
    }


def preprocessing(content):
    scaling = Scaling({"age": (0.0, 1.0)}, {})
    return write_preprocessing(prepare(JobSpec.parse(canonical_json(content)).recipe, scaling, (("weight", (1,)),)))


class Launched(Exception):
    """Stops a request at the point where a worker would start."""


def launch_only(launch):
    raise Launched(launch)


async def test_a_worker_gets_no_other_program_than_the_approved_one(tmp_path):
    learner = ProcessLearner("a", recipe_of=lambda job: json.dumps(recipe()).encode(), remote=launch_only)
    forged = preprocessing(recipe(PERCEPTRON + "\nprint('not approved')"))

    for request in (
        learner.load(JOB, forged, tmp_path),
        learner.train(JOB, forged, tmp_path, 1, bytes(4), print),
        learner.evaluate(JOB, forged, tmp_path, bytes(4)),
    ):
        with pytest.raises(LearnerError, match="differs from the approved one in: model"):
            await request
    with pytest.raises(Launched):
        await learner.load(JOB, preprocessing(recipe()), tmp_path)


@pytest.mark.parametrize("is_shared", [False, True])
async def test_a_built_in_program_runs_in_the_sandbox_if_the_proposer_supplies_its_files(tmp_path, is_shared):
    (tmp_path / "config.json").write_bytes(b"{}")
    files = {"config.json": hashlib.sha256(b"{}").hexdigest()}
    content = recipe(files=files, shared={"config.json": 2} if is_shared else {})
    learner = ProcessLearner("a", files=ExtraFiles([tmp_path]), remote=launch_only)

    with pytest.raises(Launched) as launched:
        await learner.load(JOB, preprocessing(content), tmp_path)

    assert launched.value.args[0].is_sandboxed is is_shared


def test_a_stored_model_with_another_recipe_is_not_used(tmp_path):
    path = tmp_path / "round-1.safetensors"
    path.write_bytes(write_model(preprocessing(recipe() | {"label": "hiv"}), bytes(4)))

    require_job_model({"recipe": recipe() | {"label": "hiv"}}, path)
    with pytest.raises(LearnerError, match=r"not a model of the approved job: .* in: label"):
        require_job_model({"recipe": recipe()}, path)
