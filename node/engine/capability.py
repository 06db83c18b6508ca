"""The base class of services that run alongside consensus: training, transfers, snapshots and duties.

The daemon runs each capability, notifies it of new blocks, routes peers' requests to it, and reports its status.
"""

import asyncio
from collections.abc import Iterable, Mapping
from typing import Any, ClassVar

from node.base.ports import Writes
from node.base.types import Height
from node.engine.exchange import Served


class Capability:
    """All methods are no-ops by default; subclasses override what they need."""

    is_joint_work: ClassVar[bool] = False
    """Whether `run` and `on_block` wait until the network has `protocol.OLDEST_WORKING`."""
    is_watched: ClassVar[bool] = True
    """Whether a blocking call that makes no progress for minutes is a fault. See `node.engine.watchdog`."""

    async def run(self) -> None:
        """Work until cancelled. Raises `OSError` if the disk fails, which ends the daemon.

        So does `FatalError`. After any other error it is called again: see `node.engine.supervisor`.
        """
        await asyncio.Event().wait()

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """Handle a committed block. Must return quickly, because it delays voting; do slow work in `run`.

        `writes` are the block's state changes, or None if anything may have changed, such as after a snapshot.
        """

    def served(self) -> Iterable[Served[Any]]:
        """The peer requests that this capability handles, each with its authorisation check."""
        return ()

    def status(self) -> Mapping[str, Any]:
        """JSON fields for `lepton status --json`. Keys must be unique across capabilities."""
        return {}
