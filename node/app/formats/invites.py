"""Invites: one line of text with which an organisation finds the network that it is to join.

An invite gives no right: the members still vote on the newcomer. It names the chain, so that whoever answers at its
addresses cannot pass off another network as this one.
"""

import base64
import binascii
import hashlib
from dataclasses import dataclass

from node.app.common.timestamps import DAY_MS
from node.base.codec import DecodeError, decode, encode
from node.base.errors import ExplainedError
from node.base.types import CardBody, Digest, PublicKey
from node.edge.storage import is_address

PREFIX = "lepton-"
CHARACTERS_MAX = 1_024
ADDRESSES_MAX = 4
DAYS_MAX = 90
"""The longest time for which an invite is valid. Addresses and certificates change."""
_CHECK_BYTES = 4


class InviteError(ExplainedError):
    """The invite cannot be used. The text says what to do."""


@dataclass(frozen=True, slots=True)
class Invite:
    """Where to ask for a network."""

    chain: Digest
    """The network's id."""
    certificate: Digest
    """The SHA-256 of the TLS certificate that the member shows at these addresses."""
    addresses: tuple[str, ...]
    """host:port of the member's `join_listen`, best first."""
    until_ms: int

    def __str__(self) -> str:
        """The line of text."""
        content = encode(self)
        return PREFIX + base64.urlsafe_b64encode(_check(content) + content).decode().rstrip("=")


def parse_invite(text: str, now_ms: int) -> Invite:
    """Read the line. Raises `InviteError` if it is damaged, has run out, or says what no invite may."""
    line = "".join(text.split())
    if not line.startswith(PREFIX) or len(line) > CHARACTERS_MAX:
        raise InviteError(f"this is no invite: one begins with {PREFIX} and is made by lepton network invite")
    try:
        raw = base64.urlsafe_b64decode(line.removeprefix(PREFIX) + "=" * (-(len(line) - len(PREFIX)) % 4))
        invite = decode(Invite, raw[_CHECK_BYTES:])
    except (binascii.Error, ValueError, DecodeError) as error:
        raise InviteError("this invite is damaged: copy the whole line again") from error
    if raw[:_CHECK_BYTES] != _check(raw[_CHECK_BYTES:]):
        raise InviteError("this invite is damaged: copy the whole line again")
    if not 0 < len(invite.addresses) <= ADDRESSES_MAX or not all(map(is_address, invite.addresses)):
        raise InviteError("this invite names no address at which a member could be: ask for another one")
    if not now_ms < invite.until_ms <= now_ms + (DAYS_MAX + 1) * DAY_MS:
        raise InviteError("this invite has run out, or a clock is wrong: ask the member for another one")
    return invite


def _check(content: bytes) -> bytes:
    """Finds a line that was not copied whole."""
    return hashlib.sha256(content).digest()[:_CHECK_BYTES]


def code_of(key: PublicKey | Digest) -> str:
    """Twelve letters and digits that two people can compare by phone instead of a whole key or chain id.

    They carry 60 bits, so that nobody finds another key with the same code.
    """
    letters = base64.b32encode(hashlib.sha256(b"lepton/code\x00" + key).digest()).decode().lower()[:12]
    return "-".join(letters[at : at + 4] for at in (0, 4, 8))


def invite_to(card: CardBody, port: int, chain: Digest, until_ms: int) -> Invite:
    """An invite to the member with this card, which takes newcomers at this port."""
    # Others reach this member at the hosts on its card; it may listen at 0.0.0.0.
    hosts = dict.fromkeys(address.rpartition(":")[0] for address in card.addresses)
    addresses = tuple(f"{host}:{port}" for host in hosts)[:ADDRESSES_MAX]
    return Invite(chain, Digest(hashlib.sha256(card.tls_certificate).digest()), addresses, until_ms)
