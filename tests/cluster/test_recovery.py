"""Rare days on live daemons: a wiped folder, an operator who recovers a member, a halt, a member that runs twice."""

import re
import shutil

import pytest

from node.base.codec import encode
from node.base.types import Digest, Parameters
from node.edge.transport import free_port
from node.ledger.contracts import evidence, membership
from node.ledger.contracts.contract import view
from node.ledger.contracts.evidence import faults
from node.ledger.contracts.sharing import Register

pytestmark = pytest.mark.timeout(240)

QUICK = Parameters(round_timeout_ms=500, round_timeout_max_ms=4_000)
WAIT_S = 60.0


async def write(site, org, name, wait_s=WAIT_S):
    async with site.client(org) as client:
        return await client.submit("sharing", "register", encode(Register(name, Digest(bytes(32)))), wait_s=wait_s)


def wipe(folder):
    """All but settings, passphrase, keys, card and genesis."""
    for path in folder.iterdir():
        if path.name in ("node.toml", "passphrase", "keys", "card.json", "genesis.json"):
            continue
        shutil.rmtree(path) if path.is_dir() else path.unlink()


async def test_a_wiped_folder_rejoins_by_itself_and_a_halt_stops_all_at_one_block(tmp_path, tools):
    site = tools.Site(tmp_path / "net", ["ada", "bob", "cid", "dot"])
    site.found("days", QUICK)
    try:
        await site.start()
        for number in range(4):
            assert (await write(site, "ada", f"before-{number}")).accepted
        tip = (await site.same_head())["ada"]["height"]

        # More than a third falls, one of them loses everything but keys, card and genesis: only they are started.
        kept = {org: site.pid(org) for org in ("ada", "bob")}
        site.kill("cid")
        site.kill("dot")
        wipe(site.folder("dot"))
        refusal = tools.raised("--dir", site.folder("dot"), "network", "install", site.root / "genesis.json")
        # A silent member asks for the blocks that end its silence. Without cid, there is no quorum for them.
        site.launch("dot")
        silent = await site.until(lambda ss: ss["dot"]["silent_until"], "dot to know its silence", WAIT_S, ["dot"])
        site.launch("cid")
        refused = tools.refused("--dir", site.folder("ada"), "recover", "--yes")
        await site.linked("cid")
        outcomes = [await write(site, org, f"after-{n}") for n, org in enumerate(("ada", "bob", "cid", "ada", "bob"))]
        await site.same_head()
        running = {org: site.pid(org) for org in kept}
        site.kill("ada")
        needed = await write(site, "dot", "needed")
        site.launch("ada")
        head = (await site.same_head())["ada"]["height"]

        halts = [tools.lepton_json("--dir", site.folder("ada"), "halt-at", head + 2)["halt_at"]]
        for org in ("bob", "cid", "dot"):
            async with site.client(org) as client:
                halts.append((await client.halt(head + 2))["halt_at"])
        late = tools.refused("--dir", site.folder("ada"), "halt-at", head)
        for height in (head + 1, head + 2):
            await write(site, "bob", f"halting-{height}", wait_s=None)
            await site.catch("bob", lambda status, height=height: status["height"] >= height, "a block", WAIT_S)
        await write(site, "bob", "halted", wait_s=None)
        stood = await site.until(lambda ss: all(s["halted"] for s in ss.values()), "all to halt", WAIT_S)
        site.kill("cid")
        site.launch("cid")
        still = await site.until(lambda ss: ss["cid"]["halted"], "cid to be halted again", WAIT_S, ["cid"])
        shown = tools.lepton("--dir", site.folder("cid"), "halt-at", "--show").stdout
        waiting = await write(site, "ada", "waits", wait_s=1.0)
        tools.lepton("--dir", site.folder("ada"), "halt-at", "--off")
        for org in ("bob", "cid", "dot"):
            async with site.client(org) as client:
                await client.halt(off=True)
        await site.until(lambda ss: all(s["height"] > head + 2 for s in ss.values()), "the chain to go on", WAIT_S)
        ended = await site.same_head()
    finally:
        site.stop()

    assert "already belongs to a network" in refusal
    assert "the vote log was lost" in silent["dot"]["silent_because"]
    assert (silent["dot"]["height"], silent["dot"]["silent_until"]) == (tip, tip + 3)
    assert "already allowed to vote" in refused
    assert all(outcome.accepted for outcome in outcomes)
    assert None not in kept.values()
    assert running == kept
    assert needed.accepted
    assert halts == [head + 2] * 4
    assert "is already at height" in late
    assert {status["height"] for status in stood.values()} == {head + 2} == {still["cid"]["height"]}
    assert re.search(rf"Halted at height {head + 2}\.", shown)
    assert not waiting.final
    assert all(status["halt_at"] is None and status["silent_until"] is None for status in ended.values())
    tools.assert_clean(site.logs())


