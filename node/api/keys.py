"""Key rotation and address changes without restarting the daemon.

Both publish a new card: the signed list of a member's public keys and addresses.
"""

import hashlib
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TypedDict

from node.api.errors import InvalidArgument
from node.api.session import Question, Session, accepted, run_in_thread, warn_if_slow
from node.app.admin.key_rotation import NextCard, activate_keys, change_addresses, reset_keys, rotate_keys, store_keys
from node.app.folder.certificate_term import TLS_DAYS
from node.app.folder.creation import member_passphrase
from node.app.folder.settings import Folder
from node.app.folder.stored_keys import read_stored_keys, write_stored_keys
from node.base.codec import decode, encode
from node.base.messages import Message
from node.base.types import Card, CardBody
from node.edge.rpc import DaemonUnreachable, Outcome, topics
from node.edge.storage import KeyName, read_card, write_card

KINDS = ("organisation", "node", "tls", "data")
AWAITS_BACKUP = "awaits-backup"
"""The code of a rotation whose keys are stored, but not published yet."""
CARD_NUMBER_MAX = 1 << 62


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

        outcome = await member.keys.rotate(["tls"])
        if outcome.code == "awaits-backup":
            ...  # back up the member's folder
            await member.keys.activate()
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
        notes = list(status["warnings"])
        if stored := read_stored_keys(self._session.folder, body):
            kinds = ", ".join(name.name.lower() for name in stored)
            notes.append(
                Message.of(
                    "new keys are stored ({kinds}): back up the member's folder, then run {lepton keys activate}",
                    kinds=kinds,
                )
            )
        return {"card": body.sequence, "tls_until_ms": body.tls_until_ms, "keys": keys, "notes": notes}

    async def rotate(
        self, kinds: Collection[str], *, tls_days: int = TLS_DAYS, card_out: Path | None = None, now: bool = False
    ) -> Outcome | NextCard:
        """Rotate keys and publish the new card. If interrupted, repeat the call to finish.

        In a network of three members or fewer, losing the new keys would stop the ledger. There, this only stores
        them, and the outcome has the code `awaits-backup`: back up the member's folder, then call `activate`.

        Args:
            kinds: Any of organisation, node, tls and data.
            tls_days: The validity of a new TLS certificate.
            card_out: Write the card to this file for another member to publish, instead of publishing it. Back up
                the member's folder before you send it.
            now: Don't wait for a backup, as after a theft. Keys that were stored earlier are not used.

        Returns:
            The outcome, or the new card if `card_out` is given.
        """
        if not kinds or any(kind.lower() not in KINDS for kind in kinds):
            raise InvalidArgument(f"cannot rotate {kinds!r}: pass a list with any of {', '.join(KINDS)}")
        names = [KeyName[kind] for kind in dict.fromkeys(map(str.upper, kinds))]
        root = self._session.folder
        if card_out is None and not now and await self._is_indispensable():
            return await self._store(names, tls_days)
        renewed = await self._renew(
            lambda card, passphrase: rotate_keys(root, names, card, passphrase, tls_days=tls_days), card_out
        )
        note = f"Back up {root} now: earlier backups lack the new keys, so they cannot restore this member."
        return replace(renewed, notes=(*renewed.notes, note)) if isinstance(renewed, Outcome) else renewed

    async def activate(self) -> Outcome:
        """Publish the keys that `rotate` has stored. Back up the member's folder first."""
        root = self._session.folder
        outcome = await self._renew(lambda card, passphrase: activate_keys(root, card, passphrase), None)
        assert isinstance(outcome, Outcome), "the card was published"
        write_stored_keys(root, read_stored_keys(root, (await self._card()).body))
        return outcome

    async def reset(self, *, after_card: int) -> Card:
        """Replace all keys after a disk loss, and write `card.json` for the members to vote on with `network.replace`.

        `after_card` is the number of this organisation's card on the ledger. The daemon must be stopped.
        """
        if not 1 <= after_card <= CARD_NUMBER_MAX:
            raise InvalidArgument(
                Message.of(
                    "{after_card} is not a card's number: a member finds it with {lepton network members elsewhere}",
                    after_card=after_card,
                )
            )
        if (folder := Folder(self._session.folder)).genesis.exists() and folder.votes.exists():
            note = Message.of(
                "This folder is neither new nor just restored. If it has its current keys, use: {lepton keys rotate}"
            )
            self._session.confirm(Question(words="Replace all keys, which takes the members' vote?", notes=(note,)))
        passphrase = self._passphrase()
        return await run_in_thread(lambda: reset_keys(self._session.folder, after_card, passphrase))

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

    async def _is_indispensable(self) -> bool:
        """Whether the other members are no quorum, so that they could not vote to replace lost keys."""
        network = await self._session.client.query(topics.MEMBERSHIP)
        voters = {member["org"] for member in network["members"] if member["votes"]}
        return len(voters - {self._session.settings.org}) < network["quorum"]

    async def _store(self, names: Collection[KeyName], tls_days: int) -> Outcome:
        root, passphrase, card = self._session.folder, self._passphrase(), await self._card()
        await run_in_thread(lambda: store_keys(root, names, card, passphrase, tls_days=tls_days))
        # Commands encrypt the vault with the newest data key in the folder, so the daemon needs it at once.
        await self._session.client.take_keys(passphrase)
        reason = Message.of(
            "The new keys are stored, but not active yet: this network tolerates no failure, so losing them would "
            "stop its ledger. Back up {root}, then run: {lepton keys activate}",
            root=root,
        )
        self._session.say(reason)
        return Outcome(b"", final=False, height=0, accepted=False, code=AWAITS_BACKUP, reason=reason)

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
