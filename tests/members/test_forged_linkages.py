"""A forged ledger, a modified peer and a modified relay get nothing from a linkage beyond what its approval states."""

import asyncio
import os
from dataclasses import replace

import pytest

from node.analytics.linkage.group import hash_to_points
from node.app.consent.lifecycle.seen_terms import CHANGED
from node.app.daemon.linkages.channel import UNAVAILABLE, Channel, MessageRequest, Status, StatusRequest
from node.base.codec import decode, encode
from node.base.crypto import SealError, open_sealed_with_any, seal
from node.core.permits import Refusal
from node.edge.rpc import OperatorRefusal
from node.engine.exchange import Served
from node.engine.exchange.requests import relay_info
from node.ledger.contracts.linkages import Approve, IdField, IdKind, Linkage, Purpose, State, Terms
from node.testing.cluster import WAIT_S
from tests.tools.forgery import forging, refusal
from tests.tools.linkage_members import BANK, INSURER, PERSONS, RELAY, linkers
from tests.tools.sharing import say

TERMS = Terms(BANK, INSURER, Purpose.COUNT, (IdField("national id", IdKind.TEXT),))
CHALLENGE = bytes(32)


def key_of(id_):
    return f"linkages/linkage/{id_.hex()}"


class ModifiedBank:
    """Has the bank's keys, and answers whatever the test sets."""

    def __init__(self, net, id_):
        node = net.cluster[BANK].up
        self.channel = Channel(node.linkages._endpoint, id_, TERMS)
        self.status = Status()
        self.messages = {}
        for kind in (StatusRequest, MessageRequest):
            node.exchange._served[kind.TAG] = Served(kind, self._why_not, self._answer)

    def _why_not(self, peer, request):
        if isinstance(request, MessageRequest) and request not in self.messages:
            return UNAVAILABLE
        return None

    async def _answer(self, peer, request):
        body = encode(self.status) if isinstance(request, StatusRequest) else self.messages[request]
        yield self.channel.response(request, body)

    def send_ids(self, attempt, count):
        """Serve only the attempt's first message, so that the insurer keeps its answer while it waits for the next."""
        points = hash_to_points([os.urandom(32) for _ in range(count)])
        self.messages[MessageRequest(self.channel.id, attempt, 0)] = b"".join(points)

    async def until(self, holds):
        async with asyncio.timeout(WAIT_S):
            while True:
                if (status := await self.channel.status()) is not None and holds(status):
                    return status
                await asyncio.sleep(0.01)

    async def pair(self, ids):
        """Abandon any attempt, and begin another with a list of this size. Returns its id."""
        earlier = self.status.peer_nonce
        self.status = Status(ids, 10**6, self.channel.nonce())
        theirs = await self.until(lambda status: status.nonce not in (b"", earlier))
        self.status = replace(self.status, peer_nonce=theirs.nonce)
        return self.channel.attempt_of(self.status, theirs)


async def with_modified_bank(net, ids_max):
    id_ = await say(net.cluster, BANK, "linkages", "propose", TERMS)
    await say(net.cluster, BANK, "linkages", "approve", Approve(id_))
    bank = ModifiedBank(net, id_)
    await net.approve(INSURER, id_, ids_max=ids_max)
    return id_, bank


async def test_a_forged_ledger_permits_nothing(tmp_path):
    async with linkers(tmp_path) as net:
        insurer = net.cluster[INSURER]

        async def refused(id_, peer=BANK):
            return await refusal(insurer, peer, StatusRequest(id_, CHALLENGE))

        with forging(net.cluster, RELAY) as forger:
            id_ = await net.propose("count")
            await forger.call(INSURER, "linkages", "approve", Approve(id_))
            assert await refused(id_) == Refusal.NO_PERMIT.value
            assert "has no permit" in net.show(INSURER, id_)["reason"]

            # Other terms between reading and approving, even if the ledger changes back.
            await forger.change(key_of(id_), Linkage, terms=replace(TERMS, purpose=Purpose.MATCH))
            await forger.change(key_of(id_), Linkage, terms=TERMS)
            with pytest.raises(OperatorRefusal) as error:
                await net.approve(INSURER, id_)
            assert str(error.value) == CHANGED

            id_, _ = await with_modified_bank(net, 100)
            assert (await refused(id_), await refused(id_, RELAY)) == (None, UNAVAILABLE)
            for peer, changes in ((BANK, {"purpose": Purpose.MATCH}), (RELAY, {"proposer": RELAY})):
                await forger.change(key_of(id_), Linkage, terms=replace(TERMS, **changes))
                assert await refused(id_, peer) == Refusal.OTHER_TERMS.value
                assert insurer.up.linkages.run_of(id_) is None

            await forger.change(key_of(id_), Linkage, terms=TERMS, state=State.STOPPED)
            await forger.change(key_of(id_), Linkage, state=State.APPROVED)
            assert await refused(id_) == Refusal.STOPPED.value
            assert (net.show(INSURER, id_)["state"], net.tested(INSURER, id_)) == ("stopped", 0)

            await forger.write({key_of(id_): b"malformed"})
            assert await refused(id_) == UNAVAILABLE
            assert insurer.up.backend.status()["failures"] == {}


