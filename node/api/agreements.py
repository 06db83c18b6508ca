"""Data use agreements between organisations."""

import builtins
import re
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from node.api.arguments import check_reason, parse_operation, parse_org, parse_until, require_none
from node.api.cited_documents import require_cited, salted_digest
from node.api.errors import InvalidArgument
from node.api.oversight.comments import commenting
from node.api.privacy import note_withheld_key
from node.api.session import Question, Session, run_in_thread
from node.api.shapes import Agreement
from node.app.authoring.files.checks.data import agreement_problems
from node.app.text.agreement_text import scope_rows, scope_rows_of
from node.app.text.timestamps import until_text
from node.app.text.words import word
from node.base.findings.acceptance import accepting
from node.base.messages import Message
from node.base.types import Digest
from node.edge.rpc import Outcome, topics
from node.ledger.contracts.agreements import DataVersions, Scope, Sign, Terms, Withdraw


class Agreements:
    """Data use agreements. Methods identify an agreement by its id or a unique prefix.

    Example::

        for agreement in await member.agreements.list():
            print(agreement["title"], agreement["state"])
        await member.agreements.sign("5be2")
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    async def list(self) -> builtins.list[Agreement]:
        """List the 200 most recent agreements, newest first."""
        return await self._session.client.query(topics.AGREEMENTS)

    async def get(self, agreement: str) -> Agreement:
        """Return an agreement. Raises `DaemonRefused` unless exactly one id matches."""
        (match,) = await self._session.client.query(topics.AGREEMENTS, agreement=agreement)
        return match

    async def draft(
        self,
        title: str,
        *,
        parties: Sequence[str],
        data: Sequence[str],
        purposes: Sequence[str],
        operations: Sequence[str],
        until: str,
        conditions: str = "",
        versions: Sequence[int | str] = (),
        recipients: Sequence[str] = (),
        beneficiaries: Sequence[str] = (),
        document: Path | str | None = None,
        document_sha256: str = "",
        salt: str = "",
        accept: Sequence[str] = (),
    ) -> Outcome:
        """Draft and sign an agreement. It takes effect once all parties have signed.

        From now on, the other parties get new access to your data sets in it only under an agreement in force.

        Args:
            title: A short title.
            parties: The other organisations. This member is always a party.
            data: The data sets that it covers, as `name` or `owner/name`.
            purposes: The permitted purposes.
            operations: Any of train, evaluate, statistics, download and compute.
            until: The last day, or the time of expiry, in ISO 8601. The default time zone is UTC.
            conditions: Further terms in free text. Lepton doesn't enforce them.
            versions: The only versions that it covers, as `name@2`, or as `2` if it has one data set. By default, each
                grant under it decides.
            recipients: The only parties that can get access under it. By default, all can.
            beneficiaries: Members besides the parties whose jobs, studies and tasks the rows may serve.
            document: A file to cite, such as a contract with prices. Only its salted digest is published.
            document_sha256: The file's SHA-256, instead of `document`.
            salt: The document's salt, from `secrets.token_hex(16)`. Keep it, and send it to the other parties
                with the file.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.

        Returns:
            The outcome, whose `id` is the agreement's id.

        Raises:
            InvalidArgument: A term is malformed, missing or too long, or a data set's owner is not a party.
        """
        # Imported lazily: the small client has no ledger.
        from node.api.reviews.grant import signature_findings

        session = self._session
        terms = Terms(
            title=title,
            parties=tuple(sorted({session.settings.org_id, *map(parse_org, parties)})),
            data=tuple(sorted({session.full_name(name) for name in data})),
            purposes=tuple(sorted(set(purposes))),
            operations=tuple(sorted({parse_operation(name) for name in operations})),
            expires_ms=parse_until(until),
            conditions=conditions,
        )
        scope = Scope(
            versions=_parse_versions(session, terms.data, versions),
            others=tuple(sorted(set(map(parse_org, beneficiaries)) - set(terms.parties))),
            document=await run_in_thread(lambda: salted_digest(document, document_sha256, salt)),
            recipients=tuple(sorted(set(map(parse_org, recipients)))) or None,
        )
        terms = replace(terms, scope=scope)
        require_none(agreement_problems(terms, time.time_ns() // 1_000_000))
        await session.require_members([*terms.parties, *scope.others])
        for name in terms.data:
            await _warn_if_unregistered(session, name, terms.versions_of(name))
        findings = await run_in_thread(lambda: signature_findings(session, terms))
        with accepting(accept):
            session.confirm(Question(_terms_rows(terms), notes=findings, parties=terms.parties))
            outcome = await session.submit("agreements", "draft", terms)
        if terms.document is None:
            return outcome
        note = Message.note(
            "document-salt",
            "Keep the document and its salt, {salt}, and send both to the other parties yourself.",
            salt=salt.strip(),
        )
        return replace(outcome, notes=(*outcome.notes, note))

    async def sign(
        self,
        agreement: str,
        *,
        grant: bool = False,
        comment: str = "",
        document: Path | str | None = None,
        document_sha256: str = "",
        salt: str = "",
        accept: Sequence[str] = (),
    ) -> Outcome:
        """Sign an agreement that names this organisation as a party. `comment` goes to its audit trail.

        If it cites a document, pass that as for `check_document`.

        `grant` also grants your data sets in it to its recipients, so that they need no request. That covers today's
        latest version, and later ones with no further column. It also works after you have signed.

        `accept` names the findings to go on despite. See docs/findings.md.

        Raises:
            InvalidArgument: With `grant`, the agreement names no recipients, or your data sets don't exist yet.
        """
        # Imported lazily: the small client has no ledger.
        from node.api.reviews.agreed_grants import agreed_grants, review_agreed
        from node.api.reviews.grant import require_unchanged, signature_findings

        session = self._session
        details = await self.check_document(agreement, document=document, document_sha256=document_sha256, salt=salt)
        id_ = Digest(bytes.fromhex(details["id"]))
        grants = await run_in_thread(lambda: agreed_grants(session, id_)) if grant else []
        calls: list[tuple[str, str, object]] = [("access", "grant-agreed", call) for call in grants]
        action = Message.of("grant under this agreement")
        if not grant or session.settings.org in details["missing"]:
            calls.insert(0, ("agreements", "sign", Sign(id_)))
            action = Message.of("sign this agreement")
        if not calls:
            note = Message.of("You have already signed and granted this, so nothing was sent.")
            return Outcome(b"", True, 0, True, "", "", (note,))
        granted, findings = await run_in_thread(lambda: review_agreed(session, grants))
        findings += await run_in_thread(lambda: signature_findings(session, id_))
        rows = (*agreement_rows(details), ("action", action), *granted)
        with accepting(accept), commenting(comment):
            session.confirm(Question(rows, notes=tuple(dict.fromkeys(findings)), parties=tuple(details["parties"])))
            current, _ = await run_in_thread(lambda: review_agreed(session, grants))
            require_unchanged(Message.of("a data set"), granted, current)
            outcomes = [await session.submit(*call) for call in calls]
        for data, recipient in {(call.data, call.recipient) for call in grants if call.granted.releases_rows}:
            await note_withheld_key(session, data, recipient)
        return next((outcome for outcome in outcomes if not outcome.accepted), outcomes[0])

    async def check_document(
        self, agreement: str, *, document: Path | str | None = None, document_sha256: str = "", salt: str = ""
    ) -> Agreement:
        """Return an agreement, after checking that it cites exactly this document.

        Args:
            agreement: The agreement's id.
            document: The file that its drafter has sent.
            document_sha256: The file's SHA-256, instead of `document`.
            salt: The salt that its drafter has sent.

        Raises:
            InvalidArgument: The file or the salt differs or is missing, or the agreement cites no document.
        """
        details = await self.get(agreement)
        digest = await run_in_thread(lambda: salted_digest(document, document_sha256, salt))
        require_cited(details, digest)
        return details

    async def withdraw(self, agreement: str, why: str = "", *, with_derived: bool = False) -> Outcome:
        """Terminate an agreement immediately for all parties, even if this member hasn't signed it.

        It also ends the recipients' grants for copies and derived data sets of this member's data, except those under
        another agreement or outside all. `with_derived` also ends the jobs, studies and other uses of those with them.
        The outcome's `notes` name the access that remains.
        """
        # Imported lazily: it loads every contract.
        from node.api.oversight.agreement_remains import remaining_grants
        from node.api.oversight.stopping import take_back

        check_reason(why)
        id_ = await self._session.find("agreement", agreement)
        outcome = await take_back(
            self._session, "agreements", "withdraw", Withdraw(id_, why), with_derived=with_derived
        )
        remaining = await run_in_thread(lambda: remaining_grants(self._session, id_))
        return replace(outcome, notes=(*outcome.notes, *remaining))


def _parse_versions(session: Session, data: Sequence[str], versions: Sequence[int | str]) -> tuple[DataVersions, ...]:
    if isinstance(versions, str | int):
        raise InvalidArgument(f"`versions` must be a list, such as [{versions!r}]")
    numbers: dict[str, set[int]] = {}
    for version in versions:
        name, _, number = str(version).strip().rpartition("@")
        if not re.fullmatch("[1-9][0-9]{0,8}", number):
            raise InvalidArgument(
                Message.of("{version!r} is not a version: write a number from 1, such as 2 or NAME@2", version=version)
            )
        if not name and len(data) != 1:
            raise InvalidArgument(
                Message.of("say which data set version {number} belongs to: write NAME@{number}", number=number)
            )
        name = session.full_name(name) if name else data[0]
        if name not in data:
            raise InvalidArgument(
                Message.of(
                    "{version!r} is not a version of the agreement's data sets: {names}",
                    version=version,
                    names=", ".join(data),
                )
            )
        numbers.setdefault(name, set()).add(int(number))
    return tuple(DataVersions(name, tuple(sorted(numbers[name]))) for name in sorted(numbers))


async def _warn_if_unregistered(session: Session, data: str, numbers: Sequence[int]) -> None:
    # One query for each name: a list would contain only the newest data sets.
    registered = await session.client.query(topics.SHARING, data=data)
    if not registered:
        session.say(Message.of("data set {data} is not registered yet; check the name", data=data))
    elif max(numbers, default=0) > registered[0]["version"]:
        session.say(
            Message.of(
                "version {number} of {data} is not registered yet; check the number", number=max(numbers), data=data
            )
        )


def _terms_rows(terms: Terms) -> tuple[tuple[str, str], ...]:
    return (
        ("title", terms.title),
        ("parties", " ".join(terms.parties)),
        ("data", " ".join(terms.data)),
        ("purposes", "; ".join(terms.purposes)),
        ("operations", Message(" ").join(word(operation.name.lower()) for operation in terms.operations)),
        *scope_rows_of(terms),
        ("until", until_text(terms.expires_ms)),
        ("conditions", terms.conditions),
    )


def agreement_rows(agreement: Agreement) -> tuple[tuple[str, str], ...]:
    """Format an agreement as (label, value) rows."""
    withdrawal = agreement["withdrawn"]
    rows = (
        ("title", agreement["title"]),
        ("state", word(agreement["state"])),
        ("parties", " ".join(agreement["parties"])),
        ("signed", ", ".join(f"{signature['org']} ({signature['at']})" for signature in agreement["signed"])),
        ("missing", " ".join(agreement["missing"])),
        ("data", " ".join(agreement["data"])),
        ("purposes", "; ".join(agreement["purposes"])),
        ("operations", Message(" ").join(map(word, agreement["operations"]))),
        *scope_rows(
            agreement["data"],
            agreement["versions"],
            agreement["beneficiaries"],
            agreement["document"],
            agreement.get("recipients", ()),
        ),
        ("until", agreement["until"]),
        ("conditions", agreement["conditions"]),
    )
    return (
        rows
        if withdrawal is None
        else (*rows, ("withdrawn", f"by {withdrawal['org']} ({withdrawal['at']}): {withdrawal['why']}"))
    )
