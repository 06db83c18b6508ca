"""Who may use this member's data now, according to its own journal."""

import builtins
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import cache, cached_property
from typing import Final

from node.api.arguments import check_reason
from node.api.errors import InvalidArgument
from node.api.oversight.comments import commenting
from node.api.oversight.grant_extension import review_extension
from node.api.oversight.late_acceptance import accept_findings
from node.api.oversight.permit_confirmation import Confirmation, prepare
from node.api.oversight.permit_notes import changed_work, reach_of, work_users
from node.api.oversight.permit_text import details_of, one_line, summary_of
from node.api.oversight.stopping import Stopping, stop_data
from node.api.permit_shapes import PermitDetails, PermitSummary
from node.api.requests import BARS_AUTOMATIC
from node.api.resources import require_sandbox
from node.api.reviews.grant import exception_warnings
from node.api.session import Session, run_in_thread
from node.app.consent.datasets.permit_status import permit_status
from node.app.consent.datasets.status import Statuses
from node.app.consent.entries.agreement_limit import AgreementLimit
from node.app.consent.entries.coverage import awaited_version
from node.app.consent.entries.grant_terms import effective_permit, permitted_terms
from node.app.consent.entries.sharing_review import claim_reviews
from node.app.consent.entries.shown import Shown
from node.app.consent.kinds.registry import KINDS
from node.app.consent.lifecycle.gate import policy_of
from node.app.consent.lifecycle.overview import MALFORMED, UNREADABLE, Item, claims_of, items_of, label_of
from node.app.consent.lifecycle.pending import PendingState
from node.app.consent.lifecycle.reach import Reach
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.unconfirmed import confirmation
from node.app.consent.lifecycle.withdrawals import WithdrawalFiles
from node.app.folder.reserve import using_reserve
from node.app.folder.settings import Folder
from node.app.folder.stored_ledger import stored_ledger
from node.app.folder.vaults import own_records
from node.app.text.words import word
from node.base.findings.acceptance import accepting
from node.base.messages import Message
from node.base.types import Digest, OrgId
from node.core.permits import EgressPolicy, Entry, Kind, Name, Permit
from node.core.permits.status import DataStatus
from node.edge.rpc import OperatorError, Outcome, topics
from node.edge.rpc.actor import caller
from node.ledger.memory import MemoryState

MATCHES_MAX: Final = 5
_STILL_SHOWN: Final = Message.of(
    "The stop is in force, but the ledger still shows the consent, so it stays listed as unconfirmed. "
    "The daemon's log says why the ledger refused the withdrawal."
)


@dataclass(frozen=True)
class _View:
    """The journal, and the ledger with this member's pending withdrawals."""

    folder: Folder
    shown: Shown
    policy: EgressPolicy
    claims: list[Permit]
    failure: str | None
    """Why the claims could not be read."""

    @property
    def reach(self) -> Reach:
        replaced = {claim.name.subject for claim in self.claims if claim.name.kind is Kind.MEMBER}
        return Reach(self.shown.journal, self.policy, cache(self._status_of), replaced)

    def _status_of(self, name: Name) -> DataStatus:
        try:
            return permit_status(Statuses(self.folder, self.shown.org, self.shown.state), name)
        except MALFORMED:
            # A forged record must not keep a person from listing and stopping permits.
            return permit_status(Statuses(self.folder, self.shown.org, MemoryState()), name)

    @cached_property
    def _limit(self) -> AgreementLimit:
        return AgreementLimit(self.shown)

    def grant_notes(self, item: Item) -> Iterator[str]:
        """What to do about a grant that its agreements would not allow, or whose latest version waits for a person."""
        if item.permit.name.kind is not Kind.GRANT or item.state not in ("active", "unconfirmed"):
            return
        with suppress(*MALFORMED):
            if self._limit.is_exceeded_by(item.permit):
                yield Message.finding(
                    "grant-exceeds-agreements",
                    "No agreement limits or ends this grant, although you have signed one with its recipient. End it "
                    "with `{lepton permit stop} {id}`, or keep it with `{lepton permit confirm} {id}` and "
                    "{--outside-agreement}",
                    id=item.permit.name.id[:12],
                )
            if item.state == "active" and (number := awaited_version(self.shown, item.permit)) is not None:
                yield Message.note(
                    "version-awaits-confirmation",
                    "It does not cover version {number}, the latest. To review that, run: {lepton permit confirm} {id}",
                    number=number,
                    id=item.permit.name.id[:12],
                )

    def items(self) -> list[Item]:
        return list(items_of(self.shown.journal, self.claims, self.reach.now_ms))

    def find(self, prefix: str) -> list[Item]:
        """The items with one id, claims first. A forged record can have the id of any permit."""
        items = [item for item in self.items() if prefix and item.permit.name.id.startswith(prefix.lower())]
        ids = sorted({item.permit.name.id for item in items})
        if not ids:
            raise InvalidArgument(
                Message.of("no permit begins with {prefix!r}; to list them: {lepton permit list} --all", prefix=prefix)
            )
        if len(ids) > 1:
            examples = ", ".join(ids[:MATCHES_MAX])
            raise InvalidArgument(
                Message.of(
                    "{count} permits begin with {prefix!r}; use more digits, as in {examples}",
                    count=len(ids),
                    prefix=prefix,
                    examples=examples,
                )
            )
        return items


