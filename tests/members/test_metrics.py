"""What Prometheus is told of a member."""

import asyncio
import json
import math
import re
import urllib.request
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families

from node.app.admin.doctor.watch import SelfCheck
from node.app.daemon.metrics import Metrics, _quality
from node.app.folder.settings import Settings
from node.base.codec import encode
from node.base.types import Digest
from node.edge.transport import free_port
from node.ledger.contracts.sharing import Register
from node.testing.cluster import Cluster
from tests.tools.study_cluster import study_cluster
from tests.tools.tracking import ROUNDS, train

ROOT = Path(__file__).parents[2]
ROWS = encode(Register("rows", Digest(bytes(32))))


async def scrape(address: str) -> dict[tuple[str, ...], float]:
    """Lepton's metrics, by their names and labels."""
    answer = await asyncio.to_thread(lambda: urllib.request.urlopen(f"http://{address}/metrics", timeout=10).read())
    samples = [one for family in text_string_to_metric_families(answer.decode()) for one in family.samples]
    return {(one.name, *one.labels.values()): one.value for one in samples if one.name.startswith("lepton_")}


async def test_every_metric_is_there_from_the_start_and_follows_what_happens():
    address = f"127.0.0.1:{free_port()}"
    async with Cluster(members=4, network="memory") as cluster:
        member = cluster["m1"]
        metrics = Metrics(address, member.folder, member.up.store.chain, member.up.backend)
        settings = Settings(org="m1", listen=member.listen)
        member.up.capabilities += [metrics, SelfCheck(member.folder, settings, member.keys, member.up.backend.status)]
        serving = asyncio.create_task(metrics.run())
        await metrics.listening.wait()

        before = await scrape(address)
        await cluster.kill("m4")
        for _ in range(2):
            await member.submit("sharing", "register", ROWS)
        after = await scrape(address)

        serving.cancel()
        await asyncio.wait([serving])

    assert after.keys() == before.keys()
    assert (before["lepton_transactions_total", "refused"], after["lepton_transactions_total", "refused"]) == (0, 1)
    assert (before["lepton_peer_linked", "m4"], after["lepton_peer_linked", "m4"]) == (1, 0)
    assert after["lepton_height",] == before["lepton_height",] + 2
    assert all(value >= before[name] for name, value in after.items() if name[0].endswith("_total"))
    assert_known({name for name, *_ in after})


async def test_only_jobs_count_as_training_rounds():
    address = f"127.0.0.1:{free_port()}"
    async with study_cluster(1, analyst=False) as net:
        member = net.cluster["m1"]
        metrics = Metrics(address, member.folder, member.up.store.chain, member.up.backend)
        member.up.capabilities.append(metrics)
        serving = asyncio.create_task(metrics.run())

        await net.start()
        await net.run()
        after_query = await scrape(address)
        await train(net.cluster)
        after_job = await scrape(address)

        serving.cancel()
        await asyncio.wait([serving])

    assert [each["lepton_training_rounds_total",] for each in (after_query, after_job)] == [0, ROUNDS]


def test_the_loss_of_a_private_job_is_not_exported():
    def exported(privacy_cost):
        job = {"training_round": 2, "figures": [], "boosting": None, "privacy_cost": privacy_cost}
        return {metric.name: metric.samples[0].value for metric in _quality({"loss": 0.25}, job)}

    assert exported(None)["lepton_training_loss"] == 0.25
    assert math.isnan(exported(1000)["lepton_training_loss"])


def assert_known(served: set[str]) -> None:
    """The manual explains exactly these metrics, and dashboard and alerts ask for no others."""
    page = (ROOT / "docs/reference/topics/monitoring.md").read_text()
    explained = set(re.findall(r"^\| `(lepton_\w+)", page, re.MULTILINE))
    dashboard = json.loads((ROOT / "deploy/dashboard.json").read_text())
    asked = " ".join(target["expr"] for panel in dashboard["panels"] for target in panel["targets"])
    asked += (ROOT / "deploy/alerts.yml").read_text()
    assert explained == served
    assert set(re.findall(r"lepton_\w+", asked)) <= served
