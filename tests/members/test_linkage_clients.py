"""Linkages through the command line, the dashboard and the HTTP API."""

import asyncio
import html
import json
import re

import pytest
from typer.testing import CliRunner

from node.analytics.linkage.client import LinkageWorker
from node.api import DaemonRefused, InvalidArgument, Member
from node.api.remote import Forbidden, RemoteMember
from node.cli.main import lepton
from node.edge.rpc import AWAITS_SECOND
from node.edge.rpc.actor import Actor, acting_as
from node.testing.cluster import Cluster
from node.web import pages
from node.web.notifications.events import current_events
from tests.members.test_two_approvers import events
from tests.members.test_web import EVIL, dashboard
from tests.members.test_web_access import signed_in
from tests.members.test_web_studies import confirmed
from tests.tools.linkage_members import inline_request
from tests.tools.remote_user import token_of
from tests.tools.sharing import add_rows

PATIENTS = 'nid,age,"weight, kg"\n' + "".join(f"{at},{20 + at},70\n" for at in range(1, 21)) + ",50,70\n20,41,70\n"
REGISTRY = "person,stage\n" + "".join(f"{at:04},{at % 4}\n" for at in range(14, 44))


async def type_at(member, *words):
    """The output of a command, on one line and without the borders of tables."""
    done = await asyncio.to_thread(CliRunner().invoke, lepton, ["--dir", str(member.folder.root), *words])
    return " ".join(f"{done.output} {done.exception or ''}".replace("│", " ").split())


@pytest.mark.tier("release")
async def test_two_operators_match_their_persons_on_the_command_line(tmp_path):
    async with (
        Cluster(2, network="memory") as cluster,
        (m1 := cluster["m1"]).connect() as own,
        (m2 := cluster["m2"]).connect(),
    ):
        await add_rows(cluster, "m1/patients", PATIENTS, tmp_path)
        await add_rows(cluster, "m1/excel", "nid\n1.10101E+17\n1.10102E+17\n", tmp_path)
        await add_rows(cluster, "m2/registry", REGISTRY, tmp_path)
        propose = ("linkage", "propose", "--id", "nid", "--with", "m2", "--for", "match")

        assert "pass --with once" in await type_at(m1, *propose, "patients", "--with", "m3", "--yes")
        assert "lost digits" in await type_at(m1, *propose, "excel", "--yes")
        assert "nid is part of the id" in await type_at(m1, *propose, "patients", "--columns", "age,nid", "--yes")
        assert "for each: --id age --id nid:text" in await type_at(m1, *propose, "patients", "--id", "age,nid:text")
        assert "add --yes" in await type_at(m1, *propose, "patients", "--id", "weight, kg")
        assert "add --yes" in await type_at(m1, *propose, "patients")
        await type_at(m1, *propose, "patients", "--id", "age", "--read-as", "missing=nid=17")
        reviewed = events(m1, "data-reviewed")[-1]["fields"]
        assert (reviewed["id_columns"], reviewed["read_as"]) == (["nid", "age"], ["missing=nid"])
        assert await own.linkages.list() == []
        proposed = await type_at(m1, *propose, "patients", "--columns", 'age,"weight, kg"', "--yes")
        for sentence in (
            "Id: nid (integer). Rows: 22. Usable ids: 20. Blank: 1. Repeated: 1.",
            "Shapes of nid: 99 (12), 9 (9).",
            "The recommended quota is twice the size of m2's list",
            "Each learns the size of the other's list. A relay can learn both sizes.",
            "All members see whether anyone is shared, and each new data set's name, columns, types and size.",
            "m2 can test any 100,000 guessed ids against your list. It can also falsify the result",
        ):
            assert sentence in proposed
        id_ = re.search(r"Proposed linkage (\w+)", proposed)[1]
        await cluster.until_height(m1.height)
        waits = "A linkage of m1 and m2 waits for your approval This waits for you: lepton --dir "
        status = await type_at(m2, "status")
        assert waits in status
        assert f"linkage show {id_[:8]}" in status
        approve = ("linkage", "approve", id_, "--yes", "--wait")
        assert "pass --ids-max" in await type_at(m2, *approve, "--dataset", "registry", "--id", "person")
        too_few = await type_at(m2, *approve, "--dataset", "registry", "--id", "person", "--ids-max", "5")
        assert "has no result (exhausted)" in too_few

        # Two attempts on the longest list need this quota.
        approved = await type_at(m2, *approve, "--ids-max", "20000000", "--columns", "stage")

        assert "Shared persons: 7. Your ids: 30. The other member's: 20." in approved
        assert "New data set: m2/registry-matched. Rows: 7." in approved
        await cluster.until(lambda: m1.up.backend.read("linkage", {"linkage": id_})["state"] == "done")
        shown = await asyncio.to_thread(
            CliRunner().invoke, lepton, ["--dir", str(m1.folder.root), "linkage", "show", id_, "--wait", "--json"]
        )
        # The in-process daemons log to the same stream.
        linkage = json.loads(re.search(r"(?ms)^\{$.*?^\}", shown.stdout)[0])
        assert (linkage["result"]["data_set"], linkage["result"]["rows"]) == ("m1/patients-matched", 8)
        assert linkage["permit"]["columns"] == ["age", "weight, kg"]
        assert "30 of 100,000 ids used" in await type_at(m1, "linkage", "show", id_)
        assert "m1/patients m2 0 0 0 0 1" in await type_at(m1, "audit")
        assert "m1 m2 match done" in await type_at(m1, "linkage", "list")

        again = await own.linkages.propose("patients", id_columns="nid", partner="m2", purpose="match")
        assert (await own.linkages.get(again.id))["permit"]["name"] == "patients-matched-2"
        with pytest.raises(InvalidArgument, match="will store patients-matched-2"):
            await own.linkages.propose(
                "patients", id_columns="nid", partner="m2", purpose="deduplicate", name="patients-matched-2"
            )
        await cluster.until_height(m1.height)
        assert "Refused linkage" in await type_at(m2, "linkage", "refuse", again.id[:8], "--why", "no basis")
        assert (await own.linkages.wait(again.id))["reason"] == "refused by m2: no basis"


