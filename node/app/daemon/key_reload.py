"""Loads new keys into the running member and publishes new cards (signed public keys), without a restart.

The daemon decrypts the new key files with the passphrase that the operator sends over the member's socket, and does not
store the passphrase. It loads a key before the card with that key is published, because the key may be needed in the
same block in which it comes into force.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

import structlog

from node.app.folder.stored_keys import is_own_organisation_key
from node.app.text.timestamps import DAY_MS
from node.base.codec import encode
from node.base.messages import Message
from node.base.ports import StateReader, Writes
from node.base.types import Card, Height, OrgId, PublicKey, Signature
from node.edge.rpc import OperatorRefusal, Outcome
from node.edge.storage import (
    FileError,
    FileSealer,
    KeyName,
    MemberKeys,
    load_member_keys,
    read_card,
    write_card,
)
from node.edge.transport import TlsKey
from node.engine.capability import Capability
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view
from node.ledger.contracts.membership import Present
from node.ledger.signers import key_in_force
from node.ledger.system import head

EXPIRY_WARNING_MS = 30 * DAY_MS
"""How long before the TLS certificate expires, according to its card, to start warning."""
WARNING_INTERVAL_S = 24 * 3_600.0
IN_FORCE_WAIT_S = 60.0
SUBMIT_WAIT_S = 60.0

log = structlog.get_logger()

Submit = Callable[[str, str, bytes, float | None], Awaitable[Outcome]]


class Renewable(Protocol):
    """A server that uses this member's TLS keys and can switch to new ones."""

    def renew(self, tls: Sequence[TlsKey]) -> None:
        """Use these keys, the preferred one first, for new connections."""
        ...


@dataclass(frozen=True, slots=True)
class Holders:
    """The components that must receive new keys."""

    keys: MemberKeys
    sealer: FileSealer
    tls_servers: list[Renewable]


