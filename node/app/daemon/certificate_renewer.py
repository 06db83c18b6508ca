"""Renews this member's TLS certificate before it expires, or reports why it cannot."""

import asyncio
import subprocess
import sys
from collections.abc import Mapping
from typing import Any, Final

import structlog

from node.app.folder import card_extension
from node.app.folder.certificate_term import read_term_ms, renewal_lead_ms
from node.app.folder.settings import Folder
from node.app.text.timestamps import iso
from node.base.codec import decode, encode
from node.base.ports import Clock
from node.base.types import Card, OrgId
from node.edge.storage import MemberKeys
from node.engine.capability import Capability
from node.engine.duties import Tell
from node.engine.replica import Replica
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view
from node.ledger.system import later_ms

POLL_S: Final = 2.0
SIGN_AGAIN_MS: Final = 600_000
"""How long the outcome of one attempt to sign stands, whether that is a card or a failure."""
SIGN_TIMEOUT_S: Final = 60.0

log = structlog.get_logger()


class CertificateRenewer(Capability):
    """Publishes the extended card. `key_reload.Renewal` writes it to the folder once it is on the ledger."""

    def __init__(
        self, org: OrgId, folder: Folder, keys: MemberKeys, replica: Replica, clock: Clock, tell: Tell
    ) -> None:
        self._org = org
        self._folder = folder
        self._keys = keys
        self._replica = replica
        self._clock = clock
        self._tell = tell
        self._published: Card | None = None
        """The card on the ledger, to which the following fields refer."""
        self._extended: Card | None = None
        self._failure: str | None = None
        self._sign_at_ms = 0

    def status(self) -> Mapping[str, Any]:
        return {"renewal_failure": self._failure}

    async def run(self) -> None:
        """Polls, because the clock can jump, and an idle network makes few blocks."""
        while True:
            await asyncio.sleep(POLL_S)
            await self._renew_if_due()

    async def _renew_if_due(self) -> None:
        state = self._replica.state
        card = membership.card_of(view(state, membership.NAME), self._org)
        now = self._clock.now()
        now_ms = later_ms(state, now.wall_ms)
        term_ms = read_term_ms(self._folder)
        is_due = card is not None and now_ms >= card.body.tls_until_ms - renewal_lead_ms(term_ms)
        # A card that has just arrived gets one interval to reach the folder.
        if card is None or card != self._published or not is_due:
            self._reset(card)
            return
        if not self._may_renew(card):
            return
        if now.mono_ms >= self._sign_at_ms:
            self._sign_at_ms = now.mono_ms + SIGN_AGAIN_MS
            await self._sign(card, now_ms + term_ms)
        if self._extended is not None:
            await self._tell(membership.NAME, "present", encode(membership.Present(self._extended, None)))

    def _reset(self, published: Card | None) -> None:
        self._published = published
        self._extended = None
        self._failure = None
        self._sign_at_ms = 0

    def _may_renew(self, card: Card) -> bool:
        """A silent member may be a twin, or have a wrong clock. One that is behind may see an outdated card."""
        replica = self._replica
        if replica.why_silent is not None or replica.is_behind(1):
            return False
        return self._org in replica.members.keys and not self._keys.lacking(card.body)

    async def _sign(self, card: Card, until_ms: int) -> None:
        command = [sys.executable, "-P", "-m", card_extension.__name__, str(self._folder.root), str(until_ms)]
        try:
            signed = await asyncio.to_thread(
                subprocess.run, command, input=encode(card), capture_output=True, timeout=SIGN_TIMEOUT_S, check=True
            )
        except subprocess.CalledProcessError as error:
            last_line = error.stderr.decode(errors="replace").strip().rpartition("\n")[2]
            self._fail(last_line or f"the signing process exited with code {error.returncode}")
        except (subprocess.TimeoutExpired, OSError) as error:
            self._fail(str(error))
        else:
            self._extended = decode(Card, signed.stdout)
            self._failure = None
            log.info("renewing the TLS certificate", org=self._org, until=iso(until_ms))

    def _fail(self, reason: str) -> None:
        if reason != self._failure:
            log.warning("cannot renew the TLS certificate", org=self._org, reason=reason)
        self._failure = reason
