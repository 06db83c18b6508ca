"""Agreements, requests, fetches and access contracts on a server. Their files are read on this machine."""

from pathlib import Path
from typing import Any

from node.api.agreements import Agreements
from node.api.cited_documents import file_sha256
from node.api.contracts import Contracts
from node.api.remote.forwarding import RemoteSession, remote
from node.api.requests import Requests
from node.api.shapes import Agreement
from node.api.sharing import Sharing
from node.base.threads import run_in_thread
from node.edge.rpc import Outcome
from node.edge.rpc.contract_shapes import ContractCheck


@remote("agreements")
class RemoteAgreements(Agreements):
    """The methods of `Agreements`. A cited document stays on this machine."""

    _session: RemoteSession

    async def draft(self, title: str, **terms: Any) -> Outcome:
        outcome: Outcome = await self._call("agreements.draft", title=title, **terms)
        return outcome

    async def sign(self, agreement: str, **options: Any) -> Outcome:
        outcome: Outcome = await self._call("agreements.sign", agreement=agreement, **options)
        return outcome

    async def check_document(self, agreement: str, **options: Any) -> Agreement:
        details: Agreement = await self._call("agreements.check_document", agreement=agreement, **options)
        return details

    async def _call(self, method: str, document: Path | str | None = None, **arguments: Any) -> Any:
        if document is not None:
            arguments["document_sha256"] = await run_in_thread(lambda: file_sha256(Path(document)))
        return await self._session.call(method, **arguments)


@remote("requests")
class RemoteRequests(Requests):
    """The methods of `Requests`."""


@remote("sharing", inherits=("until_here",))
class RemoteSharing(Sharing):
    """Authorizations, and fetches into the server's vault. Replicas need the server."""


@remote("contracts", inherits=("test",))
class RemoteContracts(Contracts):
    """The methods of `Contracts`. A contract that the server cannot deploy raises a plain `InvalidArgument`."""

    _session: RemoteSession

    async def check(self, file: Path | str, **options: Any) -> ContractCheck:
        check: ContractCheck = await self._session.call("contracts.check", text=_text_of(file), **options)
        return check

    async def deploy(self, file: Path | str, **options: Any) -> Outcome:
        outcome: Outcome = await self._session.call("contracts.deploy", text=_text_of(file), **options)
        return outcome

    async def upgrade(self, file: Path | str, **options: Any) -> Outcome:
        outcome: Outcome = await self._session.call("contracts.upgrade", text=_text_of(file), **options)
        return outcome


def _text_of(file: Path | str) -> str:
    """Raises `RulesFileError`, so that no other kind of file is sent by mistake."""
    # Imported lazily: building the file's schema is slow.
    from node.app.authoring.files.rules.rulesfile import read_rules

    return read_rules(Path(file)).source
