"""Tasks on real members: one runner is killed and one paused, a search, and statistics that move no row."""

import asyncio
import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from node.api.shapes import Lease, Offer, Task, TaskResult
from node.app.practice.plan import member_names, partition_rows, read_scenario, write_job
from node.cli.main import lepton

pytestmark = [pytest.mark.tier("release"), pytest.mark.timeout(600), pytest.mark.usefixtures("forked_tasks")]

ITEMS = 8
PURPOSE = "heart research"
OFFER = 'cpu = 1\nmemory = "2 GB"\n'
PROGRAM = """
import time

def run(item, data, config):
    time.sleep(0.5)
    return item * int(open(config["files"]["factor.txt"]).read())
"""
"""It imports no torch, which takes seconds in each process. The pause lets a fault hit a running item."""


def test_tasks_survive_a_killed_and_a_paused_runner_and_statistics_move_no_rows(tmp_path, tools):
    scenario, job = write_job(read_scenario("heart"), tmp_path, seed=0)
    members = member_names(scenario, None)
    owner, killed, paused, last = (org for org, _ in members)
    site = tools.Site(tmp_path, [org for org, _ in members])
    site.found("heart")
    shares = partition_rows(scenario, members, tmp_path, seed=0)
    offer, search, statistics, multiply = (
        tmp_path / f"{name}.toml" for name in ("offer", "search", "statistics", "multiply")
    )
    offer.write_text(OFFER)
    (tmp_path / "multiply.py").write_text(PROGRAM)
    (tmp_path / "factor.txt").write_text("3")
    lenders = json.dumps([killed, paused, last])
    multiply.write_text(f'program = "multiply.py"\nfiles = ["factor.txt"]\nlenders = {lenders}\nsplit = {ITEMS}\n')
    files = json.dumps([job.name, f"{owner}/data/train.csv"])
    search.write_text(f'program = "search"\nfiles = {files}\nsplit = 1\nconfig = {{ rounds = 1 }}\n')
    data = [f"{share.org}/patients" for share in shares]
    statistics.write_text(
        f'program = "statistics"\ndata = {json.dumps(data)}\npurpose = "{PURPOSE}"\nconfig = {{ columns = ["age"] }}\n'
    )

    def run_with_fault(runner, fault):
        """Run the task, and apply the fault once the runner has taken an item. Returns the task's result."""
        task = typed(site.folder(owner), "task", "run", "--yes", multiply, "--detach").split()[-1]

        def has_taken():
            shown = json.loads(typed(site.folder(owner), "task", "show", task, "--json"))
            return runner in shown["runners"] or shown["state"] == "done"

        tools.wait_for(has_taken, f"{runner} to take an item")
        fault(runner)
        return json.loads(typed(site.folder(owner), "task", "watch", task, "--json"))

    try:
        asyncio.run(site.start())
        # Before there are offers, so that only one member imports torch.
        searched = json.loads(typed(site.folder(owner), "task", "run", "--yes", search, "--json"))
        for org in (killed, paused, last):
            typed(site.folder(org), "program", "allow", tmp_path / "multiply.py")
            typed(site.folder(org), "resource", "offer", "--accept=offer-without-sandbox", offer)

        # One after the other, since the ledger needs three of four members.
        after_kill = run_with_fault(killed, site.kill)
        tools.wait_for(lambda: "stale" in typed(site.folder(owner), "resource", "list"), "the killed member's offer")
        site.launch(killed)
        asyncio.run(site.linked(killed))
        after_pause = run_with_fault(paused, site.pause)
        site.resume(paused)

        for share in shares:
            words = ("--name", "patients", "--label", "Patients", "--purpose", PURPOSE, "--yes")
            typed(site.folder(share.org), "data", "add", share.train, *words)
            if share.org != owner:
                words = ("--to", owner, "--accept", "purpose-differs", "--yes")
                typed(site.folder(share.org), "data", "authorize", "patients", *words)
        # An authorization returns once its own member has the block, which the task's owner may still lack.
        asyncio.run(site.same_head())
        counted = json.loads(typed(site.folder(owner), "task", "run", "--yes", statistics, "--json"))
        multiply.write_text(multiply.read_text().replace(f"split = {ITEMS}", "split = []"))
        empty = json.loads(typed(site.folder(owner), "task", "run", "--yes", multiply, "--json"))
        lease = json.loads(typed(site.folder(owner), "resource", "lease", "--cpu", 1, "--for", "2h", "--json"))
        offers = json.loads(typed(site.folder(owner), "resource", "list", "--json"))["offers"]
        shown = json.loads(typed(site.folder(owner), "task", "show", after_kill["task"], "--json"))
        words = ("resource", "lease", "--cpu", "64", "--for", "2h", "--wait", "1s")
        too_large = CliRunner().invoke(lepton, ["--dir", str(site.folder(owner)), *words])
        arrived = asyncio.run(arrivals(site, owner))
    finally:
        site.stop()

    for result in (after_kill, after_pause):
        assert result["state"] == "done"
        assert result["items"] == {"all": ITEMS, "done": ITEMS}
        assert result["value"] == [3 * item for item in range(ITEMS)]
    assert len(after_kill["runners"] | after_pause["runners"]) >= 2
    assert len(searched["value"]["trials"]) == 1
    assert counted["value"]["members"] == len(shares)
    rows = sum(len(share.train.read_text().splitlines()) - 1 for share in shares)
    assert abs(counted["value"]["rows"] - rows) < 5 * len(shares)
    assert arrived == []
    assert (empty["state"], empty["items"]) == ("done", {"all": 0, "done": 0})
    assert [one["org"] for one in offers if "the next lease ends in" in (one["why_not"] or "")] == [lease["provider"]]
    assert "no member can grant this lease now" in str(too_large.exception)
    for shape, document in ((Task, shown), (TaskResult, after_kill), (Lease, lease), (Offer, offers[0])):
        assert shape.__required_keys__ <= document.keys()
    tools.assert_clean(site.logs())


async def arrivals(site, org: str) -> list[object]:
    """The data sets of others that a member has or is getting."""
    async with site.client(org) as client:
        return await client.arrivals()


def typed(folder: Path, *words: object) -> str:
    """What a command prints; it must succeed."""
    ended = CliRunner().invoke(lepton, ["--dir", str(folder), *map(str, words)])
    assert ended.exit_code == 0, f"lepton {words}: {ended.output} {ended.exception!r}"
    return ended.stdout
