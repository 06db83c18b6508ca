"""`lepton doctor` and `lepton status` on live daemons: whole, with half of the network down, with no daemon at all."""

import json

import pytest

from node.base.codec import encode
from node.base.types import Digest
from node.ledger.contracts.sharing import Register

pytestmark = pytest.mark.timeout(120)

HEALTHY, PROBLEMS, CANNOT_RUN = 0, 1, 2


def doctor(tools, folder):
    done = tools.lepton("--dir", folder, "doctor", "--json", check=False)
    return done.returncode, json.loads(done.stdout) if done.stdout else done.stderr


def said(report, area, severity):
    return [found["says"] for found in report["findings"] if (found["area"], found["severity"]) == (area, severity)]


def is_blocked(status):
    """A round has timed out, and neither this member nor bob reports a link to the other two."""
    reachable = [peer["org"] for peer in status["peers"] if peer["connected"] or peer["linked_with"]]
    return status["round"] >= 1 and reachable == ["bob"]


async def test_the_doctor_says_who_blocks_the_quorum_and_what_to_do(tmp_path, tools):
    site = tools.Site(tmp_path / "net", ["ada", "bob", "cid", "dot"])
    site.found("doctor")
    code, before = doctor(tools, site.folder("ada"))
    assert (code, said(before, "daemon", "problem")) == (PROBLEMS, ["not running"])
    assert doctor(tools, tmp_path)[0] == CANNOT_RUN
    try:
        await site.start()
        async with site.client("ada") as client:
            first = await client.submit("sharing", "register", encode(Register("first", Digest(b"1" * 32))))
        assert first.accepted
        await site.same_head()
        code, whole = doctor(tools, site.folder("ada"))
        shown = tools.lepton("--dir", site.folder("ada"), "status").stdout
        details = tools.lepton("--dir", site.folder("ada"), "status", "--verbose").stdout

        site.kill("cid")
        site.kill("dot")
        async with site.client("ada") as client:
            await client.submit("sharing", "register", encode(Register("second", Digest(b"2" * 32))), wait_s=None)
        await site.until(lambda ss: is_blocked(ss["ada"]), "a round without quorum", 60, orgs=["ada"])
        blocked_code, blocked = doctor(tools, site.folder("ada"))
        shown_blocked = tools.lepton("--dir", site.folder("ada"), "status").stdout
    finally:
        site.stop()

    assert (code, whole["healthy"]) == (HEALTHY, True), whole["findings"]
    assert [line for line in said(whole, "device", "ok") + said(whole, "device", "warning") if "shell" not in line]
    assert shown.startswith("ada in network doctor: 4 of 4 online. ")
    assert [words in shown for words in ("state root", "outbound")] == [False, False]
    assert all(words in details for words in ("3 of 4 members", "state root", "bob", "outbound"))
    assert (
        f"Not connected to: cid, dot. To find the cause, run: lepton --dir {site.folder('ada')} doctor\nNo quorum: "
        in shown_blocked
    )
    assert (blocked_code, blocked["healthy"]) == (PROBLEMS, False)
    (problem,) = [found for found in blocked["findings"] if found["severity"] == "problem"]
    assert problem["area"] == "quorum"
    assert problem["advice"].startswith("reconnect at least 1 of: cid, dot. ")
    assert len(said(blocked, "links", "warning")) == 2
    clocks = [peer["clock_ahead_ms"] for peer in whole["readings"]["daemon"]["peers"]]
    assert all(ms is not None and abs(ms) < 1_000 for ms in clocks), "daemons of one machine share its clock"
