"""Data sets on a server."""

from typing import Any

from node.api.data import Data
from node.api.data_results import Removed
from node.api.remote.forwarding import RemoteSession, remote


@remote("data")
class RemoteData(Data):
    """The catalog, the list, and the removal of fetched data. The other methods of `Data` need the server."""

    _session: RemoteSession

    async def remove(self, name: str, **options: Any) -> Removed:
        reply = await self._session.call("data.remove", name=name, **options)
        removed: Removed = self._session.connection.parse(Removed, reply)
        return removed
