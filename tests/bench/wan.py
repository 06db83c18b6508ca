"""Parts `wan-...`: training rounds of four daemons that are linked as organisations are, in network namespaces.

`round_delays`: how many times a training round waits for a message to cross the network. The same small job is trained
with 50 and with 150 ms one way; the difference between the rounds' medians, over those 100 ms. So what is computed
meanwhile does not count. That job's messages fit in TCP's initial window. The raw `medium_round_p50_ms` is a round of
270,000 values at 50 ms, which also waits for the window to grow, and so depends on the settings in `tcp.py`.

`big_model_over_minimum`: a training round of 4.2 million values at 30 Mbit/s and 25 ms, less the time of the training
alone, over what the links need: in the best all-reduce each of n members sends 2(n - 1)/n of the model, in float32.

`outbound_round_over_direct`: a training round of which two members can only dial out, over one in which all can be
dialled, at 25 ms.

`cut_round_over_deadline`: one member's cable is pulled while they train. The longest training round, over the deadline
after which the others may go on without that member.

Rounds are as long as the ledger says, as in the part `training`.
"""

import asyncio
import statistics
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager
from pathlib import Path

from node.app.authoring.files.jobfile import DEADLINE_MS
from node.app.folder.settings import read_settings, write_settings
from node.app.practice.plan import Share, member_names, partition_rows, read_scenario, write_job
from node.app.practice.processes import START_S_MAX, ProcessCluster
from node.app.practice.run import settle
from node.base.types import Digest
from node.learning.spec.modelfile import open_model
from node.ledger.contracts.training import TrainingRound
from tests.bench.metrics import Metric, ratio
from tests.bench.namespaces import Namespaces, Shape
from tests.bench.tcp import chosen_tcp
from tests.bench.training import read_records, round_seconds, train_baseline, train_federated

PORT = 7400
FAR, FARTHER = Shape(delay_ms=50), Shape(delay_ms=150)
NEAR = Shape(delay_ms=25)
SLOW = Shape(delay_ms=25, rate_mbit=30)
ROUNDS = 12
MEDIUM_MODEL = {"kind": "mlp", "hidden": [512, 512]}
BIG_ROUNDS = 4
BIG_MODEL = {"kind": "mlp", "hidden": [2048, 2048]}
VALUE_BITS = 32


class FarApart(ProcessCluster):
    """The members of the scenario `heart`, each in a network namespace of its own."""

    def __init__(self, root: Path, links: Namespaces, shares: list[Share]) -> None:
        super().__init__(root, [share.org for share in shares])
        self.links = links
        self.shares = shares

    def _command(self, org: str) -> list[str]:
        return [*self.links.enter(org), *super()._command(org)]

    def found_apart(self) -> None:
        """Found the network, with the addresses that the members have in their namespaces."""
        self.found("wan", addresses={org: (f"{self.links.address(org)}:{PORT}",) for org in self.orgs})
        for org in self.orgs:
            settings = read_settings(self.folder(org)).model_copy(update={"listen": f"0.0.0.0:{PORT}"})
            write_settings(self.folder(org), settings)

    async def link(self, closed: Collection[str] = ()) -> None:
        """Start all daemons and wait for their links. Nobody can dial the members in `closed`."""
        for org in self.orgs:
            self.launch(org)
        await self.until(
            lambda statuses: all(
                peer["connected"] or {org, peer["org"]} <= set(closed)
                for org, status in statuses.items()
                for peer in status["peers"]
            ),
            "all members to be linked",
            START_S_MAX,
        )

    async def train(self, rounds: int) -> tuple[Digest, list[TrainingRound]]:
        """Train the job in the file `job.json`. Returns its id and its training rounds."""
        job = await train_federated(self, self.root / "job.json", self.shares, rounds)
        return job, await asyncio.to_thread(read_records, self.folder(self.shares[0].org), job)


