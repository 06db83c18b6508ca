"""Runs a generated program on Lepton, and records what each round did."""

import asyncio
import json
import os
from dataclasses import asdict, dataclass, field
from pathlib import Path
from unittest import mock

from node.base.ml.ports import LearnerError
from node.base.types import OrgId
from node.engine.training.algorithms.fedavg import FedAvg
from node.learning.evaluation.predict import predict
from node.learning.program.instance import restart_program
from node.learning.program.loader import unload_program
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import write_model
from node.learning.spec.preprocessing import write_preprocessing
from node.learning.spec.recipe import FILES_VARIABLE, canonical_json
from node.learning.spec.statistics import combine
from node.learning.training.initial_model import prepare_from
from node.learning.training.start_model import with_start_file
from node.learning.worker.learner import ProcessLearner
from node.learning.worker.process import Worker
from tests.tools.differential.cases import ROUNDS


@dataclass
class Round:
    base: bytes
    """The model file that the round began with."""
    passes: list
    """For each forward pass: whether the model was in training mode, and the first feature of each example."""
    evaluation: dict | None
    """The base model's metrics."""
    limit: float = 4.0
    """The range of the update, with 2^21 quantization steps on each side. A job's first round has this default."""


@dataclass
class Observed:
    rounds: list = field(default_factory=list)
    final: bytes = b""
    """The model file after the last round."""
    predicting: bytes = b""
    """The model file that made the predictions."""
    predictions: list = field(default_factory=list)
    is_aggregated: bool = False


def take_passes(case):
    passes = [json.loads(line) for line in case.trace.read_text().splitlines()]
    case.trace.unlink()
    return passes


def in_this_process(case):
    """Send a job's requests to a worker in this process. Nothing is quantized."""
    replies, observed = [], Observed()
    worker = Worker(lambda header, parts: replies.append((header, parts)))

    def call(request, parts, **more):
        member = {"data": str(case.data), "split_key": "aa", "org": "m1", "partition": "0/1"}
        worker.serve({"do": request, **member, **more}, parts)
        header, parts = replies[-1]
        if header["kind"] == "error":
            raise LearnerError(header["reason"])
        return header, parts

    with mock.patch.dict(os.environ, {FILES_VARIABLE: str(case.data.parent)}):
        restart_program()
        unload_program()
        recipe, start = with_start_file(JobSpec.from_json(case.recipe).recipe)
        _, (blob,) = call("statistics", [canonical_json(recipe.model_dump())])
        preprocessing, parameters = prepare_from(recipe, combine(recipe, {OrgId("m1"): blob}), start)
        document = write_preprocessing(preprocessing)
        for number in range(1, ROUNDS + 1):
            base = write_model(document, parameters)
            reply, (parameters,) = call("train", [document, parameters], training_round=number)
            observed.rounds.append(Round(base, take_passes(case), reply["metrics"]))
        observed.final = observed.predicting = write_model(document, parameters)
        observed.predictions = predict(observed.final, case.data)
    return observed


async def as_a_job(case, cluster, client):
    """Propose, approve and train the job on a network of one member, and predict with its result."""
    observed, file = Observed(is_aggregated=True), case.data.with_suffix(".json")
    file.write_text(json.dumps({"name": "Generated", "purpose": "tests", "rounds": ROUNDS, "recipe": case.recipe}))
    contribute = FedAvg.contribute
    train = ProcessLearner.train

    async def record_round(learner, job, preprocessing, data, number, base, progress):
        trained = await train(learner, job, preprocessing, data, number, base, progress)
        evaluation = trained.evaluation and asdict(trained.evaluation)
        observed.rounds.append(Round(write_model(preprocessing, bytes(base)), take_passes(case), evaluation))
        return trained

    async def record_step(algorithm, state, record, site):
        contribution = await contribute(algorithm, state, record, site)
        observed.rounds[-1].limit = 2.0**record.exponent
        return contribution

    def seen():
        return cluster["m1"].up.backend.jobs(bytes.fromhex(job))[0]

    with mock.patch.object(ProcessLearner, "train", record_round), mock.patch.object(FedAvg, "contribute", record_step):
        job = (await client.jobs.propose(file)).id
        await client.jobs.approve(job, case.data)
        await cluster.until(lambda: seen()["state"] == "failed" or (seen()["state"] == "done" and seen()["model_path"]))
    assert seen()["state"] == "done", await client.status()
    observed.final = await asyncio.to_thread(Path((await client.models.list(job))[-1]["path"]).read_bytes)
    observed.predicting = await asyncio.to_thread(Path(seen()["model_path"]).read_bytes)
    observed.predictions = (await client.models.predict(job, case.data)).answers
    return observed
