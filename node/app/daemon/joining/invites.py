"""Invites: one-line strings that tell an organisation how to reach the network it wants to join.

An invite grants nothing: the members still vote on the applicant. It includes the chain id, so that a server at its
addresses cannot substitute another network.
"""

import base64
import binascii
import hashlib
from collections.abc import Mapping
from dataclasses import dataclass

from node.app.text.timestamps import DAY_MS
from node.base.addresses import is_address
from node.base.codec import DecodeError, decode, encode
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.base.types import CardBody, Digest, OrgId, PublicKey

PREFIX = "lepton-"
CHARACTERS_MAX = 1_024
ADDRESSES_MAX = 4
DAYS_MAX = 90
"""The maximum lifetime of an invite, limited because addresses and certificates change."""
ROSTER_FORMAT = "v2"
"""Starts a roster code. Codes of different formats cannot be compared, and those of 0.8.0 name none."""
_CHECKSUM_BYTES = 4


class InviteError(ExplainedError):
    """The invite is malformed or has expired."""


@dataclass(frozen=True, slots=True)
class Invite:
    """A network's id and the addresses at which to apply."""

    chain: Digest
    """The network's id."""
    certificate: Digest
    """The SHA-256 of the TLS certificate that the member presents at these addresses."""
    addresses: tuple[str, ...]
    """host:port of the member's `join_listen`, best first."""
    until_ms: int

    def __str__(self) -> str:
        """Encode the invite as one line."""
        content = encode(self)
        return PREFIX + base64.urlsafe_b64encode(_checksum(content) + content).decode().rstrip("=")


def parse_invite(text: str, now_ms: int) -> Invite:
    """Parse an invite. Raises `InviteError` if it is malformed or has expired."""
    line = "".join(text.split())
    if not line.startswith(PREFIX) or len(line) > CHARACTERS_MAX:
        raise InviteError(
            Message.of(
                "not a valid invite: invites start with {prefix} and come from {lepton network invite elsewhere}",
                prefix=PREFIX,
            )
        )
    try:
        raw = base64.urlsafe_b64decode(line.removeprefix(PREFIX) + "=" * (-(len(line) - len(PREFIX)) % 4))
        invite = decode(Invite, raw[_CHECKSUM_BYTES:])
    except (binascii.Error, ValueError, DecodeError) as error:
        raise InviteError("this invite is damaged: copy the whole line again") from error
    if raw[:_CHECKSUM_BYTES] != _checksum(raw[_CHECKSUM_BYTES:]):
        raise InviteError("this invite is damaged: copy the whole line again")
    if not 0 < len(invite.addresses) <= ADDRESSES_MAX or not all(map(is_address, invite.addresses)):
        raise InviteError("this invite has no valid address: ask for a new one")
    if not now_ms < invite.until_ms <= now_ms + (DAYS_MAX + 1) * DAY_MS:
        raise InviteError(
            "this invite has expired, or your clock or the sender's is wrong: ask the sender for a new invite"
        )
    return invite


def _checksum(content: bytes) -> bytes:
    """A checksum that detects copy-and-paste errors."""
    return hashlib.sha256(content).digest()[:_CHECKSUM_BYTES]


def code_of(key: PublicKey | Digest) -> str:
    """A 12-character code that two people can compare by phone instead of a full key or chain id.

    It has 60 bits, which makes it impractical to find another key with the same code.
    """
    return _code(b"lepton/code\x00" + key, characters=12)


def is_code_of(text: str, key: PublicKey) -> bool:
    """Whether a person has typed this key's code. Case, spaces and hyphens don't count."""
    letters = "".join(text.lower().replace("-", " ").split())
    return letters == code_of(key).replace("-", "")


def roster_code(chain: Digest, block: Digest, keys: Mapping[OrgId, PublicKey]) -> str:
    """A code over the genesis, a block with its history, and each member's name and organisation key.

    It has 160 bits. A founder chooses the roster, and so could search for any two rosters with one code, which takes
    only the square root of the work to match a given code.
    """
    # No name has a zero byte, and all keys have the same length.
    roster = b"".join(org.encode() + b"\x00" + keys[org] for org in sorted(keys))
    content = f"lepton/roster/{ROSTER_FORMAT}\x00".encode() + chain + block + roster
    return f"{ROSTER_FORMAT}-{_code(content, characters=32)}"


def _code(content: bytes, *, characters: int) -> str:
    letters = base64.b32encode(hashlib.sha256(content).digest()).decode().lower()
    return "-".join(letters[at : at + 4] for at in range(0, characters, 4))


def invite_to(card: CardBody, port: int, chain: Digest, until_ms: int) -> Invite:
    """Create an invite from the member with this card, which accepts join requests on `port`."""
    # Others reach this member at the hosts on its card; it may listen at 0.0.0.0.
    hosts = dict.fromkeys(address.rpartition(":")[0] for address in card.addresses)
    addresses = tuple(f"{host}:{port}" for host in hosts)[:ADDRESSES_MAX]
    return Invite(chain, Digest(hashlib.sha256(card.tls_certificate).digest()), addresses, until_ms)
