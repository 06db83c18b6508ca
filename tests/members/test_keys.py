"""Keys and terms over real TLS and real contracts: expired terms, stolen keys, keys that change under load."""

import asyncio
import time
from dataclasses import replace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from node.app.admin.key_rotation import rotate_keys
from node.base.codec import encode
from node.base.crypto import Ed25519Signer
from node.base.types import Digest, OrgId, PublicKey, Signature, endorsement_signing_bytes
from node.edge.storage import HeldKey, KeyName, TlsSecret, held_key, read_card, sign_card
from node.edge.storage.identity import make_tls_secret
from node.edge.transport import GrpcTransport
from node.engine.loop import SubmissionRefused
from node.ledger.contracts.membership import Present, Replace, Revoke, Support, fingerprint
from node.ledger.contracts.sharing import Register
from node.ledger.signers import key_in_force
from node.testing.cluster import Cluster, ClusterMember

LONG_MS = 1 << 45
EC_KEY = bytes.fromhex("06072a8648ce3d0201")
"""How a certificate says that it holds a key on a curve."""
ECDSA_WITH_SHA256 = bytes.fromhex("300a06082a8648ce3d040302")


def register(name: str) -> bytes:
    return encode(Register(name, Digest(name.encode().ljust(32, b"\0"))))


def new_tls(member: ClusterMember) -> TlsSecret:
    """A new TLS key, taken in by the running member."""
    secret = make_tls_secret(member.org)
    member.keys.take([HeldKey(KeyName.TLS, len(member.keys.tls) + 1, secret.certificate, encode(secret))])
    transport = member.up.transport
    assert isinstance(transport, GrpcTransport)
    transport.renew(member.up.renewal.tls_keys)
    return secret


def next_card(member: ClusterMember, **changes):
    current = member.up.renewal.card()
    assert current is not None
    return sign_card(member.organisation, replace(current.body, sequence=current.body.sequence + 1, **changes))


async def present(handing: ClusterMember, card) -> None:
    record = await handing.submit("membership", "present", encode(Present(card, None)))
    assert record.receipt.accepted, record.receipt.reason


def certificate_of_link(member: ClusterMember, peer: ClusterMember) -> bytes | None:
    transport = member.up.transport
    assert isinstance(transport, GrpcTransport)
    link = transport.link(peer.org)
    return None if link is None else link.certificate


async def test_certificates_that_expired_at_all_members_can_be_renewed():
    # fabric#4875: expired certificates blocked the transaction that would have replaced them.
    term_ms = 3_600_000
    until_ms = time.time_ns() // 1_000_000 + term_ms
    async with Cluster(members=4, tls_until_ms=until_ms) as cluster:
        assert any("TLS certificate" in note for note in cluster["m1"].up.renewal.warnings())
        assert (await cluster["m1"].submit("sharing", "register", register("before"))).receipt.accepted

        cluster.clock.ahead_ms += 2 * term_ms
        # The ledger's time advances only with a block, so the first transaction may still be accepted.
        for name in ("first", "second"):
            try:
                refusal = (await cluster["m1"].submit("sharing", "register", register(name))).receipt.code
            except SubmissionRefused as refused:
                refusal = refused.code
        assert refusal == "term-over"

        # Links are made anew while every term is over.
        await cluster.kill("m4")
        await cluster.restart("m4")
        await cluster.until(lambda: all(len(m.up.transport.connected()) == 3 for m in cluster.running))
        for name in ("m1", "m2", "m3", "m4"):
            member = cluster[name]
            await present(member, next_card(member, tls_certificate=new_tls(member).certificate, tls_until_ms=LONG_MS))
        record = await cluster["m1"].submit("sharing", "register", register("after"))

        assert record.receipt.accepted
        assert cluster["m1"].up.renewal.warnings() == []


async def test_a_revoked_tls_key_is_cut_at_once_and_its_owner_comes_back_with_a_new_one():
    async with Cluster(members=4) as cluster:
        victim, others = cluster["m4"], [cluster[name] for name in ("m1", "m2", "m3")]
        stolen = victim.card.body.tls_certificate
        motion = encode(Support(Revoke(victim.org, fingerprint(stolen))))
        for member in others:
            await member.submit("membership", "support", motion)

        # Open streams too: nobody keeps a link that the stolen key opens.
        await cluster.until(lambda: all(certificate_of_link(member, victim) is None for member in others))
        card = next_card(victim, tls_certificate=new_tls(victim).certificate, tls_until_ms=LONG_MS)
        # It cannot hand in its card itself; a member does so for it.
        await present(others[0], card)
        await cluster.until(lambda: all(certificate_of_link(m, victim) == card.body.tls_certificate for m in others))
        record = await victim.submit("sharing", "register", register("back"))

        assert record.receipt.accepted


