"""Requests for access to data sets, and the owners' decisions."""

from dataclasses import replace

from node.api.arguments import check_reason, parse_digest, parse_operation, require_none
from node.api.oversight.comments import commenting
from node.api.oversight.stopping import take_back
from node.api.privacy import note_withheld_key
from node.api.reviews.data import warn_of_source_purposes
from node.api.session import Question, Session
from node.api.shapes import Request
from node.authoring.files.checks.data import request_problems
from node.base.messages import Message
from node.base.types import Digest
from node.ledger.contracts import access
from node.operator import DaemonUnreachable, Outcome, topics

BARS_AUTOMATIC = Message.note(
    "automatic-grants-barred",
    "This also bars that member from automatic grants of the data set, and ends those that it has. To lift the "
    "bar, find it with `{lepton permit list} --all`, and confirm it.",
)


class Requests:
    """Data access requests.

    Methods identify a request by its id or a unique prefix, and raise `DaemonRefused` unless exactly one matches.

    Example::

        asked = await member.requests.ask("north/visits", purpose="research", operation="train")
        print((await member.requests.get(asked.id))["state"])
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    async def list(self, data: str = "", *, everybody: bool = False) -> list[Request]:
        """List recent requests by or to this member, or by `everybody`. `data` filters by data set."""
        org = "" if everybody else self._session.settings.org
        return await self._session.client.query(topics.ACCESS, org=org, data=data)

    async def get(self, request: str) -> Request:
        """Return a request and its state."""
        # Without the daemon, only this lookup knows the ids that the ledger has removed.
        await self._session.lookup(topics.IDS, kind="request", begin=request)
        (match,) = await self._session.lookup(topics.ACCESS, request=request)
        return match

    async def ask(self, data: str, *, purpose: str, operation: str, agreement: str = "", words: str = "") -> Outcome:
        """Request access to a data set.

        If the owner has deployed access rules, they decide immediately. Otherwise the request awaits manual approval.

        Args:
            data: The data set, as `owner/name`.
            purpose: What the data will be used for. With `agreement`, it must be one of the agreement's purposes.
            operation: One of train, evaluate, statistics, download and compute.
            agreement: The id of an agreement that covers this use.
            words: A message to the owner, visible to all members.

        Returns:
            The outcome, whose `id` is the request's id.

        Raises:
            InvalidArgument: The operation or the agreement is unknown, or the purpose or message is invalid.
        """
        session = self._session
        agreement_id = await session.find("agreement", agreement) if agreement else None
        call = access.Ask(data, purpose, parse_operation(operation), agreement_id, words)
        require_none(request_problems(call))
        rows = [
            ("requester", session.settings.org),
            ("data", data),
            ("purpose", purpose),
            ("operation", operation),
            ("agreement", "none" if agreement_id is None else agreement_id.hex()),
            ("message", words),
        ]
        session.confirm(Question(tuple(rows)))
        return await session.submit("access", "request", call)

    async def grant(self, request: str, *, comment: str = "") -> Outcome:
        """Grant a request for a data set of this member.

        A `download` or `train` grant lets the requester copy the raw data: it can fetch the data set and its key.
        `comment` goes to this member's audit trail.
        """
        details = await self.get(request)
        await warn_of_source_purposes(self._session, details["data"], [details["purpose"]])
        id_ = self._confirm_and_get_id(details, "grant this request", ("effect", grant_effect(details)))
        with commenting(comment):
            outcome = await self._session.submit("access", "grant", access.Grant(id_))
        if parse_operation(details["operation"]) in access.ROW_OPERATIONS:
            await note_withheld_key(self._session, details["data"], details["requester"])
        return outcome

    async def refuse(self, request: str, why: str) -> Outcome:
        """Refuse a request for a data set of this member. All members can read `why`."""
        check_reason(why)
        id_ = self._confirm_and_get_id(await self.get(request), f"refuse this request: {why}")
        return await self._session.submit("access", "refuse", access.Refuse(id_, why))

    async def revoke(self, request: str, why: str, *, with_derived: bool = False) -> Outcome:
        """Revoke a grant, and bar automatic ones. This doesn't recall data that the requester has already received.

        `with_derived` also stops the same members' use of the data sets that are derived from its data.
        """
        check_reason(why)
        id_ = await self._id(request)
        outcome = await take_back(self._session, "access", "revoke", access.Revoke(id_, why), with_derived=with_derived)
        return replace(outcome, notes=(*outcome.notes, BARS_AUTOMATIC))

    async def cancel(self, request: str) -> Outcome:
        """Cancel one of this member's requests, even if it was granted."""
        return await self._session.submit("access", "cancel", access.Cancel(await self._id(request)))

    def _confirm_and_get_id(self, request: Request, action: str, *notes: tuple[str, str]) -> Digest:
        rows = (
            ("id", request["id"]),
            ("data", request["data"]),
            ("requester", request["requester"]),
            ("purpose", request["purpose"]),
            ("operation", request["operation"]),
            ("agreement", request["agreement"]),
            ("message", request["words"]),
        )
        self._session.confirm(Question((*rows, ("action", action), *notes)))
        return Digest(bytes.fromhex(request["id"]))

    async def _id(self, request: str) -> Digest:
        """A full id needs no ledger, which a restored member doesn't have yet."""
        try:
            return Digest(bytes.fromhex((await self.get(request))["id"]))
        except DaemonUnreachable:
            if len(request) != 64:
                raise
            return parse_digest(request, "request")


def grant_effect(request: Request) -> str:
    """Describe what granting the request gives the requester."""
    if parse_operation(request["operation"]) in access.ROW_OPERATIONS:
        return (
            f"A download or train grant shares the raw data: {request['requester']} can fetch the whole data set and "
            "its key, unless a privacy budget withholds the key. Revoking the grant does not recall data that was "
            "already fetched."
        )
    return (
        f"The rows stay here: {request['requester']} cannot fetch them. "
        "Only a download or train grant shares the raw data."
    )
