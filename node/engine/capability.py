"""The shape of everything that runs beside consensus: training, transfers, snapshots, duties.

The assembly keeps a member's capabilities in one list. It runs them, tells each of new blocks, lets peers ask what they
serve, and shows their status.
"""

import asyncio
from collections.abc import Iterable, Mapping
from typing import Any

from node.base.ports import Writes
from node.base.types import Height
from node.engine.exchange import Served


class Capability:
    """Does nothing by itself: a capability overrides what it needs."""

    async def run(self) -> None:
        """Work until cancelled. Raises `OSError` if the disk fails, which ends the daemon.

        After any other error it is called again: see `node.engine.supervisor`.
        """
        await asyncio.Event().wait()

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """Look at a committed block. Must be quick, because votes wait; real work belongs in `run`.

        `writes` are the block's changes of the state; None if anything may have changed, as after a snapshot.
        """

    def served(self) -> Iterable[Served[Any]]:
        """What peers may ask of it, and the rule that allows each request."""
        return ()

    def status(self) -> Mapping[str, Any]:
        """Its part of `lepton status --json`: JSON values by names that no other capability uses."""
        return {}
