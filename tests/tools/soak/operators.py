"""Passes motions with the commands of the members' operators."""

import asyncio
import json
from collections.abc import Collection
from typing import Any

from node.app.practice.processes import ClusterError
from node.base.types import OrgId
from node.edge.rpc import OperatorError
from tests.tools.soak.machines import COMMAND_S_MAX, Machines

POLL_S = 0.2
IN_FORCE_S_MAX = 240.0
"""From the motion's passing: a newcomer starts and takes all blocks first, beside the others' load."""


class Operators:
    """Decide who belongs to the network of these daemons."""

    def __init__(self, cluster: Machines, absent: Collection[OrgId] = ()) -> None:
        """The `absent` members are asked nothing."""
        self._cluster = cluster
        self._absent = absent
        self._first = next(org for org in cluster.orgs if org not in absent)

    async def type(self, org: str, *arguments: str) -> str:
        """A command that must succeed; what it printed. Raises `ClusterError`."""
        try:
            said = await self._cluster.lepton(org, *arguments)
        except TimeoutError as error:
            raise ClusterError(f"{org}: lepton {' '.join(arguments)} took more than {COMMAND_S_MAX:g} s") from error
        if said.code:
            raise ClusterError(f"{org}: lepton {' '.join(arguments)} ended with {said.code}: {said.err.strip()}")
        return said.out

    async def admit(self, org: OrgId) -> None:
        """Start a newcomer, vote for it, and wait until it is a member. Raises `ClusterError`."""
        await asyncio.to_thread(self._cluster.enrol, org)
        card = self._cluster.root / f"{org}.json"
        await self.type(org, "network", "apply", "--out", str(card))
        self._cluster.launch(org)
        await self.decide("admit", str(card))
        await self.until(org, "member")

    async def decide(self, *motion: str) -> None:
        """One operator opens the motion, the others support it by its id until it has passed."""
        first, *others = (org for org in await self.voters() if org not in self._absent)
        await self.type(first, "network", *motion)
        for org in others:
            found = json.loads(await self.type(org, "network", "motions", "--json"))
            if not found:
                return
            await self.type(org, "network", "support", found[0]["id"][:12])

    async def voters(self) -> list[OrgId]:
        """Who votes now. Raises `OperatorError`."""
        return [OrgId(member["org"]) for member in await self._members() if member["votes"]]

    async def until(self, org: str, state: str) -> None:
        """Wait until the ledger has `org` in this state. Raises `ClusterError` after `IN_FORCE_S_MAX`."""
        deadline = asyncio.get_running_loop().time() + IN_FORCE_S_MAX
        while (found := await self._state(org)) != state:
            if asyncio.get_running_loop().time() > deadline:
                raise ClusterError(f"waited {IN_FORCE_S_MAX:.0f} s for {org} to be {state}; it is {found}")
            await asyncio.sleep(POLL_S)

    async def _state(self, org: str) -> str | None:
        try:
            members = await self._members()
        except OperatorError:
            return None
        return next((str(member["state"]) for member in members if member["org"] == org), None)

    async def _members(self) -> list[dict[str, Any]]:
        async with self._cluster.client(self._first) as client:
            membership = await client.read("membership")
        return list(membership["members"])
