"""Newer cards: who may present which, rotation of keys by the queue, revocation, TLS terms."""

from dataclasses import replace

import pytest

from node.base.ports import Signer
from node.base.types import Card, Digest, Height, OrgId, PublicKey, Receipt, Signature, card_signing_bytes
from node.ledger.apply import check_transaction
from node.ledger.contracts.access import Ask, Fetch, Grant
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.membership import (
    Admit,
    Leave,
    Present,
    Remove,
    Replace,
    Revoke,
    State,
    Support,
    card_of,
    certificates_of,
    fingerprint,
    has_queue,
    is_revoked,
)
from node.ledger.contracts.membership.cards import ROTATION_MS, ROTATIONS_AT_ONCE, SEQUENCE_STEP_MAX, TLS_OVERLAP_MS
from node.ledger.contracts.sharing import Register
from node.ledger.errors import Unacceptable
from node.ledger.system import members_at, set_history
from node.testing.signing import HashSigner, verify_hash
from tests.tools.society import Society

DOT = OrgId("dot")
THIEF = HashSigner(b"thief")


@pytest.fixture
def society() -> Society:
    return Society(["ada", "bob", "cid", "dot"])


def key(signer: HashSigner) -> PublicKey:
    return PublicKey(signer.public_key)


def test_a_new_node_key_is_in_force_two_blocks_later_and_old_signatures_stay_true(society: Society) -> None:
    old = society.members.keys[DOT]
    newer = society.card("dot", 2)
    assert society.call("ada", "present", Present(newer, None)).accepted  # Any member hands it in.
    accepted = society.height
    assert society.members.keys[DOT] == old

    between = society.sign("dot", "register", Register("between", newer.body.data_key), contract="sharing")
    assert society.extend(between).receipts[0].accepted

    society.node[DOT] = society.node_signer("dot", 2)
    assert society.members.keys[DOT] == newer.body.node_key
    assert society.call("dot", "register", Register("after", old), contract="sharing").accepted
    history = [members_at(society.state, Height(height)) for height in (accepted + 1, accepted + 2)]
    assert [members.keys[DOT] if members else None for members in history] == [old, newer.body.node_key]


def test_a_signature_of_a_key_that_is_changing_is_told_from_a_bad_one(society: Society) -> None:
    old = society.node_signer("dot")

    def code(signer: HashSigner) -> str:
        society.node[DOT] = signer
        transaction = society.sign("dot", "register", Register(f"d{society.height}", key(signer)), contract="sharing")
        try:
            chain = society.founding.chain
            check_transaction(society.state, chain, society.time_ms, society.members, transaction, verify_hash)
        except Unacceptable as error:
            return error.code
        return "ok"

    society.call("dot", "present", Present(society.card("dot", 2), None))
    new = society.node_signer("dot", 2)
    assert [code(signer) for signer in (old, new, THIEF)] == ["ok", "other-key", "bad-signature"]
    society.blocks(1)
    assert [code(signer) for signer in (old, new, THIEF)] == ["other-key", "ok", "bad-signature"]


def test_one_change_of_node_key_at_a_time(society: Society) -> None:
    first = society.sign("dot", "present", Present(society.card("dot", 2), None))
    second = society.sign("dot", "present", Present(society.card("dot", 3), None))
    assert [receipt.code for receipt in society.extend(first, second).receipts] == ["ok", "rotation-waits"]
    society.blocks(1)
    society.node[DOT] = society.node_signer("dot", 2)
    assert society.call("dot", "present", Present(society.card("dot", 3), None)).accepted