@asynccontextmanager
async def far_apart(root: Path, shape: Shape, model: Mapping[str, object] | None = None) -> AsyncIterator[FarApart]:
    """Four founded members that do not run yet; their job is in `job.json`."""
    scenario = read_scenario("heart")
    members = member_names(scenario, None)
    shares = await asyncio.to_thread(partition_rows, scenario, members, root, 0)
    if model is not None:
        # One pass over the rows: the exchange is what is measured.
        scenario.recipe["model"] = model
        scenario.recipe["training"] |= {"epochs": 1}
    await asyncio.to_thread(write_job, scenario, root, 0)
    with Namespaces([share.org for share in shares], root, shape, chosen_tcp()) as links:
        cluster = FarApart(root, links, shares)
        try:
            await asyncio.to_thread(cluster.found_apart)
            yield cluster
        finally:
            await asyncio.to_thread(cluster.stop)


async def measure_delays(root: Path) -> list[Metric]:
    """`round_delays`. Raises `ClusterError`, `OperatorError`."""
    async with far_apart(root, FAR) as cluster:
        await cluster.link()
        _, far = await cluster.train(ROUNDS)
        cluster.links.shape(FARTHER)
        _, farther = await cluster.train(ROUNDS)
    far_ms, farther_ms = (1000 * statistics.median(round_seconds(records)) for records in (far, farther))
    medium_ms = await _medium_round_ms(root / "medium")
    raw = {"far_round_p50_ms": far_ms, "farther_round_p50_ms": farther_ms, "medium_round_p50_ms": medium_ms}
    return [ratio("round_delays", farther_ms - far_ms, FARTHER.delay_ms - FAR.delay_ms, raw)]


async def _medium_round_ms(root: Path) -> float:
    await asyncio.to_thread(root.mkdir)
    async with far_apart(root, FAR, MEDIUM_MODEL) as cluster:
        await cluster.link()
        _, records = await cluster.train(ROUNDS)
    return 1000 * statistics.median(round_seconds(records))


async def measure_big_model(root: Path) -> list[Metric]:
    """`big_model_over_minimum`. Raises `ClusterError`, `OperatorError`."""
    async with far_apart(root, SLOW, BIG_MODEL) as cluster:
        await cluster.link()
        job, records = await cluster.train(BIG_ROUNDS)
        ended = await settle(cluster, job)
    model = root / "model"
    model.write_bytes(ended.model)
    training_s = statistics.median(await train_baseline(root, model, cluster.shares, BIG_ROUNDS))
    round_s = statistics.median(round_seconds(records))
    count, values = len(cluster.orgs), len(open_model(ended.model)[1]) // 4
    minimum_s = 2 * (count - 1) / count * values * VALUE_BITS / (SLOW.rate_mbit * 1e6)
    raw = {"round_p50_s": round_s, "training_p50_s": training_s, "minimum_s": minimum_s, "values": values}
    return [ratio("big_model_over_minimum", round_s - training_s, minimum_s, raw)]


async def measure_outbound(root: Path) -> list[Metric]:
    """`outbound_round_over_direct`. Raises `ClusterError`, `OperatorError`."""
    async with far_apart(root, NEAR) as cluster:
        await cluster.link()
        _, direct = await cluster.train(ROUNDS)
        await asyncio.to_thread(cluster.stop)
        closed = cluster.orgs[-2:]
        for org in closed:
            cluster.links.close_to_callers(org)
        await cluster.link(closed)
        _, outbound = await cluster.train(ROUNDS)
    outbound_ms, direct_ms = (1000 * statistics.median(round_seconds(records)) for records in (outbound, direct))
    raw = {"outbound_round_p50_ms": outbound_ms, "direct_round_p50_ms": direct_ms}
    return [ratio("outbound_round_over_direct", outbound_ms, direct_ms, raw)]


async def measure_cut(root: Path) -> list[Metric]:
    """`cut_round_over_deadline`. Raises `ClusterError`, `OperatorError`."""
    async with far_apart(root, NEAR) as cluster:
        await cluster.link()
        cutting = asyncio.create_task(_cut_while_training(cluster))
        try:
            _, records = await cluster.train(ROUNDS)
        finally:
            cutting.cancel()
    longest_s = max(round_seconds(records))
    raw = {"longest_round_ms": 1000 * longest_s, "deadline_ms": DEADLINE_MS}
    return [ratio("cut_round_over_deadline", 1000 * longest_s, DEADLINE_MS, raw)]


async def _cut_while_training(cluster: FarApart) -> None:
    org = cluster.orgs[-1]
    await cluster.until(lambda statuses: statuses[org]["training_round"] > 2, "them to train", START_S_MAX, [org])
    cluster.links.cut(org)
