"""Data use agreements between organisations."""

import time
from collections.abc import Sequence

from node.api.arguments import check_reason, parse_moment, parse_operation, parse_org, require_none
from node.api.oversight.comments import commenting
from node.api.reviews.data import warn_of_source_purposes
from node.api.session import Question, Session
from node.api.shapes import Agreement
from node.authoring.files.checks.data import agreement_problems
from node.base.types import Digest
from node.common.timestamps import iso
from node.ledger.contracts.agreements import Sign, Terms, Withdraw
from node.operator import Outcome, topics


class Agreements:
    """Data use agreements. Methods identify an agreement by its id or a unique prefix.

    Example::

        for agreement in await member.agreements.list():
            print(agreement["title"], agreement["state"])
        await member.agreements.sign("5be2")
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    async def list(self) -> list[Agreement]:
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
    ) -> Outcome:
        """Draft and sign an agreement. It takes effect once all parties have signed.

        Args:
            title: A short title.
            parties: The other organisations. This member is always a party.
            data: The data sets that it covers, as `name` or `owner/name`.
            purposes: The permitted purposes.
            operations: Any of train, evaluate, statistics, download and compute.
            until: The expiry as an ISO 8601 date or time, in UTC by default.
            conditions: Further terms in free text. Lepton doesn't enforce them.

        Returns:
            The outcome, whose `id` is the agreement's id.

        Raises:
            InvalidArgument: A term is malformed, missing or too long, or a data set's owner is not a party.
        """
        session = self._session
        terms = Terms(
            title=title,
            parties=tuple(sorted({session.settings.org_id, *map(parse_org, parties)})),
            data=tuple(sorted({session.full_name(name) for name in data})),
            purposes=tuple(sorted(set(purposes))),
            operations=tuple(sorted({parse_operation(name) for name in operations})),
            expires_ms=parse_moment(until),
            conditions=conditions,
        )
        require_none(agreement_problems(terms, time.time_ns() // 1_000_000))
        await session.require_members(terms.parties)
        for name in terms.data:
            # One query for each name: a list would contain only the newest data sets.
            if not await session.client.query(topics.SHARING, data=name):
                session.say(f"data set {name} is not registered yet; check the name")
            await warn_of_source_purposes(session, name, terms.purposes)
        session.confirm(Question(_terms_rows(terms)))
        return await session.submit("agreements", "draft", terms)

    async def sign(self, agreement: str, *, comment: str = "") -> Outcome:
        """Sign an agreement that names this organisation as a party. `comment` goes to its audit trail."""
        details = await self.get(agreement)
        for data in details["data"]:
            await warn_of_source_purposes(self._session, data, details["purposes"])
        self._session.confirm(Question((*agreement_rows(details), ("action", "sign this agreement"))))
        with commenting(comment):
            return await self._session.submit("agreements", "sign", Sign(Digest(bytes.fromhex(details["id"]))))

    async def withdraw(self, agreement: str, why: str = "", *, with_derived: bool = False) -> Outcome:
        """Terminate an agreement immediately for all parties, even if this member hasn't signed it.

        `with_derived` also stops the same members' use of the data sets that are derived from its data.
        """
        # Imported lazily: it loads every contract.
        from node.api.oversight.stopping import take_back

        check_reason(why)
        id_ = await self._session.find("agreement", agreement)
        return await take_back(self._session, "agreements", "withdraw", Withdraw(id_, why), with_derived=with_derived)


def _terms_rows(terms: Terms) -> tuple[tuple[str, str], ...]:
    return (
        ("title", terms.title),
        ("parties", " ".join(terms.parties)),
        ("data", " ".join(terms.data)),
        ("purposes", "; ".join(terms.purposes)),
        ("operations", " ".join(operation.name.lower() for operation in terms.operations)),
        ("until", iso(terms.expires_ms)),
        ("conditions", terms.conditions),
    )


def agreement_rows(agreement: Agreement) -> tuple[tuple[str, str], ...]:
    """Format an agreement as (label, value) rows."""
    withdrawal = agreement["withdrawn"]
    rows = (
        ("title", agreement["title"]),
        ("state", agreement["state"]),
        ("parties", " ".join(agreement["parties"])),
        ("signed", ", ".join(f"{signature['org']} ({signature['at']})" for signature in agreement["signed"])),
        ("missing", " ".join(agreement["missing"])),
        ("data", " ".join(agreement["data"])),
        ("purposes", "; ".join(agreement["purposes"])),
        ("operations", " ".join(agreement["operations"])),
        ("until", agreement["expires"]),
        ("conditions", agreement["conditions"]),
    )
    return (
        rows
        if withdrawal is None
        else (*rows, ("withdrawn", f"by {withdrawal['org']} ({withdrawal['at']}): {withdrawal['why']}"))
    )