@pytest.mark.tier("release")
async def test_where_three_need_each_other_the_operator_recovers_and_the_ledger_says_so(tmp_path, tools):
    site = tools.Site(tmp_path / "net", ["ada", "bob", "cid"])
    site.found("three", QUICK)
    try:
        await site.start()
        assert (await write(site, "ada", "before")).accepted
        await site.same_head()
        site.kill("cid")
        (site.folder("cid") / "votes.log").unlink()
        site.launch("cid")
        await site.until(lambda ss: ss["cid"]["silent_until"], "the others to answer", WAIT_S, ["cid"])
        waiting = await write(site, "ada", "waits", wait_s=2.0)
        told = await site.statuses(["cid"])
        unread = tools.raised("--dir", site.folder("cid"), "recover")
        done = tools.lepton_json("--dir", site.folder("cid"), "recover", "--yes")
        after = await write(site, "bob", "after")

        def recorded():
            with site.reading("ada") as reader:
                key = f"recovered/cid/{done['recovered_at']:020d}"
                return view(reader, membership.NAME).get(key)

        tools.wait_for(recorded, "the recovery on the ledger")
        # A restart later neither forgets nor repeats it.
        site.kill("cid")
        site.launch("cid")
        await site.linked("cid")
        again = await write(site, "cid", "again")
    finally:
        site.stop()

    assert "lepton recover" in told["cid"]["silent_because"]
    assert not waiting.final
    assert "--yes" in unread
    assert done["votes_from"] == done["recovered_at"] + 1
    assert after.accepted
    assert again.accepted
    tools.assert_clean(site.logs())


async def test_a_member_that_runs_twice_is_named_on_the_ledger_and_suspended(tmp_path, tools):
    # The second member proposes the first block, and the third has the first turn to report a fault in it.
    orgs = ["ada", "dot", "eve", "fay"]
    site = tools.Site(tmp_path / "net", orgs)
    site.found("twice", QUICK)
    # The error of operators who keep a second machine ready: one folder, copied, and both are started.
    copy = tools.Site(tmp_path / "copy", ["dot"])
    shutil.copytree(site.folder("dot"), copy.folder("dot"))
    settings = copy.folder("dot") / "node.toml"
    settings.write_text(re.sub(r"(?m)^listen = .*$", f'listen = "127.0.0.1:{free_port()}"', settings.read_text()))

    def named():
        with site.reading("ada") as reader:
            return {fault.first.org for fault in faults(view(reader, evidence.NAME))}

    def has_seen_first_round(statuses):
        """A member's round change follows its proposal on the same link."""
        return statuses["eve"]["pending"] == 1 and statuses["eve"]["agreement"]["rounds"].get("dot")

    try:
        # Without a quorum there is no block, in which one twin could notice the other and fall silent.
        site.launch("eve")
        site.launch("dot")
        await site.until(lambda ss: ss["dot"]["peers"][1]["connected"], "a link to eve", WAIT_S, ["dot"])
        await write(site, "dot", "original", wait_s=None)
        await site.until(has_seen_first_round, "the original's proposal to time out", WAIT_S, ["eve"])
        site.end("dot")
        # The copy gets the pending transaction from eve, and proposes it in a block with a later time.
        copy.launch("dot")
        await site.until(lambda ss: ss["eve"]["pending"] == 2, "eve to submit the evidence", WAIT_S, ["eve"])
        copy.end("dot")
        site.launch("ada")
        site.launch("fay")
        await site.until(lambda _: named(), "the evidence", WAIT_S, ["ada", "eve", "fay"])
        found = named()
        suspended = await site.until(
            lambda ss: "dot" not in ss["ada"]["agreement"]["members"], "dot to be suspended", WAIT_S, ["ada"]
        )
        after = await write(site, "fay", "after")
    finally:
        copy.stop()
        site.stop()

    assert found == {"dot"}
    assert suspended["ada"]["agreement"]["members"] == ["ada", "eve", "fay"]
    assert after.accepted
