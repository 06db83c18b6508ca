"""What the Flower adapter needs from a member: its position among the participants, and a split of its own."""

import json
from contextlib import AsyncExitStack

import pytest

from node.testing.cluster import Cluster
from tests.members.test_folder_programs import client_of

pytestmark = pytest.mark.slow

PROGRAM = """
import os
from torch import nn
from node.learning.data.datasets import PARTITION_VARIABLE, Placeholders

def build_model(config):
    return nn.Linear(1, 1)

def load_data(path, config):
    return Placeholders({"0/2": 10, "1/2": 20}[os.environ[PARTITION_VARIABLE]], 50, first=1000)

def train(model, batches, config):
    return 0.0

def evaluate(model, batches, config):
    return {"loss": 1.0, "last": max(batch.max() for batch in batches), "first": min(batch.min() for batch in batches)}
"""


async def test_a_program_knows_its_partition_and_keeps_its_split(tmp_path):
    training = {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 1.0}
    recipe = {"model": {"kind": "program", "source": PROGRAM}, "training": training, "seed": 0, "held_out": True}
    (tmp_path / "job.json").write_text(json.dumps({"name": "Own", "purpose": "tests", "rounds": 1, "recipe": recipe}))
    (tmp_path / "data.bin").write_text("unused")
    cluster = Cluster(members=2, network="memory", settings={"learning": {"unconfined": True}})
    async with cluster, AsyncExitStack() as stack:
        members = [await client_of(stack, member, []) for member in cluster.running]
        proposed = await members[0].jobs.propose(tmp_path / "job.json")
        await cluster.until_height(proposed.height)

        for member in members:
            await member.programs.allow(proposed.id)
            outcome = await member.jobs.approve(proposed.id, tmp_path / "data.bin")
            assert any("rely on the counts that it reports" in note for note in outcome.notes)
        await cluster.until(lambda: cluster["m2"].up.backend.jobs(proposed.transaction)[0]["state"] == "done", 90)

        job = await members[1].jobs.get(proposed.id)
        assert job["rows"] == {"m1": 10, "m2": 20}
        assert job["figures"][-1]["members"].keys() == {"m1", "m2"}
        assert job["figures"][-1]["here"]["metrics"] == {"loss": 1, "first": 1020, "last": 1069}

        report = await members[1].models.evaluate(proposed.id)
        assert (report.metrics["first"].value, report.metrics["last"].value) == (1020, 1069)
