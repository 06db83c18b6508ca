"""Daemons of the previous release and of this one work in one network, one job and one study.

The previous release is taken from git. The test lets the ledger advance one block at a time with `halt-at`, so the job
is at the same point at each upgrade on any machine.
"""

import asyncio
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import numpy as np
import psutil
import pytest
from packaging.version import Version
from safetensors.numpy import load_file

import node
from node.analytics.spec.recipe import QUERY_VERSION, recipe_version
from node.api import Member
from node.app.admin.doctor import examine, gather
from node.app.admin.doctor.releases import SECURITY_RELEASE
from node.base.types import Digest
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobState, LeafHash, Phase, job
from node.ledger.protocol import LATEST
from tests.tools import ROOT, cheap_keys
from tests.tools.forking.client import LAUNCHER
from tests.tools.previous_release import PREVIOUS

pytestmark = [pytest.mark.timeout(900), pytest.mark.usefixtures("forked_programs")]

ORGS = PROPOSER, _, _, LAGGARD = "east", "north", "south", "west"
UPGRADES = (
    ("north", 2, Phase.COMMITTING),
    ("east", 4, Phase.REDUCING),
    ("south", 6, Phase.CLOSING),
)
"""Who is upgraded, and at what point of the job. A default draft cannot stop early before round 10."""
QUERIES = (("glm", "ill ~ age + ward", "--family", "binomial"), ("table1", "age", "ward", "--by", "ill"))
WAIT_S = 150
DEADLINE_MS = 900_000
FOUND = f"""
import pathlib, sys
from node.edge.storage import keys
from node.app.practice.processes import ProcessCluster
vars(keys).update({cheap_keys.CHEAP})
ProcessCluster(pathlib.Path(sys.argv[1]), sys.argv[2:]).found("rolling")
"""
"""Runs in the previous release."""
LARGE_VALUES = 5_000_000
"""Enough for recycled pages, assembly on arrival and narrow updates."""
LARGE_SCRIPT = f"""
import pathlib, torch, lepton

shift = float(pathlib.Path(lepton.data_path()).read_text())
model = torch.nn.ParameterList([torch.linspace(-1, 1, {LARGE_VALUES})])
for _ in lepton.rounds(model, examples=100):
    model[0].data.mul_(1 - shift).add_(shift)
"""


@pytest.fixture
def network(tmp_path_factory, tools):
    if (reason := PREVIOUS.why_unavailable()) is not None:
        pytest.skip(reason)
    old_code = PREVIOUS.extract(tmp_path_factory.mktemp("release"), "node", "lepton")
    site = tools.Site(tmp_path_factory.mktemp("net"), ORGS)
    try:
        with LAUNCHER.serving(old_code):
            yield MixedNetwork(site, old_code, tools)
    finally:
        processes = site.daemons()
        site.stop()
        tools.wait_for(lambda: not tools.alive(processes), "the workers to exit with their daemons")
    logs = site.logs()
    # The only expected error is that of the member that missed the protocol upgrade.
    tools.assert_clean(logs | {LAGGARD: re.sub(".*install a newer Lepton.*", "", logs.get(LAGGARD, ""))})


