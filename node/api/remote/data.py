"""Data sets on a server."""

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from node.api.data import Data
from node.api.data_results import Erased, Excluded, Joined, Removed
from node.api.remote.errors import NeedsServer, outcome_of
from node.api.remote.forwarding import RemoteSession, remote
from node.edge.rpc import Outcome


@remote("data")
class RemoteData(Data):
    """The catalog, the list, additions, rebuilds, opt-outs and removals of fetched data. The rest needs the server."""

    _session: RemoteSession

    async def add(self, path: Path | str, name: str, **options: Any) -> Outcome:
        file = self._session.find_file(Path(path))
        if file.is_dir():
            raise NeedsServer("adding a folder")
        options.pop("progress", None)
        given = {key: value for key, value in options.items() if value is not None}
        if not given.get("accept"):
            given.pop("accept", None)  # An older server would refuse it.
        upload = await self._session.connection.upload(file, file.name)
        outcome: Outcome = await self._session.call("data.add", name=name, files=[upload], **given)
        return outcome

    async def rebuild(
        self, names: Sequence[str] = (), *, relink: bool = False, accept: Sequence[str] = ()
    ) -> dict[str, Joined]:
        names = [names] if isinstance(names, str) else names
        rebuilt: dict[str, Joined] = {}
        # An older server knows no `accept`.
        options = {"accept": accept} if accept else {}
        # The server takes one name at a time.
        for chosen in [[name] for name in names] or [[]]:
            for name, reply in (
                await self._session.call("data.rebuild", names=chosen, relink=relink, **options)
            ).items():
                outcome = None if reply["outcome"] is None else outcome_of(reply["outcome"])
                rebuilt[name] = self._session.connection.parse(Joined, {**reply, "outcome": outcome})
        return rebuilt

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
