"""What the Flower adapter needs from a member: its position among the participants, and a split of its own."""

import json
from contextlib import AsyncExitStack

import pytest

from node.api import DaemonRefused
from node.testing.cluster import Cluster
from tests.tools.unmasked import ACCEPT_UNMASKED

pytestmark = pytest.mark.usefixtures("forked_programs")

PROGRAM = """
import os
from torch import nn
from node.learning.data.rows import PARTITION_VARIABLE
from node.learning.data.selection import Placeholders

def build_model(config):
    return nn.Linear(1, 1)

def load_data(path, config):
    return Placeholders({"1/3": 10, "2/3": 20}[os.environ[PARTITION_VARIABLE]], 50, first=1000)

def train(model, batches, config):
    assert os.environ[PARTITION_VARIABLE] in ("1/3", "2/3")
    return 0.0

def evaluate(model, batches, config):
    return {"loss": 1.0, "last": max(batch.max() for batch in batches), "first": min(batch.min() for batch in batches)}
"""


async def test_a_program_keeps_its_partition_and_its_split_after_an_early_start(tmp_path):
    model = {"kind": "program", "source": PROGRAM, "config": {"initial_arrays": "as in a Flower job"}}
    recipe = {"model": model, "held_out": True}
    (tmp_path / "job.json").write_text(json.dumps({"name": "Own", "purpose": "tests", "rounds": 1, "recipe": recipe}))
    (tmp_path / "data.bin").write_text("unused")
    cluster = Cluster(members=3, network="memory", settings={"learning": {"unconfined": True}})
    async with cluster, AsyncExitStack() as stack:
        m2, m3 = [await stack.enter_async_context(cluster[org].connect(say=print)) for org in ("m2", "m3")]
        proposed = await m2.jobs.propose(tmp_path / "job.json", start_with=2)
        await cluster.until_height(proposed.height)

        for member in (m2, m3):
            await member.programs.allow(proposed.id)
            with pytest.raises(DaemonRefused, match="--accept data-not-opened"):
                await member.jobs.approve(proposed.id, tmp_path / "data.bin", accept=ACCEPT_UNMASKED)
            accept = [*ACCEPT_UNMASKED, "data-not-opened"]
            outcome = await member.jobs.approve(proposed.id, tmp_path / "data.bin", accept=accept)
            assert any("rely on the counts that it reports" in note for note in outcome.notes)
            assert any("without opening your data" in note for note in outcome.notes)
            assert f"this job trains on {(await member.status())['device']}" in outcome.notes
        await cluster.until_height(outcome.height)
        await m2.jobs.start(proposed.id)

        def seen_by(org):
            return cluster[org].up.backend.jobs(proposed.transaction)[0]

        await cluster.until(lambda: all(seen_by(org)["state"] == "done" for org in ("m2", "m3")), 90)
        await cluster.until(lambda: seen_by("m2")["model_path"])

        job = await m3.jobs.get(proposed.id)
        assert job["rows"] == {"m2": 10, "m3": 20}
        assert job["figures"][-1]["members"].keys() == {"m2", "m3"}
        assert job["figures"][-1]["here"]["metrics"] == {"loss": 1, "first": 1020, "last": 1069}

        report = await m3.models.evaluate(proposed.id)
        assert (report.metrics["first"].value, report.metrics["last"].value) == (1020, 1069)

        async def notes_on_continuing(**changes):
            continued = await m2.jobs.continue_from(proposed.id, **changes)
            await cluster.until_height(continued.height)
            return (await m3.jobs.get(continued.id))["notes"]

        (note,) = await notes_on_continuing()
        assert "partition-id 2 of 3" in note
        assert "partition-id 1 of 2" in note
        assert "m1, m2, m3" in note
        assert [note.code for note in await notes_on_continuing(participants=["m1"])] == ACCEPT_UNMASKED