class MixedNetwork:
    """Four members, each of which runs either the previous release or this one."""

    def __init__(self, site, old_code: Path, tools) -> None:
        self.site = site
        self.tools = tools
        self.old_code = old_code
        self.old = set(ORGS)
        site.previous = self.old
        self.study = ""
        """The id of the study that the previous release opened."""

    def code(self, org: str) -> Path:
        return self.old_code if org in self.old else ROOT

    async def old_python(self, *words: object) -> str:
        command, environment = (
            [sys.executable, "-P", *map(str, words)],
            {**os.environ, "PYTHONPATH": str(self.old_code)},
        )
        done = await asyncio.to_thread(
            subprocess.run, command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True
        )
        assert done.returncode == 0, f"{words}: {done.stderr}{done.stdout}"
        return done.stdout

    async def lepton(self, org: str, *words: object) -> str:
        """Run a command of the release that the member has installed."""
        words = ("--dir", self.site.folder(org), *words)
        if org in self.old:
            return await self.old_python("-m", "node.cli", *words)
        return (await asyncio.to_thread(self.tools.lepton, *words)).stdout

    def rows(self, org: str) -> Path:
        return self.site.folder(org) / "data" / "rows.csv"

    async def start(self) -> None:
        await self.old_python("-c", FOUND, self.site.root, *ORGS)
        for at, org in enumerate(ORGS):
            rows = (f"{30 + n % 60},{'ab'[n % 7 < 3]},{int(n % 60 + n % 11 > 35)}\n" for n in range(200 + 70 * at))
            self.rows(org).parent.mkdir(exist_ok=True)
            self.rows(org).write_text("age,ward,ill\n" + "".join(rows))
            # For machines without bubblewrap.
            with (self.site.folder(org) / "node.toml").open("a") as settings:
                settings.write("\n[learning]\nunconfined = true\n")
            self.site.launch(org, {"PYTHONPATH": str(self.old_code)})
        await self.assert_versions()

    async def install(self, org: str) -> None:
        """Stop the member's daemon, and start this release on the same folder."""
        assert await asyncio.to_thread(self.site.end, org) == 0
        self.old.remove(org)
        self.site.launch(org, {"PYTHONPATH": str(self.code(org))})
        await self.assert_versions()

    async def assert_versions(self) -> None:
        """Wait until all members are connected, and each knows everyone's version."""
        expected = {org: PREVIOUS.version if org in self.old else node.__version__ for org in ORGS}

        def versions(status):
            return {status["org"]: status["version"]} | {peer["org"]: peer.get("software") for peer in status["peers"]}

        await self.site.until(lambda now: all(versions(one) == expected for one in now.values()), str(expected), WAIT_S)

    def assert_workers_run_their_daemons_release(self) -> None:
        for org in ORGS:
            children = psutil.Process(self.site.pid(org)).children()
            workers = [child for child in children if "node.learning.worker.process" in child.cmdline()]
            # Workers are started with -P, so the first entry of PYTHONPATH decides which package they import.
            paths = {worker.environ()["PYTHONPATH"].split(os.pathsep)[0] for worker in workers}
            assert paths == {str(self.code(org))}, org

    def job(self, id_: str):
        with self.site.reading(PROPOSER) as reader:
            return job(view(reader, "training"), Digest(bytes.fromhex(id_)))

    async def propose(self, *words: object) -> str:
        id_ = json.loads(await self.lepton(PROPOSER, "job", *words, "--json"))["transaction"]
        await self.site.same_head()
        return id_

    async def approve(self, id_: str, *orgs: str) -> None:
        approve = ("job", "approve", id_, "--yes")
        await asyncio.gather(*(self.lepton(org, *approve, "--data", self.rows(org)) for org in orgs))

    async def halt_at(self, height: int | None) -> None:
        for org in ORGS:
            async with self.site.client(org) as client:
                await client.halt(height, off=height is None)

    async def advance(self, id_: str, number: int, phase: Phase) -> None:
        """Let the halted ledger make single blocks until the job has reached this round and phase."""
        while True:
            statuses = await self.site.until(
                lambda now: all(status["halted"] for status in now.values()), "the next block", WAIT_S
            )
            assert len({(status["head_digest"], status["state_root"]) for status in statuses.values()}) == 1
            height = statuses[PROPOSER]["height"]
            await self.site.catch_up(PROPOSER, PROPOSER)
            state = self.job(id_)
            assert state.active, state.reason
            if state.current and (state.current.training_round, state.current.phase) >= (number, phase):
                return
            await self.halt_at(height + 1)

    async def finish(self, id_: str, *orgs: str) -> None:
        """Wait for the job's end. Every participant must have contributed to every round, and hold the same model."""
        # The proposer may not have stored the last approval yet.
        unfinished = (JobState.PROPOSED, JobState.PREPARING, JobState.TRAINING)
        await self.site.until(lambda _: self.job(id_).state not in unfinished, "the job to end", WAIT_S)
        state = self.job(id_)
        assert (state.state, state.left_out) == (JobState.DONE, ()), state.reason
        for number in range(1, state.training_round + 1):
            assert self.site.training_round(PROPOSER, bytes.fromhex(id_), number).candidates == orgs
        await self.site.same_head()
        models = set()
        for org in orgs:
            async with self.site.client(org) as client, asyncio.timeout(WAIT_S):
                while not (path := (await client.job(bytes.fromhex(id_)))["model_path"]):  # noqa: ASYNC110 no event
                    await asyncio.sleep(0.05)
            models.add(await asyncio.to_thread(Path(path).read_bytes))
        assert len(models) == 1

    async def ask(self, org: str, query: tuple[str, ...], page: Path | None = None) -> dict:
        """A query's result, without its id."""
        await self.site.same_head()
        result = json.loads(await self.lepton(org, "stats", *query, "--json", *(("--out", page) if page else ())))
        return result | {"id": None}

    async def verifies(self, org: str, page: Path) -> bool:
        genesis = self.site.folder(org) / "genesis.json"
        return json.loads(await self.lepton(org, "verify", page, "--genesis", genesis, "--json"))["holds"]

    async def doctor(self, area: str) -> str:
        findings = examine(await gather(self.site.folder(PROPOSER)))
        return "\n".join(f"{finding.says}: {finding.advice}" for finding in findings if finding.area == area)


