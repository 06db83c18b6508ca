"""`lepton.testing.Network` in both modes, and the clients of a `Cluster`."""

import asyncio
import json
import os
import signal
import subprocess
import sys

import psutil
import pytest

from lepton.testing import ClusterError, Network
from node.api import DaemonUnreachable, InvalidArgument, Member
from node.app.folder.settings import read_settings
from node.testing.cluster import Cluster
from tests.members.test_folder_programs import job_file as job_file
from tests.tools.site_files import write_sites

RECIPE = {
    "label": "disease",
    "seed": 0,
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": 16, "optimiser": "sgd", "learning_rate": 0.1},
    "columns": [{"kind": "numeric", "name": "age"}, {"kind": "numeric", "name": "pressure"}],
}
BOTH_MODES = [False, pytest.param(True, marks=pytest.mark.tier("release"))]


def write_job(folder):
    file = folder / "job.json"
    file.write_text(json.dumps({"name": "Disease", "purpose": "tests", "rounds": 2, "recipe": RECIPE}))
    return file


def links(statuses):
    return {org: [peer["org"] for peer in status["peers"] if peer["connected"]] for org, status in statuses.items()}


async def test_cluster_client_works_before_and_after_a_restart():
    async with Cluster(1, network="memory") as cluster:
        client = cluster["m1"].client
        assert (await client.status())["org"] == "m1"

        await cluster.kill("m1")
        with pytest.raises(DaemonUnreachable):
            await client.status()
        await cluster.restart("m1")

        assert await client.jobs.list() == []


async def test_cluster_serves_the_socket_only_while_a_client_is_connected():
    async with Cluster(1, network="memory", settings={"egress": {"k_min": 7}}) as cluster:
        member = cluster["m1"]
        assert not member.folder.settings.exists()

        async with member.connect() as outer:
            async with member.connect() as inner:
                await inner.status()
            await outer.close()
            assert (await outer.status())["org"] == "m1"

        assert read_settings(member.folder.root).egress.k_min == 7
        async with Member(member.folder.root) as late:
            with pytest.raises(DaemonUnreachable):
                await late.status()


async def test_timeout_says_what_each_member_is_doing(tmp_path):
    async with Network(tmp_path, data=write_sites(tmp_path, "abcd")) as network:
        proposed = await network["a"].jobs.propose(write_job(tmp_path))
        await network.stop("c")
        await network.kill("d")

        with pytest.raises(ClusterError) as raised:
            await network.wait_for_round(proposed.id, 1, timeout_s=0.5)

    summary, a, _, c, d = str(raised.value).splitlines()
    assert f"waiting for round 1 of job {proposed.id[:8]}" in summary
    assert "connected to b; no quorum (reaches 2 of the 3 members needed)" in a
    assert a.endswith("is proposed, waiting for a, b, c, d")
    assert (c, d) == ("  c: stopped", "  d: killed")


async def test_partition_keeps_links_within_each_side_and_survives_a_restart(tmp_path):
    async with Network(tmp_path, members=["a", "b", "c", "d"]) as network:
        await network.partition(["c", "d"])
        await network.restart("d")
        split = await network.wait_until(lambda statuses: True)
        await network.heal()
        healed = await network.wait_until(lambda statuses: True)

    assert links(split) == {"a": ["b"], "b": ["a"], "c": ["d"], "d": ["c"]}
    assert links(healed)["a"] == ["b", "c", "d"]


@pytest.mark.parametrize("daemons", BOTH_MODES)
async def test_added_members_train_after_the_founder_has_left(tmp_path, daemons):
    b, c = write_sites(tmp_path, "bc")
    async with Network(tmp_path, members=["a"], daemons=daemons) as network:
        await network.add("b", b)
        await network["a"].network.leave()
        await network.wait_until(lambda statuses: statuses["b"]["agreement"]["members"] == ["b"], "a to leave")
        await network.stop("a")

        await network.add("c", c)
        job = await network.start_job(write_job(tmp_path))

        assert (await network.wait_for_round(job, 2))["contributors"] == ["b", "c"]
        assert (await network.wait_for_job(job))["state"] == "done"
        with pytest.raises(ClusterError, match=r"ended while waiting for round 3 .* done in round 2"):
            await network.wait_for_round(job, 3)


async def test_add_without_a_quorum_creates_nothing(tmp_path):
    async with Network(tmp_path, members=["a", "b"], timeout_s=1) as network:
        await network.stop("b")

        with pytest.raises(ClusterError, match="no quorum"):
            await network.add("c")

        assert network.members == ["a", "b"]
        assert not (tmp_path / "network/c").exists()


@pytest.mark.tier("release")
async def test_members_in_this_process_log_at_the_level_of_the_settings(tmp_path, capsys):
    for level in ("debug", "warning"):
        async with Network(tmp_path / level, members=1, settings={"log_level": level}) as network:
            await network.add("m2")

        assert ("[debug" in capsys.readouterr().out) == (level == "debug")


