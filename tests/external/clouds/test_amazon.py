"""A cluster class that starts machines, against moto's mock of Amazon EC2: requests, limits and clean-up.

The clouds suite runs this in a network namespace without a way out, because the mock invents public addresses that
the class then dials. So no machine ever answers, and every start fails in the end.
"""

import asyncio
import json
import os
import signal
import socket
from pathlib import Path

import boto3
import psutil
import pytest
from moto.ec2.exceptions import EC2ClientError
from moto.ec2.models.instances import InstanceBackend
from moto.moto_api._internal.models import moto_api_backend
from moto.server import ThreadedMotoServer

from node.base.work import Resources, WorkError, WorkProgram, WorkRange
from node.edge.compute.dask.engine import DaskEngine
from node.edge.compute.settings import Compute

ARGUMENTS = {"n_workers": 2, "ami": "ami-12345678", "region": "eu-west-1"}
WORK = WorkRange(WorkProgram("test", "def run(item, data, config): return item"), [1])


@pytest.fixture(autouse=True)
def no_way_out():
    """This process is alone in its network: nothing here can reach an address that the mock made up."""
    assert [name for _, name in socket.if_nameindex()] == ["lo"], "start this by scripts/test --with clouds"


@pytest.fixture
def amazon(monkeypatch, tmp_path):
    server = ThreadedMotoServer("127.0.0.1", 0)
    server.start()
    host, port = server.get_host_and_port()
    known = {
        "AWS_ENDPOINT_URL": f"http://{host}:{port}",
        "AWS_ACCESS_KEY_ID": "test",
        "AWS_SECRET_ACCESS_KEY": "test",
        "AWS_DEFAULT_REGION": "eu-west-1",
        # Else it would look for credentials at the address where Amazon's machines find theirs.
        "AWS_EC2_METADATA_DISABLED": "true",
        "HOME": str(tmp_path),
    }
    for name, value in known.items():
        monkeypatch.setenv(name, value)
    client = boto3.client("ec2")
    # The class can't make a group of its own.
    ARGUMENTS["security_groups"] = [client.describe_security_groups()["SecurityGroups"][0]["GroupId"]]
    yield client
    server.stop()
    # The mock keeps its machines in this process, beyond the server.
    moto_api_backend.reset()


def terms(**more):
    known = {
        "cluster": "dask_cloudprovider.aws.EC2Cluster",
        "arguments": ARGUMENTS,
        "cpu": 2,
        "memory_mb": 2000,
        "price": 3600.0,
        "budget": 1000.0,
        "start_s": 20,
        "environment": [
            *("AWS_ENDPOINT_URL", "AWS_EC2_METADATA_DISABLED"),
            *("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"),
        ],
    }
    return Compute(**(known | more))


def machines(amazon, *states):
    found = amazon.describe_instances()["Reservations"]
    return [one for part in found for one in part["Instances"] if one["State"]["Name"] in states]


async def failure(engine):
    try:
        with pytest.raises(WorkError) as error:
            await engine.run(WORK, lambda _result: None)
        return str(error.value)
    finally:
        await engine.close()


async def test_machines_that_never_answer_are_ended_and_cost_what_they_ran(amazon, tmp_path):
    said = await failure(DaskEngine(terms(), tmp_path, lambda _program: False))

    assert "it did not start within 20 s" in said
    assert machines(amazon, "pending", "running") == []
    assert len(machines(amazon, "terminated")) == 1
    (spent,) = json.loads((tmp_path / "compute.json").read_text())["spent"].values()
    assert spent > 4


async def test_nothing_starts_beyond_the_budget(amazon, tmp_path):
    await failure(DaskEngine(terms(), tmp_path, lambda _program: False))

    said = await failure(DaskEngine(terms(budget=1.0), tmp_path, lambda _program: False))

    assert "`budget` in [compute] of node.toml is 1.00" in said
    assert len(machines(amazon, "terminated")) == 1


async def test_what_a_killed_process_left_is_ended_at_the_next_start(amazon, tmp_path):
    engine = DaskEngine(terms(start_s=120), tmp_path, lambda _program: False)
    running = asyncio.create_task(engine.run(WORK, lambda _result: None))
    while not _noted(tmp_path / "compute.json"):  # noqa: ASYNC110 another process writes it
        await asyncio.sleep(0.1)
    running.cancel()
    os.kill(engine.pid, signal.SIGKILL)
    await asyncio.gather(running, return_exceptions=True)
    await engine.close()
    assert len(machines(amazon, "pending", "running")) == 1

    later = DaskEngine(terms(), tmp_path, lambda _program: False)
    await later.capacity()
    await later.close()

    assert machines(amazon, "pending", "running") == []
    assert not _noted(tmp_path / "compute.json")


def _noted(records: Path):
    left = json.loads(records.read_text())["left"] if records.exists() else None
    return [one for one in (left or {}).get("machines", []) if one.get("instance")]


async def test_a_running_cluster_ends_when_it_has_cost_enough(tmp_path):
    """On this machine: a real cluster of two processes, of which each second costs 1."""
    arguments = {"n_workers": 2, "threads_per_worker": 1, "dashboard_address": None}
    own = terms(cluster="distributed.LocalCluster", arguments=arguments, budget=40.0, start_s=120)
    source = "import time\ndef run(item, data, config): time.sleep(1)"
    found = []
    engine = DaskEngine(own, tmp_path, lambda _program: False)

    with pytest.raises(WorkError, match="`budget` in"):
        await engine.run(
            WorkRange(WorkProgram("test", source), range(1000), needs=Resources(1, 500 << 20)), found.append
        )
    await engine.close()

    assert 0 < len(found) < 1000
    assert psutil.Process().children(recursive=True) == []


async def test_missing_credentials_are_told(amazon, tmp_path):
    without = terms(environment=["AWS_ENDPOINT_URL", "AWS_EC2_METADATA_DISABLED"])

    said = await failure(DaskEngine(without, tmp_path, lambda _program: False))

    assert "Unable to locate credentials" in said
    assert "node.toml" in said


async def test_an_exhausted_quota_is_told(amazon, tmp_path, monkeypatch):
    def refuse(*_arguments, **_named):
        raise EC2ClientError("VcpuLimitExceeded", "No more than 0 vCPU are allowed")

    monkeypatch.setattr(InstanceBackend, "run_instances", refuse)

    said = await failure(DaskEngine(terms(), tmp_path, lambda _program: False))

    assert "VcpuLimitExceeded" in said
    assert machines(amazon, "pending", "running") == []
