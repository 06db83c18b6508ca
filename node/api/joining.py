"""Join a network, or let others join this one."""

import asyncio
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.app.common.timestamps import DAY_MS
from node.app.daemon.applicants import Applicant, Applicants
from node.app.folder.creation import install_network, keep_cards, open_join_port
from node.app.folder.settings import Folder
from node.app.formats.invites import DAYS_MAX, Invite, InviteError, code_of, invite_to, parse_invite
from node.base.codec import DecodeError, decode, encode
from node.base.ports import LinkError
from node.base.types import Card, GenesisBody, PublicKey, chain_id, is_org_id
from node.edge.storage import FileError, check_card, read_card, read_genesis
from node.operator import DaemonUnreachable

if TYPE_CHECKING:
    from node.edge.discovery import Announcement

LOOK_S = 2.0
OPENING_TRIES = 50
OPENING_PAUSE_S = 0.2


@dataclass(frozen=True, slots=True)
class Invited:
    """An invite to this member's network."""

    line: str
    """What the newcomer gives to `lepton network join`."""
    addresses: tuple[str, ...]
    """Where it asks."""
    code: str
    """The network's code, for the newcomer to compare."""
    is_open: bool
    """Whether the daemon answers there."""


@dataclass(frozen=True, slots=True)
class Joined:
    """A network whose members have this organisation's card now, and vote on it."""

    network: str
    chain: str
    network_code: str
    own_code: str
    """What the members see beside this organisation's name."""
    answer: str


@dataclass(frozen=True, slots=True)
class Nearby:
    """An organisation that can be seen on the local network. Compare the codes: anybody can show any name."""

    org: str
    code: str
    network: str
    network_code: str
    """Empty for an organisation that is not a member yet."""
    invite: str
    """Empty if it is not a member, or takes no newcomers."""


async def invite(session: Session, days: int) -> Invited:
    """Make an invite to this member's network."""
    if not 1 <= days <= DAYS_MAX:
        raise InvalidArgument(f"an invite is valid for 1 to {DAYS_MAX} days")
    folder = Folder(session.folder)
    genesis = read_genesis(folder.genesis).body
    listen = open_join_port(session.folder)
    until_ms = time.time_ns() // 1_000_000 + days * DAY_MS
    made = invite_to(read_card(folder.card).body, int(listen.rpartition(":")[2]), genesis.digest, until_ms)
    return Invited(str(made), made.addresses, code_of(genesis.digest), await _answers(session, listen))


async def _answers(session: Session, listen: str) -> bool:
    """Whether this member's port for newcomers is open. A running daemon opens a new one within seconds."""
    host, _, port = listen.rpartition(":")
    for _ in range(OPENING_TRIES):
        try:
            await session.client.status()
            # Where the daemon listens at all addresses, this machine reaches it at 0.0.0.0, too.
            _, writer = await asyncio.open_connection(host.strip("[]"), int(port))
        except DaemonUnreachable:
            return False
        except OSError:
            await asyncio.sleep(OPENING_PAUSE_S)
        else:
            writer.close()
            return True
    return False


async def join(session: Session, line: str) -> Joined:
    """Install the network of an invite into this member's folder, and hand in its card.

    If it is interrupted, the same call finishes it.
    """
    # Imported where it is used: it loads gRPC's stubs.
    from node.edge.transport import certificate_at, introduction, show_card

    asked = parse_invite(line, time.time_ns() // 1_000_000)
    card = read_card(Folder(session.folder).card)
    failed = None
    for address in asked.addresses:
        try:
            certificate = await run_in_thread(lambda address=address: certificate_at(address, asked.certificate))  # type: ignore[misc]
            genesis_file, cards = await introduction(address, certificate, asked.chain)
            break
        except LinkError as error:
            failed = error
    else:
        assert failed is not None, "an invite has an address"
        raise failed
    body = _installed(session.folder, genesis_file, asked)
    keep_cards(session.folder, _newer(cards, body))
    answer = await show_card(address, certificate, encode(card))
    own_code = code_of(card.body.organisation_key)
    return Joined(body.name, asked.chain.hex(), code_of(asked.chain), own_code, answer)


async def discover(seconds: float = LOOK_S, interfaces: tuple[str, ...] = ()) -> list[Nearby]:
    """The organisations on the local network that want to be seen (`announce` in node.toml)."""
    # Imported where it is used: few commands need it.
    from node.edge.discovery import look_around

    now_ms = time.time_ns() // 1_000_000
    found = [_nearby(shown, now_ms) for shown in await look_around(seconds, interfaces)]
    return [one for one in found if one is not None]


def applicants(session: Session) -> list[Applicant]:
    """The organisations whose cards were handed in here, the oldest first."""
    return Applicants(Folder(session.folder).applicants).all()


def card_named(session: Session, card: Path | str) -> Card:
    """The card of a file, or of the only applicant with this name."""
    if Path(card).is_file() or not is_org_id(str(card)):
        return read_card(Path(card))
    found = [one for one in applicants(session) if one.card.body.org == str(card)]
    if len(found) != 1:
        how = "there is no file and no applicant" if not found else f"{len(found)} applicants have the name"
        raise InvalidArgument(f"{how} {card}: look with lepton network applicants, and name the card's file")
    return found[0].card


def _installed(root: Path, genesis_file: bytes, asked: Invite) -> GenesisBody:
    folder = Folder(root)
    with tempfile.TemporaryDirectory(dir=root) as place:
        draft = Path(place, "genesis.json")
        draft.write_bytes(genesis_file)
        genesis = read_genesis(draft)
        if chain_id(genesis.body) != asked.chain:
            raise InviteError("the member answered with another network than the invite names: ask for a new one")
        if not folder.genesis.exists() or chain_id(read_genesis(folder.genesis).body) != asked.chain:
            install_network(root, draft)
    return genesis.body


def _newer(cards: tuple[bytes, ...], genesis: GenesisBody) -> list[Card]:
    """The founders' cards that are genuine and newer than those in the genesis."""
    founders = {founder.body.org: founder.body for founder in genesis.cards}
    found = []
    for raw in cards[: len(founders)]:
        try:
            card = decode(Card, raw)
            check_card(card)
        except (DecodeError, FileError) as error:
            raise InviteError(f"the member answered with a card that cannot be used: {error}") from error
        founder = founders.get(card.body.org)
        if founder is not None and founder.sequence < card.body.sequence:
            found.append(card)
    return found


def _nearby(shown: "Announcement", now_ms: int) -> Nearby | None:
    """What an announcement says; None if it says what no member announces."""
    org, line = shown.get("org", ""), shown.get("invite", "")
    try:
        key = PublicKey(bytes.fromhex(shown.get("key", "")))
        chain = parse_invite(line, now_ms).chain if line else None
    except (ValueError, InviteError):
        return None
    if not is_org_id(org) or len(key) != 32:
        return None
    return Nearby(org, code_of(key), shown.get("network", ""), "" if chain is None else code_of(chain), line)
