"""Tasks on real members: a search of which one runner is killed and one stopped, and statistics that move no row."""

import asyncio
import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from node.api.shapes import Lease, Offer, Task, TaskResult
from node.cli.main import lepton
from node.local.plan import member_names, partition_rows, read_scenario, write_job

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

TRIALS = 8
PURPOSE = "heart research"
OFFER = 'cpu = 1\nmemory = "2 GB"\n'


def test_members_search_together_while_one_is_killed_and_one_stopped_and_count_patients(tmp_path, tools):
    scenario, job = write_job(read_scenario("heart"), tmp_path, seed=0)
    members = member_names(scenario, None)
    owner, killed, stopped, last = (org for org, _ in members)
    site = tools.Site(tmp_path, [org for org, _ in members])
    site.found("heart")
    shares = partition_rows(scenario, members, tmp_path, seed=0)
    offer, search, statistics = (tmp_path / name for name in ("offer.toml", "search.toml", "statistics.toml"))
    offer.write_text(OFFER)
    files = json.dumps([job.name, f"{owner}/data/train.csv"])
    search.write_text(f'program = "search"\nfiles = {files}\nsplit = {TRIALS}\nconfig = {{ rounds = 1 }}\n')
    data = [f"{share.org}/patients" for share in shares]
    statistics.write_text(
        f'program = "statistics"\ndata = {json.dumps(data)}\npurpose = "{PURPOSE}"\nconfig = {{ columns = ["age"] }}\n'
    )
    try:
        asyncio.run(site.start())
        for org in (killed, stopped, last):
            typed(site.folder(org), "resource", "offer", offer)

        begun = typed(site.folder(owner), "task", "run", search, "--detach")
        task = begun.split()[-1]
        tools.wait_for(lambda: done(site.folder(owner), task) >= 1, "the first trial")
        # One after the other, since the ledger needs three of four members.
        site.kill(killed)
        tools.wait_for(lambda: done(site.folder(owner), task) >= TRIALS // 3, "a third of the trials")
        tools.wait_for(lambda: "stale" in typed(site.folder(owner), "resource", "list"), "the killed member's offer")
        site.launch(killed)
        asyncio.run(site.linked(killed))
        site.pause(stopped)
        tools.wait_for(lambda: done(site.folder(owner), task) >= TRIALS // 2, "half of the trials")
        site.resume(stopped)
        found = json.loads(typed(site.folder(owner), "task", "watch", task, "--json"))

        for share in shares:
            words = ("--name", "patients", "--label", "Patients", "--purpose", PURPOSE, "--yes")
            typed(site.folder(share.org), "data", "add", share.train, *words)
            if share.org != owner:
                typed(site.folder(share.org), "data", "authorize", "patients", "--to", owner, "--yes")
        counted = json.loads(typed(site.folder(owner), "task", "run", statistics, "--json"))
        search.write_text(search.read_text().replace(f"split = {TRIALS}", "split = []"))
        empty = json.loads(typed(site.folder(owner), "task", "run", search, "--json"))
        lease = json.loads(typed(site.folder(owner), "resource", "lease", "--cpu", 1, "--for", "2h", "--json"))
        offers = json.loads(typed(site.folder(owner), "resource", "list", "--json"))["offers"]
        shown = json.loads(typed(site.folder(owner), "task", "show", task, "--json"))
        words = ("resource", "lease", "--cpu", "64", "--for", "2h", "--wait", "1s")
        too_large = CliRunner().invoke(lepton, ["--dir", str(site.folder(owner)), *words])
        arrived = asyncio.run(arrivals(site, owner))
    finally:
        site.stop()

    assert found["state"] == "done"
    assert found["items"] == {"all": TRIALS, "done": TRIALS}
    assert len(found["value"]["trials"]) == TRIALS
    assert len(found["runners"]) >= 2
    assert counted["value"]["members"] == len(shares)
    rows = sum(len(share.train.read_text().splitlines()) - 1 for share in shares)
    assert abs(counted["value"]["rows"] - rows) < 5 * len(shares)
    assert arrived == []
    assert (empty["state"], empty["items"]) == ("done", {"all": 0, "done": 0})
    assert [one["org"] for one in offers if "the next lease ends in" in (one["why_not"] or "")] == [lease["provider"]]
    assert "no member can grant this lease now" in str(too_large.exception)
    for shape, document in ((Task, shown), (TaskResult, found), (Lease, lease), (Offer, offers[0])):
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


def done(folder: Path, task: str) -> int:
    """How many items are accepted."""
    return int(json.loads(typed(folder, "task", "show", task, "--json"))["accepted"])