def up_to_dither(value):
    """Sites dither their real sums below the last bit, so a repeated query's floats may differ by rounding."""
    if isinstance(value, dict):
        return {key: up_to_dither(inner) for key, inner in value.items()}
    if isinstance(value, list):
        return [up_to_dither(inner) for inner in value]
    return pytest.approx(value, rel=1e-9, abs=0) if isinstance(value, float) else value


async def open_a_study(network: MixedNetwork) -> list[dict]:
    """Return the results of `QUERIES` while all members run the previous release."""
    draft, analysts = network.site.root / "study.toml", ("--analyst", PROPOSER, "--analyst", LAGGARD)
    await network.lepton(PROPOSER, "study", "new", network.rows(PROPOSER), "--out", draft, *analysts)
    id_ = json.loads(await network.lepton(PROPOSER, "study", "propose", draft, "--yes", "--json"))["transaction"]
    network.study = id_
    await network.site.same_head()
    await asyncio.gather(
        *(network.lepton(org, "study", "approve", id_, "--data", network.rows(org), "--yes") for org in ORGS)
    )
    return [await network.ask(PROPOSER, query) for query in QUERIES]


async def query_both_releases(network: MixedNetwork, expected: list[dict]) -> None:
    """Each release asks a query that both answer, and saves a page that the new one verifies."""
    for analyst, query, result in zip((LAGGARD, PROPOSER), QUERIES, expected, strict=True):
        page = network.site.root / f"{analyst}.html"
        assert await network.ask(analyst, query, page) == up_to_dither(result)
        assert await network.verifies(PROPOSER, page)


async def query_after_the_upgrade(network: MixedNetwork, expected: list[dict]) -> None:
    page = network.site.root / "upgraded.html"
    for query, result in zip(QUERIES, expected, strict=True):
        upgraded = await network.ask(PROPOSER, (*query, "--study", network.study), page)
        # Query version 2 adds keys.
        assert {key: upgraded[key] for key in result} == up_to_dither(result)
        assert await network.verifies(LAGGARD, page)
    async with Member(network.site.folder(PROPOSER)) as member:
        ids = [Digest(bytes.fromhex(query["id"])) for query in await member.stats.list(study=network.study)]
    with network.site.reading(PROPOSER) as reader:
        queries = [job(view(reader, "training"), id_) for id_ in ids]
    assert [recipe_version(query.terms.recipe) for query in queries] == [QUERY_VERSION] * 6
    assert [query.chained for query in queries] == [True] * 6


async def upgrade_during_a_secure_job(network: MixedNetwork) -> str:
    draft = network.site.root / "old.toml"
    await network.lepton(PROPOSER, "job", "new", network.rows(PROPOSER), "--label", "ill", "--out", draft)
    id_ = await network.propose("propose", draft, "--minimum", 4, "--deadline-ms", DEADLINE_MS)
    await network.approve(id_, *ORGS[:-1])
    await network.halt_at((await network.site.same_head())[PROPOSER]["height"] + 1)
    await asyncio.gather(network.approve(id_, ORGS[-1]), network.advance(id_, 1, Phase.COMMITTING))
    assert network.job(id_).aggregation.secure

    # Between two upgrades, the interrupted round completes, and so does a whole one.
    for org, number, phase in UPGRADES:
        await network.advance(id_, number, phase)
        assert network.job(id_).current.training_round == number
        network.assert_workers_run_their_daemons_release()
        await network.install(org)

    await network.halt_at(None)
    await network.finish(id_, *ORGS)
    return id_


