"""No signed transaction, however extreme its values, causes an unexpected error at another member.

One member sends such transactions to every contract while tasks, a job, leases and transfers are under way. For a
longer search: `EXTREME_SEEDS=50 scripts/test tests/members/test_extremes.py`.
"""

import asyncio
import json
import os
import random
from contextlib import suppress

import pytest
from structlog.testing import capture_logs

from node.app.daemon.queries import QUERIES
from node.app.folder.vaults import registration, vault_of
from node.app.tasks.allowlist import Programs
from node.app.tasks.taskfile import prepare, read_task_file
from node.base.codec import encode
from node.base.types import Digest, OrgId
from node.base.work import WorkProgram
from node.edge.rpc import OperatorRefusal
from node.edge.storage import KeyName
from node.edge.vault import open_source
from node.ledger import protocol
from node.ledger.contracts import access, agreements, replicas, resources, schemas, training
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.registry import CONTRACTS
from node.testing.cluster import Cluster
from tests.tools.extremes import ExtremeMember
from tests.tools.proposals import proposal
from tests.tools.unmasked import approve_unmasked
from tests.tools.variants import in_release

pytestmark = pytest.mark.usefixtures("forked_programs")

HONEST, EXTREME = ("ada", "bob", "cid"), "mal"
HOUR_MS = 3_600_000
PROGRAM = "def run(item, data, config):\n    return item\n"
RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "a"}],
    "model": {"kind": "linear"},
    "training": {"epochs": 1, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
}
ENDINGS = ("training.leave", "training.stop", "training.withdraw", "training.refuse", "tasks.stop")
"""Sent last, because they end the work that the other transactions are meant to disturb."""


class Workload:
    """Ordinary operations, of which the extreme member's are distorted on their way to the ledger."""

    def __init__(self, cluster, extreme):
        self.cluster, self.extreme = cluster, extreme
        for member in cluster.running:
            rows = "".join(f"{number % 7 + number % 2},{number % 2}\n" for number in range(60))
            (member.folder.root / "rows.csv").write_text(f"a,ill\n{rows}")
            (member.folder.root / "echo.py").write_text(PROGRAM)
            Programs(member.folder).allow(WorkProgram("echo", PROGRAM))

    async def call(self, org, contract, method, payload):
        hint = CONTRACTS[contract].methods[method].payload
        record = await self.cluster[org].submit(contract, method, encode(payload, hint))
        await self.cluster.until_height(record.height)
        self.extreme.learn(hint, payload)
        self.extreme.learn(Digest, record.receipt.transaction)
        return record.receipt.transaction

    async def share(self, owner, grantee, name):
        member, data = self.cluster[owner], f"{owner}/{name}"
        vault = vault_of(member.folder, member.org, [key for key in member.keys.held if key.name is KeyName.DATA])
        source = open_source(member.folder.root / "rows.csv")
        version = await asyncio.to_thread(vault.add, source, name, label="Rows", purpose="tests", now_ms=1)
        column = schemas.SchemaColumn("a", "integer", "", "0", None, (), "", True, False)
        await self.call(owner, "schemas", "register", schemas.Register(name, "", (column,)))
        await self.call(owner, "sharing", "register", registration(version))
        parties, expires_ms = tuple(sorted((owner, grantee))), self.cluster.clock.now().wall_ms + HOUR_MS
        terms = agreements.Terms("Study", parties, (data,), ("tests",), (Operation.DOWNLOAD,), expires_ms, "")
        agreement = await self.call(owner, "agreements", "draft", terms)
        await self.call(grantee, "agreements", "sign", agreements.Sign(agreement))
        request = await self.call(grantee, "access", "request", access.Ask(data, "tests", Operation.DOWNLOAD, None, ""))
        await self.call(owner, "access", "grant", access.Grant(request))
        await self.call(owner, "replicas", "replicate", replicas.Replicate(data, 1, OrgId("cid")))
        with suppress(OperatorRefusal):
            await self.cluster[grantee].up.backend.fetch_data(data, request, 1)

    async def lend(self, lender, borrower):
        amount = resources.Amount(1, 2_000)
        await self.call(lender, "resources", "offer", resources.Offer(amount, amount, HOUR_MS))
        await self.call(borrower, "resources", "apply", resources.Apply(resources.Amount(1, 100), HOUR_MS, HOUR_MS))

    async def run_task(self, owner):
        root = self.cluster[owner].folder.root
        path = root / "task.toml"
        path.write_text('program = "echo.py"\nsplit = 40\n')
        terms = await asyncio.to_thread(prepare, root, path, read_task_file(path), {})
        return await self.call(owner, "tasks", "propose", terms)

    async def train(self, proposer):
        participants = ("ada", "bob", EXTREME)
        terms = training.JobTerms("Illness", "tests", participants, 12, 2, json.dumps(RECIPE).encode())
        job = await self.call(proposer, "training", *proposal(terms, protocol=self.cluster.genesis.body.protocol))
        approvals = [approve_unmasked(self.cluster[org], job) for org in participants]
        for outcome in await asyncio.gather(*approvals, return_exceptions=True):
            if isinstance(outcome, Exception) and not isinstance(outcome, OperatorRefusal):
                raise outcome

    async def settle(self):
        """Let the engines react until they have nothing more to say, or for sixty blocks."""
        limit = self.cluster["ada"].height + 60
        with suppress(TimeoutError):
            while (height := self.cluster["ada"].height) < limit:
                await self.cluster.until_height(height + 1, timeout_s=1)


