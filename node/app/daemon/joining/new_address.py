"""Publishes an address that an applicant corrected after the members had begun to vote on its card."""

import asyncio
from dataclasses import replace

from node.app.folder.settings import Folder
from node.base.codec import encode
from node.base.types import Card, OrgId
from node.edge.storage import FileError, read_card
from node.engine.capability import Capability
from node.engine.duties import Tell
from node.engine.replica import Replica
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view

POLL_S = 2.0


class NewAddress(Capability):
    """Works once after each start, because `lepton network join` changes no card that the ledger already has."""

    def __init__(self, org: OrgId, folder: Folder, replica: Replica, tell: Tell) -> None:
        self._org = org
        self._folder = folder
        self._replica = replica
        self._tell = tell

    async def run(self) -> None:
        while True:
            await asyncio.sleep(POLL_S)
            if not self._is_voting():
                continue
            card = self._unpublished_card()
            if card is None:
                break
            await self._tell(membership.NAME, "present", encode(membership.Present(card, None)))
        await super().run()

    def _is_voting(self) -> bool:
        """A silent member may be a twin. One that is behind may see an outdated card."""
        replica = self._replica
        return self._org in replica.members.keys and replica.why_silent is None and not replica.is_behind(1)

    def _unpublished_card(self) -> Card | None:
        """The folder's card, if it is newer than the ledger's and has the same keys."""
        published = membership.card_of(view(self._replica.state, membership.NAME), self._org)
        try:
            own = read_card(self._folder.card)
        except FileError:
            return None
        if published is None or own.body.sequence <= published.body.sequence:
            return None
        expected = replace(published.body, sequence=own.body.sequence, addresses=own.body.addresses)
        return own if own.body == expected else None