async def test_a_modified_peer_cannot_test_more_ids_than_its_quota(tmp_path):
    async with linkers(tmp_path) as net:
        id_, bank = await with_modified_bank(net, 10)

        first = await bank.pair(4)
        answer = MessageRequest(id_, first, 0)
        await bank.until(lambda status: status.quota_left == 6)
        bank.send_ids(first, 4)
        await net.cluster.until(lambda: net.cluster[INSURER].up.linkages.run_of(id_).message(answer) is not None)
        assert await bank.channel.message(first, 0) is not None

        # After a restart, the same nonces get nothing.
        await net.crash(INSURER)
        await bank.until(lambda status: status.nonce)
        assert (await bank.channel.message(first, 0), net.tested(INSURER, id_)) == (None, 4)

        # It declares 2 ids, and sends 4.
        second = await bank.pair(2)
        await bank.until(lambda status: status.quota_left == 4)
        bank.send_ids(second, 4)
        await net.until(id_, "failed", [INSURER])
        assert "bank broke the protocol" in net.show(INSURER, id_)["reason"]
        assert (await bank.channel.message(second, 0), await bank.channel.status()) == (None, Status())

        # It raises its size while the two are pairing.
        bank.status = Status(4, 10**6)
        await net.approve(INSURER, id_, ids_max=10)
        theirs = await bank.until(lambda status: status.nonce)
        bank.status = Status(5, 10**6, bank.channel.nonce(), theirs.nonce)
        await net.until(id_, "exhausted", [INSURER])
        assert net.tested(INSURER, id_) == 6

        # A size below 1 would be a refund.
        bank.status = Status(-5, 10**6, bank.channel.nonce())
        await net.until(id_, "waiting", [INSURER])


async def test_a_modified_relay_reads_nothing_and_changes_nothing(tmp_path):
    async with linkers(tmp_path) as net:
        cluster, earlier = net.cluster, {}
        cluster.memory.block(BANK, INSURER, control=True, bulk=True)
        forged = []

        def tamper(server, ask, response):
            """It knows the receiver's public key, so it can make every layer of encryption, but no signature."""
            if server != RELAY or ask.source is None:
                return response
            (asker,) = PERSONS.keys() - {ask.source}
            request = decode(StatusRequest if ask.kind == StatusRequest.TAG else MessageRequest, ask.body)
            info = relay_info(asker, ask.source, ask, 0)
            with pytest.raises(SealError):
                open_sealed_with_any(cluster[RELAY].keys.data, response, info)
            forged.append(request)
            # The test's own shortcut to a message that the source has really signed, for another request.
            inner = open_sealed_with_any(cluster[asker].keys.data, response, info)
            replay = earlier.setdefault((ask.source, ask.kind), inner)
            if replay is inner or len(forged) % 2:
                endpoint = replace(cluster[RELAY].up.linkages._endpoint, org=ask.source, state=_AsRelay(cluster))
                lie = encode(Status(1, 10**6, completed=CHALLENGE, is_committed=True))
                replay = Channel(endpoint, request.linkage, replace(TERMS, purpose=Purpose.MATCH)).response(
                    request, lie
                )
            return seal(cluster[asker].card.body.data_key, replay, info)

        # The fourth member relays honestly, but only what the modified relay has forged first.
        net.tamper = tamper
        net.holds = lambda server, request: server == "vote" and request not in forged
        id_ = await net.start()
        await net.until(id_, "done")

        assert set(map(type, forged)) == {StatusRequest, MessageRequest}
        assert [net.tested(org, id_) for org in PERSONS] == [42, 30]
        net.assert_matched()


class _AsRelay:
    """A state in which every member has the relay's card."""

    def __init__(self, cluster):
        self._state = cluster[RELAY].up.store.state

    def get(self, key):
        for org in PERSONS:
            key = key.replace(org.encode(), RELAY.encode())
        return self._state.get(key)