def read_everything(member):
    """What commands and the dashboard read."""
    backend = member.up.backend
    topics = ("access", "agreements", "contracts", "membership", "schemas", "sharing", "resources", "tasks")
    assert set(topics) <= set(QUERIES)
    jobs = backend.jobs(None)
    models = [backend.models(bytes.fromhex(job["id"])) for job in jobs]
    json.dumps([backend.status(), jobs, models, [backend.read(topic, {}) for topic in topics]], allow_nan=False)


@pytest.mark.parametrize(
    ("version", "waves"), [in_release(protocol.OLDEST_WORKING, 3), in_release(protocol.LATEST, 3), (protocol.LATEST, 1)]
)
@pytest.mark.parametrize("seed", range(int(os.environ.get("EXTREME_SEEDS", "1"))))
async def test_extreme_transactions_cause_no_unexpected_error(seed, version, waves):
    settings = {"learning": {"unconfined": True, "threads": 1}}
    with capture_logs() as logs:
        async with Cluster([*HONEST, EXTREME], network="memory", settings=settings, protocol=version) as cluster:
            extreme = ExtremeMember(cluster[EXTREME], list(cluster.members), random.Random(seed))
            try:
                await disturb(cluster, extreme, waves)
            finally:
                print(*extreme.sent, sep="\n")

    assert unexpected_errors(logs) == []
    assert extreme.faults == [] or version < protocol.LATEST
    assert {sent.partition(".")[0] for sent in extreme.sent} == set(CONTRACTS)
    deep_calls = {("tasks", "judge"), ("training", "propose-job"), ("sharing", "register")}
    assert deep_calls <= {key[:2] for key in extreme.tried}


@pytest.mark.tier("release")
async def test_extreme_transactions_cause_no_unexpected_error_before_the_vote():
    """The members do no joint work, but follow a ledger that accepts its transactions."""
    with capture_logs() as logs:
        async with Cluster([*HONEST, EXTREME], network="memory", protocol=protocol.FIRST) as cluster:
            extreme = ExtremeMember(cluster[EXTREME], list(cluster.members), random.Random(0))
            work = Workload(cluster, extreme)
            await work.lend("bob", EXTREME)
            await work.run_task(EXTREME)
            for _ in range(3):
                await extreme.probe(skip=["membership.leave"])
                await work.settle()
            await assert_members_work(work)

    assert unexpected_errors(logs) == []
    assert {sent.partition(".")[0] for sent in extreme.sent} == set(CONTRACTS)


def unexpected_errors(logs):
    return [log for log in logs if "exc_info" in log or "Traceback" in log.get("note", "")]


async def disturb(cluster, extreme, waves):
    work = Workload(cluster, extreme)
    endings = [*ENDINGS, "membership.leave"]

    # Valid work first, so that the extreme member's engines get to send their later calls.
    extreme.rate = 0
    await work.lend("bob", "ada")
    await work.lend(EXTREME, "ada")
    await work.train("ada")
    for owner in (EXTREME, "ada"):
        await work.run_task(owner)
    await work.share(EXTREME, "ada", "plain")
    extreme.rate = 1
    await until_judged(work, extreme)
    for wave in range(waves):
        extreme.rate = 0
        await work.run_task(EXTREME)
        extreme.rate = 1
        await work.share(EXTREME, "ada", f"rows-{wave}")
        await work.share("ada", EXTREME, f"rows-{wave}")
        await work.lend(EXTREME, "bob")
        await work.lend("cid", EXTREME)
        await work.run_task(EXTREME)
        await extreme.probe(skip=endings)
        await work.settle()
        read_everything(cluster["ada"])
    await work.train(EXTREME)
    await extreme.probe(skip=endings[-1:])
    await work.settle()
    await assert_members_work(work)


async def assert_members_work(work):
    cluster = work.cluster
    await cluster.kill("bob")
    await cluster.restart("bob")
    await work.call("bob", "resources", "offer", resources.Offer(resources.Amount(), resources.Amount(), HOUR_MS))
    await work.settle()
    for org in HONEST:
        read_everything(cluster[org])
        assert cluster[org].up.supervisor.failures == {}


async def until_judged(work, extreme):
    """Propose tasks until the extreme member distorts a verdict. It may run a short task alone, which needs none."""

    def has_judged():
        return any(key[:2] == ("tasks", "judge") for key in extreme.tried)

    for _ in range(10):
        await work.cluster.until(lambda: has_judged() or is_idle(work.cluster), 60)
        if has_judged():
            return
        extreme.rate = 0
        await work.run_task(EXTREME)
        extreme.rate = 1


def is_idle(cluster):
    tasks = cluster[EXTREME].up.backend.read("tasks", {})
    return not any(task["state"] == "active" and task["owner"] == EXTREME for task in tasks)
