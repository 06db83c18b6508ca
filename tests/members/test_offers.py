"""A member lends only under an offer in its own journal."""

import shutil
import sqlite3
from contextlib import asynccontextmanager, closing

import pytest

from node.api import FindingError, InvalidArgument
from node.app.consent.entries.offers import offer_versions
from node.app.consent.lifecycle.store import JournalFile
from node.app.folder.settings import Folder
from node.base.sandbox import sandbox
from node.core.permits import Kind, Refusal
from node.core.tasks import refusals
from node.edge.compute.worker import Worker
from node.ledger.contracts import resources, tasks
from node.ledger.contracts.contract import view
from node.ledger.contracts.resources import Amount, Offer
from node.testing.cluster import Cluster
from tests.tools.forgery import forging
from tests.tools.sharing import use_held_keys

AMOUNT = Amount(1, 2_000)
OFFER = Offer(AMOUNT, AMOUNT, 3_600_000)


@pytest.fixture
def offer_file(tmp_path):
    path = tmp_path / "offer.toml"
    path.write_text('cpu = 1\nmemory = "2 GB"\nfor = ["north"]\n')
    return path


@asynccontextmanager
async def network(**options):
    async with (
        Cluster(["north", "west"], network="memory") as cluster,
        cluster["north"].connect() as north,
        cluster["west"].connect(**options) as west,
    ):
        yield cluster, north, west


async def offers_of(member):
    return [permit for permit in await member.permits.list(all=True) if permit["kind"] == "offer"]


async def states_of(member):
    return [permit["state"] for permit in await offers_of(member)]


def book_of(cluster, contract=resources.NAME):
    return view(cluster["west"].up.store.state, contract)


def downgrade(folder, scratch):
    """Leave the folder as 0.6.0 would, whose journal has no offers."""
    scratch.mkdir()
    JournalFile(Folder(scratch)).append(*JournalFile(folder).read().permits(Kind.MEMBER))
    shutil.copy(Folder(scratch).permits, folder.permits)
    with closing(sqlite3.connect(folder.permits)) as connection:
        connection.execute("PRAGMA user_version = 1")
    folder.format.write_text("lepton folder 4\n")


async def test_forged_offer_runs_nothing_until_it_is_confirmed(tmp_path, monkeypatch):
    starts = []
    start = Worker.start

    async def observed(work, gpus, *, is_sandboxed):
        if work.is_foreign:
            starts.append(is_sandboxed)
        return await start(work, gpus, is_sandboxed=is_sandboxed)

    monkeypatch.setattr(Worker, "start", observed)
    (tmp_path / "rows.csv").write_text("x\n" + "".join(f"{row}\n" for row in range(40)))
    (tmp_path / "task.toml").write_text('program = "statistics"\nfiles = ["rows.csv"]\nlenders = ["west"]\nsplit = 1\n')
    async with network() as (cluster, north, west):
        use_held_keys(north, cluster["north"])
        # The owner leaves its items to others.
        monkeypatch.setattr(cluster["north"].up.tasks, "_why_not", lambda *_: "busy")
        with forging(cluster, "north") as forger:
            await forger.call("west", "resources", "offer", OFFER)
            task = (await north.tasks.run(tmp_path / "task.toml")).id
            id_ = bytes.fromhex(task)
            await forger.call("west", "tasks", "take", tasks.Take((), (id_,), 1))
        refused = Refusal.NO_PERMIT.value
        await cluster.until(lambda: dict(refusals(book_of(cluster, tasks.NAME), id_)).get("west") == refused)
        (claim,) = await offers_of(west)
        assert (claim["state"], starts) == ("unconfirmed", [])

        await west.permits.confirm(claim["id"])

        await cluster.until(lambda: north.tasks.end(task) is not None, 120)
        assert north.tasks.end(task)["runners"] == {"west": 1}
        assert north.tasks.end(task)["items"]["done"] == 1
        assert starts == [sandbox.why_not() is None]


async def test_withdrawal_keeps_leases_and_a_stop_releases_them(offer_file):
    async with network() as (cluster, north, west):
        await west.resources.offer(offer_file)
        lease = await north.resources.lease("1h", cpu=1, wait="1min")
        (permit,) = await offers_of(west)
        assert (permit["state"], permit["title"]) == ("active", "1 core, 2 GB memory")
        assert (await west.permits.show(permit["id"]))["terms"]["longest lease"] == "1 d"

        await west.resources.offer(None)

        assert await states_of(west) == ["ended"]
        assert resources.lease(view(cluster["west"].up._lending, resources.NAME), bytes.fromhex(lease["id"])).amount.cpu

        await west.resources.offer(offer_file)
        await west.permits.stop(permit["id"])

        await cluster.until(lambda: not list(resources.lent(book_of(cluster), "west")))
        await cluster.until(lambda: resources.offer(book_of(cluster), "west") is None)
        assert await states_of(west) == ["stopped"]


