"""The R client with four daemons, against R on the pooled rows. Run with scripts/test --with r."""

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest

from node.api import Member
from node.app.documents.result_page import verify_page
from node.app.folder.login import login_of
from node.app.folder.settings import Folder
from node.app.folder.users import Users
from node.app.practice.processes import ProcessCluster
from node.edge.storage.genesis import read_genesis
from tests.members.test_private_clients import private_study
from tests.tools.remote_user import token_of

pytestmark = pytest.mark.tier("release")

HERE = Path(__file__).parent
SITES = ("m1", "m2", "m3", "m4")
DERIVED = {
    "udca": """
        days = "pmin(death.dt, tx.dt, hprogress.dt, varices.dt, double.dt, worsen.dt, last.dt, na.rm = TRUE) - entry.dt"
        failed = "!is.na(pmin(death.dt, tx.dt, hprogress.dt, varices.dt, double.dt, worsen.dt, na.rm = TRUE))"
    """,
    "cgd": 'bmi = "weight / (height / 100)^2"',
    "rotterdam": 'first = "ifelse(recur == 1, 1, 2 * death)"',
}


@pytest.fixture
async def cluster(tmp_path):
    cluster = ProcessCluster(tmp_path / "network", SITES)
    try:
        cluster.found("statistics")
        await cluster.start()
        yield cluster
    finally:
        cluster.stop()


async def start_study(cluster, folder, table, disclosure):
    """From the first site's draft, with no amendment."""
    is_exact, file = disclosure == "exact", folder / f"{table}.toml"
    async with Member(cluster.folder("m1"), confirm=print, say=print) as member:
        draft = await member.studies.draft(folder / f"{table}-m1.csv", name=table, disclosure=disclosure)
        file.write_text(draft.text + (f"\n[derived]\n{DERIVED[table]}\n" if table in DERIVED else ""))
        study = await member.studies.propose(file)
    await until_height(cluster, study.height)

    async def approve(site):
        async with Member(cluster.folder(site), confirm=print, say=print) as member:
            # The first site's draft lacks some of the other sites' levels.
            accept = ["study-is-exact", "levels-published"] if is_exact else []
            return await member.studies.approve(study.id, folder / f"{table}-{site}.csv", accept=accept)

    approvals = await asyncio.gather(*map(approve, SITES))
    await until_height(cluster, max(approval.height for approval in approvals))
    return study.id


async def until_height(cluster, height):
    """A call returns once its own daemon has the block. The others may get it later."""
    await cluster.until(lambda statuses: all(each["height"] >= height for each in statuses.values()), "a block", 120)


@pytest.mark.timeout(900)
@pytest.mark.parametrize("tables", [["udca"], list(DERIVED)], ids=["udca", "all"])
async def test_results_equal_those_of_r_on_the_pooled_rows(cluster, rscript, tmp_path, tables):
    await rscript("-e", f"source('{HERE / 'tables.R'}'); write_tables()")
    for table in tables:
        await start_study(cluster, tmp_path, table, "exact")
    guarded = await start_study(cluster, tmp_path, "guarded", "guarded")
    folder = Folder(cluster.folder("m1"))
    member = SimpleNamespace(folder=folder)
    tokens = {"LEPTON_TOKEN": token_of(member, "ana", "admin"), "ANALYST": token_of(member, "ben", "analyst")}
    Users(folder).assign("ben", "study", guarded)

    script = f"testthat::test_file('{HERE / 'studies.R'}', 'check', stop_on_failure = TRUE)"
    variables = {"LEPTON_REMOTE": login_of(folder).address, "RESULTS": str(tmp_path), "EXACT_STUDIES": " ".join(tables)}
    await rscript("-e", script, **variables, **tokens)

    assert verify_page(tmp_path / "fit.html", read_genesis(folder.genesis)).result["rows"] == 2982


@pytest.mark.timeout(600)
async def test_the_habits_of_r_users_give_the_results_of_r(cluster, rscript, tmp_path):
    await rscript("-e", f"source('{HERE / 'tables.R'}'); write_tables()")
    await start_study(cluster, tmp_path, "pbc", "exact")
    folder = Folder(cluster.folder("m1"))
    token = token_of(SimpleNamespace(folder=folder), "ana", "admin")

    script = f"testthat::test_file('{HERE / 'habits.R'}', 'check', stop_on_failure = TRUE)"
    await rscript("-e", script, LEPTON_REMOTE=login_of(folder).address, LEPTON_TOKEN=token)


@pytest.mark.timeout(600)
async def test_a_propensity_analysis_equals_that_of_r(cluster, rscript, tmp_path):
    await rscript("-e", f"source('{HERE / 'tables.R'}'); write_tables()")
    await start_study(cluster, tmp_path, "rotterdam", "exact")
    folder = Folder(cluster.folder("m1"))
    token = token_of(SimpleNamespace(folder=folder), "ana", "admin")

    script = f"testthat::test_file('{HERE / 'propensity.R'}', 'check', stop_on_failure = TRUE)"
    await rscript("-e", script, LEPTON_REMOTE=login_of(folder).address, LEPTON_TOKEN=token, RESULTS=str(tmp_path))

    for name in ("balance.html", "curves.html"):
        assert verify_page(tmp_path / name, read_genesis(folder.genesis)).result["rows"] == 2982


async def test_a_private_study_has_noise_in_every_method_and_no_hidden_cost(rscript, tmp_path):
    async with private_study(tmp_path) as (cluster, _, url, _):
        script = f"testthat::test_file('{HERE / 'private.R'}', 'check', stop_on_failure = TRUE)"
        token = token_of(cluster["m1"], "ana", "admin")
        await rscript("-e", script, LEPTON_REMOTE=url, LEPTON_TOKEN=token, RESULTS=str(tmp_path))
