"""Jobs under a real Slurm, through dask-jobqueue. Run with scripts/test --with slurm."""

import asyncio
import json
import shutil
from contextlib import AsyncExitStack

import psutil
import pytest
import torch

from node.api import Member
from node.app.authoring.drafts.script import draft_script
from node.app.folder.settings import Folder
from node.app.practice.processes import ProcessCluster
from node.base.work import Resources, WorkError, WorkProgram, WorkRange
from node.edge.compute.dask.engine import DaskEngine
from node.edge.compute.settings import Compute
from node.engine.training.files import read_finished
from tests.cluster.compute.test_localcluster import first_byte, listening
from tests.tools.ddp_script import write_ddp_script
from tests.tools.scripts import write_data
from tests.tools.slurm import running_slurm

pytestmark = pytest.mark.timeout(600)

ARGUMENTS = {"cores": 2, "memory": "4GB", "walltime": "00:30:00", "interface": "lo"}
SETTINGS = """
[learning]
engine = "dask"
workers = 2

[compute]
cluster = "dask_jobqueue.SLURMCluster"
cpu = 2
memory_mb = 4000
environment = ["SLURM_CONF"]
shared_folders = ["{shared}"]

[compute.arguments]
cores = 2
memory = "4GB"
walltime = "00:30:00"
interface = "lo"
local_directory = "{scratch}"
"""
ECHO = WorkRange(WorkProgram("test", "def run(item, data, config): return item"), [7], needs=Resources(1, 200 << 20))


@pytest.fixture
def slurm(tmp_path, monkeypatch):
    with running_slurm() as started:
        monkeypatch.setenv("SLURM_CONF", str(started.configuration))
        monkeypatch.setenv("HOME", str(tmp_path))
        yield started


def engine_with(folder, start_s=900, **arguments):
    size = {"cpu": 2, "memory_mb": 4000, "start_s": start_s, "environment": ("SLURM_CONF",)}
    settings = Compute(cluster="dask_jobqueue.SLURMCluster", arguments=ARGUMENTS | arguments, **size)
    return DaskEngine(settings, folder, lambda _program: False)


async def until(holds):
    while not holds():  # noqa: ASYNC110
        await asyncio.sleep(0.2)


async def test_a_batch_job_that_is_still_queued_after_start_s_is_cancelled(slurm, tmp_path):
    slurm.hold_queue()
    engine = engine_with(tmp_path, start_s=5)
    try:
        with pytest.raises(WorkError, match=r"Batch job 1 was cancelled.* within 5 s.* raise `start_s`"):
            await engine.run(ECHO, print)
        assert slurm.jobs("CANCELLED") == ["1"]
    finally:
        await engine.close()


async def test_a_restart_cancels_the_batch_job_of_a_killed_client(slurm, tmp_path):
    slurm.hold_queue()
    killed, records = engine_with(tmp_path), tmp_path / "compute.json"
    running = asyncio.create_task(killed.run(ECHO, print))
    await until(lambda: records.exists() and "scancel" in records.read_text())
    keys = list((tmp_path / ".cache/lepton/cluster").glob(".*worker*"))
    psutil.Process(killed.pid).kill()
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    await killed.close()
    assert (slurm.jobs("PENDING"), [key.exists() for key in keys]) == (["1"], [True] * 3)

    restarted = engine_with(tmp_path)
    await restarted.capacity()
    await restarted.close()

    assert (slurm.jobs("CANCELLED"), [key.exists() for key in keys]) == (["1"], [False] * 3)


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ({"job_script_prologue": ["exit 3"]}, r"Batch job 1 ended before its Dask worker connected.*lepton/cluster"),
        ({"queue": "absent"}, "invalid partition specified: absent"),
    ],
)
async def test_a_batch_job_that_cannot_run_is_reported_before_start_s(slurm, tmp_path, arguments, reason):
    engine = engine_with(tmp_path, **arguments)
    try:
        with pytest.raises(WorkError, match=reason):
            await engine.run(ECHO, print)
    finally:
        await engine.close()