async def test_two_approvers_use_the_dashboard_and_the_api_and_others_see_no_result(tmp_path, monkeypatch):
    # Each review and each attempt would start a worker process.
    monkeypatch.setattr(LinkageWorker, "request", inline_request)
    # The linkage can finish while the page of its proposal is still cached.
    monkeypatch.setattr(pages, "FRESH_S", 0)
    settings = {"approvals": {"people": 2}}
    async with (
        Cluster(2, network="memory", settings=settings) as cluster,
        dashboard(cluster) as (m1, login, _),
        cluster["m2"].connect(say=print) as m2,
        Member(m1.folder.root) as local,
        RemoteMember(login.address, token=token_of(m1, "ben", "approver"), say=print) as ben,
        RemoteMember(login.address, token=token_of(m1, "eve", "analyst")) as eve,
    ):
        await add_rows(cluster, "m1/registry", REGISTRY, tmp_path)
        await add_rows(cluster, "m2/patients", PATIENTS, tmp_path)
        ana, viewer = await signed_in(m1, login, "ana", roles=["approver"]), await signed_in(m1, login, "vic")
        # As text, 14 is not 0014.
        form = {"data_set": "m1/registry", "id_columns[lines]": "person:text", "partner": "m2"}
        form |= {"purpose": "deduplicate", "description": EVIL}

        prompt = await confirmed(ana, "linkages.propose", form)

        assert "before and after deduplication reveals the removed rows" in prompt
        assert "can measure the total length of those rows" in prompt
        ((linkage,), (first,)) = await eve.linkages.list(), await ben.approvals.list()
        page = f"/linkages/{linkage['id']}"
        assert (linkage["waiting_for"], first["subject"]) == (["m1", "m2"], linkage["id"])
        assert page in (await ana.open("/"))[2]
        assert "another approver must give the second" in (await ana.open(page))[2]
        await ben.approvals.confirm(first["id"])
        await cluster.until_height(m1.height)
        titles = [event.title for event in await current_events(m2, "m2")]
        assert titles == ["A linkage waits for your decision"]
        with pytest.raises(DaemonRefused, match="no column person"):
            await m2.linkages.approve(linkage["id"], "patients", ids_max=99)
        with acting_as(Actor("uli", "api")):
            outcome = await m2.linkages.approve(linkage["id"], "patients", id_columns=["nid"], ids_max=99)
        assert outcome.code == AWAITS_SECOND
        await m2.approvals.confirm(linkage["id"])

        assert (await ben.linkages.wait(linkage["id"]))["result"]["shared"] == 0
        shown, hidden = (await ana.open(page))[2], (await viewer.open(page))[2]
        assert "If you expected matches" in shown
        assert (EVIL in shown, EVIL in html.unescape(shown)) == (False, True)
        assert not re.search("Shared persons|Your ids|registry", hidden)
        assert "共有人数" in (await ana.open(page, **{"Accept-Language": "zh"}))[2]
        with pytest.raises(Forbidden):
            await eve.linkages.get(linkage["id"])
        entries = {entry["event"]: entry for entry in (await local.audit.trail(data="registry"))["entries"]}
        assert entries["linkage-proposed"]["person"] == "ana"
        assert entries["linkage-approved"]["approved_by"] == ["ana", "ben"]
        assert entries["linkage-attempted"]["approved_by"] == ["ana", "ben"]

        asked = await m2.linkages.propose("patients", id_columns=["nid"], partner="m1", purpose="match")
        await cluster.until_height(cluster["m2"].height)
        assert [one["id"] for one in (await ben.waiting())["linkages"]] == [asked.id]
        assert 'action="/do/linkages.approve"' in (await ana.open(f"/linkages/{asked.id}"))[2]
        form = {"linkage": asked.id, "data_set": "m1/registry", "id_columns[]": "person", "ids_max": "50"}
        assert "person = nid (integer)" in await confirmed(ana, "linkages.approve", {**form, "columns[lines]": "stage"})
        await ben.linkages.refuse(asked.id)
        assert (await ben.approvals.list(), (await ben.waiting())["linkages"]) == ([], [])
