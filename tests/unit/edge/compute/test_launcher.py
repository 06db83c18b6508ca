"""The functions that a member calls on a Dask worker."""

from contextlib import asynccontextmanager

from distributed import Client, Scheduler, Worker

from node.base.work import WorkProgram, WorkRange
from node.edge.compute.dask import launcher
from node.edge.compute.dask.launcher import Inputs, keep_alive, measure, run_item


@asynccontextmanager
async def one_worker(folder):
    loopback = {"host": "127.0.0.1", "dashboard_address": "127.0.0.1:0", "local_directory": str(folder)}
    async with (
        Scheduler(port=0, **loopback) as scheduler,
        Worker(scheduler.address, nthreads=1, **loopback) as worker,
        Client(scheduler.address, asynchronous=True, set_as_default=False) as client,
    ):
        yield client, worker


async def test_a_worker_answers_before_it_has_run_an_item(tmp_path):
    async with one_worker(tmp_path) as (client, worker):
        assert await client.run(keep_alive, "ada", []) == {worker.address: None}
        assert await client.run(measure, "ada") == {worker.address: {}}


async def test_worker_deletes_the_inputs_of_a_client_without_heartbeats(tmp_path, monkeypatch):
    work = WorkRange(WorkProgram("one", "def run(item):\n    return 1\n"), [0], {})
    policy = {"needs_sandbox": False, "unconfined": True}
    async with one_worker(tmp_path) as (client, worker):
        machine = launcher._machine(worker)
        for name in ("ada", "bob"):
            inputs = Inputs({f"{name}.csv": b"id\n7\n"}, False, {})
            await client.submit(run_item, name, f"{name}-1", work, inputs, 0, 0, policy, pure=False)
        await machine.engine.close()
        monkeypatch.setattr(launcher, "HEARTBEAT_TIMEOUT_S", 0)

        await keep_alive("ada", ["ada-1"], worker)
        await machine.watchdogs["ada"]

        assert [path.name for path in tmp_path.rglob("*.csv")] == ["bob.csv"]
        await keep_alive("bob", [], worker)
        assert (list(tmp_path.rglob("*.csv")), machine.watchdogs) == ([], {})
