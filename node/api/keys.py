"""A member's keys and addresses, renewed while its daemon runs."""

import hashlib
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import TypedDict

from node.api.errors import InvalidArgument
from node.api.session import Session, accepted, noticed, run_in_thread
from node.app.admin.key_rotation import NextCard, change_addresses, rotate_keys
from node.app.folder.creation import TLS_DAYS, member_passphrase
from node.app.folder.settings import Folder
from node.base.codec import decode, encode
from node.base.types import Card, CardBody
from node.edge.storage import KeyName, read_card, write_card
from node.operator import DaemonUnreachable, Outcome

KINDS = ("organisation", "node", "tls", "data")


class Key(TypedDict):
    """One key, as `lepton keys show --json` has it."""

    key: str
    """organisation, node, tls or data."""
    public: str
    """The public key; for TLS the certificate's SHA-256."""
    state: str
    """on the ledger, next or earlier."""
    held: bool
    """Whether the daemon has opened the private key."""


class HeldKeys(TypedDict):
    """A member's keys."""

    card: int
    """The number of the newest card on the ledger."""
    tls_until_ms: int
    keys: list[Key]
    notes: list[str]
    """What the operator should do about them."""


class Keys:
    """The member's keys: organisation, node, tls and data."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def show(self) -> HeldKeys:
        """Which keys are on the ledger, and which the daemon has opened."""
        status, card = await self._session.client.status(), await self._session.client.card()
        if not card:
            raise InvalidArgument("the ledger has no card of this organisation yet; a motion must admit it")
        body = decode(Card, card).body
        keys = _rows(body, status["keys"])
        return {"card": body.sequence, "tls_until_ms": body.tls_until_ms, "keys": keys, "notes": status["warnings"]}

    async def rotate(
        self, kinds: Collection[str], *, tls_days: int = TLS_DAYS, card_out: Path | None = None
    ) -> Outcome | NextCard:
        """Renew keys, and publish the new card. If it is interrupted, the same call finishes it.

        With `card_out`, the new card is written to that file for another member to publish, and returned.
        """
        names = {KeyName[kind.upper()] for kind in kinds}
        root = self._session.folder
        return await self._renew(lambda card, words: rotate_keys(root, names, card, words, tls_days=tls_days), card_out)

    async def change_addresses(self, addresses: Sequence[str], *, card_out: Path | None = None) -> Outcome | NextCard:
        """Publish new addresses (host:port, the best first) at which others reach this member."""
        root = self._session.folder
        return await self._renew(lambda card, words: change_addresses(root, card, words, addresses), card_out)

    async def take(self) -> list[str]:
        """Have the running daemon open new key files in the member's folder. Returns their names."""
        return await self._session.client.take_keys(self._passphrase())

    async def present(self, card: Path | str) -> Outcome:
        """Publish the newer card of an organisation that can no longer connect with its old keys."""
        shown = read_card(Path(card))
        return accepted(await noticed(self._session.client.present(encode(shown)), self._session.say))

    async def _renew(self, following: Callable[[Card, str], NextCard], card_out: Path | None) -> Outcome | NextCard:
        words, client = self._passphrase(), self._session.client
        card = await self._card()
        found = await run_in_thread(lambda: following(card, words))
        if card_out is None:
            await client.take_keys(words)
            presented = client.present(encode(found.card), found.endorsement or b"")
            return accepted(await noticed(presented, self._session.say))
        write_card(card_out, found.card)
        try:
            await client.take_keys(words)
        except DaemonUnreachable:
            self._session.say("The daemon is not running; it will open the new keys when it starts.")
        return found

    async def _card(self) -> Card:
        """The newest card on the ledger, from the daemon; if it does not run, the card in the folder."""
        try:
            card = await self._session.client.card()
        except DaemonUnreachable:
            card = b""
        return decode(Card, card) if card else read_card(Folder(self._session.folder).card)

    def _passphrase(self) -> str:
        return member_passphrase(self._session.folder, self._session.settings, self._session.passphrase)


def _rows(body: CardBody, held: dict[str, list[str]]) -> list[Key]:
    """The keys on the ledger's card and the others that the daemon has opened, newest first."""
    on_card = (body.organisation_key, body.node_key, hashlib.sha256(body.tls_certificate).digest(), body.data_key)
    rows: list[Key] = []
    for kind, key in zip(KINDS, on_card, strict=True):
        public, owned = key.hex(), held.get(kind, [])
        shown = owned if public in owned else [public, *owned]
        for other in shown:
            state = "next" if shown.index(other) < shown.index(public) else "earlier"
            state = "on the ledger" if other == public else state
            rows.append({"key": kind, "public": other, "state": state, "held": other in owned})
    return rows
