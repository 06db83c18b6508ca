"""Real daemons live through years of shifted clocks, and notice a twin. The machine's clock never changes."""

import asyncio
import json
import os
import shutil
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from node.app.folder.settings import read_settings
from node.app.text.timestamps import DAY_MS
from node.base.types import Parameters
from node.edge.storage import read_card
from node.edge.transport import free_port
from tests.tools.tracking import RECIPE
from tests.tools.unmasked import NO_MASKS

pytestmark = pytest.mark.timeout(400)

ORGS = ("east", "north", "south", "west")
QUICK = Parameters(round_timeout_ms=500, round_timeout_max_ms=2_000, heartbeat_ms=1_000)
WAIT_S = 120
SHIFT = """import os, time
real_ns = time.time_ns
time.time_ns = lambda: real_ns() + os.stat({file!r}).st_size * 86_400 * 10**9
time.time = lambda: time.time_ns() / 1e9
"""
"""Moves a process's clock ahead by as many days as the file has bytes, which can change atomically."""


@pytest.fixture
def site(tmp_path, tools):
    network = tools.Site(tmp_path, ORGS)
    network.found("years", QUICK)
    yield network
    network.stop()


@pytest.fixture
def shift_clocks(tmp_path, monkeypatch):
    """Sets how many days ahead the processes are that this test starts."""
    file = tmp_path / "shift" / "days"
    file.parent.mkdir()
    file.touch()
    file.with_name("sitecustomize.py").write_text(SHIFT.format(file=str(file)))
    monkeypatch.setenv("PYTHONPATH", str(file.parent), prepend=os.pathsep)
    return lambda days: os.truncate(file, days)


def status_once(site, org, holds, what):
    return asyncio.run(site.until(lambda all_: holds(all_[org]), what, WAIT_S, [org]))[org]


def start_job(site, tools):
    job = {"name": "ill", "purpose": "tests", "rounds": 5_000, "minimum": 3, "recipe": RECIPE, **NO_MASKS}
    (site.root / "job.json").write_text(json.dumps(job))
    rows = site.root / "rows.csv"
    rows.write_text("age,ill\n" + "".join(f"{20 + at % 60},{int(at % 60 > 30)}\n" for at in range(300)))
    proposed = tools.lepton_json("--dir", site.folder("north"), "job", "propose", site.root / "job.json", "--yes")
    for org in ORGS:
        approval = ("job", "approve", proposed["transaction"], "--accept", "updates-unmasked")
        tools.lepton("--dir", site.folder(org), *approval, "--data", rows, "--yes")
    return bytes.fromhex(proposed["transaction"])


def wait_for_round(site, job, orgs):
    """Wait until a round that has yet to begin has ended with the updates of exactly these members."""
    current = status_once(site, "north", lambda status: status["training_round"], "the job")["training_round"]

    def has_ended(status):
        number = (status["training_round"] or 0) - 1
        if number <= current:
            return False
        return {each.org for each in site.training_round("north", job, number).commitments} == set(orgs)

    status_once(site, "north", has_ended, f"a round of {orgs}")


@pytest.mark.tier("release")
def test_certificates_are_renewed_during_a_job(site, tools, shift_clocks):
    def card(org):
        return read_card(site.folder(org) / "card.json").body

    first = {org: card(org) for org in ORGS}
    renewing = ORGS[1:]
    (site.folder("east") / "keys" / "organisation.key").rename(site.root / "offline.key")
    asyncio.run(site.start())
    job = start_job(site, tools)
    wait_for_round(site, job, ORGS)

    shift_clocks(650)
    status_once(site, "north", lambda status: "--date" in str(status["silent_because"]), "the date to be refused")
    today = datetime.now(UTC).date() + timedelta(days=650)
    for org in renewing:
        tools.lepton("--dir", site.folder(org), "recover", "--date", today)
    tools.wait_for(lambda: all(card(org).sequence == 2 for org in renewing), "the renewals")
    east = status_once(site, "east", lambda status: status["renewal_failure"], "east's renewal to fail")
    assert "organisation key" in east["renewal_failure"]
    wait_for_round(site, job, ORGS)

    # East's certificate expires. If it kept sending heartbeats, the others would wait for half an hour.
    shift_clocks(740)
    wait_for_round(site, job, renewing)

    (site.root / "offline.key").rename(site.folder("east") / "keys" / "organisation.key")
    tools.lepton("--dir", site.folder("east"), "keys", "rotate", "tls")
    wait_for_round(site, job, ORGS)
    for org in renewing:
        assert (card(org).tls_until_ms - first[org].tls_until_ms) // DAY_MS == 650
        assert replace(card(org), tls_until_ms=0) == replace(first[org], sequence=2, tls_until_ms=0)
    tools.assert_clean(site.logs())


def test_twin_silences_a_member_across_restarts_until_its_operator_decides(site, tools):
    east, twin = site.folder("east"), site.folder("twin")
    asyncio.run(site.start())
    tools.lepton("--dir", east, "network", "contact", "by phone", "--yes")
    assert "nothing to confirm" in tools.raised("--dir", east, "recover", "--twin-stopped")
    site.pause("east")
    shutil.copytree(east, twin, ignore=shutil.ignore_patterns("operator.sock", "votes.log", "ledger.sqlite*"))
    settings = twin / "node.toml"
    settings.write_text(settings.read_text().replace(read_settings(twin).listen, f"127.0.0.1:{free_port()}"))
    assert "whose daemon is running" in tools.lepton("--dir", twin, "run", check=False).stderr

    # On another machine, the copy could not see the original's folder.
    (twin / "live.json").unlink()
    site.launch("twin")
    height = status_once(site, "twin", lambda status: not status["silent_because"], "the twin to vote")["height"]

    def has_twin_signed():
        blocks = site.blocks("north", height)
        return any(each.org == "east" for block in blocks for each in block.block.last_certificate.signatures)

    tools.wait_for(has_twin_signed, "the twin's signature")
    site.end("twin")
    site.resume("east")
    tools.wait_for((east / "twin-seen").exists, "east to notice the twin")
    site.end("east")
    site.launch("east")

    assert "--twin-stopped" in asyncio.run(site.linked("east"))["silent_because"]
    assert "--twin-stopped" in tools.raised("--dir", east, "recover", "--yes")
    tools.lepton("--dir", east, "recover", "--twin-stopped")
    status_once(site, "east", lambda status: not status["silent_because"], "east to vote")
    assert not (east / "twin-seen").exists()
    tools.assert_clean(site.logs())
