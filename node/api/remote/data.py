"""Data sets on a server."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

from node.api.data import Data
from node.api.data_results import Erased, Excluded, Removed
from node.api.remote.errors import outcome_of
from node.api.remote.forwarding import RemoteSession, remote


@remote("data")
class RemoteData(Data):
    """The catalog, the list, opt-outs, and the removal of fetched data. The other methods of `Data` need the server."""

    _session: RemoteSession

    async def remove(self, name: str, **options: Any) -> Removed:
        reply = await self._session.call("data.remove", name=name, **options)
        removed: Removed = self._session.connection.parse(Removed, reply)
        return removed

    async def exclude(self, name: str, *, ids: Path | str | Iterable[str | int], **options: Any) -> Excluded:
        if isinstance(ids, Path | str):
            # The server reads it, because the small client cannot read tables.
            file = self._session.find_file(Path(ids))
            options["files"] = [await self._session.connection.upload(file, file.name)]
        else:
            options["ids"] = ids
        return self._excluded(await self._session.call("data.exclude", name=name, **options))

    async def erase(self, name: str | None = None) -> Erased:
        erased: Erased = self._session.connection.parse(Erased, await self._session.call("data.erase", name=name))
        return erased

    def _excluded(self, reply: dict[str, Any]) -> Excluded:
        outcome = None if reply["outcome"] is None else outcome_of(reply["outcome"])
        also = {name: self._excluded(other) for name, other in reply["also"].items()}
        excluded: Excluded = self._session.connection.parse(Excluded, {**reply, "outcome": outcome, "also": also})
        return excluded
