"""An inviter's report is hostile input, and the roster's code depends on everything that it covers."""

import base64
import hashlib
from dataclasses import replace

import pytest

from node.app.daemon.joining.roster import read_roster
from node.app.folder.creation import PEERS_MAX
from node.app.folder.introduction import (
    Introduction,
    Report,
    StoredIntroduction,
    Votes,
    introduction_file,
    parse_report,
    read_introduction,
    write_introduction,
)
from node.app.formats.invites import roster_code
from node.base.codec import encode
from node.base.ports import LinkError
from node.base.types import Digest
from node.ledger.contracts.membership import Admit, Remove
from tests.tools.society import Society

OTHER_CHAIN = Digest(bytes(32))


@pytest.fixture
def society():
    made = Society(["ada", "bob"])
    made.blocks(1)
    return made


@pytest.fixture
def introduction(society):
    genesis = society.founding.genesis.body
    return Introduction(genesis.digest, society.certified[-1].block.header, genesis.cards)


def with_addresses(card, count):
    return replace(card, body=replace(card.body, addresses=("a.example:1",) * count))


@pytest.mark.parametrize(
    "falsify",
    [
        lambda true: replace(true, chain=OTHER_CHAIN),
        lambda true: replace(true, checkpoint=replace(true.checkpoint, chain=OTHER_CHAIN)),
        lambda true: replace(true, cards=true.cards[:1] * (PEERS_MAX + 1)),
        lambda true: replace(true, cards=(with_addresses(true.cards[0], 17),)),
    ],
    ids=["chain", "checkpoint", "members", "addresses"],
)
def test_report_outside_its_limits_is_refused(introduction, falsify):
    assert parse_report(encode(Report(introduction, Votes(0, 2))), introduction.chain).introduction == introduction

    with pytest.raises(LinkError, match="the inviting member"):
        parse_report(encode(Report(falsify(introduction), Votes(0, 2))), introduction.chain)


def test_report_with_a_name_that_could_steer_a_terminal_is_refused(introduction):
    raw = encode(Report(introduction, Votes(0, 2))).replace(b"bob", b"\x1b[J")

    with pytest.raises(LinkError, match="the inviting member"):
        parse_report(raw, introduction.chain)


def test_stored_introduction_counts_only_if_it_is_whole_and_of_this_network(introduction, tmp_path):
    stored = StoredIntroduction(introduction, None)
    write_introduction(tmp_path, stored)

    assert read_introduction(tmp_path, introduction.chain) == stored
    assert read_introduction(tmp_path, OTHER_CHAIN) is None
    introduction_file(tmp_path).write_bytes(encode(stored)[:-9])
    assert read_introduction(tmp_path, introduction.chain) is None


def test_roster_code_is_160_bits_of_sha256():
    content = b"lepton/roster\0" + OTHER_CHAIN + b"ada\0" + b"a" * 32 + b"bob\0" + b"b" * 32

    code = roster_code(OTHER_CHAIN, {"bob": b"b" * 32, "ada": b"a" * 32})

    assert base64.b32decode(code.replace("-", "").upper()) == hashlib.sha256(content).digest()[:20]


def test_roster_shows_a_candidate_at_once_and_stays_when_it_votes(society):
    chain = society.founding.genesis.body.digest
    before = read_roster(chain, society.state)

    society.pass_motion(Admit(society.card("eve")))
    admitted = read_roster(chain, society.state)
    society.call("eve", "ready", society.root())
    society.blocks(2)

    assert admitted["orgs"] == ["ada", "bob", "eve"]
    assert admitted["code"] != before["code"]
    assert "eve" in society.members.keys
    assert read_roster(chain, society.state) == admitted
    society.pass_motion(Remove("eve"))
    society.blocks(2)
    assert read_roster(chain, society.state) == before
