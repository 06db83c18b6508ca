"""Members in every state, and an open motion of every kind."""

import asyncio
from dataclasses import replace

from node.app.daemon.applicants import Applicants
from node.base.types import OrgId
from node.edge.storage.identity import sign_card
from node.ledger.contracts import membership
from node.ledger.contracts.membership.types import Admit, Adopt, Remove, Replace, Revoke, Support, Suspend, Upgrade
from node.ledger.protocol import LATEST
from node.testing.cluster import ClusterMember
from tests.tools.crawl.history.network import (
    LENDER,
    MOTION_MS,
    OFFLINE,
    OWNER,
    RECIPIENT,
    REMOVED,
    SUSPENDED,
)


async def remove(network):
    await _expel(network, Remove(REMOVED), "removed")


async def suspend(network):
    await _expel(network, Suspend(SUSPENDED), "suspended")


async def open_motions(network):
    """Also lets the time pass until today, so that the first motion and all short terms expire."""
    await _pass(network, Admit(_outsider(network, "m7").card))
    await _vote(network, LENDER, Suspend(RECIPIENT))
    # Opening a motion deletes the expired ones, so the first may expire only after the others are open.
    network.cluster.clock.ahead_ms += MOTION_MS // 2
    lender = network.cluster[LENDER].card.body
    new_keys = _outsider(network, LENDER)
    motions = (
        Admit(_outsider(network, "m8").card),
        Suspend(LENDER),
        Remove(OFFLINE),
        Revoke(LENDER, lender.data_key),
        Replace(sign_card(new_keys.organisation, replace(new_keys.card.body, sequence=2))),
        Adopt("9.9", 1_000_000),
    )
    await asyncio.gather(*(_vote(network, RECIPIENT, motion) for motion in motions))
    await network.submit(RECIPIENT, membership.NAME, "upgrade", Upgrade(LATEST + 1))
    await _vote(network, OWNER, Remove(OFFLINE))
    network.cluster.clock.ahead_ms = 0

    Applicants(network.cluster[OWNER].folder.applicants).keep(_outsider(network, "m9").card, "127.0.0.0/24")
    await network.do(network[RECIPIENT].network.publish_contact("数据保护办公室"))


async def go_offline(network):
    """Also starts the expelled members again, whose dashboards still answer."""
    await network.settle()
    await network.cluster.kill(OFFLINE)
    await network.cluster.restart(SUSPENDED)
    await network.cluster.restart(REMOVED)


def _outsider(network, org):
    """Keys and a card, without a daemon."""
    return ClusterMember(OrgId(org), network.scratch / org)


async def _vote(network, org, motion):
    await network.submit(org, membership.NAME, "support", Support(motion))


async def _pass(network, motion):
    quorum = (await network[OWNER].network.members())["quorum"]
    await asyncio.gather(*(_vote(network, member.org, motion) for member in network.cluster.running[:quorum]))


async def _expel(network, motion, state):
    """The member is stopped afterwards, because it would never reach a later height."""

    def is_expelled():
        members = network.backend(OWNER).read("membership", {})["members"]
        return any((one["org"], one["state"], one["votes"]) == (motion.org, state, False) for one in members)

    await _pass(network, motion)
    await network.cluster.until(is_expelled)
    await network.cluster.kill(motion.org)
    await network.settle()
