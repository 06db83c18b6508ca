"""Listing, stopping and confirming permits."""

import asyncio
import json
import re
from contextlib import asynccontextmanager

import pytest
from typer.testing import CliRunner

from node.api import InvalidArgument, Member
from node.app.folder.permits.store import journal_of
from node.base.types import OrgId
from node.cli.main import lepton
from node.core.permits import Kind, Name, Permit, Stop
from node.ledger.contracts import access, privacy, rules
from node.ledger.contracts.access import Operation
from node.testing.cluster import Cluster
from tests.tools.sharing import add_rows, client, grant, say

M1, M2 = OrgId("m1"), OrgId("m2")
DATA = "m1/rows"


@asynccontextmanager
async def granted(tmp_path, **options):
    async with Cluster(2) as cluster, client(cluster[M1], **options) as member:
        await add_rows(cluster, DATA, "a,b\n1,2\n", tmp_path)
        yield cluster, member, (await grant(cluster, DATA, M2, Operation.DOWNLOAD)).hex()


def stop_locally(cluster, kind, id_):
    """Leaves the ledger as it is, like one that has revived the consent."""
    journal_of(cluster[M1].folder).append(Stop(Name.of(kind, id_), "ended"))


async def only(member, kind):
    (permit,) = [permit for permit in await member.permits.list(all=True) if permit["kind"] == kind]
    return permit


async def command(cluster, *words):
    result = await asyncio.to_thread(CliRunner().invoke, lepton, ["--dir", str(cluster[M1].folder.root), *words])
    assert result.exit_code == 0, result.exception
    return result.stdout


async def test_stopping_a_grant_revokes_it_and_bars_automatic_grants(tmp_path):
    async with granted(tmp_path) as (cluster, member, id_):
        (listed,) = await member.permits.list()
        assert (listed["id"], listed["data"], listed["recipients"]) == (id_, [DATA], [M2])

        await member.permits.stop(id_[:8], why="Done.")

        await cluster.until(lambda: access.grant_refusal(cluster[M2].up.store.state, bytes.fromhex(id_), time_ms=0))
        assert await member.permits.list() == []
        assert [change["event"] for change in (await member.permits.show(id_))["history"]] == ["permitted", "stopped"]
        await member.permits.confirm((await only(member, "automatic"))["id"])
        assert (await only(member, "automatic"))["state"] == "active"
        trail = "".join(path.read_text() for path in cluster[M1].folder.audit.iterdir())
        assert re.findall(r'"permit-(\w+)"', trail) == ["stopped", "confirmed"]


async def test_a_stopped_budget_stays_at_zero(tmp_path):
    async with granted(tmp_path) as (cluster, member, _):
        await member.privacy.set_budget("rows", epsilon=8, delta=1e-6)
        budget = await only(member, "budget")
        assert (budget["epsilon"], budget["delta"], budget["spent_epsilon"]) == (8, 1e-6, 0)

        await member.permits.stop(budget["id"])

        await cluster.until(lambda: privacy.budget(cluster[M1].up.store.state, DATA).limit == 1)
        assert journal_of(cluster[M1].folder).read().budget(DATA).limit == 0
        assert (await only(member, "budget"))["epsilon"] == 0


async def test_stopping_a_rule_closes_it_and_names_the_remaining_grants(tmp_path):
    async with granted(tmp_path) as (cluster, member, id_):
        line = rules.Line("requester == 'm2'", rules.Outcome.ALLOW, "A partner.")
        rule_set = rules.RuleSet("open", ("rows",), (), (line,), rules.Otherwise(rules.Outcome.REFUSE, "No."))
        await say(cluster, M1, "rules", "deploy", rules.Deploy(rule_set))
        rule = await member.permits.show((await only(member, "rule"))["id"])
        assert rule["terms"]["line 1"] == "allow when requester == 'm2'"

        outcome = await member.permits.stop(rule["id"])

        await cluster.until(lambda: not cluster[M1].up.backend.status()["withdrawals"])
        assert outcome.notes[0].endswith(f"lepton permit stop {id_[:12]}")
        assert (await member.contracts.get("open"))["history"][0]["data"] == []
        assert (await only(member, "rule"))["state"] == "stopped"


async def test_a_stopped_member_is_blocked_until_its_keys_are_confirmed(tmp_path):
    questions = []
    async with granted(tmp_path, confirm=questions.append) as (cluster, member, _):
        pin = await only(member, "member")
        key = journal_of(cluster[M1].folder).read().pinned_key(M2)

        await member.permits.stop(pin["id"])

        assert [permit["blocked"] for permit in await member.permits.list()] == [[M2]]
        await member.permits.confirm(pin["id"])
        assert f"organisation key: {key.hex()}" in questions[0].notes
        assert [permit["blocked"] for permit in await member.permits.list()] == [[]]


async def test_a_stop_during_the_prompt_cancels_the_confirmation(tmp_path):
    async with granted(tmp_path) as (cluster, member, id_):
        stop_locally(cluster, Kind.GRANT, id_)
        slow = Member(cluster[M1].folder.root, confirm=lambda _: stop_locally(cluster, Kind.GRANT, id_))

        with pytest.raises(InvalidArgument, match="stopped or changed meanwhile"):
            await slow.permits.confirm(id_)

        await member.permits.confirm(id_)
        assert (await only(member, "grant"))["state"] == "active"
        with pytest.raises(InvalidArgument, match="does not wait for confirmation"):
            await member.permits.confirm(id_)


async def test_the_commands_need_neither_the_daemon_nor_a_readable_ledger(tmp_path):
    async with Cluster(2) as cluster:
        async with client(cluster[M1]):
            await add_rows(cluster, DATA, "a,b\n1,2\n", tmp_path)
            id_ = (await grant(cluster, DATA, M2, Operation.DOWNLOAD)).hex()
        await cluster.kill(M1)
        cluster[M1].folder.ledger.write_bytes(b"damaged" * 1000)
        forged = Permit(Name.of(Kind.BUDGET, DATA), "[red]\x1b[2J\nx", data=(DATA,), options=b"nan", limit=2**63 - 1)
        journal_of(cluster[M1].folder).append(forged)

        listed = await command(cluster, "permit", "list")
        stopped = json.loads(await command(cluster, "permit", "stop", id_[:6], "--json"))

        assert id_[:12] in listed
        assert "[red]\ufffd[2J\ufffdx" in listed
        assert stopped["code"] == "pending"
        assert "stopped by its owner" in await command(cluster, "permit", "show", id_)
