"""What operators see before they vote."""

from node.app.daemon.queries.membership import read_membership
from node.cli.membership import _print_motions
from node.ledger.contracts.membership import Admit, Support
from node.testing.signing import HashSigner
from tests.tools.society import Society


def test_two_cards_of_one_name_can_be_told_apart_before_one_is_admitted(capsys):
    society = Society(["ada", "bob", "cid", "dot"])
    thief = HashSigner(bytes(32))
    cards = [society.card("eve"), society.card("eve", signer=thief, organisation_key=thief.public_key)]
    for org, card in zip(("ada", "bob"), cards, strict=True):
        assert society.call(org, "support", Support(Admit(card))).accepted

    _print_motions(read_membership(society.state))

    told = capsys.readouterr().out
    assert all(f"admit eve, key {card.body.organisation_key.hex()[:16]}" in told for card in cards)
