"""Requests to use data sets, and the owners' answers."""

from typing import cast

from node.api.arguments import parse_operation
from node.api.session import Question, Session
from node.api.shapes import Request
from node.base.types import Digest
from node.ledger.contracts import access
from node.operator import Outcome

_SHOWN = ("id", "data", "requester", "purpose", "operation", "agreement", "words")


class Requests:
    """Requests for data sets. A request is named by its id, or by the first digits of it."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def list(self, data: str = "", *, everybody: bool = False) -> list[Request]:
        """The newest requests by or to this member, or those of `everybody`. `data` keeps those for one data set."""
        org = "" if everybody else self._session.settings.org
        return cast("list[Request]", await self._session.client.read("access", org=org, data=data))

    async def get(self, request: str) -> Request:
        """One request."""
        (found,) = await self._session.client.read("access", request=request)
        return cast(Request, found)

    async def ask(self, data: str, *, purpose: str, operation: str, agreement: str = "", words: str = "") -> Outcome:
        """Ask to use another organisation's data set (`owner/name`). Its contract decides at once, or else a person.

        `operation` is train, evaluate, statistics, download or compute. `agreement` is the one that covers this use;
        `purpose` is then one of its purposes. The outcome's `id` is the request's.
        """
        session = self._session
        under = await session.find("agreement", agreement) if agreement else None
        asked = access.Ask(data, purpose, parse_operation(operation), under, words)
        rows = [
            ("requester", session.settings.org),
            ("data", data),
            ("purpose", purpose),
            ("operation", operation),
            ("agreement", "none" if under is None else under.hex()),
            ("words", words),
        ]
        session.confirm(Question(tuple(rows)))
        return await session.submit("access", "request", asked)

    async def grant(self, request: str) -> Outcome:
        """Grant a request for a data set of this member.

        Both `download` and `train` hand over the rows: the requester can fetch the data set and its key.
        """
        found = await self.get(request)
        id_ = self._confirmed(found, "grant this", ("effect", grant_effect(found)))
        return await self._session.submit("access", "grant", access.Grant(id_))

    async def refuse(self, request: str, why: str) -> Outcome:
        """Refuse a request for a data set of this member. All members can read `why`."""
        id_ = self._confirmed(await self.get(request), f"refuse this: {why}")
        return await self._session.submit("access", "refuse", access.Refuse(id_, why))

    async def revoke(self, request: str, why: str) -> Outcome:
        """Withdraw a grant. What the other organisation already received cannot be taken back."""
        return await self._session.submit("access", "revoke", access.Revoke(await self._id(request), why))

    async def cancel(self, request: str) -> Outcome:
        """Withdraw an own request, even if it was granted."""
        return await self._session.submit("access", "cancel", access.Cancel(await self._id(request)))

    def _confirmed(self, found: Request, doing: str, *notes: tuple[str, str]) -> Digest:
        self._session.confirm(Question((*((name, found[name]) for name in _SHOWN), ("you", doing), *notes)))  # type: ignore[literal-required]
        return Digest(bytes.fromhex(found["id"]))

    async def _id(self, request: str) -> Digest:
        return Digest(bytes.fromhex((await self.get(request))["id"]))


def grant_effect(request: Request) -> str:
    """What the requester gets if the request is granted."""
    if parse_operation(request["operation"]) in access.ROW_OPERATIONS:
        return (
            f"Both download and train hand over the rows: {request['requester']} can fetch the whole data set and its "
            "key. Revoking the grant does not take them back."
        )
    return f"The rows stay here: {request['requester']} cannot fetch them. Only download and train hand over the rows."
