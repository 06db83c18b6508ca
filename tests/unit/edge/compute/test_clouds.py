"""Cloud clusters against fakes: TLS, the budget, and the machines that a crash leaves."""

import asyncio
import json
import re
import shutil
import tomllib

import dask
import pytest
from distributed.core import Status

from node.base.work import WorkError
from node.edge.compute.dask import orphans
from node.edge.compute.dask.cluster import ManagedCluster
from node.edge.compute.dask.engine import ORPHANS, RECORDS, DaskEngine
from node.edge.compute.settings import Compute
from tests.tools import ROOT, fake_clouds

pytestmark = pytest.mark.tier("ci")

CLASSES = ["EC2Cluster", "GCPCluster", "AzureVMCluster", "FargateCluster"]


@pytest.fixture(autouse=True)
def cloud(monkeypatch):
    monkeypatch.setattr(fake_clouds, "CLOUD", fake_clouds.Cloud())
    monkeypatch.setattr(orphans, "CALL_S", 0.2)
    # Starting a cluster changes this setting.
    with dask.config.set({"distributed.scheduler.idle-timeout": None}):
        yield fake_clouds.CLOUD


@pytest.fixture
async def start(tmp_path):
    """Starts a cluster, and at the end stops its scheduler's process, as deleting its machine would."""
    started = []

    async def start(terms):
        managed = ManagedCluster(terms, tmp_path)
        started.append((managed, await managed.start()))
        return managed

    yield start
    for managed, cluster in started:
        managed._watching.set()
        await cluster.process.close()
        await super(fake_clouds.SpecCluster, cluster)._close()
        cluster.status = Status.closed


def settings(name, allow_plaintext=True, **arguments):
    terms = {"cpu": 2, "memory_mb": 2000, "price": 3600.0, "budget": 1000.0, "allow_plaintext": allow_plaintext}
    return Compute(cluster=f"{fake_clouds.__name__}.{name}", arguments={"n_workers": 2, **arguments}, **terms)


def after_crash(folder):
    """A member's folder as a crash would leave it now."""
    (folder / "crashed").mkdir()
    shutil.copy(folder / RECORDS, folder / "crashed")
    return folder / "crashed"


@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        ("FargateCluster", {}),
        ("FargateCluster", {"security": True}),
        ("EC2Cluster", {"security": False}),
        ("GCPCluster", {"protocol": "tcp"}),
    ],
)
async def test_cluster_without_tls_is_refused_before_a_machine_starts(cloud, start, name, arguments):
    cloud.has_quota = False

    with pytest.raises(WorkError, match=r"would run without TLS.*allow_plaintext = true"):
        await start(settings(name, allow_plaintext=False, **arguments))


@pytest.mark.parametrize("name", CLASSES)
async def test_shutdown_deletes_all_machines(cloud, start, tmp_path, name):
    managed = await start(settings(name, allow_plaintext=name == "FargateCluster"))
    assert sum("dask-" in resource for resource in cloud.resources) == 3

    await managed.end()

    assert cloud.resources == set()
    assert not (tmp_path / ORPHANS).exists()


@pytest.mark.parametrize("name", ["FargateCluster", "GCPCluster"])
async def test_budget_counts_every_worker(start, name):
    """Each machine costs 1 a second, so a single one could not spend the budget before the timeout."""
    terms = settings(name, n_workers=49).model_copy(update={"budget": 20.0})

    async with asyncio.timeout(15):
        managed = await start(terms)
        while managed.over_budget is None:  # noqa: ASYNC110 another thread counts
            await asyncio.sleep(0.05)

    await managed.end()
    with pytest.raises(WorkError, match="`budget` in"):
        await managed.start()


@pytest.mark.parametrize("name", CLASSES)
async def test_next_start_deletes_what_a_crash_left(cloud, start, tmp_path, name):
    await start(settings(name))
    folder = after_crash(tmp_path)
    assert fake_clouds.SECRET not in (folder / RECORDS).read_text()

    await ManagedCluster(settings(name), folder).end()

    assert cloud.resources == set()
    assert not (folder / ORPHANS).exists()


async def test_machines_that_cannot_be_stopped_are_named_and_block_a_start_until_a_retry_succeeds(
    cloud, start, tmp_path
):
    await start(settings("AzureVMCluster"))
    machines = [resource for resource in cloud.resources if resource.startswith("dask-")]
    restarted = ManagedCluster(settings("AzureVMCluster"), after_crash(tmp_path))
    cloud.error = RuntimeError("no credentials: the CLI was not found")

    for attempt in (restarted.end, restarted.start):
        with pytest.raises(WorkError, match=rf"may still run.*no credentials.*delete .*{ORPHANS}") as error:
            await attempt()
        assert all(machine in str(error.value) for machine in machines)
    cloud.error = None
    await restarted.end()

    assert cloud.resources == set()


@pytest.mark.parametrize("name", ["EC2Cluster", "GCPCluster"])
async def test_failed_start_reports_its_cause_and_no_orphans(cloud, start, tmp_path, name):
    cloud.has_quota = False

    with pytest.raises(WorkError, match=r"could not be started.*the quota is exhausted"):
        await start(settings(name))

    assert not (tmp_path / ORPHANS).exists()


async def test_daemon_reports_orphans_until_the_operator_deletes_their_file(tmp_path):
    """The crash came before Amazon's reply was recorded, so the instance cannot be terminated by its id."""
    terms = settings("EC2Cluster")
    left = {"cluster": terms.cluster, "arguments": {}, "machines": [{"name": "dask-scheduler", "instance_tags": {}}]}
    (tmp_path / RECORDS).write_text(json.dumps({"spent": {"2026-01": 7.0}, "left": left}))
    engine = DaskEngine(terms, tmp_path, lambda _program: False)
    try:
        for _ in range(2):
            with pytest.raises(WorkError, match="may still run and cost money: dask-scheduler"):
                await engine.capacity()
        (tmp_path / ORPHANS).unlink()

        assert (await engine.capacity()).cpu == 2
    finally:
        await engine.close()

    assert not (tmp_path / ORPHANS).exists()
    assert json.loads((tmp_path / RECORDS).read_text()) == {"spent": {"2026-01": 7.0}, "left": None}


def test_manuals_example_is_valid_and_its_image_has_dask():
    page = (ROOT / "docs/reference/topics/distributed-training.md").read_text()
    example = re.search(r"# Set up EC2\n.*?```toml\n(.*?)```", page, re.DOTALL)[1]

    compute = Compute(**tomllib.loads(example)["compute"])

    assert compute.arguments["n_workers"] > 0
    assert "--entrypoint= " in compute.arguments["docker_args"]
    assert "'.[dask," in (ROOT / "deploy/Containerfile").read_text()
