"""Key rotation and address changes without restarting the daemon.

Both publish a new card: the signed list of a member's public keys and addresses.
"""

import hashlib
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import TypedDict

from node.api.errors import InvalidArgument
from node.api.session import Session, accepted, run_in_thread, warn_if_slow
from node.app.admin.key_rotation import NextCard, change_addresses, rotate_keys
from node.app.folder.creation import TLS_DAYS, member_passphrase
from node.app.folder.settings import Folder
from node.base.codec import decode, encode
from node.base.types import Card, CardBody
from node.edge.storage import KeyName, read_card, write_card
from node.operator import DaemonUnreachable, Outcome

KINDS = ("organisation", "node", "tls", "data")


class Key(TypedDict):
    """A key, as printed by `lepton keys show --json`."""

    key: str
    """organisation, node, tls or data."""
    public: str
    """The public key; for TLS the certificate's SHA-256."""
    state: str
    """`on the ledger` for the current key, `next` for a newer one that is not published yet, or `earlier`."""
    held: bool
    """Whether the daemon has loaded the private key."""


class HeldKeys(TypedDict):
    """A member's keys."""

    card: int
    """The sequence number of the latest card on the ledger."""
    tls_until_ms: int
    keys: list[Key]
    notes: list[str]
    """Warnings about the keys."""


class Keys:
    """This member's organisation, node, TLS and data keys.

    Example::

        await member.keys.rotate(["tls"])
        print((await member.keys.show())["tls_until_ms"])
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    async def show(self) -> HeldKeys:
        """List the keys on the ledger and those loaded by the daemon. Raises `InvalidArgument` before admission."""
        status, card = await self._session.client.status(), await self._session.client.card()
        if not card:
            raise InvalidArgument(
                "this organisation has no card on the ledger yet; the members must first vote to admit it"
            )
        body = decode(Card, card).body
        keys = _rows(body, status["keys"])
        return {"card": body.sequence, "tls_until_ms": body.tls_until_ms, "keys": keys, "notes": status["warnings"]}

    async def rotate(
        self, kinds: Collection[str], *, tls_days: int = TLS_DAYS, card_out: Path | None = None
    ) -> Outcome | NextCard:
        """Rotate keys and publish the new card. If interrupted, repeat the call to finish.

        Args:
            kinds: Any of organisation, node, tls and data.
            tls_days: The validity of a new TLS certificate.
            card_out: Write the card to this file for another member to publish, instead of publishing it.

        Returns:
            The outcome, or the new card if `card_out` is given.
        """
        names = {KeyName[kind.upper()] for kind in kinds}
        root = self._session.folder
        return await self._renew(
            lambda card, passphrase: rotate_keys(root, names, card, passphrase, tls_days=tls_days), card_out
        )

    async def change_addresses(self, addresses: Sequence[str], *, card_out: Path | None = None) -> Outcome | NextCard:
        """Publish this member's addresses (`host:port`, preferred first). `card_out` works as in `rotate`."""
        root = self._session.folder
        return await self._renew(lambda card, passphrase: change_addresses(root, card, passphrase, addresses), card_out)

    async def take(self) -> list[str]:
        """Make the daemon load new key files from the member's folder, and return their names."""
        return await self._session.client.take_keys(self._passphrase())

    async def present(self, card: Path | str) -> Outcome:
        """Publish the newer card of an organisation that can no longer connect with its old keys."""
        newer = read_card(Path(card))
        return accepted(await warn_if_slow(self._session.client.present(encode(newer)), self._session.say))

    async def _renew(self, make_card: Callable[[Card, str], NextCard], card_out: Path | None) -> Outcome | NextCard:
        passphrase, client = self._passphrase(), self._session.client
        card = await self._card()
        renewed = await run_in_thread(lambda: make_card(card, passphrase))
        if card_out is None:
            await client.take_keys(passphrase)
            presented = client.present(encode(renewed.card), renewed.endorsement or b"")
            return accepted(await warn_if_slow(presented, self._session.say))
        write_card(card_out, renewed.card)
        try:
            await client.take_keys(passphrase)
        except DaemonUnreachable:
            self._session.say("The daemon is not running; it will load the new keys when it starts.")
        return renewed

    async def _card(self) -> Card:
        """Return the latest card on the ledger, falling back to the one in the member's folder."""
        try:
            card = await self._session.client.card()
        except DaemonUnreachable:
            card = b""
        return decode(Card, card) if card else read_card(Folder(self._session.folder).card)

    def _passphrase(self) -> str:
        return member_passphrase(self._session.folder, self._session.settings, self._session.passphrase)


def _rows(body: CardBody, loaded: dict[str, list[str]]) -> list[Key]:
    """List the keys on the ledger's card and the other loaded keys, newest first."""
    on_card = (body.organisation_key, body.node_key, hashlib.sha256(body.tls_certificate).digest(), body.data_key)
    rows: list[Key] = []
    for kind, key in zip(KINDS, on_card, strict=True):
        public, loaded_keys = key.hex(), loaded.get(kind, [])
        listed = loaded_keys if public in loaded_keys else [public, *loaded_keys]
        for other in listed:
            state = "next" if listed.index(other) < listed.index(public) else "earlier"
            state = "on the ledger" if other == public else state
            rows.append({"key": kind, "public": other, "state": state, "held": other in loaded_keys})
    return rows
