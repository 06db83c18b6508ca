"""Agreements, requests, fetches and access contracts on a server. Their files are read on this machine."""

from pathlib import Path
from typing import Any

from node.api.agreements import Agreements
from node.api.contracts import Contracts, FailedCases
from node.api.remote.forwarding import RemoteSession, remote
from node.api.requests import Requests
from node.api.sharing import Sharing
from node.operator import Outcome


@remote("agreements")
class RemoteAgreements(Agreements):
    """The methods of `Agreements`."""


@remote("requests")
class RemoteRequests(Requests):
    """The methods of `Requests`."""


@remote("sharing", inherits=("until_here",))
class RemoteSharing(Sharing):
    """Authorizations, and fetches into the server's vault. Replicas need the server."""


@remote("contracts", inherits=("test",))
class RemoteContracts(Contracts):
    """The methods of `Contracts`."""

    _session: RemoteSession

    async def deploy(self, file: Path | str, **options: Any) -> Outcome:
        return await self._send("contracts.deploy", file, options)

    async def upgrade(self, file: Path | str, **options: Any) -> Outcome:
        return await self._send("contracts.upgrade", file, options)

    async def _send(self, method: str, file: Path | str, options: dict[str, Any]) -> Outcome:
        # The server tests it too, but its errors are only text.
        tested = self.test(file)
        if tested.failed:
            raise FailedCases(tested)
        outcome: Outcome = await self._session.call(method, text=tested.file.source, **options)
        return outcome
