"""Requests for access to data sets, and the owners' decisions."""

import builtins
from collections.abc import Sequence
from dataclasses import replace

from node.api.arguments import check_reason, parse_digest, parse_operation, require_none
from node.api.errors import InvalidArgument
from node.api.oversight.comments import commenting
from node.api.oversight.stopping import take_back
from node.api.privacy import note_withheld_key
from node.api.session import Question, Session, run_in_thread
from node.api.shapes import GrantReview, Request
from node.app.authoring.files.checks.data import request_problems
from node.app.folder.settings import Folder
from node.app.text.grant_text import WHOLE_FILE, terms_rows
from node.app.text.words import words as listed_words
from node.base.findings.acceptance import accepting
from node.base.locks import waiting_for_lock
from node.base.messages import Message
from node.base.types import Digest, OrgId
from node.edge.rpc import DaemonUnreachable, Outcome, topics
from node.ledger.contracts import access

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

    async def list(self, data: str = "", *, everybody: bool = False) -> builtins.list[Request]:
        """List recent requests by or to this member, or by `everybody`. `data` filters by data set."""
        org = "" if everybody else self._session.settings.org
        return await self._session.client.query(topics.ACCESS, org=org, data=data)

    async def get(self, request: str) -> Request:
        """Return a request and its state."""
        # Without the daemon, only this lookup knows the ids that the ledger has removed.
        await self._session.lookup(topics.IDS, kind="request", begin=request)
        (match,) = await self._session.lookup(topics.ACCESS, request=request)
        return match

    async def ask(
        self, data: str, *, purpose: str, operation: str | Sequence[str], agreement: str = "", words: str = ""
    ) -> Outcome:
        """Request access to a data set.

        If the owner has deployed access rules, they decide immediately. Otherwise the request awaits manual approval.
        Repeating a request that waits, or is granted in full, sends nothing and returns its id.

        Args:
            data: The data set, as `owner/name`.
            purpose: What the data will be used for. With `agreement`, it must be one of the agreement's purposes.
            operation: One or several of train, evaluate, statistics, download and compute.
            agreement: The id of an agreement that covers this use. Defaults to the one that ends last, if any does.
            words: A message to the owner, visible to all members.

        Returns:
            The outcome, whose `id` is the request's id.

        Raises:
            InvalidArgument: The operation or the agreement is unknown, or the purpose or message is invalid.
        """
        # Imported lazily: the small client has no ledger.
        from node.api.reviews.grant import bound_request, earlier_request, parse_operations, request_warnings

        session = self._session
        agreement_id = await session.find("agreement", agreement) if agreement else None
        if not (operations := parse_operations(operation)):
            raise InvalidArgument(
                Message.of("name at least one operation: train, evaluate, statistics, download or compute")
            )
        widest, *also = operations
        asked = access.Ask(data, purpose, widest, agreement_id, words)
        if also:
            asked = access.AskSeveral(data, purpose, widest, agreement_id, words, tuple(also))
        require_none(request_problems(asked))
        # The ledger's file may be empty until the daemon answers.
        await session.client.query(topics.MEMBERSHIP)
        call = await run_in_thread(lambda: bound_request(session, asked))
        if earlier := await run_in_thread(lambda: earlier_request(session, call)):
            return earlier
        rows = (
            ("requester", session.settings.org),
            ("data", data),
            ("purpose", purpose),
            ("operation", listed_words(access.operation_names(operations))),
            ("agreement", Message.of("none") if call.agreement is None else call.agreement.hex()),
            ("message", words),
        )
        warnings = await run_in_thread(lambda: request_warnings(session, call))
        session.confirm(Question(rows, notes=tuple(warnings), parties=(data.partition("/")[0],)))
        method = "request-several" if isinstance(call, access.AskSeveral) else "request"
        # Another command may have made the same request meanwhile.
        async with waiting_for_lock(Folder(session.folder).requests_lock):
            earlier = await run_in_thread(lambda: earlier_request(session, call))
            return earlier or await session.submit("access", method, call)

    async def review(
        self,
        request: str,
        *,
        versions: Sequence[int] = (),
        operations: Sequence[str] = (),
        until: str = "",
        beneficiaries: Sequence[str] = (),
        outside_agreement: bool = False,
    ) -> GrantReview:
        """Return what `grant` would allow with the same arguments, and the versions to choose from."""
        # Imported lazily: the small client has no ledger.
        from node.api.reviews.grant import GrantOptions, review_grant

        details = await self.get(request)
        options = GrantOptions(versions, operations, until, beneficiaries, outside_agreement)
        review, _ = await run_in_thread(lambda: review_grant(self._session, details, options))
        return review

    async def grant(
        self,
        request: str,
        *,
        versions: Sequence[int] = (),
        operations: Sequence[str] = (),
        until: str = "",
        beneficiaries: Sequence[str] = (),
        outside_agreement: bool = False,
        comment: str = "",
        accept: Sequence[str] = (),
    ) -> Outcome:
        """Grant a request for a data set of this member, within the limits of any agreement that covers it.

        A `download` or `train` grant lets the requester copy the raw data: it can fetch the data set and its key.

        Args:
            versions: The versions to cover, by their numbers on the ledger. Defaults to the latest, and later ones
                with no further column. A version that an opt-out has retired stands for its replacement.
            operations: Defaults to the requested ones. A `download` then includes `train`,
                unless its agreement lacks that.
            until: The last day, in UTC, or the time at which the grant ends.
            beneficiaries: The only members, besides the owner and the requester, whose jobs, studies and tasks the
                rows may serve. Name the requester to allow no others.
            outside_agreement: Bind the grant to no agreement, so that no agreement limits or ends it. Once you have
                signed an agreement on the data set with the requester, a grant that none in force covers needs this.
            comment: Goes to this member's audit trail.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.

        Raises:
            InvalidArgument: The terms exceed the request or its agreement, or the data set was removed.
            FindingError: The data is registered for another purpose, or the recipient would get more than its columns.
        """
        # Imported lazily: the small client has no ledger.
        from node.api.reviews.grant import GrantOptions, parse_versions, require_unchanged, review_grant

        session = self._session
        details = await self.get(request)
        if versions:
            # Imported lazily: it loads pyarrow.
            from node.api.exclusions.publication import usable_numbers

            with accepting(accept):
                named = parse_versions(versions)
                versions = await usable_numbers(session, details["data"], named, OrgId(details["requester"]))
        options = GrantOptions(versions, operations, until, beneficiaries, outside_agreement)
        review, call = await run_in_thread(lambda: review_grant(session, details, options))
        terms = review["terms"]
        if beneficiaries:
            await session.require_members(terms["beneficiaries"] or ())
        action = Message.of("grant this request")
        if outside_agreement:
            action = Message.of("grant this request outside any agreement")
        method = "grant-terms" if isinstance(call, access.GrantOnTerms) else "grant"
        releases_rows = any(parse_operation(name) in access.ROW_OPERATIONS for name in terms["operations"])
        with accepting(accept), commenting(comment):
            self._confirm_and_get_id(
                {**details, "agreement": terms["agreement"]},
                action,
                *terms_rows(terms),
                ("effect", review["effect"]),
                warnings=[*review["warnings"], WHOLE_FILE] if releases_rows else review["warnings"],
            )
            current, _ = await run_in_thread(lambda: review_grant(session, details, options))
            require_unchanged(details["data"], terms, current["terms"])
            outcome = await session.submit("access", method, call)
        if releases_rows:
            await note_withheld_key(session, details["data"], details["requester"])
        return outcome

    async def refuse(self, request: str, why: str) -> Outcome:
        """Refuse a request for a data set of this member. All members can read `why`."""
        check_reason(why)
        action = Message.of("refuse this request: {why}", why=why)
        words = Message.of("Refuse this request, and publish your reason permanently to all members?")
        id_ = self._confirm_and_get_id(await self.get(request), action, words=words)
        return await self._session.submit("access", "refuse", access.Refuse(id_, why))

    async def revoke(self, request: str, why: str, *, with_derived: bool = False) -> Outcome:
        """Revoke a grant, and bar automatic ones. This doesn't recall data that the requester has already received.

        The requester also loses its other grants for the data set, its copies and its derived data sets. `with_derived`
        also ends the jobs, studies and other uses of those copies and derived data sets with the requester.
        """
        check_reason(why)
        id_ = await self._id(request)
        outcome = await take_back(self._session, "access", "revoke", access.Revoke(id_, why), with_derived=with_derived)
        return replace(outcome, notes=(*outcome.notes, BARS_AUTOMATIC))

    async def cancel(self, request: str) -> Outcome:
        """Cancel one of this member's requests, even if it was granted."""
        return await self._session.submit("access", "cancel", access.Cancel(await self._id(request)))

    def _confirm_and_get_id(
        self, request: Request, action: str, *terms: tuple[str, str], warnings: Sequence[str] = (), words: str = ""
    ) -> Digest:
        rows = (
            ("id", request["id"]),
            ("data", request["data"]),
            ("requester", request["requester"]),
            ("purpose", request["purpose"]),
            ("requested", listed_words(request["operations"])),
            ("agreement", request["agreement"]),
            ("message", request["words"]),
        )
        question = Question((*rows, ("action", action), *terms), notes=tuple(warnings), parties=(request["requester"],))
        self._session.confirm(replace(question, words=words or question.words))
        return Digest(bytes.fromhex(request["id"]))

    async def _id(self, request: str) -> Digest:
        """A full id needs no ledger, which a restored member doesn't have yet."""
        try:
            return Digest(bytes.fromhex((await self.get(request))["id"]))
        except DaemonUnreachable:
            if len(request) != 64:
                raise
            return parse_digest(request, "request")
