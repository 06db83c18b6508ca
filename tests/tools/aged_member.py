"""Gives an in-process member a long history of real work, as cheaply as possible. Use it with `inline_workers`."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from node.api import Member
from node.app.authoring.files.jobfile import read_proposal
from node.base.codec import encode
from node.base.types import PROTOCOL_VERSION, Digest
from node.ledger.contracts import training
from node.testing.cluster import Cluster
from tests.tools.consortium import WAIT_S, until
from tests.tools.consortium_rows import TABLE_FILE, site_table

JOB = """
name = "alone"
purpose = "research"
participants = ["m1"]
rounds = 1

[recipe]
label = "ill"
seed = 0
held_out = true
model = { kind = "logistic" }
training = { epochs = 1, batch_rows = 256, optimiser = "sgd", learning_rate = 0.1 }
columns = [{ kind = "numeric", name = "a" }]
"""


class History:
    """The work of m1 in a cluster of two members."""

    def __init__(self, cluster: Cluster, client: Member) -> None:
        self.cluster = cluster
        self.client = client
        self.jobs: list[str] = []
        self._data_sets = 0
        self._root = cluster["m1"].folder.root
        (self._root / TABLE_FILE).write_text(site_table(0))
        (self._root / "job.toml").write_text(JOB)
        self._proposal = read_proposal(self._root / "job.toml", count=1, protocol=PROTOCOL_VERSION)

    async def add_job(self) -> None:
        """Train alone, for one round."""
        backend = self.cluster["m1"].up.backend
        proposed = await backend.submit(training.CONTRACT, *self._proposal.call(PROTOCOL_VERSION), WAIT_S)
        assert proposed.accepted, proposed.reason
        await backend.approve(proposed.transaction, TABLE_FILE, "", b"")
        job = await until(self.cluster, Digest(proposed.transaction), lambda job: False)
        assert job.state is training.JobState.DONE, job.reason
        self.jobs.append(job.id.hex())

    async def add_withdrawn_jobs(self, count: int) -> None:
        """Propose jobs and withdraw them, which costs a small part of training them."""
        backend = self.cluster["m1"].up.backend

        async def submit(method: str, payload: bytes) -> Digest:
            outcome = await backend.submit(training.CONTRACT, method, payload, WAIT_S)
            assert outcome.accepted, outcome.reason
            return Digest(outcome.transaction)

        ids = await asyncio.gather(*(submit(*self._proposal.call(PROTOCOL_VERSION)) for _ in range(count)))
        await asyncio.gather(*(submit("withdraw", encode(training.Withdraw(id_))) for id_ in ids))

    async def add_grant(self) -> None:
        """Add a data set, and let m2 fetch it."""
        name, table = self._next_table()
        await self.client.data.add(table, name, label="Patients", purpose="research")
        granted = await self.client.sharing.authorize(name, "m2", accept=["purpose-differs"])
        await self.cluster.until_height(granted.height)

    def _next_table(self) -> tuple[str, Path]:
        self._data_sets += 1
        table = self._root / f"patients-{self._data_sets}.csv"
        table.write_text(site_table(self._data_sets))
        return table.stem, table


@asynccontextmanager
async def new_history() -> AsyncIterator[History]:
    """Start a network that has done nothing yet."""
    async with Cluster(2, network="memory") as cluster:
        cluster["m1"].write_keys()
        cluster.write_genesis("m1")
        async with cluster["m1"].connect(confirm=lambda _question: None, say=lambda _note: None) as client:
            yield History(cluster, client)