async def propose_to_the_previous_release(network: MixedNetwork, finished: str) -> None:
    """Jobs that this release proposes before the vote run at a member with the previous one."""
    draft, program = network.site.root / "new.toml", network.site.root / "mine.py"
    await network.lepton(PROPOSER, "job", "new", network.rows(PROPOSER), "--label", "ill", "--out", draft)
    drafted = await network.propose("propose", draft)
    await network.approve(drafted, LAGGARD)
    await network.site.catch_up(PROPOSER, LAGGARD)
    assert [approval.org for approval in network.job(drafted).approvals] == [LAGGARD]

    continued = await network.propose("continue", finished, "--rounds", 1)
    await network.approve(continued, *ORGS)
    await network.finish(continued, *ORGS)

    await network.lepton(PROPOSER, "program", "new", program)
    draft.write_text(draft.read_text().replace('kind = "logistic"', f'kind = "program"\nfile = "{program.name}"', 1))
    pair = ("--participant", PROPOSER, "--participant", LAGGARD)
    custom = await network.propose("propose", draft, "--rounds", 1, "--deadline-ms", DEADLINE_MS, *pair)
    await network.lepton(LAGGARD, "program", "allow", custom)
    await network.approve(custom, PROPOSER, LAGGARD)
    await network.finish(custom, PROPOSER, LAGGARD)


async def grow_trees(network: MixedNetwork):
    draft = network.site.root / "trees.toml"
    options = ("--label", "ill", "--model", "trees", "--out", draft)
    await network.lepton(PROPOSER, "job", "new", network.rows(PROPOSER), *options)
    id_ = await network.propose("propose", draft, "--rounds", 2)
    await network.approve(id_, *ORGS)
    await network.finish(id_, *ORGS)
    return network.job(id_)


async def vote_without_the_laggard(network: MixedNetwork) -> None:
    site = network.site
    assert f"wait for {LAGGARD} to run" in await network.doctor("protocol")
    for org in ORGS[:-1]:
        assert {status["protocol"] for status in (await site.same_head()).values()} == {PREVIOUS.protocol}
        warnings: list[str] = []
        async with Member(site.folder(org), say=warnings.append) as member:
            await member.network.upgrade()
        assert f"another release of Lepton: {LAGGARD}." in warnings[0]
    before = await site.same_head()
    assert {status["protocol"] for status in before.values()} == {LATEST}
    assert "install a newer Lepton" in before[LAGGARD]["unfit_because"]
    assert f"cannot vote or train: {LAGGARD}" in await network.doctor("protocol")

    # The others go on without it.
    async with Member(site.folder(PROPOSER)) as member:
        proposed = await member.jobs.propose(site.root / "old.toml")
    await site.catch_up(PROPOSER, PROPOSER)
    blocks = site.blocks(PROPOSER, before[PROPOSER]["height"])
    calls = {transaction.id: transaction.body.method for block in blocks for transaction in block.block.transactions}
    assert calls[proposed.transaction] == "propose-job"
    assert network.job(proposed.transaction.hex()).options.leaf_hash is LeafHash.BLAKE3
    assert (await site.ask(LAGGARD))["height"] == before[LAGGARD]["height"]


async def upgrade_the_laggard(network: MixedNetwork) -> None:
    laggard = f"{LAGGARD} {PREVIOUS.version}"
    if Version(PREVIOUS.version) < Version(SECURITY_RELEASE):
        expected = f"security fixes of {SECURITY_RELEASE}: {laggard}"
    else:
        expected = f"this member runs {node.__version__}; others: {laggard}"
    assert expected in await network.doctor("versions")
    await network.install(LAGGARD)
    after = await network.site.same_head()
    assert after[LAGGARD]["unfit_because"] is None
    await asyncio.to_thread(network.site.assert_verifies, LAGGARD, after[LAGGARD])


async def add_data_set(network: MixedNetwork, org: str, name: str, rows: Path) -> None:
    await network.lepton(org, "data", "add", rows, "--name", name, "--label", name, "--purpose", "research", "--yes")


async def count_in_a_study(
    network: MixedNetwork, draft: Path, *options: str, query: tuple[str, ...] = ("count",)
) -> dict:
    """This release proposes the study, both approve it, and the previous one asks."""
    id_ = json.loads(await network.lepton(PROPOSER, "study", "propose", draft, "--yes", "--json"))["transaction"]
    await network.site.same_head()
    approve = ("study", "approve", id_, "--dataset", "patients", "--yes", *options)
    await asyncio.gather(*(network.lepton(org, *approve) for org in ORGS))
    return await network.ask(LAGGARD, (*query, "--study", id_))


