"""Agreements between organisations on the use of data."""

from collections.abc import Sequence
from typing import cast

from node.api.arguments import parse_moment, parse_operation, parse_org
from node.api.session import Question, Session
from node.api.shapes import Agreement
from node.app.common.timestamps import iso
from node.base.types import Digest
from node.ledger.contracts.agreements import Sign, Terms, Withdraw
from node.operator import Outcome


class Agreements:
    """The network's agreements. One is named by its id, or by the first digits of it."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def list(self) -> list[Agreement]:
        """The newest 200 agreements, newest first."""
        return cast("list[Agreement]", await self._session.client.read("agreements"))

    async def get(self, agreement: str) -> Agreement:
        """One agreement."""
        (found,) = await self._session.client.read("agreements", agreement=agreement)
        return cast(Agreement, found)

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
        """Draft an agreement and sign it. It is in force once every other party has signed too.

        This member is always a party. `operations` are of train, evaluate, statistics, download and compute; `until` is
        a date or time in UTC. Nothing enforces `conditions`, which are for people. The outcome's `id` is the
        agreement's.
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
        for name in terms.data:
            # One query for each name: a list would contain only the newest data sets.
            if not await session.client.read("sharing", data=name):
                session.say(f"the ledger has no data set {name} yet; check that the name is right")
        session.confirm(Question(_terms_rows(terms)))
        return await session.submit("agreements", "draft", terms)

    async def sign(self, agreement: str) -> Outcome:
        """Sign an agreement that names this organisation as a party."""
        found = await self.get(agreement)
        self._session.confirm(Question((*agreement_rows(found), ("you", "sign this agreement"))))
        return await self._session.submit("agreements", "sign", Sign(Digest(bytes.fromhex(found["id"]))))

    async def withdraw(self, agreement: str, why: str = "") -> Outcome:
        """End an agreement at once for all its parties, even one that this member has not signed."""
        id_ = await self._session.find("agreement", agreement)
        return await self._session.submit("agreements", "withdraw", Withdraw(id_, why))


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


def agreement_rows(found: Agreement) -> tuple[tuple[str, str], ...]:
    """An agreement as lines to read."""
    ended = found["withdrawn"]
    rows = (
        ("title", found["title"]),
        ("state", found["state"]),
        ("parties", " ".join(found["parties"])),
        ("signed", ", ".join(f"{one['org']} ({one['at']})" for one in found["signed"])),
        ("missing", " ".join(found["missing"])),
        ("data", " ".join(found["data"])),
        ("purposes", "; ".join(found["purposes"])),
        ("operations", " ".join(found["operations"])),
        ("until", found["expires"]),
        ("conditions", found["conditions"]),
    )
    return rows if ended is None else (*rows, ("withdrawn", f"by {ended['org']} ({ended['at']}): {ended['why']}"))
