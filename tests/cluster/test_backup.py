"""A real member is backed up while it commits, loses its disk, is restored, and rejoins."""

import asyncio
import itertools
import json
import os
import shutil

import pytest

from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder
from node.base.codec import encode
from node.base.types import Digest, Parameters
from node.core.permits import Kind, Name, Permit
from node.ledger.contracts.sharing import Register

pytestmark = pytest.mark.timeout(400)

QUICK = Parameters(round_timeout_ms=500, round_timeout_max_ms=4_000)
WAIT_S = 120


async def commit(site, org, name):
    async with site.client(org) as client:
        outcome = await client.submit("sharing", "register", encode(Register(name, Digest(bytes(32)))), wait_s=WAIT_S)
    assert outcome.accepted
    return outcome.height


async def back_up_while_committing(site, tools, archive):
    """Each block follows a permit of the same name. Returns the command's output, and each name's height."""
    north, heights = site.folder("north"), {}
    backup = asyncio.create_task(asyncio.to_thread(tools.lepton_json, "--dir", north, "backup", archive))
    try:
        for name in map("entry-{}".format, itertools.count()):
            journal_of(Folder(north)).append(Permit(Name(Kind.PROGRAM, name), name))
            heights[name] = await commit(site, "north", name)
            if backup.done():
                return backup.result(), heights
    finally:
        await asyncio.wait([backup])


async def test_member_that_was_backed_up_while_it_committed_rejoins(tmp_path, tools):
    site = tools.Site(tmp_path / "net", ["east", "north", "south", "west"])
    site.found("quartet", QUICK)
    north, archive, passphrase = site.folder("north"), tmp_path / "north.backup", tmp_path / "passphrase"
    shutil.copy(north / "passphrase", passphrase)
    (rows := tmp_path / "rows.csv").write_text("id,age\n1,50\n2,60\n")
    try:
        await site.start()
        tools.lepton(
            "--dir", north, "data", "add", rows, "--name", "patients", "--label", "ward", "--purpose", "tests", "--yes"
        )
        tools.lepton("--dir", north, "user", "add", "dana", "--role", "approver", "--link")
        (north / "models" / "large").write_bytes(model := os.urandom(20 << 20))
        made, heights = await back_up_while_committing(site, tools, archive)
        site.kill("north")
        shutil.rmtree(north)
        await commit(site, "east", "while-north-is-gone")

        restored = tools.lepton_json("--dir", north, "restore", archive, "--passphrase-file", passphrase)

        assert not (north / "votes.log").exists()
        assert (north / "models" / "large").read_bytes() == model
        assert tools.lepton_json("--dir", north, "chain", "verify")["height"] == made["height"] == restored["height"]
        permitted = {permit.title for permit in journal_of(Folder(north)).read().permits()}
        assert {name for name, height in heights.items() if height <= made["height"]} <= permitted
        codes = [step["code"] for step in restored["steps"]]
        assert ("renew-users" in codes, "recover" in codes) == (True, False)

        site.launch("north")
        await site.until(lambda all_: not all_["north"]["paused_because"], "north to use data again", WAIT_S)
        for number in range(4):
            await commit(site, "east", f"after-{number}")
        await site.same_head(WAIT_S)
        # From here on, every block needs north's vote.
        site.kill("west")
        await commit(site, "north", "with-north")
        tools.lepton("--dir", north, "data", "verify", "patients")
        assert tools.lepton_json("--dir", north, "network", "members")["faults"] == []
    finally:
        site.stop()

    lines = [line for path in sorted((north / "audit").iterdir()) for line in path.read_text().splitlines()]
    events = [json.loads(line)["event"] for line in lines]
    assert {"backup-started", "backup-restored", "restored", "credentials-voided"} <= set(events)
    tools.assert_clean(site.logs())
