"""A member's keys count only if they chain to the organisation key that the owner has pinned."""

import os
from dataclasses import replace

import pytest

from node.base.codec import encode
from node.base.crypto import Ed25519Signer, exchange_public_key
from node.base.ports import BulkRefused
from node.base.types import Card, Transaction, TransactionBody, endorsement_signing_bytes, transaction_signing_bytes
from node.core.permits import Kind, Refusal
from node.edge.storage.identity import make_tls_secret, sign_card
from node.engine.exchange.requests import ask_for
from node.engine.replica import Submitted
from node.engine.transfer.requests import EnvelopeRequest, RecordRequest
from node.ledger.contracts import membership, replicas, sharing
from node.ledger.contracts.membership.types import Certificates
from node.ledger.signers import key_in_force
from node.ledger.system import nonce_window
from tests.tools.forged_sharing import DATA, owner
from tests.tools.forgery import refusal
from tests.tools.sharing import say

OTHER_KEY = Refusal.OTHER_KEY.value


@pytest.fixture
async def net(tmp_path):
    async with owner(tmp_path) as net:
        yield net


def next_card(member, signer=None):
    """With a new data key, and by default a new organisation key."""
    signer = signer or Ed25519Signer(os.urandom(32))
    keys = {"organisation_key": signer.public_key, "data_key": exchange_public_key(os.urandom(32))}
    return sign_card(signer, replace(member.card.body, sequence=2, **keys))


async def replace_by_vote(net, card):
    for org in ("east", "north", "south"):
        await say(net.cluster, org, "membership", "support", membership.Support(membership.Replace(card)))


async def test_keys_replaced_by_vote_get_nothing_until_confirmed(net):
    grant = await net.grant()

    await replace_by_vote(net, next_card(net.cluster["north"]))

    assert await net.refusal(grant) == OTHER_KEY
    relayed = replace(ask_for(EnvelopeRequest(await net.planted_fetch(grant))), asker="north")
    with pytest.raises(BulkRefused, match="cannot receive relayed"):
        await anext(net.west.up.exchange.serve("east", encode(relayed)))
    net.confirm(Kind.MEMBER)
    assert await net.refusal(grant) is None


@pytest.mark.parametrize("is_new_organisation_key", [False, True])
async def test_signed_rotation_needs_no_confirmation_and_cannot_be_undone(net, is_new_organisation_key):
    grant, north = await net.grant(), net.cluster["north"]
    card = next_card(north, None if is_new_organisation_key else north.organisation)
    endorsement = north.organisation.sign(endorsement_signing_bytes(card.body)) if is_new_organisation_key else None

    await say(net.cluster, "east", "membership", "present", membership.Present(card, endorsement))

    assert await net.refusal(grant) is None
    assert net.unconfirmed() == []
    await net.forger.write({"membership/card/north": north.card})
    assert await net.refusal(grant) == OTHER_KEY


async def test_certificate_that_a_vote_replaces_counts_neither_before_nor_after_the_confirmation(net):
    north, signer = net.cluster["north"], Ed25519Signer(os.urandom(32))
    stolen = north.card.body.tls_certificate
    body = replace(next_card(north, signer).body, tls_certificate=make_tls_secret("north").certificate)
    assert stolen in net.west.up._members.certificates("north")

    await replace_by_vote(net, sign_card(signer, body))

    assert stolen not in net.west.up._members.certificates("north")
    net.confirm(Kind.MEMBER)
    assert stolen not in net.west.up._members.certificates("north")
    assert body.tls_certificate in net.west.up._members.certificates("north")


async def test_endorsement_by_an_unconfirmed_key_does_not_count(net):
    grant, thief, heir = await net.grant(), Ed25519Signer(os.urandom(32)), Ed25519Signer(os.urandom(32))
    stolen = next_card(net.cluster["north"], thief)
    await replace_by_vote(net, stolen)
    card = sign_card(heir, replace(stolen.body, sequence=3, organisation_key=heir.public_key))

    present = membership.Present(card, thief.sign(endorsement_signing_bytes(card.body)))
    await say(net.cluster, "east", "membership", "present", present)

    assert await net.refusal(grant) == OTHER_KEY


async def test_card_without_a_valid_signature_does_not_count(net):
    grant, north = await net.grant(), net.cluster["north"]

    await net.forger.write({"membership/card/north": Card(next_card(north, north.organisation).body, bytes(64))})

    assert await net.refusal(grant) == OTHER_KEY


async def test_certificate_that_no_card_lists_cannot_connect(net):
    genuine, planted = net.cluster["north"].card.body.tls_certificate, make_tls_secret("north").certificate

    await net.forger.write({"membership/certificates/north": Certificates(planted, genuine, 1 << 45)})

    assert net.west.up._members.certificates("north") == (genuine,)


async def test_owner_encrypts_its_records_only_for_a_key_that_it_holds(net):
    await net.decide("replicas", "replicate", replicas.Replicate(DATA, 1, "north"))
    assert await refusal(net.west, "north", RecordRequest(DATA, 1)) is None

    await replace_by_vote(net, next_card(net.west))

    assert await refusal(net.west, "north", RecordRequest(DATA, 1)) is not None


async def test_valid_blocks_cannot_grant_in_the_name_of_an_offline_owner(net):
    await net.cluster.kill("west")
    thief, node = Ed25519Signer(os.urandom(32)), Ed25519Signer(os.urandom(32))
    stolen = replace(net.west.card.body, sequence=2, organisation_key=thief.public_key, node_key=node.public_key)
    east = net.cluster["east"].up

    async def vote_for(body):
        await replace_by_vote(net, sign_card(thief, body))
        await net.cluster.until(lambda: key_in_force(east.store.state, "west") == body.node_key)

    await vote_for(stolen)
    payload, until_ms = encode(sharing.Authorize(DATA, "north")), net.cluster.clock.now().wall_ms + 600_000
    nonce = nonce_window(east.store.state, "west").highest + 1
    body = TransactionBody(east.chain, "west", nonce, until_ms, "sharing", "authorize", payload)
    grant = Transaction(body, node.sign(transaction_signing_bytes(body)))
    east.engine._put(Submitted((grant,)))
    await net.cluster.until(lambda: east.store.chain.transaction(grant.id) is not None)
    assert east.store.chain.transaction(grant.id).receipt.accepted
    await vote_for(replace(stolen, sequence=3, node_key=net.west.card.body.node_key))
    await net.cluster.restart("west")

    assert await net.refusal(grant.id) == Refusal.NO_PERMIT.value
    assert net.unconfirmed() == [Kind.GRANT]