async def test_who_loses_its_name_to_a_thief_is_told():
    """The thief of an organisation key leaves all others as they are: nothing else changes until it wants to."""
    async with Cluster(members=4, network="memory") as cluster:
        victim, thief = cluster["m4"], Ed25519Signer(bytes(range(32)))
        body = replace(next_card(victim).body, organisation_key=PublicKey(thief.public_key))
        endorsement = Signature(victim.organisation.sign(endorsement_signing_bytes(body)))
        assert victim.up.renewal.warnings() == []

        taken = encode(Present(sign_card(thief, body), endorsement))
        record = await cluster["m1"].submit("membership", "present", taken)
        await cluster.until_height(record.height)

        assert record.receipt.accepted
        (told,) = victim.up.renewal.warnings()
        assert "organisation key on the ledger has changed" in told
        assert cluster["m1"].up.renewal.warnings() == []


async def test_after_a_vote_the_card_file_takes_only_an_organisation_key_that_was_rotated_here():
    async with Cluster(members=4, network="memory") as cluster:
        victim = cluster["m4"]

        async def vote_for(card):
            for name in ("m1", "m2", "m3"):
                await cluster[name].submit("membership", "support", encode(Support(Replace(card))))
            await cluster.until(lambda: victim.up.renewal.card() == card)

        def rotate():
            current = victim.up.renewal.card()
            return rotate_keys(victim.folder.root, {KeyName.ORGANISATION}, current, "a passphrase", tls_days=1).card

        own = rotate()
        await vote_for(own)
        await cluster.until(lambda: read_card(victim.folder.card) == own)
        assert victim.up.renewal.warnings() == []

        # The members vote for a thief's card in place of the next one.
        thief = Ed25519Signer(bytes(range(32)))
        await vote_for(sign_card(thief, replace(rotate().body, organisation_key=PublicKey(thief.public_key))))
        assert read_card(victim.folder.card) == own
        await cluster.kill("m4")
        await cluster.restart("m4")
        (warning,) = victim.up.renewal.warnings()
        assert "organisation key on the ledger has changed" in warning


@pytest.mark.parametrize("member", ["m1", "m4"])
async def test_a_node_key_changes_while_transactions_wait(member):
    async with Cluster(members=4, network="memory") as cluster:
        rotating = cluster[member]
        key = held_key(KeyName.NODE, 2, bytes(range(32)))
        rotating.keys.take([key])
        calls = [rotating.submit("sharing", "register", register(f"set-{number}")) for number in range(20)]
        waiting = [asyncio.ensure_future(call) for call in calls[:10]]
        await present(rotating, next_card(rotating, node_key=PublicKey(key.public)))
        waiting += [asyncio.ensure_future(call) for call in calls[10:]]
        records = await asyncio.gather(*waiting)

        last = await rotating.submit("sharing", "register", register("last"))
        await cluster.until_height(last.height)

        assert all(record.receipt.accepted for record in (*records, last))
        assert all(key_in_force(m.up.store.state, rotating.org) == key.public for m in cluster.running)


async def test_a_certificate_of_a_kind_that_nobody_knows_harms_its_owner_alone():
    """The ledger does not read certificates. These members must, in the block that brings it and at every start."""
    async with Cluster(members=3) as cluster:
        hostile, *others = cluster["m3"], cluster["m1"], cluster["m2"]
        certificate = make_tls_secret(hostile.org).certificate
        assert certificate.count(EC_KEY) == 1
        strange = certificate.replace(EC_KEY, EC_KEY[:-1] + b"\x7f")

        await present(hostile, next_card(hostile, tls_certificate=strange))

        for member in others:
            record = await member.submit("sharing", "register", register(f"of-{member.org}"))
            assert record.receipt.accepted
        await cluster.kill("m1")
        await cluster.restart("m1")
        await cluster.until(lambda: OrgId("m2") in cluster["m1"].up.transport.connected())


def unreadable_certificate(org: OrgId) -> bytes:
    """Self-signed, and well-formed but for a subject that is no text: not every library looks at it."""
    secret = make_tls_secret(org)
    key = serialization.load_pem_private_key(secret.key_pem, None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    true = x509.load_der_x509_certificate(secret.certificate)
    name = b"\x0c" + bytes((len(org),)) + org.encode()
    signed = true.tbs_certificate_bytes.replace(name, name[:2] + b"\xff" * len(org))
    assert signed != true.tbs_certificate_bytes
    signature = b"\x00" + key.sign(signed, ec.ECDSA(hashes.SHA256()))
    body = signed + ECDSA_WITH_SHA256 + bytes((3, len(signature))) + signature
    return b"\x30\x82" + len(body).to_bytes(2, "big") + body


async def test_a_certificate_that_grpc_cannot_read_parts_no_others():
    """Those of all members go to gRPC in one list, which it reads up to the first that it cannot."""
    async with Cluster(members=3) as cluster:
        hostile, restarted = cluster["m1"], cluster["m2"]
        await present(hostile, next_card(hostile, tls_certificate=unreadable_certificate(hostile.org)))
        await cluster.until_height(hostile.height)

        await cluster.kill("m1")
        await cluster.kill("m2")
        await cluster.kill("m3")
        await cluster.restart("m2")
        await cluster.restart("m3")

        await cluster.until(lambda: OrgId("m3") in restarted.up.transport.connected())
