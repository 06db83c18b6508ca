"""Crashes members, deletes their files and cuts their links. Faults may overlap."""

import asyncio
from collections import Counter
from itertools import combinations

from tests.tools.chained_jobs.scenario import Fault
from tests.tools.chained_jobs.world import World

CRASHES = ("crash", "crash-all", "lose-log", "lose-noise", "empty-log")
"""Only a dishonest member empties its log."""
_DELETED = {"lose-log": ("*.log", "*-words-*"), "lose-noise": ("*-words-*",)}


class Outages:
    """Runs each fault in its own task."""

    def __init__(self, world: World, relayed: tuple[str, str] | None) -> None:
        self._world = world
        self._relayed = relayed
        self._tasks: list[asyncio.Task[None]] = []
        self._active: Counter[tuple[str, str]] = Counter()
        self._switching = asyncio.Lock()
        self.losers: set[str] = set()
        """The members that have lost a file."""

    @property
    def are_over(self) -> bool:
        """Raises the error of a fault that has failed, such as that of a member that cannot start."""
        for task in self._tasks:
            if task.done():
                task.result()
        return all(task.done() for task in self._tasks)

    def begin(self, fault: Fault) -> None:
        self._tasks.append(asyncio.create_task(self._run(fault)))

    async def close(self) -> None:
        """Abandon the faults, but not in the middle of a member's start or stop."""
        async with self._switching:
            for task in self._tasks:
                task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def update_links(self) -> None:
        """Block the links that the current faults name, and no others."""
        network = self._world.memory
        for pair in combinations(self._world.members, 2):
            is_isolated = any(self._active["isolate", org] for org in pair)
            is_cut = is_isolated or pair == self._relayed or any(self._active["cut", org] for org in pair)
            network.set_blocked(*pair, control=is_isolated, bulk=is_cut)

    async def _run(self, fault: Fault) -> None:
        await asyncio.sleep(fault.delay_s)
        await self._change(fault, 1)
        await asyncio.sleep(fault.duration_s)
        await self._change(fault, -1)

    async def _change(self, fault: Fault, step: int) -> None:
        world = self._world
        async with self._switching:
            action = "crash" if fault.action in CRASHES else fault.action
            for org in world.members if fault.action == "crash-all" else [fault.org]:
                self._active[action, org] += step
            self.update_links()
            for member in world.running:
                if self._active["crash", member.org]:
                    await world.kill(member.org)
            if step > 0:
                self._damage(fault)
            for org, member in world.members.items():
                if member.node is None and not self._active["crash", org]:
                    await world.restart(org)

    def _damage(self, fault: Fault) -> None:
        inputs = self._world[fault.org].folder.inputs
        for pattern in _DELETED.get(fault.action, ()):
            for path in inputs.glob(pattern):
                path.unlink()
                self.losers.add(fault.org)
        if fault.action == "empty-log":
            for path in inputs.glob("*.log"):
                path.write_bytes(b"")