def test_one_member_cannot_make_trust_paths_endless_by_changing_its_node_key(society: Society) -> None:
    """Each change is a step of every path from then on: thousands, a day's work, and no newcomer took a snapshot."""

    def rotate(sequence: int) -> Receipt:
        receipt = society.call("dot", "present", Present(society.card("dot", sequence), None))
        society.blocks(1)
        if receipt.accepted:
            society.node[DOT] = society.node_signer("dot", sequence)
        return receipt

    first = range(2, 2 + ROTATIONS_AT_ONCE)
    assert all(rotate(sequence).accepted for sequence in first)
    refused = rotate(first.stop)
    assert refused.code == "rotated-often"
    assert "again in 30 days" in refused.reason
    assert len(list(set_history(society.state))) == 1 + ROTATIONS_AT_ONCE

    # Its other keys and the others' are free, and so is what a quorum agrees to.
    same = society.card("dot", first.stop, node_key=society.members.keys[DOT], tls_certificate=b"second")
    assert society.call("dot", "present", Present(same, None)).accepted
    assert society.call("ada", "present", Present(society.card("ada", 2), None)).accepted
    society.blocks(1)
    society.node[OrgId("ada")] = society.node_signer("ada", 2)
    assert society.pass_motion(Replace(society.card("dot", first.stop + 1))).accepted
    society.blocks(1)
    society.node[DOT] = society.node_signer("dot", first.stop + 1)

    society.time_ms += ROTATION_MS
    assert rotate(first.stop + 2).accepted
    assert rotate(first.stop + 3).code == "rotated-often"


def test_cards_that_are_refused(society: Society) -> None:
    good = society.card("dot", 2)
    refused = {
        "old-card": society.card("dot", 1),
        "bad-signature": replace(good, signature=Signature(bytes(64))),
        "bad-card": society.card("dot", 2, data_key=good.body.node_key),
        "term-over": society.card("dot", 2, tls_until_ms=society.time_ms),
        "not-a-member": society.card("eve"),
    }
    for code, card in refused.items():
        assert society.call("dot", "present", Present(card, None)).code == code
    too_large = society.card("dot", 2, addresses=("a" * (17 << 10),))
    assert society.call("dot", "present", Present(too_large, None)).code == "bad-card"
    # Thousands of empty ones are small, and cost every member 24 ms whenever a motion was opened.
    too_many = society.card("dot", 2, addresses=("",) * 17)
    assert society.call("dot", "present", Present(too_many, None)).code == "bad-card"
    assert card_of(society.view, DOT) == society.founding.genesis.body.cards[3]


def test_who_sees_a_card_on_its_way_closes_none_of_its_keys(society: Society) -> None:
    """A card does not prove that its organisation holds the keys: naming them first was a veto on any admission."""
    ada, eve, coming = OrgId("ada"), society.card("eve").body, society.card("dot", 2)
    assert society.call("bob", "support", Support(Admit(society.card("eve")))).accepted
    seen = [eve.organisation_key, eve.node_key, fingerprint(eve.tls_certificate), coming.body.node_key]
    for sequence, named in enumerate(seen, 2):
        thief = society.card("ada", sequence, node_key=society.members.keys[ada], data_key=named)
        assert society.call("ada", "present", Present(thief, None)).accepted

    assert society.call("dot", "present", Present(coming, None)).accepted
    society.blocks(1)
    society.node[DOT] = society.node_signer("dot", 2)
    society.join("eve")

    # Nor does it hurt them that the thief's copy is revoked.
    assert society.pass_motion(Revoke(ada, eve.node_key)).accepted
    assert is_revoked(society.view, ada, eve.node_key)
    assert not is_revoked(society.view, eve.org, eve.node_key)
    assert society.members.keys[eve.org] == eve.node_key


def test_who_names_a_key_that_it_does_not_hold_silences_itself_alone(society: Society) -> None:
    copied = society.card("dot", 2, node_key=society.members.keys[OrgId("ada")])
    assert society.call("dot", "present", Present(copied, None)).accepted
    society.blocks(1)

    register = [society.sign(org, "register", Register("d", key(THIEF)), contract="sharing") for org in ("ada", "dot")]
    assert [receipt.transaction for receipt in society.extend(*register).receipts] == [register[0].id]


def test_a_new_organisation_key_needs_the_old_ones_word(society: Society) -> None:
    old, new = society.organisation[DOT], HashSigner(b"new root")
    card = society.card("dot", 2, organisation_key=key(new), signer=new)
    assert society.call("dot", "present", Present(card, None)).code == "not-endorsed"
    assert society.call("dot", "present", Present(card, society.endorsement(card, new))).code == "not-endorsed"
    other = society.card("dot", 3, organisation_key=key(new), signer=new)
    assert society.call("dot", "present", Present(card, society.endorsement(other, old))).code == "not-endorsed"
    assert society.call("dot", "present", Present(card, society.endorsement(card, old))).accepted

    society.node[DOT] = society.node_signer("dot", 2)
    society.blocks(1)
    assert society.call("dot", "present", Present(society.card("dot", 3), None)).code == "not-endorsed"
    mine = society.card("dot", 3, organisation_key=key(new), signer=new)
    assert society.call("dot", "present", Present(mine, None)).accepted


