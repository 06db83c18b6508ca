"""The daemon's self-check, and the views of its findings."""

import asyncio
import errno
import math
from functools import partial
from random import Random

import pytest

from node.api.http.documents import reply_of
from node.app.admin.doctor.scan import Scan
from node.app.admin.doctor.watch import Cost, SelfCheck
from node.app.admin.integrity.ledger import ledger_parts
from node.app.admin.integrity.stores import Stores, find_damage
from node.app.admin.integrity.vault import own_parts
from node.app.daemon.metrics import Metrics
from node.app.folder.settings import read_settings
from node.base.types import Height
from node.cli.findings import finding_rows
from node.edge.storage.keyring import held_key
from node.edge.storage.keys import KeyName, write_key
from node.edge.transport import free_port
from node.testing.cluster import Cluster
from node.web.attention import self_check
from node.web.notifications.events import finding_events
from tests.members.test_metrics import scrape
from tests.tools.damage import PASSPHRASE, UNRELATED_AREAS, complete_folder, findings_of, flip_bit
from tests.tools.sharing import add_rows, held_vault


@pytest.fixture
async def cluster(tmp_path):
    async with Cluster(2, network="memory") as members:
        await add_rows(members, "m1/rows", "age\n1\n", tmp_path)
        complete_folder(members, members["m1"])
        yield members


@pytest.fixture
def watch(cluster):
    member = cluster["m1"]
    capability = SelfCheck(member.folder, read_settings(member.folder.root), member.keys, member.up.backend.status)
    member.up.capabilities.append(capability)
    return capability


def reported(watch):
    return [finding for finding in watch.status()["findings"] if finding["area"] not in UNRELATED_AREAS]


async def scrubbed(watch):
    await watch.scrub(lambda seconds: asyncio.sleep(0))
    await watch.check()
    await watch.check()
    return reported(watch)


async def test_all_views_show_finding_until_it_is_repaired(cluster, watch):
    member = cluster["m1"]
    address = f"127.0.0.1:{free_port()}"
    metrics = Metrics(address, member.folder, member.up.store.chain, member.up.backend)
    serving = asyncio.create_task(metrics.run())
    assert await scrubbed(watch) == []
    chunk = next(member.folder.vault.glob("chunks/*/*"))
    sound = chunk.read_bytes()

    flip_bit(chunk, Random(0))
    await scrubbed(watch)

    (finding,) = findings_of(member.folder)
    status = member.up.backend.status()
    reply = partial(reply_of("member.status").dump_python, {"result": status, "notices": []})
    (on_page,) = [need for need in self_check(status, with_details=True) if need.facts == {"trouble": finding.says}]
    assert "the operator can run lepton doctor" in on_page.text
    for view in (finding_rows(status), finding_events(status), reply(context=lambda action: True)):
        assert finding.says in str(view)
        assert finding.advice in str(view)
    for view in (self_check(status, with_details=False), finding_rows(reply(context=lambda action: False)["result"])):
        assert "operator" in str(view)
        assert chunk.name not in str(view)
    assert (await scrape(address))["lepton_problem", "vault"] == 1

    chunk.write_bytes(sound)
    await watch.check()

    assert (await scrape(address))["lepton_problem", "vault"] == 0
    serving.cancel()
    await asyncio.wait([serving])


async def test_notification_omits_name_chosen_by_peer(cluster, watch, tmp_path):
    vault = cluster["m1"].folder.vault
    await add_rows(cluster, "m2/call-evil", "age\n2\n", tmp_path)
    async with cluster["m2"].connect() as peer:
        await peer.sharing.replicate("call-evil", "m1")
    await cluster.until(lambda: any(vault.glob("replicas/**/*.chunks")))

    next(vault.glob("replicas/sets/*/*/*/*/*")).unlink()
    (finding,) = await scrubbed(watch)

    assert "call-evil" in finding["says"]
    assert "evil" not in str(finding_events({"findings": [finding]}))


@pytest.mark.tier("release")
async def test_finding_must_be_seen_twice(cluster, watch):
    (cluster["m1"].folder.root / "keys/tls.key").unlink()

    await watch.check()
    assert reported(watch) == []
    await watch.check()
    assert [finding["area"] for finding in reported(watch)] == ["keys"]


async def test_rotated_key_is_used_and_its_loss_is_found(cluster, watch, tmp_path):
    member = cluster["m1"]
    write_key(member.folder.root, KeyName.DATA, bytes(range(32)), PASSPHRASE, 2)
    member.keys.take([held_key(KeyName.DATA, 2, bytes(range(32)))])
    await add_rows(cluster, "m1/newer", "age\n2\n", tmp_path)
    assert await scrubbed(watch) == []

    (member.folder.root / "keys/data.2.key").unlink()

    (finding,) = await scrubbed(watch)
    assert "data.2.key is missing" in finding["says"]


@pytest.mark.tier("release")
async def test_removal_and_pruning_during_scrub_are_no_damage(cluster, tmp_path):
    member = cluster["m1"]
    vault = held_vault(member)
    await add_rows(cluster, "m1/newer", "age\n2\n", tmp_path)
    stores = Stores(member.folder, member.org, vault)
    parts = [*own_parts(stores), *ledger_parts(stores)]

    vault.remove(vault.records.version("rows"))
    await member.up.store.prune(Height(2))

    assert member.up.store.chain.base() == 2
    assert find_damage(parts) == []


async def test_votes_of_outsider_and_disconnected_member_do_not_count(cluster):
    outsider = await cluster.add("m3")
    assert [member.up.backend.status()["votes"] for member in (cluster["m1"], outsider)] == [True, False]

    await cluster.kill("m2")

    assert not cluster["m1"].up.backend.status()["votes"]


@pytest.mark.tier("release")
def test_pause_bounds_cpu_and_disk_use():
    assert Cost(cpu_s=0.02, elapsed_s=0.02).pause_s == pytest.approx(4)
    assert Cost(cpu_s=0.001, elapsed_s=1).pause_s == pytest.approx(20)


async def test_check_that_cannot_finish_is_a_finding(cluster, watch):
    def unfinished():
        return [finding for finding in watch.status()["findings"] if "cannot finish" in finding["says"]]

    folder = cluster["m1"].folder
    folder.confirmed_date.mkdir()
    await scrubbed(watch)
    (finding,) = unfinished()
    assert "confirmed-date" in finding["says"]

    folder.confirmed_date.rmdir()
    (folder.root / "keys/offline.key").symlink_to(folder.root / "unmounted")
    await scrubbed(watch)
    assert unfinished() == []


@pytest.mark.tier("release")
def test_read_error_is_a_finding_and_the_pass_continues():
    def fail(name):
        raise OSError(errno.EIO, "Input/output error", name)

    scan = Scan()

    assert scan.advance(("vault", partial(fail, name)) for name in ("first", "second"))
    assert [finding.says.split()[-1] for finding in scan.findings()] == ["'first'", "'second'"]


async def test_start_reports_damage_without_the_scrub(cluster, watch, monkeypatch):
    monkeypatch.setattr("node.app.admin.doctor.watch.CONFIRM_S", 0)
    monkeypatch.setattr("node.app.admin.doctor.watch.HEAD_START_S", math.inf)
    monkeypatch.setattr(watch, "scrub", asyncio.Event().wait)
    flip_bit(next(cluster["m1"].folder.vault.glob("chunks/*/*")), Random(0))

    running = asyncio.create_task(watch.run())
    await cluster.until(lambda: bool(reported(watch)))
    running.cancel()
    await asyncio.wait([running])

    assert [finding["area"] for finding in reported(watch)] == ["vault"]
