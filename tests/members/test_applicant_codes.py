"""A vote for a card checks the verification code that its holder gave, or shows the card's code first."""

import asyncio
import re
import sys

import pytest
from typer.testing import CliRunner

from node.api import InvalidArgument, Member, Question
from node.app.daemon.applicants import Applicants
from node.app.daemon.joining.invites import code_of
from node.cli.basics import CommandError
from node.cli.main import lepton
from node.cli.networks.membership import _show_codes
from node.edge.storage import read_card
from node.testing.cluster import Cluster
from tests.members.test_joining import create_outbound_only
from tests.members.test_web import dashboard


def applied(member, root, org):
    """Store a new organisation's application at this member, and return its code."""
    card = read_card(create_outbound_only(root, org).card)
    Applicants(member.folder.applicants).keep(card, "local")
    return code_of(card.body.organisation_key)


async def admitted(member):
    """The codes of the candidates, by name."""
    listed = (await member.client.network.members())["members"]
    candidates = [one for one in listed if one["state"] == "candidate"]
    return {one["org"]: code_of(bytes.fromhex(one["organisation_key"])) for one in candidates}


class Cancelled(Exception):
    pass


def cancel(question):
    raise Cancelled(*question.notes)


async def test_vote_needs_the_right_code_or_shows_it_first(tmp_path):
    async with Cluster(["north"], network="memory") as cluster, dashboard(cluster, org="north") as (north, _, browser):
        names = ("east", "west", "south", "fifth", "sixth")
        codes = {org: applied(north, tmp_path / org, org) for org in names}
        applied(north, tmp_path / "impostor", "east")
        forged = tmp_path / "impostor" / "card.json"

        async def type_admit(*words):
            line = ["--dir", str(north.folder.root), "network", "admit", *words]
            return await asyncio.to_thread(CliRunner().invoke, lepton, line)

        async with Member(north.folder.root, confirm=cancel) as client:
            for vote in (client.network.admit, client.network.replace):
                for code in (codes["east"], "", codes["east"][:4]):
                    with pytest.raises(InvalidArgument, match="doesn't have the verification code"):
                        await vote(forged, code=code)
                with pytest.raises(Cancelled, match=f"code of west is {codes['west']}"):
                    await vote("west")
            with pytest.raises(InvalidArgument, match="doesn't have the verification code"):
                await client.network.admit_all(["west", "south"], codes=[codes["west"], codes["west"]])
            with pytest.raises(InvalidArgument, match="one code for each applicant"):
                await client.network.admit_all(["west", "south"], codes=[codes["west"]])
            with pytest.raises(InvalidArgument, match="2 applicants are named east"):
                await client.network.admit("east")
        assert (await type_admit("west", "--code", codes["east"])).exit_code != 0
        assert (await browser.confirm("/do/network.admit", {"card": str(forged), "code": codes["east"]}))[0] == 422
        question = (await browser.open("/do/network.admit", {"card": "fifth"}))[2]
        assert codes["fifth"] in question
        assert await admitted(north) == {}

        spoken = codes["east"].upper().replace("-", " ")
        await type_admit("east", "west", "--code", spoken, "--code", codes["west"])
        unasked = (await type_admit("south")).output
        seen = re.search(r'name="_seen" value="(\w+)"', question)[1]
        await browser.open("/do/network.admit", {"card": "fifth", "_seen": seen})
        assert f'name="code" value="{codes["sixth"]}"' in (await browser.open("/members"))[2]
        await browser.confirm("/do/network.admit", {"card": "sixth", "code": codes["sixth"]})

        assert unasked.index(codes["south"]) < unasked.index("The motion passed")
        assert await admitted(north) == codes


async def test_other_members_check_the_code_against_the_open_motion(tmp_path):
    async with Cluster(2, network="memory") as cluster, cluster["m1"].connect() as m1, cluster["m2"].connect() as m2:
        code = applied(cluster["m1"], tmp_path / "east", "east")
        vote = await m1.network.admit("east", code=code)
        await cluster.until_height(vote.outcome.height)

        with pytest.raises(InvalidArgument, match="doesn't have the verification code"):
            await m2.network.admit("east", code="aaaa-aaaa-aaaa")
        assert await admitted(cluster["m2"]) == {}
        await m2.network.admit("east", code=code)

        assert await admitted(cluster["m2"]) == {"east": code}


def test_terminal_asks_after_the_code(monkeypatch, capsys):
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    monkeypatch.setattr("typer.confirm", lambda words, err: False)
    question = Question(notes=("the code",))

    with pytest.raises(CommandError, match="cancelled"):
        _show_codes(question, yes=False, json=False)
    _show_codes(question, yes=True, json=False)

    assert capsys.readouterr().err.count("the code") == 2