async def run_drafted_studies(network: MixedNetwork) -> None:
    """Drafts of all disclosure levels work unedited, except for the confirmation that a private one asks for."""
    draft = network.site.root / "drafted-study.toml"
    new = ("study", "new", network.rows(PROPOSER), "--out", draft, "--force", "--analyst", LAGGARD)
    # A budget on the same rows would stop the first study.
    tables = {org: network.site.root / f"{org}-patients.csv" for org in ORGS}
    for org, table in tables.items():
        table.write_text("".join(network.rows(org).read_text().splitlines(keepends=True)[:-50]))
    rows = sum(len(table.read_text().splitlines()) - 1 for table in tables.values())
    await asyncio.gather(*(add_data_set(network, org, "patients", tables[org]) for org in ORGS))

    await network.lepton(PROPOSER, *new)
    assert (await count_in_a_study(network, draft))["rows"] == rows

    await network.lepton(PROPOSER, *new, "--disclosure", "exact")
    assert (await count_in_a_study(network, draft, "--accept-exact"))["rows"] == rows

    budget = ("privacy", "budget", "patients", "--epsilon", 8, "--yes")
    await asyncio.gather(*(network.lepton(org, *budget) for org in ORGS))
    await network.lepton(PROPOSER, *new, "--disclosure", "private", "--epsilon", 4, "--range", "age=18,100")
    draft.write_text(draft.read_text().replace("confirmed_public = false", "confirmed_public = true"))
    noisy = await count_in_a_study(network, draft, query=("count", "--spend", "10%"))
    assert noisy["rows"] == pytest.approx(rows, abs=100)


async def share_data(network: MixedNetwork, owner: str, recipient: str) -> None:
    """A first download between the releases, for which the owner must deliver the key."""
    assert len(network.old & {owner, recipient}) == 1
    rows = network.site.root / f"{owner}.csv"
    rows.write_text(f"site,beds\n{owner},120\n")
    copy = network.site.root / f"from-{owner}"
    await add_data_set(network, owner, "beds", rows)
    any_purpose = () if owner in network.old else ("--accept", "purpose-differs")
    await network.lepton(owner, "data", "authorize", "beds", "--to", recipient, *any_purpose, "--yes")
    await network.site.same_head()

    await network.lepton(recipient, "data", "fetch", f"{owner}/beds", "--yes")
    await network.lepton(recipient, "data", "extract", f"{owner}/beds", "--to", copy)

    assert (copy / rows.name).read_text() == rows.read_text()


async def test_members_upgrade_one_at_a_time_during_a_secure_job_and_a_study(network):
    await network.start()
    assert "restart the daemon" in network.tools.refused("--dir", network.site.folder(PROPOSER), "status")

    results = await open_a_study(network)
    finished = await upgrade_during_a_secure_job(network)
    await query_both_releases(network, results)
    await propose_to_the_previous_release(network, finished)
    assert (await grow_trees(network)).chained
    await share_data(network, PROPOSER, LAGGARD)
    await share_data(network, LAGGARD, PROPOSER)
    await run_drafted_studies(network)
    await vote_without_the_laggard(network)
    await upgrade_the_laggard(network)
    await query_after_the_upgrade(network, results)


@pytest.mark.tier("release")
async def test_both_releases_compute_the_same_large_model_at_full_width(network):
    shifts = dict(zip(ORGS, (0.01, 0.02, 0.03, 0.06), strict=True))
    script, draft = network.site.root / "script" / "train.py", network.site.root / "large.toml"
    script.parent.mkdir()
    script.write_text(LARGE_SCRIPT)
    await network.start()
    for org in ORGS[:2]:
        await network.install(org)
    for org, shift in shifts.items():
        network.rows(org).write_text(str(shift))

    await network.lepton(PROPOSER, "job", "new", "--script", script, "--data", network.rows(PROPOSER), "--out", draft)
    draft.write_text(draft.read_text().replace('secure = "auto"', 'secure = "auto"\nbits = 16'))
    id_ = await network.propose("propose", draft, "--rounds", 3, "--minimum", 4, "--deadline-ms", DEADLINE_MS)
    await asyncio.gather(*(network.lepton(org, "program", "allow", id_) for org in ORGS))
    await network.approve(id_, *ORGS)
    await network.finish(id_, *ORGS)

    aggregation = network.job(id_).aggregation
    assert (aggregation.secure, aggregation.bits) == (True, 32)
    async with network.site.client(LAGGARD) as client:
        model = load_file((await client.job(bytes.fromhex(id_)))["model_path"])
    expected = np.linspace(-1, 1, LARGE_VALUES)
    for _ in range(3):
        expected = np.mean([expected * (1 - shift) + shift for shift in shifts.values()], axis=0)
    np.testing.assert_allclose(model["0"], expected, atol=2e-3)  # Any missing update would change values by 0.01.
