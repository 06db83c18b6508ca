"""The engine on a Dask cluster of several processes, over TLS on loopback."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
from dataclasses import replace

import pytest
from distributed import Security

from node.base.work import Resources, WorkError, WorkProgram, WorkRange
from node.edge.compute.dask.engine import DaskEngine
from node.edge.compute.dask.probe import probe
from node.edge.compute.settings import Compute
from node.edge.transport import free_port
from node.engine.tasks.capacity import UNAVAILABLE, CapacityTracker
from node.ledger.contracts.resources import Amount

SOURCE = """
import os, pathlib, time

def run(item, data, config):
    time.sleep(0.05)
    if item == 3:
        raise ValueError("three")
    pathlib.Path(config["out"], "copy").write_text(pathlib.Path(data).read_text())
    return [item, os.getppid()]
"""


@pytest.fixture
def tls(tmp_path):
    """Files for all sides of the cluster."""
    made = Security.temporary()
    (tmp_path / "ca.pem").write_text(made.tls_ca_file)
    (tmp_path / "key.pem").write_text(made.tls_client_key)
    return tmp_path


@pytest.fixture
def cluster(tls):
    """The address of a scheduler with two workers, and the workers' processes."""
    address = f"tls://127.0.0.1:{free_port()}"
    options = ["--tls-ca-file", "ca.pem", "--tls-cert", "ca.pem", "--tls-key", "key.pem"]
    environment = {**os.environ, "PYTHONPATH": os.getcwd()}

    def start(*words):
        command = [sys.executable, "-m", "distributed.cli." + words[0], *words[1:], *options]
        return subprocess.Popen(command, cwd=tls, env=environment, stderr=subprocess.DEVNULL)

    scheduler = start("dask_scheduler", "--host", address, "--no-dashboard")
    worker = ("dask_worker", address, "--nthreads", "1", "--no-nanny", "--no-dashboard", "--memory-limit", "1GB")
    workers = [start(*worker), start(*worker)]
    yield address, workers
    for process in (*workers, scheduler):
        process.kill()
        process.wait()


async def test_items_survive_a_killed_worker_and_a_killed_process(cluster, tls):
    address, workers = cluster
    terms = Compute(scheduler=address, ca_file="ca.pem", cert_file="ca.pem", key_file="key.pem")
    engine = DaskEngine(terms, tls, lambda _program: False)
    (tls / "rows").write_text("rows")
    found = {}

    def ended(result):
        found[result.index] = result
        if len(found) == 10:
            # The other worker may not have finished an item yet.
            busy = next(one.value[1] for one in found.values() if one.value)
            next(worker for worker in workers if worker.pid == busy).send_signal(signal.SIGKILL)
        if len(found) == 20:
            os.kill(engine.pid, signal.SIGKILL)

    try:
        work = WorkRange(
            WorkProgram("test", SOURCE), range(30), data=tls / "rows", out=tls / "out", needs=Resources(1, 500 << 20)
        )
        await engine.run(work, ended)
    finally:
        await engine.close()

    assert found[3].failure.endswith("ValueError: three")
    assert [found[index].value[0] for index in range(30) if index != 3] == [*range(3), *range(4, 30)]
    assert {one.value[1] for one in found.values() if one.value} == {worker.pid for worker in workers}
    assert (tls / "out" / "29" / "copy").read_text() == "rows"


@pytest.mark.tier("release")
async def test_capacity_follows_the_cluster_and_problems_are_reported(cluster, tls):
    address, workers = cluster
    terms = Compute(scheduler=address, ca_file="missing.pem", cert_file="ca.pem", key_file="key.pem")
    engine = DaskEngine(terms, tls, lambda _program: False)
    tracker, loads = CapacityTracker(engine, lambda _text: None), []
    work = WorkRange(WorkProgram("test", "run = lambda *_: __import__('time').sleep(60)"), [0], pool="own")

    async def until(holds):
        while True:
            await tracker.refresh()
            if holds(tracker.status()):
                return
            await asyncio.sleep(0.2)

    try:
        await tracker.refresh()
        assert "missing.pem: No such file" in tracker.status()["compute_error"]
        (tls / "missing.pem").write_text((tls / "ca.pem").read_text())
        await until(lambda status: status["machines"]["cpu"] == 2)

        assert "smallest worker" in tracker.why_not(Amount(2, 100), is_own=True)
        with pytest.raises(WorkError, match="needs 2 cores"):
            await engine.run(replace(work, needs=Resources(2, 100 << 20)), print)
        running = asyncio.create_task(engine.run(replace(work, needs=Resources(1, 500 << 20)), print))
        while not any(loads):
            await asyncio.sleep(0.2)
            loads = await engine.worker_loads()
        running.cancel()
        await asyncio.wait([running])
        assert sum(load["own"].memory_bytes for load in loads if load) > 0

        workers[0].kill()
        await until(lambda status: status["machines"]["cpu"] == 1)
        workers[1].kill()
        await until(lambda status: "no workers" in (status["compute_error"] or ""))
        assert tracker.why_not(Amount(1, 100), is_own=True) == UNAVAILABLE
    finally:
        await engine.close()


async def test_a_dead_scheduler_is_reported(tmp_path):
    with socket.socket() as not_listening:
        not_listening.bind(("127.0.0.1", 0))
        with pytest.raises(WorkError, match="Cannot reach the Dask scheduler"):
            await probe(Compute(scheduler=f"tcp://127.0.0.1:{not_listening.getsockname()[1]}"), tmp_path)
