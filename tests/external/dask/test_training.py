"""`[learning] engine = "dask"` on a real scheduler with two workers. Run with scripts/test --with dask."""

import asyncio
import json
import os
from contextlib import asynccontextmanager

import numpy as np
import psutil
import pytest
from pyarrow import csv, dataset, parquet

from node.app.folder.program_files import job_logs
from node.app.folder.settings import Folder, Settings
from node.app.practice.plan import member_names, partition_rows, read_scenario, write_job
from node.app.practice.processes import ProcessCluster
from node.app.practice.run import settle
from node.app.tasks.allowlist import Programs, learner_of
from node.app.tasks.engines import cluster_of
from node.base.machine import memory_file, seal_memory_file
from node.base.ml.ports import LearnerError
from node.base.sandbox.sandbox import why_not
from node.base.types import Digest, OrgId
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import start_of
from node.learning.worker.learner import ProcessLearner
from tests.bench.training import read_records, train_federated
from tests.tools.coded_rows import LOGISTIC, coded_rows
from tests.tools.dask_cluster import dask_cluster

pytestmark = pytest.mark.timeout(280)

JOB, ORG, KEY = Digest(bytes(32)), OrgId("ada"), b"k" * 32
ROWS = "age,ill\n" + "".join(f"{row},{int(row > 50)}\n" for row in range(101))
TRAINING = {"epochs": 2, "batch_rows": 13, "optimiser": "sgd", "learning_rate": 0.1}
TABLE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age"}],
    "model": {"kind": "logistic"},
    "held_out": True,
    "training": {**TRAINING, "epochs": 1000},
    "seed": 0,
}
PROGRAM = """
import os, pathlib, torch

def build_model(config):
    return torch.nn.Linear(1, 1)

def load_data(path, config):
    path = pathlib.Path(path)
    print("sees the worker's folder:", os.path.exists(config["outside"]))
    text = (path / "inner" / "rows.csv" if path.is_dir() else path).read_text()
    rows = torch.tensor([[float(cell) for cell in line.split(",")] for line in text.split()[1:]])
    return rows[:, :1] / 100, rows[:, 1]
"""


@pytest.fixture
def cluster(tmp_path):
    with dask_cluster(tmp_path) as started:
        yield started


@asynccontextmanager
async def learner_on(address, root, read_as_of=None, **learning):
    """The learner that a daemon with these settings has."""
    fields = {"learning": {"engine": "dask", **learning}, "compute": {"scheduler": address}}
    settings = Settings.model_validate({"org": ORG, "listen": "127.0.0.1:1", **fields})
    root.mkdir()
    engine = cluster_of(settings, root)
    learner = learner_of(Folder(root), settings, KEY, engine, read_as_of=read_as_of)
    try:
        yield learner
    finally:
        await learner.close_all()
        await engine.close()


def copies(folders):
    """The copies of the data on these workers."""
    return [path for folder in folders for path in folder.rglob("rows.csv")]


def log_of(root, job=JOB):
    return "\n".join(line.partition("] ")[2] for line in job_logs(Folder(root)).read(job.hex()))


def ignore(_line):
    pass


async def test_the_worker_reads_the_table_with_the_approved_hints(cluster, tmp_path):
    async def read_as_of(_job):
        return ["missing=weight=999"]

    clean, coded, recipe = tmp_path / "clean.csv", tmp_path / "coded.csv", json.dumps(LOGISTIC).encode()
    clean.write_text(coded_rows(""))
    coded.write_text(coded_rows("999"))
    async with learner_on(cluster[0], tmp_path / "member", read_as_of) as learner:
        assert "weight has 999" in (await learner.review(JOB, recipe, coded, [])).suspected_codes
        plan = await learner.prepare(JOB, recipe, {ORG: (await learner.statistics(JOB, recipe, coded)).blob})

        models = [
            await learner.train(JOB, plan.preprocessing, data, 1, plan.initial, ignore) for data in (coded, clean)
        ]

    assert models[0] == models[1]


async def test_a_folder_of_parquet_parts_trains_like_one_file(cluster, tmp_path):
    text, file, folder = tmp_path / "rows.csv", tmp_path / "rows.parquet", tmp_path / "parts"
    text.write_text(coded_rows("70"))
    table = csv.read_csv(text).sort_by("ill")
    parquet.write_table(table, file)
    dataset.write_dataset(table, folder, format="parquet", partitioning=["ill"], partitioning_flavor="hive")
    (folder / "_SUCCESS").touch()
    recipe = json.dumps(LOGISTIC).encode()
    async with learner_on(cluster[0], tmp_path / "member") as learner:
        plan = await learner.prepare(JOB, recipe, {ORG: (await learner.statistics(JOB, recipe, folder)).blob})

        models = [
            await learner.train(JOB, plan.preprocessing, data, 1, plan.initial, ignore) for data in (folder, file)
        ]

    assert models[0] == models[1]