def test_a_stolen_organisation_key_is_revoked_and_replaced_by_a_quorum(society: Society) -> None:
    old, new = society.organisation[DOT], HashSigner(b"new root")
    assert society.pass_motion(Revoke(DOT, key(old))).accepted
    assert society.members.orgs == ("ada", "bob", "cid", "dot")
    # The thief can sign cards, and endorse any.
    assert society.call("dot", "present", Present(society.card("dot", 2), None)).code == "revoked-key"
    stolen = society.card("dot", 2, organisation_key=key(THIEF), signer=THIEF)
    receipt = society.call("dot", "present", Present(stolen, society.endorsement(stolen, old)))
    assert receipt.code == "revoked-key"

    card = society.card("dot", 2, organisation_key=key(new), signer=new)
    assert society.pass_motion(Replace(card)).accepted
    society.blocks(1)
    assert society.members.keys[DOT] == card.body.node_key
    assert card_of(society.view, DOT) == card


def test_who_stole_an_organisation_key_cannot_use_up_the_numbers_of_its_cards(society: Society) -> None:
    """After the highest one there was no way back: neither a motion nor another admission takes a lower number."""
    stolen, new = society.organisation[DOT], HashSigner(b"new root")

    def numbered(sequence: int, signer: Signer) -> Card:
        body = replace(society.card("dot", 2).body, sequence=sequence, organisation_key=PublicKey(signer.public_key))
        return Card(body, Signature(signer.sign(card_signing_bytes(body))))

    assert society.call("ada", "present", Present(numbered((1 << 63) - 1, stolen), None)).code == "bad-card"
    highest = 1 + SEQUENCE_STEP_MAX
    assert society.call("ada", "present", Present(numbered(highest, stolen), None)).accepted

    assert society.pass_motion(Revoke(DOT, PublicKey(stolen.public_key))).accepted
    assert society.pass_motion(Replace(numbered(highest + 1, new))).accepted


def test_who_stole_an_organisation_key_cannot_take_the_name_away_for_good(society: Society) -> None:
    """It brings keys of its own to the ledger, and leaves: what stands under the name was nobody's any more."""
    stolen, new = society.organisation[DOT], HashSigner(b"new root")
    taken = society.card("dot", 2, organisation_key=key(THIEF), signer=THIEF)
    assert society.call("ada", "present", Present(taken, society.endorsement(taken, stolen))).accepted
    society.blocks(1)
    society.node[DOT] = society.node_signer("dot", 2)
    assert society.call("dot", "leave", Leave()).accepted
    society.blocks(1)

    society.join("dot", 3)
    replaced = society.card("dot", 4, organisation_key=key(new), signer=new)
    assert society.pass_motion(Replace(replaced)).accepted
    for signer in (stolen, THIEF):
        assert society.pass_motion(Revoke(DOT, PublicKey(signer.public_key))).accepted
    assert card_of(society.view, DOT) == replaced


def test_the_name_of_who_is_gone_is_nobody_elses(society: Society) -> None:
    society.call("ada", "register", Register("patients", Digest(bytes(32))), contract="sharing")
    asked = society.sign("dot", "request", Ask("ada/patients", "care", Operation.DOWNLOAD, None, ""), contract="access")
    society.extend(asked)
    assert society.call("ada", "grant", Grant(asked.id), contract="access").accepted
    society.pass_motion(Remove(DOT))
    society.blocks(1)

    # Who has its node key, which lies open on the daemon's machine, is not the organisation either.
    for other in (HashSigner(b"another organisation"), society.node_signer("dot")):
        for sequence in (2, 1):
            card = society.card("dot", sequence, organisation_key=key(other), signer=other)
            assert society.call("ada", "support", Support(Admit(card))).code == "name-taken"

    society.join("dot", 2)
    assert society.call("dot", "fetch", Fetch(asked.id, 1), contract="access").accepted


