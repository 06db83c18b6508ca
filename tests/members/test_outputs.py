"""A job's output folder and log, and what the commands say when its program fills the folder at every member."""

import json
import re
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from node.api import InvalidArgument, Member
from node.app.daemon.tracking.tensorboard import EVENT_FILE
from node.app.jobs.waits import fails_everywhere
from node.cli.jobs.status import Notices, job_state
from node.edge.rpc import DaemonRefused
from node.edge.vault import SourceRefused
from node.testing.cluster import Cluster
from tests.unit.base.sandbox.test_bundle import write

pytestmark = pytest.mark.usefixtures("forked_programs")

PROGRAM = """
import os, pathlib, sys, torch

def build_model(config):
    return torch.nn.Linear(1, 1)

def load_data(path, config):
    text = pathlib.Path(path).read_text()
    pathlib.Path(f"saw-{text}").touch()
    assert text != "wrong"
    return torch.arange(100.0)[:, None], torch.arange(100) % 2

def train(model, batches, config):
    for percent in (10, 50, 100):
        print(f"\\rround {config['round']}: {percent}%", end="", file=sys.stderr)
    pathlib.Path(f"{config['round']}.ckpt").write_bytes(bytes(600_000))
    if config["round"] == 1:
        os.symlink("../../keys", "keys")
    model.bias.data += 0.001
    return 1.0
"""
SETTINGS = 'org = "a"\nlisten = "127.0.0.1:0"\n[learning]\nunconfined = true'
RECIPE = {
    "label": "ill",
    "columns": [],
    "model": {"kind": "program", "file": "program.py"},
    "training": {"epochs": 1, "batch_rows": 16, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
}


def program_files(outputs):
    """The paths and kinds of the files, without the daemon's own for TensorBoard."""
    return [(file["path"], file["kind"]) for file in outputs["files"] if file["path"] != EVENT_FILE]


@pytest.fixture
def job_file(tmp_path):
    job = {"name": "Files", "purpose": "tests", "rounds": 2, "recipe": RECIPE, "aggregation": {"secure": True}}
    return write(tmp_path, {"job.json": json.dumps(job), "program.py": PROGRAM, "rows": "right"}) / "job.json"


async def test_a_job_that_fills_its_output_folders_says_so_and_continues_once_they_are_emptied(job_file):
    cluster = Cluster(members=3, network="memory", settings={"learning": {"unconfined": True, "outputs_mb": 1}})
    async with cluster, AsyncExitStack() as stack:
        members = [await stack.enter_async_context(member.connect(say=print)) for member in cluster.running]
        first, backend = members[0], cluster["m1"].up.backend
        proposed = await first.jobs.propose(job_file)
        await cluster.until_height(proposed.height)
        job = proposed.id
        for member, running in zip(members, cluster.running, strict=True):
            write(running.folder.root, {"right": "right", "wrong": "wrong"})
            await member.programs.allow(job)

        with pytest.raises(DaemonRefused, match="AssertionError"):
            await first.jobs.approve(job, "wrong")
        with pytest.raises(SourceRefused, match="in a job's output folder"):
            await first.jobs.approve(job, f"outputs/{job[:16]}/saw-wrong")
        outcomes = [await member.jobs.approve(job, "right") for member in members]
        assert ["earlier attempt" in " ".join(outcome.notes) for outcome in outcomes] == [True, False, False]

        await cluster.until(lambda: fails_everywhere(backend.jobs(proposed.transaction)[0]), 90)
        details, status = await first.jobs.get(job), await first.status()
        notices = " ".join(Notices().new(details, status))
        assert job_state(details) == "failing"
        assert "Training failed at every participant" in notices
        assert f"quota of 1 MiB. Copy what you need and run `lepton job outputs {job[:16]} --delete`" in notices
        assert "Missing" not in notices
        outputs = await first.jobs.outputs(job[:6])
        assert outputs["folder"] == str(cluster["m1"].folder.outputs / job[:16])
        # The link `keys` was removed when the worker was killed.
        assert program_files(outputs) == [
            ("1.ckpt", "file"),
            ("2.ckpt", "file"),
            ("saw-right", "file"),
        ]
        bars = [line.partition(" ")[2] for line in await first.jobs.logs(job) if re.search(r"\d%", line)]
        assert bars == ["[round 1] round 1: 100%", "[round 2] round 2: 100%"]
        assert any("quota of 1 MiB" in line for line in await first.jobs.logs(job))

        for member in members:
            assert len(program_files(await member.jobs.delete_outputs(job))) == 3
        await cluster.until(lambda: backend.jobs(proposed.transaction)[0]["state"] == "done", 90)
        assert (await first.jobs.get(job))["failing"] == []


@pytest.mark.tier("release")
async def test_a_check_keeps_the_programs_files_or_says_that_it_does_not(job_file, tmp_path, capsys):
    folder = write(tmp_path / "member", {"node.toml": SETTINGS})
    async with Member(folder) as member:
        await member.jobs.try_out(job_file, tmp_path / "rows")
        assert "Discarded the files that the program wrote" in capsys.readouterr().err

        await member.jobs.try_out(job_file, tmp_path / "rows", outputs=tmp_path / "kept")
        assert "Discarded" not in capsys.readouterr().err
        assert Path.is_file(tmp_path / "kept" / "2.ckpt")

        with pytest.raises(InvalidArgument, match="must be a new or empty folder"):
            await member.jobs.try_out(job_file, tmp_path / "rows", outputs=folder)


@pytest.mark.tier("release")
async def test_outputs_can_be_deleted_while_the_daemon_is_stopped(tmp_path):
    write(tmp_path, {"node.toml": SETTINGS, "outputs/3f9a000000000000/last.ckpt": "12345"})
    questions = []
    async with Member(tmp_path, confirm=questions.append) as member:
        deleted = await member.jobs.delete_outputs("3f9a")

        assert (deleted["bytes"], len(questions)) == (5, 1)
        assert (await member.jobs.outputs("3f9a"))["files"] == []