async def test_a_round_survives_a_cancellation_and_a_killed_worker(cluster, tmp_path):
    (address, workers), data, recipe = cluster, tmp_path / "rows.csv", json.dumps(TABLE).encode()
    data.write_text(ROWS)
    local = ProcessLearner(ORG, split_key=KEY)
    async with learner_on(address, tmp_path / "member") as learner:
        plan = await learner.prepare(JOB, recipe, {ORG: (await learner.statistics(JOB, recipe, data)).blob})
        arguments = (JOB, plan.preprocessing, data, 1, plan.initial)
        try:
            expected = await local.train(*arguments, ignore)
        finally:
            await local.close_all()
        (copy,) = copies(workers)
        written = copy.stat()

        late = asyncio.create_task(learner.train(*arguments, lambda _line: late.cancel()))
        await asyncio.wait([late])
        assert late.cancelled()
        assert await learner.train(*arguments, ignore) == expected
        assert learner.worked_s(JOB) > 0
        assert (copies(workers), copy.stat().st_mtime_ns) == ([copy], written.st_mtime_ns), "the data is sent once"

        (victim,) = [process for folder, process in workers.items() if copy.is_relative_to(folder)]
        orphans = psutil.Process(victim.pid).children(recursive=True)
        assert await learner.train(*arguments, lambda _line: victim.kill()) == expected
        assert "Continuing on another worker" in log_of(tmp_path / "member")
        await asyncio.to_thread(psutil.wait_procs, orphans, 10)
        assert not copy.exists(), "a killed worker leaves no data"
        assert len(copies(workers)) == 1

        await learner.close(JOB)
        assert copies(workers) == []


@pytest.mark.skipif(why_not() is not None, reason="needs the sandbox")
async def test_a_program_trains_on_two_sandboxed_ranks_and_vault_data_stays_in_memory(cluster, tmp_path):
    (address, workers), member = cluster, tmp_path / "member"
    descriptor, data, folder = memory_file("rows"), tmp_path / "rows.csv", tmp_path / "scans"
    os.write(descriptor, ROWS.encode())
    seal_memory_file(descriptor)
    data.symlink_to(f"/proc/{os.getpid()}/fd/{descriptor}")
    (folder / "inner").mkdir(parents=True)
    (folder / "inner" / "rows.csv").write_text(ROWS)
    model = {"kind": "program", "source": PROGRAM, "config": {"outside": str(next(iter(workers)))}}
    fields = {"label": "ill", "model": model, "training": TRAINING, "seed": 0, "reproducible": True}
    local = ProcessLearner(ORG, split_key=KEY)
    async with learner_on(address, member, workers=2, unconfined=True) as learner:
        with pytest.raises(LearnerError, match="not allowed"):
            await learner.start(JOB, json.dumps(fields).encode())
        Programs(Folder(member)).allow(JobSpec.from_json(fields).program)
        try:
            start = await local.start(JOB, json.dumps(fields).encode())
            recipe = json.dumps({**fields, "start": start_of(start).model_dump()}).encode()
            blob = (await learner.statistics(JOB, recipe, folder)).blob
            assert (await learner.statistics(JOB, recipe, data)).blob == blob
            plan = await learner.prepare(JOB, recipe, {ORG: blob}, start)
            one, two = [
                await each.train(JOB, plan.preprocessing, data, 1, plan.initial, ignore) for each in (local, learner)
            ]
        finally:
            await local.close_all()
            os.close(descriptor)
        (copy,) = copies(workers)
        assert copy.is_symlink()
        assert not copy.stat().st_nlink

    assert one.parameters != plan.initial
    assert np.abs(np.frombuffer(one.parameters, "<f4") - np.frombuffer(two.parameters, "<f4")).max() < 1e-5
    assert set(log_of(member).splitlines()) == {"sees the worker's folder: False"}
    assert copies(workers) == []


async def test_a_job_of_two_daemons_loses_at_most_one_round_to_a_killed_worker(cluster, tmp_path):
    (address, workers), scenario, root = cluster, read_scenario("heart"), tmp_path / "members"
    members = member_names(scenario, 2)
    daemons, remote = ProcessCluster(root, [org for org, _ in members]), members[0][0]
    shares = partition_rows(scenario, members, root, 0)
    daemons.found(scenario.name)
    with Folder(daemons.folder(remote)).settings.open("a") as settings:
        settings.write(f'\n[learning]\nengine = "dask"\n\n[compute]\nscheduler = "{address}"\n')

    def hosts():
        return [process for folder, process in workers.items() if any(folder.rglob(shares[0].train.name))]

    async def kill_in_round_two():
        async with daemons.client(remote) as client:
            while not any(job["training_round"] >= 2 for job in await client.jobs()):  # noqa: ASYNC110
                await asyncio.sleep(0.1)
        (victim,) = hosts()
        victim.kill()

    try:
        await daemons.start()
        killing = asyncio.create_task(kill_in_round_two())
        job = await train_federated(daemons, write_job(scenario, root, seed=0)[1], shares, 8)
        await killing
        await settle(daemons, job)
        children = psutil.Process(daemons.pid(remote)).children(recursive=True)
        assert not [child for child in children if "node.learning.worker.process" in child.cmdline()]
        async with asyncio.timeout(30):
            while hosts():  # noqa: ASYNC110
                await asyncio.sleep(0.1)
    finally:
        daemons.stop()

    records = read_records(daemons.folder(remote), job)
    assert len([record for record in records if remote in record.dropped]) <= 1
    assert "Continuing on another worker" in log_of(daemons.folder(remote), job)