class Permits:
    """What this member's own people have allowed. All methods work without the daemon. See docs/permits.md.

    Methods identify a permit by its id or a unique prefix, and raise `InvalidArgument` unless exactly one matches.

    Example::

        for permit in await member.permits.list():
            print(permit["id"], permit["state"], permit["data"], permit["recipients"])
        await member.permits.stop("7c01", why="The project has ended.")
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    @property
    def _folder(self) -> Folder:
        return Folder(self._session.folder)

    async def list(self, *, all: bool = False) -> builtins.list[PermitSummary]:
        """List what waits for confirmation, and the permits in force. `all` adds ended ones and the pinned keys."""
        return await self._summaries(lambda item: all or _is_current(item))

    async def _summaries(self, is_wanted: Callable[[Item], bool]) -> builtins.list[PermitSummary]:
        def read() -> tuple[builtins.list[PermitSummary], str | None]:
            with self._view() as view:
                items = [item for item in view.items() if is_wanted(item)]
                reach = view.reach
                summaries = [summary_of(reach, item) for item in items]
                for summary, item in zip(summaries, items, strict=True):
                    summary["notes"] += view.grant_notes(item)
                return summaries, view.failure

        permits, failure = await run_in_thread(read)
        if failure is not None:
            self._session.say(failure)
        return permits

    async def show(self, permit: str) -> PermitDetails:
        """Return a permit with its terms, history and releases. One in force precedes a claim with the same id."""

        def read() -> PermitDetails:
            with self._view() as view:
                items = view.find(permit)
                item = next((item for item in items if item.state == "active"), items[0])
                details = details_of(view.reach, item)
                details["notes"] += view.grant_notes(item)
                return details

        details = await run_in_thread(read)
        if details["kind"] == "study" and "options" in details["terms"]:
            # They are encrypted, and the daemon has the keys.
            with suppress(OperatorError):
                options = await self._session.client.query(topics.STUDY_OPTIONS, study=details["id"])
                details["terms"] |= {label: one_line(text) for label, text in options.items()}
        return details

    async def stop(self, permit: str, *, why: str = "", with_derived: bool = False) -> Outcome:
        """End a permit at once, or reject an unconfirmed one. It takes one person, whatever the ledger shows.

        The matching withdrawal is queued for the ledger, where all members can read `why`. The outcome's `code` is
        `pending` if the ledger has not answered yet, and its `notes` say what remains. Stopping a member also revokes
        the grants whose key it holds, publicly and for good.

        Stopping a grant ends all of its recipient's grants for the data set, its copies and its derived data sets.
        `with_derived` also ends the jobs, studies and other uses of those copies and derived data sets with the same
        members.
        """
        check_reason(why)
        async with using_reserve(self._folder):
            users = await run_in_thread(lambda: work_users(reach_of(self._session.folder)))
            permits = await run_in_thread(lambda: self._with_id(permit))
            stopping = Stopping(self._session, why)
            await stopping.stop(permits)
            if with_derived:
                await stopping.include_derived(permits)
            stopping.notes[:0] = await run_in_thread(lambda: self._effects(permits, users))
            outcome = await stopping.finish(permits)
            if outcome.final and await run_in_thread(lambda: self._is_claimed(permits[0].name)):
                return replace(outcome, notes=(*outcome.notes, _STILL_SHOWN))
        return outcome

    async def stop_data(self, name: str, *, why: str = "") -> Outcome:
        """End every use of a data set, its copies and the data sets that are derived from it. It deletes nothing.

        That covers grants, authorizations, access rules, jobs, studies, tasks, linkages and their automatic approvals.
        A rule that also covers other data sets stays, but grants nobody these. Like `stop`, it takes one person, and
        all members can read `why`. The outcome's `notes` name each permit that has ended.

        Raises:
            InvalidArgument: This member knows no such data set.
        """
        check_reason(why)
        return await stop_data(self._session, self._session.full_name(name), why)

    async def confirm(
        self,
        permit: str,
        *,
        version: int | None = None,
        outside_agreement: bool = False,
        comment: str = "",
        accept: Sequence[str] = (),
    ) -> Outcome:
        """Accept a member's new keys, or consent that only the ledger shows, after confirmation.

        It also lifts the stop of a member, or a bar on automatic grants. With `[approvals] people = 2`, it takes effect
        after `approvals.confirm` by a second person. `comment` goes to the audit trail.

        For a grant in force, it extends the grant to `version`, by default the latest. See docs/grants.md#versions.

        A grant without an agreement needs `outside_agreement` if you have signed one on its data set with its
        recipient. That also keeps such a grant that is already in force, so that the inbox no longer lists it.

        An offer on a machine without a sandbox needs `offer-without-sandbox` in `accept`. See docs/findings.md.

        Raises:
            InvalidArgument: It doesn't wait for confirmation, or is a job or study, which must be approved again.
        """
        if version is not None:
            with accepting(accept):
                version = await self._usable_number(permit, version)
        prepared = await run_in_thread(lambda: self._prepare(permit, version, outside_agreement=outside_agreement))
        _require_role(prepared.permit.name)
        with accepting(accept), commenting(comment):
            if prepared.permit.name.kind is Kind.OFFER:
                await require_sandbox(self._session)
            self._session.confirm(prepared.question)
            return await run_in_thread(lambda: prepared.store(self._folder, self._session.settings.approvals.people))

    async def accept(self, permit: str, *, accept: Sequence[str] = (), comment: str = "") -> Outcome:
        """Let a running job go on despite the findings that hold back this member's updates.

        With `[approvals] people = 2`, it takes effect after `approvals.confirm` by a second person.

        Args:
            permit: The job's id, which is also that of its permit.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.
            comment: A comment for this member's audit trail and its second approver.

        Raises:
            FindingError: `accept` lacks a finding that holds the updates. The error explains it.
        """
        with accepting(accept), commenting(comment):
            permits = await run_in_thread(lambda: self._with_id(permit))
            return await run_in_thread(lambda: accept_findings(self._session, permits[0].name.id))

    async def _usable_number(self, permit: str, number: int) -> int:
        """For a grant in force, that of a retired version's replacement."""
        # Imported lazily: it loads pyarrow.
        from node.api.exclusions.publication import usable_numbers

        details = await self.show(permit)
        if (details["kind"], details["state"]) != ("grant", "active"):
            return number
        name = Name(Kind.GRANT, details["id"])
        _require_role(name)
        data, recipient = details["data"][0], OrgId(details["recipients"][0])
        is_limited = await run_in_thread(lambda: self._names_versions(name))
        (usable,) = await usable_numbers(self._session, data, [number], recipient, is_limited=is_limited)
        return usable

    def _names_versions(self, name: Name) -> bool:
        with self._view() as view:
            grant = view.shown.journal.permit(name)
            return grant is not None and permitted_terms(view.shown.journal, grant).versions is not None

    @contextmanager
    def _view(self) -> Iterator[_View]:
        org = self._session.settings.org_id
        with ExitStack() as stack:
            try:
                committed = stack.enter_context(stored_ledger(self._folder))
                state = PendingState(org, Digest(bytes(32)), committed, WithdrawalFiles(self._folder))
                shown = Shown(org, state, journal_of(self._folder).read(), own_records(self._folder, org))
                claims = claims_of(shown)
                failure = UNREADABLE if claims is None else None
            except (OSError, *MALFORMED) as error:
                # Only the journal is indispensable.
                shown = Shown(org, MemoryState(), journal_of(self._folder).read())
                claims = None
                failure = UNREADABLE
                if isinstance(error, OSError) and error.errno is not None:
                    failure = Message.of("cannot tell what waits for confirmation: {error}", error=error)
            yield _View(self._folder, shown, policy_of(self._session.settings), claims or [], failure)

    def _prepare(self, prefix: str, version: int | None, *, outside_agreement: bool) -> Confirmation:
        with self._view() as view:
            item = view.find(prefix)[0]
            name = item.permit.name
            if KINDS[name.kind].renewal_advice and item.state not in ("active", "unconfirmed"):
                advice = Message.of(KINDS[name.kind].renewal_advice, id=name.id[:12])
                raise InvalidArgument(
                    Message.of(
                        "{name} is no longer in force, and cannot be confirmed; {advice}",
                        name=label_of(name),
                        advice=advice,
                    )
                )
            if name.kind in (Kind.JOB, Kind.STUDY):
                kind = name.kind.name.lower()
                raise InvalidArgument(
                    Message.error(
                        "approve-again",
                        "a {kind} cannot be confirmed, because the ledger lacks your data and options; approve it "
                        "again with them: {approve} {id} {--data FILE}",
                        kind=kind,
                        approve=Message.command(f"{kind} approve"),
                        id=name.id[:12],
                    )
                )
            if view.failure is not None:
                raise InvalidArgument(view.failure)
            permit = next((claim for claim in view.claims if claim.name == name), None)
            if permit is None and name.kind is Kind.AUTOMATIC and item.state == "stopped":
                permit = item.permit
            if name.kind is Kind.GRANT and (permit is not None or item.state == "active"):
                grant = permit or item.permit
                if exceptions := tuple(AgreementLimit(view.shown).exceptions(grant)):
                    exception_warnings(view.shown, grant.data[0], grant.orgs[0], outside_agreement=outside_agreement)
                    if permit is None:
                        return prepare(view.reach, grant, exceptions, view.claims)
                if permit is None and (extension := review_extension(view.shown, grant, version)) is not None:
                    number, review = extension
                    entries: tuple[Entry, ...] = (review.entry(view.shown.journal, name),)
                    described = effective_permit(view.shown.journal, grant)
                    return prepare(view.reach, described, entries, view.claims, [review], number)
            if permit is None:
                raise InvalidArgument(
                    Message.of(
                        "{name} is {state}, and does not wait for confirmation; to see what does: {lepton permit list}",
                        name=label_of(name),
                        state=word(item.state),
                    )
                )
            if version is not None:
                raise InvalidArgument(
                    Message.of(
                        "{permit} is no grant in force, so it cannot be extended to a version", permit=label_of(name)
                    )
                )
            entries = tuple(confirmation(view.shown, permit))
            return prepare(view.reach, permit, entries, view.claims, claim_reviews(view.shown, permit))

    def _with_id(self, prefix: str) -> builtins.list[Permit]:
        with self._view() as view:
            # The journal's terms replace a claim's, unless it has only a stop.
            permits: dict[Name, Permit] = {}
            for item in view.find(prefix):
                permits.setdefault(item.permit.name, view.shown.journal.permit(item.permit.name) or item.permit)
        return list(permits.values())

    def _effects(self, stopped: Sequence[Permit], users: dict[Name, builtins.list[OrgId]]) -> builtins.list[str]:
        """What a stop has done besides ending its permits. `users` are from before it."""
        reach = reach_of(self._session.folder)
        notes: builtins.list[str] = []
        for permit in stopped:
            if effect := KINDS[permit.name.kind].stop_note:
                notes.append(Message.of(effect, id=permit.name.id[:12], bars_automatic=BARS_AUTOMATIC))
        return [*notes, *changed_work(users, reach)]

    def _is_claimed(self, name: Name) -> bool:
        with self._view() as view:
            return any(item.state == "unconfirmed" and item.permit.name == name for item in view.items())


def confirm_as_second(session: Session, permit: str, version: int | None) -> Outcome:
    """Repeat a first approver's confirmation. The sign-off refuses it if its content has changed. Blocks."""
    # If the first approval made no exception, it is another decision.
    prepared = Permits(session)._prepare(permit, version, outside_agreement=True)
    return prepared.store(Folder(session.folder), session.settings.approvals.people)


def _require_role(name: Name) -> None:
    """Otherwise a forged record would let an approver give consent that needs an admin. Any can be the second."""
    actor = caller()
    if KINDS[name.kind].needs_admin and not (actor.is_admin or actor.via == "command"):
        raise InvalidArgument(
            Message.of("only an admin can give {permit}, so ask one to confirm it", permit=label_of(name))
        )


def _is_current(item: Item) -> bool:
    return item.state == "unconfirmed" or (item.state == "active" and item.permit.name.kind is not Kind.MEMBER)
