"""Keeps the folder's reserve of disk space in proportion to the ledger."""

import asyncio
from typing import Final

from node.app.folder.reserve import fill_reserve
from node.app.folder.settings import Folder
from node.engine.capability import Capability

INTERVAL_S: Final = 600.0


class ReserveUpkeep(Capability):
    """Fills the reserve at start-up, and then regularly."""

    def __init__(self, folder: Folder) -> None:
        self._folder = folder

    async def run(self) -> None:
        while True:
            await asyncio.to_thread(fill_reserve, self._folder)
            await asyncio.sleep(INTERVAL_S)