async def test_the_scheduler_and_the_worker_accept_only_tls(slurm, tmp_path):
    engine, results = engine_with(tmp_path), []
    try:
        await engine.run(ECHO, results.append)
        pids = [int(line.split()[0]) for line in slurm.run("scontrol", "listpids", "1").splitlines()[1:]]
        ports = {*listening(engine.pid), *(port for pid in pids if psutil.pid_exists(pid) for port in listening(pid))}
        answers = [await first_byte(ip, port, None) for ip, port in ports]
        (key,) = (tmp_path / ".cache/lepton/cluster").glob(".*worker.key*")
        assert key.stat().st_mode & 0o077 == 0
    finally:
        await engine.close()

    assert results[0].value == 7
    assert len(answers) == 2, "the scheduler and the worker, and no HTTP server"
    assert set(answers) <= {b"", b"\x15"}, "at most a TLS alert"
    await until(lambda: not slurm.jobs())
    assert not key.exists()


async def test_a_script_on_two_ranks_waits_in_the_queue_and_resumes_after_the_wall_time_limit(slurm, tmp_path):
    shared, scratch, file, said = tmp_path / "shared", tmp_path / "scratch", tmp_path / "job.toml", []
    for folder in (shared / "scans", shared / "outputs", scratch):
        folder.mkdir(parents=True)
    write_data(shared / "scans" / "rows.pt")
    await asyncio.to_thread(draft_script, write_ddp_script(tmp_path / "script"), file, shared / "scans")
    daemons = ProcessCluster(tmp_path / "members", ["east", "west"])
    daemons.found("test")
    folders = [Folder(daemons.folder(org)) for org in daemons.orgs]
    with folders[0].settings.open("a") as settings:
        settings.write(SETTINGS.format(shared=shared, scratch=scratch))
    folders[0].outputs.symlink_to(shared / "outputs")

    async with AsyncExitStack() as stack:
        stack.callback(daemons.stop)
        await daemons.start()
        east, west = [await stack.enter_async_context(Member(each.root, say=said.append)) for each in folders]
        job = await east.jobs.propose(file)
        outputs = shared / "outputs" / job.id[:16]
        await east.programs.allow(job.id)
        slurm.hold_queue()
        approving = asyncio.create_task(east.jobs.approve(job.id, shared / "scans"))
        await until(lambda: approving.done() or any("waiting in the queue" in line for line in said))
        assert slurm.jobs("PENDING") == ["1"]
        slurm.release_queue()
        await approving
        (outputs / "pause").touch()
        await west.programs.allow(job.id)
        await west.jobs.approve(job.id, shutil.copytree(shared / "scans", tmp_path / "scans"))
        await until((outputs / "paused").exists)
        assert [path.is_symlink() for path in scratch.rglob("scans")] == [True], "the data is read in place"

        slurm.hold_queue()
        slurm.expire("1")
        await daemons.until(
            lambda statuses: (
                "batch job 2" in json.dumps(statuses["east"]["notes"])
                and statuses["west"]["progress"].get("east") == "waiting in the queue"
            ),
            "the second batch job",
            120,
        )
        # Slurm lists a job as COMPLETING until its last process has exited.
        await until(lambda: not slurm.jobs("COMPLETING"))
        assert slurm.jobs("TIMEOUT") == ["1"]
        (outputs / "pause").unlink()
        slurm.release_queue()
        await until(lambda: all(read_finished(each.models, job.transaction) is not None for each in folders))
        ended, log = await east.jobs.get(job.id), "\n".join(await east.jobs.logs(job.id))
        own = torch.load(outputs / "final.pt")
        other = torch.load(folders[1].outputs / job.id[:16] / "final.pt")

    assert (ended["state"], ended["unused_rounds"]) == ("done", [])
    assert "starting at round 2" in log
    assert "restored the state of what `keep` lists" in log
    assert (outputs / "after-0-rank-1.pt").exists(), "the first batch job's files are kept"
    assert torch.load(outputs / "classes-rank-1.pt").sum() == 200, "each member's 100 rows count once"
    assert (outputs / "after-2-rank-1.pt").exists()
    torch.testing.assert_close(own["head.weight"], other["head.weight"], rtol=0, atol=0)
    await until(lambda: not slurm.jobs())
    assert not list(scratch.rglob("scans"))
