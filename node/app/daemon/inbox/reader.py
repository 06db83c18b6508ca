"""Gathers the items of all sources, and accounts for first approvals."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache, partial
from typing import Any, Final

from node.app.consent.datasets.replaced import retired_by_name
from node.app.consent.entries.shown import Shown
from node.app.consent.kinds.inbox_item import InboxItem
from node.app.consent.lifecycle.overview import MALFORMED
from node.app.consent.lifecycle.pending import PendingState
from node.app.consent.lifecycle.store import journal_of
from node.app.daemon.applicants import Applicants
from node.app.daemon.inbox.context import Context
from node.app.daemon.inbox.sources import SOURCES
from node.app.folder.settings import Folder
from node.app.folder.vaults import own_records
from node.app.text.timestamps import now_ms
from node.base.messages import Message
from node.base.types import OrgId
from node.core.permits import Journal
from node.edge.rpc import LISTED_MAX
from node.edge.rpc.inbox_shapes import InboxEntry
from node.edge.rpc.shapes import Status
from node.edge.rpc.study_shapes import StudySummary
from node.engine.tasks import TaskStore
from node.ledger.contracts.contract import Rejected

FACT_CHARACTERS_MAX: Final = 1_000
SECOND_APPROVAL: Final = "second-approval"
UNREADABLE: Final = "unreadable"
_PAGES: Final = {"job": "jobs", "study": "studies", "resume": "studies", "query": "queries", "linkage": "linkages"}
"""The decisions whose own page has the form for a second approver. `/approvals` has it for all."""


@dataclass(frozen=True, slots=True)
class Inbox:
    """One member's inbox. Use it on the daemon's loop."""

    org: OrgId
    folder: Folder
    pending: PendingState
    read_status: Callable[[], Status]
    read_studies: Callable[[], list[StudySummary]]

    async def entries(self) -> list[InboxEntry]:
        """At most `LISTED_MAX` of each kind, so that a flood of one kind hides no other."""
        by_kind = await self._read()
        return [_entry(kind, item) for kind, items in by_kind.items() for item in items[:LISTED_MAX]]

    async def counts(self) -> dict[str, int]:
        """The number of items of every kind, including zeros."""
        by_kind = await self._read()
        return {kind: len(items) for kind, items in by_kind.items()}

    async def _read(self) -> dict[str, list[InboxItem]]:
        context = await self._context()
        by_kind: dict[str, list[InboxItem]] = {kind: [] for kind in (*SOURCES, SECOND_APPROVAL, UNREADABLE)}
        for kind, source in SOURCES.items():
            try:
                by_kind[kind].extend(source(context))
            except (*MALFORMED, Rejected, OSError):
                # A forged record or a damaged file must neither hide the other kinds nor pass for an empty inbox.
                by_kind[UNREADABLE].append(_unreadable(kind))
        return _with_second_approvals(by_kind, context.status.get("first_approvals", ()))

    async def _context(self) -> Context:
        applicants = await asyncio.to_thread(Applicants(self.folder.applicants).all)
        held = await asyncio.to_thread(lambda: TaskStore(self.folder.tasks).waiting())
        self.pending.refresh()
        try:
            journal = journal_of(self.folder).read()
        except OSError:
            journal = Journal()  # The status reports the error.
        records = own_records(self.folder, self.org)
        return Context(
            shown=Shown(self.org, self.pending, journal, records),
            committed=self.pending.committed,
            folder=self.folder,
            now_ms=now_ms(self.pending),
            status=self.read_status(),
            read_studies=self.read_studies,
            read_retired=cache(partial(retired_by_name, self.folder, records)),
            applicants=applicants,
            held_tasks={range_id.task for range_id in held},
        )


def _with_second_approvals(
    by_kind: Mapping[str, list[InboxItem]], firsts: Sequence[Mapping[str, Any]]
) -> dict[str, list[InboxItem]]:
    """A first approval replaces the item that it answers, and keeps its kind: a job waits until both have approved."""
    kinds = {item.id: kind for kind, items in by_kind.items() for item in items}
    answered = {first["subject"] for first in firsts if _answers_its_subject(first)}
    remaining = {kind: [item for item in items if item.id not in answered] for kind, items in by_kind.items()}
    for first in firsts:
        kind = SECOND_APPROVAL
        if _answers_its_subject(first):
            kind = kinds.get(first["subject"], SECOND_APPROVAL)
        remaining[kind].append(_second_approval(first))
    return remaining


def _answers_its_subject(first: Mapping[str, Any]) -> bool:
    """`allow-without` has a study's id and `budget` a data set's name, but each is a decision of its own."""
    return first["kind"] not in ("allow-without", "budget")


def _second_approval(first: Mapping[str, Any]) -> InboxItem:
    page = _PAGES.get(first["kind"])
    return InboxItem(
        id=first["subject"],
        text="Waiting for a second approver: {what}",
        facts={"what": first["what"]},
        title="A decision waits for a second approver",
        page="/approvals" if page is None else f"/{page}/{first['subject']}",
        command=Message.of("{lepton approval confirm} {id}", id=first["id"][:12]),
        operation="approvals.confirm",
    )


def _unreadable(kind: str) -> InboxItem:
    return InboxItem(
        id=kind,
        text="Some items of the kind '{source}' may be missing, because a record is damaged or forged",
        facts={"source": kind},
        title="The list of waiting decisions is incomplete",
        page="/",
        command=Message.command("doctor"),
        operation="member.waiting",
    )


def _entry(kind: str, item: InboxItem) -> InboxEntry:
    facts = {name: _shortened(fact) for name, fact in item.facts.items()}
    return {
        "kind": kind,
        "id": item.id,
        "what": item.text.format(**facts),
        "text": item.text,
        "facts": facts,
        "title": item.title,
        "page": item.page,
        "command": item.command,
        "operation": item.operation,
    }


def _shortened(fact: str) -> str:
    if len(fact) <= FACT_CHARACTERS_MAX:
        return fact
    return fact[:FACT_CHARACTERS_MAX] + "…"
