"""Joins the members of a `Cluster` by invite, through their clients and join ports."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager

from node.app.daemon.join_port import join_port
from node.base.codec import encode
from node.base.types import Digest
from node.ledger.contracts.membership import Leave
from node.ledger.contracts.sharing import Register
from node.ledger.system import last_set_change, quorums


@asynccontextmanager
async def inviting(cluster, org):
    """Keep a member's join port open, and yield an invite."""
    member = cluster[org]
    member.write_settings()
    if not member.folder.genesis.exists():
        cluster.write_genesis(org)
    async with AsyncExitStack() as stack:
        settings = cluster.settings_of(member)
        await stack.enter_async_context(join_port(member.up, member.folder, settings, cluster.genesis.body))
        yield (await member.client.network.invite()).line


async def apply(cluster, org, invite):
    """Create an organisation and apply, without starting it."""
    member = cluster.members.get(org) or cluster.create(org)
    return await member.client.network.join(invite)


def voters(member):
    return member.up.engine.replica.members.orgs


async def admit(cluster, *orgs, by):
    """Vote for these organisations' cards at each of the members `by`."""
    for voter in by:
        votes = await cluster[voter].client.network.admit_all([cluster[org].folder.card for org in orgs])
    assert [vote.motion for vote in votes] == [None] * len(orgs)


async def until_voting(cluster, *orgs):
    """Wait until each has stored the block that makes all of them voters, and has told its components."""

    def is_voting(member):
        state = member.up.store.state
        is_stored = set(orgs) <= quorums(state).next.keys.keys() and member.height >= (last_set_change(state) or 0)
        return is_stored and set(orgs) <= set(voters(member))

    await cluster.until(lambda: all(is_voting(cluster[org]) for org in orgs))
    await asyncio.sleep(0)  # The engine yields once between raising its height and calling `on_commit`.


async def grow_to(cluster, *orgs, inviter):
    """Let a lone member admit these organisations, and wait until they vote."""
    async with inviting(cluster, inviter) as invite:
        for org in orgs:
            await apply(cluster, org, invite)
    await admit(cluster, *orgs, by=[inviter])
    for org in orgs:
        await cluster.restart(org)
    await until_voting(cluster, inviter, *orgs)


async def leave(cluster, org):
    """Let a member leave, and stop it."""
    assert (await cluster[org].submit("membership", "leave", encode(Leave()))).receipt.accepted
    others = [member for member in cluster.running if member.org != org]
    await cluster.until(lambda: all(org not in voters(member) for member in others))
    await cluster.kill(org)


async def add_blocks(member, count, prefix="d"):
    for _ in range(count):
        payload = encode(Register(f"{prefix}{member.height}", Digest(bytes(32))))
        assert (await member.submit("sharing", "register", payload)).receipt.accepted
