"""Waits for real daemons to store each other's blocks. A command returns as soon as its own member has the block."""

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from node.edge.rpc import DaemonUnreachable, OperatorClient
from node.edge.rpc.shapes import Status

WAIT_S_MAX = 150


async def until_caught_up(folders: Sequence[Path]) -> None:
    """Wait until each running member has the blocks that any member of its network has now."""
    statuses = await admitted_statuses(folders)
    goals: dict[str, int] = {}
    for status in statuses:
        goals[status["chain"]] = max(status["height"], goals.get(status["chain"], 0))
    async with asyncio.timeout(WAIT_S_MAX):
        while any(status["height"] < goals.get(status["chain"], 0) for status in statuses):
            await asyncio.sleep(0.02)
            statuses = await admitted_statuses(folders)


async def admitted_statuses(folders: Iterable[Path]) -> list[Status]:
    """The statuses of the running daemons that are on their network's roster. Applicants get no blocks."""
    statuses = await running_statuses(folders)
    admitted = {(status["chain"], org) for status in statuses if status["roster"] for org in status["roster"]["orgs"]}
    return [status for status in statuses if (status["chain"], status["org"]) in admitted]


async def running_statuses(folders: Iterable[Path]) -> list[Status]:
    """The statuses of the daemons that answer."""
    statuses = []
    for folder in folders:
        async with OperatorClient(folder) as client:
            with suppress(DaemonUnreachable):
                statuses.append(await client.status())
    return statuses
