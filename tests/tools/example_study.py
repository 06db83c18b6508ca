"""Asks one query in every way, on two members. It runs in a process that has an extended copy of the package.

The working folder has each member's rows, as `m1.csv` and `m2.csv`, and all of them as `pooled.csv`.
"""

import asyncio
import json
import shutil
from pathlib import Path

import httpx2
import pytest
from pydantic import TypeAdapter
from typer.testing import CliRunner

from node.analytics.errors import AnalyticsError
from node.analytics.queries.registry import computation_for
from node.analytics.spec.query import Analysis, Query
from node.api.statistics.result_pages import verify_result
from node.app.authoring.files.studyfile import read_study_file
from node.cli.main import lepton
from node.testing.cluster import Cluster
from tests.members.test_http_api import Person
from tests.members.test_web import dashboard
from tests.members.test_web_studies import write_genesis
from tests.tools.study_cluster import Studies


async def use(words, arguments):
    """`words` follow `lepton stats`, and `arguments` ask the same over HTTP. Returns what the users see."""
    method = f"stats.{words[0]}"
    async with (
        Cluster(2, network="memory") as cluster,
        dashboard(cluster) as (member, login, _),
        httpx2.AsyncClient(base_url=login.address, timeout=60, trust_env=False) as http,
    ):
        write_genesis(cluster)
        local = ("--dir", member.folder.root)
        analyst = Person(http, member, "ana", "analyst")
        stranger = Person(http, member, "otto", "analyst")
        study = await _start_exact_study(cluster, analyst)
        token = analyst.headers["Authorization"].removeprefix("Bearer ")

        on_file = await _result("stats", *words, "--data", "pooled.csv")
        in_study = await _result(*local, "stats", *words, "--out", "result.html")
        over_http = await analyst.call(method, **arguments)
        verify_result("result.html", genesis=member.folder.genesis)
        return {
            "results": [on_file, in_study, over_http["report"]["json"]],
            "text": await _command("--remote", login.address, "stats", *words, LEPTON_TOKEN=token),
            "audit": await _command(*local, "audit", "--json"),
            "unassigned": (await stranger.post(method, study=study, **arguments)).status_code,
            "refusals": _refusals((await analyst.call("stats.get", query=over_http["id"]))["query"]),
        }


async def _start_exact_study(cluster, analyst):
    await _command("--dir", cluster["m1"].folder.root, "study", "new", "m1.csv", "--disclosure", "exact")
    text = await asyncio.to_thread(Path("study.toml").read_text)
    proposal = await analyst.call("studies.propose", text=text)
    await cluster.until_height(proposal["height"])
    studies = Studies(cluster)
    studies.id = bytes.fromhex(proposal["id"])
    for member in cluster.running:
        shutil.copy(f"{member.org}.csv", member.folder.root / "rows.csv")
        await studies.approve(member.org, choices={"accept_exact": True})
    return proposal["id"]


def _refusals(fields):
    """Why a site would refuse the query in the other kinds of study."""
    query = TypeAdapter(Query).validate_python(fields)
    exact = read_study_file(Path("study.toml")).plan
    refusals = {}
    for disclosure in ("guarded", "private"):
        plan = exact.model_copy(update={"disclosure": disclosure})
        with pytest.raises(AnalyticsError) as refused:
            computation_for(Analysis(plan, query, ("m1", "m2")))
        refusals[disclosure] = str(refused.value)
    return refusals


async def _result(*words):
    """A query's JSON. It goes through a file, because the members log to this process's output."""
    await _command(*words, "--out", "result.json")
    return json.loads(await asyncio.to_thread(Path("result.json").read_text))


async def _command(*words, **environment):
    done = await asyncio.to_thread(
        CliRunner().invoke, lepton, [*map(str, words)], env=environment, catch_exceptions=False
    )
    assert done.exit_code == 0, done.output
    return done.stdout
