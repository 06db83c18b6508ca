"""Keeps `network leave` waiting until the other members no longer need this one.

A departure that block H accepts takes effect with block H + 1, which the old voters must still commit. In a network of
three or fewer, that needs the vote of the member that leaves. If it stops before, the others cannot make another block.

Each peer disconnects this member once it has stored that block. So this member may never receive it.
"""

import asyncio
from collections.abc import Collection
from typing import Final

from node.base.messages import Message
from node.edge.rpc import OperatorClient
from node.edge.rpc.shapes import Status

WAIT_S: Final = 60.0
POLL_S: Final = 0.05
KEEP_RUNNING: Final = Message.of(
    "The other members may still need your vote to complete your departure. Keep the daemon running until "
    "{lepton network members elsewhere} at another member shows you as removed."
)


async def wait_until_released(client: OperatorClient, before: Status) -> bool:
    """Whether the departure is complete within `WAIT_S`. `before` is the status before it was submitted."""
    for _ in range(round(WAIT_S / POLL_S)):
        if is_released(before, await client.status()):
            return True
        await asyncio.sleep(POLL_S)
    return False


def is_released(before: Status, now: Status) -> bool:
    """Whether the others can go on without this member, whose departure has been accepted."""
    consensus = before["agreement"]
    if consensus is None or before["org"] not in consensus["members"]:
        return True
    linked = _connected(before, consensus["members"])
    if linked and linked <= _connected(now, linked):
        return False
    # A peer may also have disconnected because it has failed.
    is_in_force = now["agreement"] is not None and now["org"] not in now["agreement"]["members"]
    return is_in_force or len(linked) >= consensus["quorum"]


def _connected(status: Status, orgs: Collection[str]) -> set[str]:
    return {peer["org"] for peer in status["peers"] if peer["connected"] and peer["org"] in orgs}