async def test_offer_without_a_sandbox_needs_an_acceptance_but_its_end_does_not(offer_file, monkeypatch):
    async with network() as (cluster, _, west):
        monkeypatch.setenv("PATH", "")

        with pytest.raises(FindingError, match=r"(?s)has no sandbox.*--accept offer-without-sandbox"):
            await west.resources.offer(offer_file)
        assert await west.permits.list() == []

        await cluster.until_height((await west.resources.offer(offer_file, accept=["offer-without-sandbox"])).height)
        (permit,) = await west.permits.list()

        assert resources.offer(book_of(cluster), "west") is not None
        assert (await west.permits.show(permit["id"]))["terms"]["accepted"] == "offer-without-sandbox"
        assert (await west.resources.offer(None)).accepted


@pytest.mark.parametrize(
    ("history", "state"), [("offered", "active"), ("changed", "unconfirmed"), ("revived", "unconfirmed")]
)
async def test_upgrade_imports_only_the_last_offer_of_the_audit_trail(tmp_path, offer_file, history, state):
    async with network() as (cluster, _, west):
        await cluster.until_height((await west.resources.offer(offer_file)).height)
        offered = resources.offer(book_of(cluster), "west")
        with forging(cluster, "north") as forger:
            if history == "changed":
                await forger.call("west", "resources", "offer", OFFER)
            if history == "revived":
                await cluster.until_height((await west.resources.offer(None)).height)
                await forger.call("west", "resources", "offer", offered)
        await cluster.kill("west")
        downgrade(cluster["west"].folder, tmp_path / "scratch")
        assert await states_of(west) == [state]

        await cluster.restart("west")

        assert await states_of(west) == [state]
        assert cluster["west"].folder.format.read_text() == "lepton folder 7\n"


@pytest.mark.parametrize(("is_lowered", "state"), [(True, "active"), (False, "ended")])
async def test_upgrade_keeps_the_leases_of_an_earlier_offer(tmp_path, offer_file, is_lowered, state):
    async with network() as (cluster, north, west):
        await west.resources.offer(offer_file)
        offer_file.write_text('storage = "2 GB"\n')
        await cluster.until_height((await west.resources.offer(offer_file)).height)
        await north.resources.lease("1h", storage="2 GB", wait="1min")
        offer_file.write_text('storage = "1 GB"\n')
        await cluster.until_height((await west.resources.offer(offer_file if is_lowered else None)).height)
        (lease,) = resources.lent(book_of(cluster), "west")
        await cluster.kill("west")
        downgrade(cluster["west"].folder, tmp_path / "scratch")

        await cluster.restart("west")

        node = cluster["west"].up
        assert list(resources.lent(view(node._lending, resources.NAME), "west")) == [lease]
        assert await states_of(west) == [state]
        assert not any(version.terms.offer.total.cpu for version in offer_versions(node.journal.read(), "west"))


BUSY = """
def run(item, data, config):
    block = bytearray(b"x") * 100_000_000
    while True:
        pass
"""


def is_busy(member):
    """Whether the member has measured the `BUSY` item."""
    load = member.up.monitor.status()["load"]
    return load is not None and any(pool["cores"] and pool["memory_bytes"] >= 100e6 for pool in load["pools"].values())


async def test_holder_sees_the_load_of_its_lease_within_the_limit_per_member(tmp_path, offer_file, monkeypatch):
    offer_file.write_text('cpu = 2\nmemory = "4 GB"\nper_member = { cpu = 1, memory = "4 GB" }\n')
    (tmp_path / "busy.py").write_text(BUSY)
    # The item fits only into the lease, not into the rest of the offer.
    (tmp_path / "task.toml").write_text('program = "busy.py"\nsplit = 1\nneeds = { memory = "2 GB" }\n')
    if sandbox.why_not() is not None:
        pytest.skip("needs a sandbox")
    async with network() as (cluster, north, west):
        use_held_keys(north, cluster["north"])
        monkeypatch.setattr(cluster["north"].up.tasks, "_why_not", lambda *_: "busy")
        await west.resources.offer(offer_file)
        await west.programs.allow(tmp_path / "busy.py")
        await north.resources.lease("1h", cpu=1, memory="3 GB", wait="1min")
        with pytest.raises(InvalidArgument, match="west: allows at most 1 core per member, including the leases"):
            await north.resources.lease("1h", cpu=1)
        (permit,) = await offers_of(west)
        assert (await west.permits.show(permit["id"]))["terms"]["maximum per member"] == "1 core, 4 GB memory"
        (offer,) = (await north.resources.get())["offers"]
        assert (offer["most"]["cpu"], offer["most"]["memory_mb"]) == (1, 4_000)

        await north.tasks.run(tmp_path / "task.toml")

        await cluster.until(lambda: is_busy(cluster["west"]), 120)
        (lease,) = (await north.resources.get(measure=True))["leases"]
        assert lease["in_use"]["cores"] > 0
        assert 100 <= lease["in_use"]["memory_mb"] < 1_000
        await cluster.kill("west")
        assert (await north.resources.get(measure=True))["leases"][0]["in_use"] is None
