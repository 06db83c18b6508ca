"""The dashboard and `lepton status` say the same about members that are suspended, removed or gone."""

import asyncio

import pytest
from typer.testing import CliRunner

from node.app.daemon.applicants import Applicants
from node.cli.main import lepton
from node.edge.storage import read_card
from node.ledger.contracts.membership import Admit, Remove, Support, Suspend, Upgrade
from node.ledger.protocol import LATEST
from node.testing.cluster import Cluster
from tests.members.test_joining import create_outbound_only
from tests.members.test_web import dashboard
from tests.tools.sharing import say


async def printed_status(member):
    result = await asyncio.to_thread(CliRunner().invoke, lepton, ["--dir", str(member.folder.root), "status"])
    return " ".join(result.output.split())


async def vote(cluster, motion, *orgs):
    for org in orgs:
        await say(cluster, org, "membership", "support", Support(motion))


@pytest.mark.parametrize(("motion", "words"), [(Suspend, "You are suspended"), (Remove, "or were removed")])
async def test_a_member_that_was_voted_out_is_told_so(motion, words):
    async with Cluster(4, network="memory") as cluster, dashboard(cluster, org="m4") as (m4, _, browser):
        await vote(cluster, motion("m4"), "m1", "m2")
        status, _, during = await browser.open("/members")
        (open_motion,) = (await m4.client.network.members())["motions"]
        question = (await browser.open("/do/network.support", {"motion": open_motion["id"]}))[2]

        await vote(cluster, motion("m4"), "m3")
        await cluster.until(lambda: not m4.up.transport.connected())
        overview = (await browser.open("/"))[2]
        printed = await printed_status(m4)

    assert status == 200
    assert "2 of 3 votes" in during
    assert "can neither vote nor connect" in question
    for text in (overview, printed):
        assert words in text
        assert "No quorum" not in text


@pytest.mark.tier("release")
async def test_a_member_that_was_suspended_while_offline_does_not_blame_the_network():
    async with Cluster(4) as cluster:
        await cluster.kill("m4")
        await vote(cluster, Suspend("m4"), "m1", "m2", "m3")
        await cluster.until(lambda: all("m4" not in one.up.engine.replica.members.keys for one in cluster.running))

        m4 = await cluster.restart("m4")
        await cluster.until(lambda: all(link.failure for link in m4.up.transport.health().links))
        async with dashboard(cluster, org="m4") as (_, _, browser):
            texts = [(await browser.open("/"))[2], await printed_status(m4)]

    for text in texts:
        assert "The other members refuse your connections" in text
        assert "No quorum" not in text


async def test_a_removed_applicant_waits_only_if_it_applies_again(tmp_path):
    card = read_card(create_outbound_only(tmp_path / "east", "east").card)
    async with Cluster(["north"], network="memory") as cluster, dashboard(cluster, org="north") as (north, _, browser):
        applicants = Applicants(north.folder.applicants)
        applicants.keep(card, "local")
        await vote(cluster, Admit(card), "north")
        await vote(cluster, Remove("east"), "north")
        await cluster.until(lambda: applicants.all() == [])
        before = await north.client.inbox()

        applicants.keep(card, "local")
        page = (await browser.open("/members"))[2]

    assert before == []
    assert "Vote to admit east" in page
    assert "Vote to suspend east" not in page


async def test_an_open_upgrade_does_not_stop_a_vote_to_admit(tmp_path):
    card = create_outbound_only(tmp_path / "east", "east").card
    async with Cluster(2, network="memory", protocol=LATEST - 1) as cluster:
        await say(cluster, "m1", "membership", "upgrade", Upgrade(LATEST))

        vote = await cluster["m1"].client.network.admit(card)

    assert vote.motion["supporters"] == ["m1"]