async def test_client_opens_the_vault_of_a_member_in_this_process(tmp_path):
    async with Network(tmp_path, data=write_sites(tmp_path, "a")) as network:
        await network["a"].data.add(network.data("a"), "rows", label="Rows", purpose="tests")

        assert "a/rows" in str(await network["a"].data.list())


@pytest.mark.tier("release")
async def test_start_job_allows_the_program_of_the_job(job_file, tmp_path):
    scans = tmp_path / "scans"
    scans.mkdir()
    for number in range(20):
        (scans / f"{number}.txt").write_text(str(number - 10))
    settings = {"learning": {"unconfined": True}}

    async with Network(tmp_path, data={"m1": scans, "m2": scans}, settings=settings) as network:
        job = await network.start_job(job_file)

        assert (await network.wait_for_job(job))["contributors"] == ["m1", "m2"]


@pytest.mark.tier("release")
def test_daemons_restart_refuse_a_partition_and_report_a_crash(tmp_path):
    with Network(tmp_path, members=2, daemons=True, settings={"log_level": "warning"}) as network:
        killed = network["m2"].status()["pid"]
        network.kill("m2")
        network.restart("m2")
        pids = [network[org].status()["pid"] for org in network.members]
        with pytest.raises(ClusterError, match="real daemons cannot be partitioned"):
            network.partition(["m2"])

        os.kill(pids[1], signal.SIGKILL)
        with pytest.raises(ClusterError, match="m2's daemon exited with code -9"):
            network.wait_until(lambda statuses: False)

    assert len({killed, *pids, os.getpid()}) == 4
    assert not psutil.pid_exists(pids[0])
    assert read_settings(tmp_path / "network/m1").log_level == "warning"


def test_blocking_network_rejects_mistakes(tmp_path):
    with Network(tmp_path, members=["a", "b"]) as network:
        network.stop("b")

        with pytest.raises(InvalidArgument, match="no member 'x'; the members are a, b"):
            network.restart("x")
        with pytest.raises(InvalidArgument, match=r"no member \['a'\]"):
            network.kill(["a"])
        with pytest.raises(InvalidArgument, match="the first argument is the job's id"):
            network.wait_for_round(2, "1d9401d4")
        with pytest.raises(InvalidArgument, match="b is not running: it was stopped"):
            network.kill("b")
        with pytest.raises(InvalidArgument, match="as a list of names"):
            network.partition("a")
        with pytest.raises(InvalidArgument, match="a is named twice"):
            network.partition(["a"], ["a", "b"])
        with pytest.raises(InvalidArgument, match="a already exists"):
            network.add("a")
        with pytest.raises(InvalidArgument, match="no active member has data"):
            network.start_job("job.toml")
        with pytest.raises(RuntimeError, match="a callback cannot call the client"):
            network.wait_until(lambda statuses: network["a"].status())

    with pytest.raises(InvalidArgument, match="give each network its own folder"):
        asyncio.run(Network(tmp_path).__aenter__())


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"data": ["absent.csv"]}, "absent.csv does not exist"),
        ({"data": "a.csv"}, "one entry for each member"),
        ({"data": ["a.csv", "a.csv"]}, "two members are named 'a'"),
        ({"data": {"Site A": "a.csv"}}, "not a valid name"),
        ({"data": ["a.csv"], "members": 2}, "either `data` or `members`"),
        ({"members": 0}, "at least one member"),
        ({"settings": {"learning": {"unknown": 1}}}, "`settings` is invalid"),
        ({"settings": {"listen": "127.0.0.1:1"}}, "cannot contain listen"),
    ],
)
def test_invalid_arguments_are_rejected_before_anything_starts(tmp_path, monkeypatch, options, message):
    monkeypatch.chdir(tmp_path)
    write_sites(tmp_path, "a")

    with pytest.raises(InvalidArgument, match=message):
        Network(tmp_path, **options)


@pytest.mark.tier("release")
@pytest.mark.real_exec
def test_testing_is_imported_on_first_use_and_needs_no_pytest():
    script = (
        "import sys, lepton; print('node.testing' in sys.modules); "
        "print(lepton.testing.ContractBench.__name__, 'pytest' in sys.modules)"
    )

    run = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)

    assert run.stdout.split() == ["False", "ContractBench", "False"]


# The worker's garbage includes the network's gRPC objects, because the parent never collects.
FORK_AFTER_NETWORK = """
import gc, sys
import lepton
from torch.utils.data import DataLoader

def collect(batch):
    gc.collect()
    return batch

gc.disable()
with lepton.testing.Network(sys.argv[1], members=1):
    pass
print(list(DataLoader([1, 2], num_workers=1, collate_fn=collect, timeout=60, multiprocessing_context="fork")))
"""


@pytest.mark.real_exec
def test_data_loader_workers_run_after_a_network_has_stopped(tmp_path):
    command = [sys.executable, "-c", FORK_AFTER_NETWORK, tmp_path]

    run = subprocess.run(command, capture_output=True, text=True, check=False)

    assert run.stdout.splitlines()[-1:] == ["[[1], [2]]"], run.stderr