def test_a_stolen_node_key_puts_its_member_out_until_it_has_another(society: Society) -> None:
    stolen = society.members.keys[DOT]
    assert society.pass_motion(Revoke(DOT, stolen)).accepted
    society.blocks(1)
    standing = society.status("dot")
    assert standing is not None
    assert standing.state is State.SUSPENDED
    assert society.call("ada", "support", Support(Admit(society.card("dot")))).code == "revoked-key"
    again = society.card("dot", 2, node_key=stolen)
    assert society.call("ada", "support", Support(Admit(again))).code == "revoked-key"

    society.node[DOT] = society.node_signer("dot", 2)
    society.join("dot", 2)
    assert society.members.keys[DOT] == society.card("dot", 2).body.node_key
    society.node[DOT] = society.node_signer("dot", 1)
    assert society.extend(society.sign("dot", "register", b"", contract="sharing")).receipts == ()
    assert society.call("ada", "support", Support(Revoke(DOT, stolen))).code == "already-revoked"


def test_a_node_key_that_was_rotated_away_is_revoked_without_a_suspension(society: Society) -> None:
    stolen = society.members.keys[DOT]
    society.call("dot", "present", Present(society.card("dot", 2), None))
    society.blocks(1)
    society.pass_motion(Revoke(DOT, stolen))
    assert not has_queue(society.view)
    back = society.card("dot", 3, node_key=stolen)
    assert society.call("ada", "present", Present(back, None)).code == "revoked-key"


def test_a_candidate_whose_key_was_revoked_signs_nothing(society: Society) -> None:
    card = society.card("eve")
    society.pass_motion(Admit(card))
    society.pass_motion(Revoke(OrgId("eve"), card.body.node_key))
    assert society.extend(society.sign("eve", "ready", society.root())).receipts == ()
    newer = society.card("eve", 2)
    assert society.call("ada", "present", Present(newer, None)).accepted
    society.node[OrgId("eve")] = society.node_signer("eve", 2)
    assert society.call("eve", "ready", society.root()).accepted


def test_an_old_certificate_overlaps_the_new_one_for_a_while(society: Society) -> None:
    old = certificates_of(society.view, DOT)
    newer = society.card("dot", 2, tls_certificate=b"second")
    society.call("dot", "present", Present(newer, None))
    society.node[DOT] = society.node_signer("dot", 2)
    assert certificates_of(society.view, DOT) == (b"second", *old)
    third = society.card("dot", 3, tls_certificate=b"third", node_key=newer.body.node_key)
    society.blocks(1)
    society.call("dot", "present", Present(third, None))
    assert certificates_of(society.view, DOT) == (b"third", b"second")

    society.time_ms += TLS_OVERLAP_MS - 2_000
    society.blocks(1)
    assert certificates_of(society.view, DOT) == (b"third", b"second")
    society.blocks(2)
    assert certificates_of(society.view, DOT) == (b"third",)


def test_a_stolen_tls_key_opens_no_link_from_the_block_on(society: Society) -> None:
    stolen = fingerprint(certificates_of(society.view, DOT)[0])
    society.call("dot", "present", Present(society.card("dot", 2, tls_certificate=b"second"), None))
    assert len(certificates_of(society.view, DOT)) == 2
    society.pass_motion(Revoke(DOT, stolen))
    assert certificates_of(society.view, DOT) == (b"second",)
    assert is_revoked(society.view, DOT, stolen)
    assert society.members.orgs == ("ada", "bob", "cid", "dot")


def test_an_expired_tls_term_never_blocks_its_own_renewal(society: Society) -> None:
    """fabric#4875, at its worst: every member's term is over."""
    society.time_ms = max(card.body.tls_until_ms for card in society.founding.body.cards) + 1
    later = society.time_ms + (1 << 44)
    for org in ("ada", "bob", "cid", "dot"):
        assert society.extend(society.sign(org, "register", b"", contract="sharing")).receipts == ()
        newer = society.card(org, 2, tls_until_ms=later, tls_certificate=b"new of " + org.encode())
        assert society.extend(society.sign(org, "present", Present(newer, None))).receipts[0].accepted
        society.blocks(1)
        society.node[OrgId(org)] = society.node_signer(org, 2)
        data = Register("data", PublicKey(bytes(32)))
        assert society.call(org, "register", data, contract="sharing").accepted
