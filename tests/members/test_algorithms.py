"""A registered algorithm is approved, run and listed by whole members, with no other change to them."""

import json
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from node.api import DaemonRefused
from node.base.codec import encode
from node.engine.training.algorithms import ALGORITHMS
from node.ledger.contracts.training import Aggregation, JobTerms
from node.testing.cluster import Cluster
from tests.tools.exact_sum import NAME, ExactSum
from tests.tools.proposals import proposal

NUMBERS = {"m1": [2**61 - 1, -5], "m2": [2**61 - 1, -(2**60)], "m3": [1, 7]}


async def test_members_approve_and_run_an_exact_sum_once_it_is_registered(monkeypatch):
    recipe = json.dumps({"algorithm": NAME, "count": 2}).encode()
    secure = Aggregation(secure=True, max_update_billionths=10**9)
    method, payload = proposal(JobTerms("Sum", "tests", (), 1, 3, recipe), secure)
    async with Cluster(members=3, network="memory") as cluster, AsyncExitStack() as stack:
        clients = {member.org: await stack.enter_async_context(member.connect(say=print)) for member in cluster.running}
        files = {org: cluster[org].folder.root / "numbers.txt" for org in clients}
        for org, file in files.items():
            file.write_text("\n".join(map(str, NUMBERS[org])))
        await cluster.until_height((await cluster["m1"].submit("training", method, encode(payload))).height)
        (job,) = await clients["m1"].jobs.list()
        with pytest.raises(DaemonRefused, match="no algorithm 'exact-sum'"):
            await clients["m1"].jobs.approve(job["id"], files["m1"])

        monkeypatch.setitem(ALGORITHMS, NAME, ExactSum)
        for org, client in clients.items():
            await client.jobs.approve(job["id"], files[org])

        def has_result(member):
            (seen,) = member.up.backend.jobs(bytes.fromhex(job["id"]))
            return seen["state"] == "done" and seen["model_path"]

        await cluster.until(lambda: all(map(has_result, cluster.running)))

        for client in clients.values():
            path = Path((await client.jobs.get(job["id"]))["model_path"])
            assert json.loads(path.read_bytes()) == [2**62 - 1, 2 - 2**60]  # noqa: ASYNC240
