"""Deletes the join request of an organisation that was admitted and has left, which would otherwise look pending."""

import asyncio

from node.app.daemon.applicants import Applicant, Applicants
from node.base.ports import Store, Writes
from node.base.types import Height
from node.engine.capability import Capability
from node.ledger.contracts import membership
from node.ledger.contracts.contract import touches, view


class FormerApplicants(Capability):
    """A request that arrived after the departure is a new one, and stays."""

    def __init__(self, applicants: Applicants, store: Store) -> None:
        self._applicants = applicants
        self._store = store
        self._entries = view(store.state, membership.NAME)
        self._changed = asyncio.Event()

    def on_block(self, height: Height, writes: Writes | None) -> None:
        if touches(writes, membership.NAME):
            self._changed.set()

    async def run(self) -> None:
        while True:
            self._changed.clear()
            for applicant in await asyncio.to_thread(self._applicants.all):
                if self._has_left_since(applicant):
                    await asyncio.to_thread(self._applicants.forget, applicant.card)
            await self._changed.wait()

    def _has_left_since(self, applicant: Applicant) -> bool:
        body = applicant.card.body
        status = membership.status_of(self._entries, body.org)
        card = membership.card_of(self._entries, body.org)
        if status is None or card is None or membership.may_connect(self._entries, body.org):
            return False
        if card.body.organisation_key != body.organisation_key:
            return False
        last_as_member = self._store.chain.certified_header(Height(status.since - 1))
        return last_as_member is not None and applicant.received_ms < last_as_member.header.time_ms