class Renewal(Capability):
    """Renews one member's keys and card."""

    def __init__(
        self, org: OrgId, root: Path, card_file: Path, holders: Holders, state: StateReader, submit: Submit
    ) -> None:
        self._org = org
        self._root = root
        self._card_file = card_file
        self._holders = holders
        self._state = state
        self._submit = submit
        self._membership = view(state, membership.NAME)
        self._block = asyncio.Event()
        self._new_epoch = asyncio.Event()
        self._writing = asyncio.Lock()
        self._log = log.bind(org=org)
        self._warned_s: float | None = None
        self._organisation_key: PublicKey | None = None
        """The organisation key on the folder's card at the start, or on a card that was published here since."""
        self._epoch = membership.epoch(self._membership)
        self._served = self.tls_keys

    def add_server(self, server: Renewable) -> None:
        """Also give new TLS keys to this server."""
        self._holders.tls_servers.append(server)

    def card(self) -> Card | None:
        """This organisation's newest card on the ledger; None before its admission."""
        return membership.card_of(self._membership, self._org)

    async def run(self) -> None:
        """Keep a newer card that arrives with the ledger, as after a restore, if this folder has its keys."""
        while True:
            await self._new_epoch.wait()
            self._new_epoch.clear()
            card = self.card()
            if card is None or self._holders.keys.lacking(card.body):
                continue
            # Someone else's organisation key stays out of the file, so that the next start warns of it too.
            is_unchanged = card.body.organisation_key == self._organisation_key
            if is_unchanged or await asyncio.to_thread(self._has_stored_organisation_key, card):
                await self.keep_card()

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """Wake callers that are waiting for a key to take effect, and log any warnings that are due."""
        self._block.set()
        if (epoch := membership.epoch(self._membership)) != self._epoch:
            self._epoch = epoch
            self._new_epoch.set()
            if self.tls_keys != self._served:
                self._renew_servers()
        self.warn()

    def warn(self) -> None:
        """Log the warnings about keys, at most once a day."""
        now_s = time.monotonic()
        if self._warned_s is None or now_s - self._warned_s >= WARNING_INTERVAL_S:
            self._warned_s = now_s
            for warning in self.warnings():
                self._log.warning("keys", note=warning)

    def status(self) -> Mapping[str, Any]:
        return {"warnings": self.warnings()}

    def warnings(self) -> list[str]:
        """Return warnings about this member's keys, each with its remedy."""
        card = self.card()
        if card is None:
            return []
        warnings = [
            Message.note(
                "key-missing",
                "the {name} key on the ledger is missing here: restore its file, or run {lepton keys rotate} {name}",
                name=name,
            )
            for name in self._holders.keys.lacking(card.body)
        ]
        if self._organisation_key not in (None, card.body.organisation_key):
            warnings.append(
                Message.note(
                    "organisation-key-changed",
                    "the organisation key on the ledger has changed: if you did not renew it, the old one was "
                    "stolen; ask the members to suspend this organisation, and then to admit its card with a new key",
                )
            )
        left_ms = card.body.tls_until_ms - head(self._state).time_ms
        if left_ms < 0:
            warnings.append(
                Message.note(
                    "certificate-expired",
                    "the TLS certificate has expired, so only membership transactions are accepted: run "
                    "{lepton keys rotate} tls",
                )
            )
        elif left_ms < EXPIRY_WARNING_MS:
            days = left_ms // DAY_MS
            warnings.append(
                Message.note(
                    "certificate-expiring",
                    "the TLS certificate expires in {days} {unit}: run {lepton keys rotate} tls",
                    days=days,
                    unit="day" if days == 1 else "days",
                )
            )
        return warnings

    @property
    def tls_keys(self) -> list[TlsKey]:
        """The TLS keys, newest first, but beginning with that on the ledger: invites name its certificate."""
        card = self.card()
        published = None if card is None else card.body.tls_certificate
        keys = [TlsKey(secret.key_pem, secret.certificate) for secret in self._holders.keys.tls]
        return sorted(keys, key=lambda key: key.certificate != published)

    def _renew_servers(self) -> None:
        self._served = self.tls_keys
        for server in self._holders.tls_servers:
            server.renew(self._served)

    async def take_keys(self, passphrase: str) -> list[str]:
        """Load new key files from the member's folder and return their names. Raises `OperatorRefusal`."""
        holders = self._holders
        try:
            new_keys = await asyncio.to_thread(load_member_keys, self._root, passphrase, holders.keys.held)
        except FileError as error:
            raise OperatorRefusal(str(error)) from error
        data_before = holders.keys.data[0]
        holders.keys.take(new_keys)
        if holders.keys.data[0] != data_before:
            holders.sealer.renew(holders.keys.data[0])
        if any(key.name is KeyName.TLS for key in new_keys):
            self._renew_servers()
        names = [f"{key.name.name.lower()} {key.generation}" for key in new_keys]
        self._log.info("keys loaded", keys=names)
        return names

    async def present(self, card: Card, endorsement: Signature | None) -> Outcome:
        """Publish a card. For this member's own card, wait until its node key is in force. Raises `OperatorRefusal`."""
        own = card.body.org == self._org
        if own and (lacking := self._holders.keys.lacking(card.body)):
            raise OperatorRefusal(
                Message.of(
                    "the daemon has not loaded the new {lacking} key in this member card; to load it, run: "
                    "{lepton keys take}",
                    lacking=" and ".join(lacking),
                )
            )
        call = encode(Present(card, endorsement))
        outcome = await self._submit(membership.NAME, "present", call, SUBMIT_WAIT_S)
        if own and outcome.final and outcome.accepted:
            try:
                async with asyncio.timeout(IN_FORCE_WAIT_S):
                    await self._wait_until_active(card)
            except TimeoutError as error:
                raise OperatorRefusal(
                    Message.of(
                        "the card is on the ledger, but its node key is not in force yet: check with {lepton keys show}"
                    )
                ) from error
            self._organisation_key = card.body.organisation_key
            await self.keep_card()
        return outcome

    async def keep_card(self) -> None:
        """Write the ledger's newest card to `card.json`. Raises `OSError`."""
        async with self._writing:
            if (card := self.card()) is not None:
                await asyncio.to_thread(self._write_card_file, card)

    def _has_stored_organisation_key(self, card: Card) -> bool:
        """Whether the card's organisation key is the one that `keys rotate` stored in this folder."""
        try:
            return is_own_organisation_key(self._root, read_card(self._card_file).body, card.body)
        except FileError:
            return False

    def _write_card_file(self, card: Card) -> None:
        stored = None
        try:
            stored = read_card(self._card_file)
        except FileError as error:
            self._log.warning("card file", note=f"{error}; restoring it from the ledger")
        if self._has_stored_organisation_key(card):
            self._organisation_key = card.body.organisation_key
        self._organisation_key = self._organisation_key or (stored or card).body.organisation_key
        if stored is None or stored.body.sequence < card.body.sequence:
            write_card(self._card_file, card)

    async def _wait_until_active(self, card: Card) -> None:
        while key_in_force(self._state, self._org) not in (card.body.node_key, None):
            self._block.clear()
            await self._block.wait()
