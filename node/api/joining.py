"""Invites, join requests and discovery on the local network."""

import asyncio
import tempfile
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from node.api.errors import InvalidArgument
from node.api.session import Question, Session
from node.app.daemon.applicants import Applicant, Applicants
from node.app.daemon.joining.invites import DAYS_MAX, Invite, InviteError, code_of, invite_to, is_code_of, parse_invite
from node.app.folder.creation import install_network, keep_cards, open_join_port
from node.app.folder.introduction import (
    Introduction,
    Inviter,
    StoredIntroduction,
    fork_message,
    is_fork,
    parse_report,
    write_introduction,
)
from node.app.folder.settings import Folder
from node.app.text.timestamps import DAY_MS
from node.base.addresses import is_loopback
from node.base.codec import DecodeError, decode, encode
from node.base.messages import Message
from node.base.ports import LinkError
from node.base.types import Card, GenesisBody, PublicKey, chain_id, is_org_id
from node.edge.rpc import DaemonUnreachable
from node.edge.storage import FileError, SqliteReader, check_card, read_card, read_genesis

if TYPE_CHECKING:
    from node.edge.discovery import Announcement

DISCOVERY_S = 2.0
OPENING_TRIES = 50
OPENING_PAUSE_S = 0.2


@dataclass(frozen=True, slots=True)
class Invited:
    """An invite to this member's network."""

    line: str
    """The text to pass to `lepton network join`."""
    addresses: tuple[str, ...]
    """The addresses that the applicant will contact."""
    code: str
    """The network's verification code, for the applicant to compare."""
    is_open: bool
    """Whether the daemon accepts connections on the join port."""
    until_ms: int
    """When the invite expires, in milliseconds since the epoch."""


@dataclass(frozen=True, slots=True)
class Joined:
    """A join request that was delivered and awaits the members' vote."""

    network: str
    chain: str
    network_code: str
    own_code: str
    """This organisation's verification code, which the members see next to its name."""
    answer: str
    """The inviting member's reply."""
    is_member: bool = False
    """Whether the inviter already lists this organisation with its keys, so that no vote is needed."""


@dataclass(frozen=True, slots=True)
class Nearby:
    """An organisation announced on the local network. Names are not authenticated, so compare the codes."""

    org: str
    code: str
    network: str
    network_code: str
    """Empty for an organisation that is not a member yet."""
    invite: str
    """Empty unless it is a member that accepts join requests."""


async def invite(session: Session, days: int) -> Invited:
    """Create an invite to this member's network."""
    if not 1 <= days <= DAYS_MAX:
        raise InvalidArgument(f"an invite is valid for 1 to {DAYS_MAX} days, not {days}")
    folder = Folder(session.folder)
    genesis = read_genesis(folder.genesis).body
    card = read_card(folder.card).body
    if not card.addresses:
        raise InviteError("this member only dials out, so no applicant could reach it: ask another member to invite")
    listen = open_join_port(session.folder)
    until_ms = time.time_ns() // 1_000_000 + days * DAY_MS
    created = invite_to(card, int(listen.rpartition(":")[2]), genesis.digest, until_ms)
    is_open = await _is_port_open(session, listen)
    return Invited(str(created), created.addresses, code_of(genesis.digest), is_open, until_ms)


async def _is_port_open(session: Session, listen: str) -> bool:
    """Check whether the join port is open, allowing a running daemon a few seconds to open it."""
    host, _, port = listen.rpartition(":")
    for _ in range(OPENING_TRIES):
        try:
            await session.client.status()
            # Connecting to the wildcard address 0.0.0.0 reaches the local machine.
            _, writer = await asyncio.open_connection(host.strip("[]"), int(port))
        except DaemonUnreachable:
            return False
        except OSError:
            await asyncio.sleep(OPENING_PAUSE_S)
        else:
            writer.close()
            return True
    return False


async def join(
    session: Session, line: str, proxy: str | None, no_proxy: Sequence[str], credentials_file: Path | None
) -> Joined:
    """Install the invite's genesis in this member's folder and apply for admission. Safe to retry if interrupted.

    The inviter's introduction is stored too, so that the daemon can download the ledger from any current member.
    """
    # Imported lazily: loads the gRPC stubs.
    from node.app.folder.proxy import network_settings, read_proxy, save_network
    from node.edge.transport import Router, certificate_at, introduction, report_at, show_card

    parsed = parse_invite(line, time.time_ns() // 1_000_000)
    network = network_settings(session.folder, proxy, no_proxy, credentials_file)
    card = read_card(Folder(session.folder).card)
    has_only_loopback = bool(card.body.addresses) and all(map(is_loopback, card.body.addresses))
    is_newcomer = not Folder(session.folder).ledger.exists()
    if has_only_loopback and is_newcomer and network.proxy is None and not is_on_this_machine(parsed):
        raise loopback_error(parsed)
    router = Router(read_proxy(session.folder, network))
    last_error = None
    for address in parsed.addresses:
        try:
            certificate = await certificate_at(router, address, parsed.certificate)
            genesis_file, cards = await introduction(router, address, certificate, parsed.chain)
            break
        except LinkError as error:
            last_error = error
    else:
        assert last_error is not None, "an invite has an address"
        raise last_error
    raw_report = await report_at(router, address, certificate, parsed.chain, card.body.organisation_key)
    current = parse_report(raw_report, parsed.chain).introduction
    if is_newcomer:
        _require_free_name(current, card)
    body = _install_genesis(session.folder, genesis_file, parsed)
    if not is_newcomer:
        _require_same_history(Folder(session.folder), current)
    save_network(session.folder, network)
    keep_cards(session.folder, _newer_cards(cards, body))
    write_introduction(session.folder, StoredIntroduction(current, Inviter(address, certificate)))
    listed = _listed_card(current, card)
    answer = "this organisation is already a member"
    if listed is None or listed.body.sequence < card.body.sequence:
        answer = await show_card(router, address, certificate, encode(card))
    own_code = code_of(card.body.organisation_key)
    return Joined(body.name, parsed.chain.hex(), code_of(parsed.chain), own_code, answer, is_member=listed is not None)


def is_on_this_machine(parsed: Invite) -> bool:
    """Whether the inviter has a loopback address, as in a rehearsal."""
    return any(map(is_loopback, parsed.addresses))


def loopback_error(parsed: Invite) -> InviteError:
    """The error for a newcomer that would publish an address at which no other machine reaches it."""
    return InviteError(
        Message.of(
            "the network is on other machines ({address}), which cannot reach a loopback address. Run "
            "{lepton network join} with --address HOST:PORT, or with --outbound-only if this machine accepts no "
            "connections",
            address=parsed.addresses[0],
        )
    )


def _require_free_name(current: Introduction, own: Card) -> None:
    """Only a member that has lost its keys applies under a name in use, and its new card has a higher number."""
    for listed in current.cards:
        is_namesake = listed.body.org == own.body.org and listed.body.organisation_key != own.body.organisation_key
        if is_namesake and own.body.sequence <= listed.body.sequence:
            raise InviteError(
                Message.of(
                    "the network already has a member named {org}: join with another --org and an empty --dir. If you "
                    "are that member and have lost your keys, first run: {lepton keys reset} --after-card {sequence}",
                    org=own.body.org,
                    sequence=listed.body.sequence,
                )
            )


def _require_same_history(folder: Folder, current: Introduction) -> None:
    # A member with a damaged ledger needs an invite to download it again.
    with suppress(OSError), closing(SqliteReader(folder.ledger, frozen=True)) as ledger:
        if is_fork(current, ledger, ledger):
            raise InviteError(fork_message(current))


def _listed_card(current: Introduction, own: Card) -> Card | None:
    """The card with which the inviter lists this organisation as a member."""
    for card in current.cards:
        if (card.body.org, card.body.organisation_key) == (own.body.org, own.body.organisation_key):
            return card
    return None


async def discover(seconds: float = DISCOVERY_S, interfaces: tuple[str, ...] = ()) -> list[Nearby]:
    """List the organisations that announce themselves on the local network (`announce` in node.toml)."""
    # Imported lazily: few commands need it.
    from node.edge.discovery import discover_peers

    now_ms = time.time_ns() // 1_000_000
    organisations = [_nearby(announcement, now_ms) for announcement in await discover_peers(seconds, interfaces)]
    return [nearby for nearby in organisations if nearby is not None]


def applicants(session: Session) -> list[Applicant]:
    """List the organisations that sent this member a join request, oldest first."""
    return Applicants(Folder(session.folder).applicants).all()


def card_named(session: Session, card: Path | str, code: str | None, proposed: Sequence[Card] = ()) -> Card:
    """Load a card (public keys and addresses) from a file, or from the only applicant with this name and code.

    Only the inviter has an applicant's request, so the others find its card among those `proposed` in motions.
    """
    if Path(card).is_file() or not is_org_id(str(card)):
        matches = [read_card(Path(card))]
    else:
        matches = [applicant.card for applicant in applicants(session) if applicant.card.body.org == str(card)]
        matches = matches or [each for each in proposed if each.body.org == str(card)]
    if not matches:
        raise InvalidArgument(
            Message.of(
                "there is no file or applicant named {card}: run {lepton network applicants} and pass the card's file",
                card=card,
            )
        )
    if code is not None:
        matches = [match for match in matches if is_code_of(code, match.body.organisation_key)]
    if not matches:
        raise InvalidArgument(
            Message.error(
                "applicant-code-differs",
                "No vote was cast: the card doesn't have the verification code {code}. Ask the applicant for its code "
                "again. If that is right, somebody else made the card for {card}.",
                code=code,
                card=Path(card).name,
            )
        )
    if len(matches) > 1:
        raise InvalidArgument(f"{len(matches)} applicants are named {card}: pass the right one's code with --code")
    return matches[0]


def confirm_codes(session: Session, cards: Sequence[Card]) -> None:
    """Show the cards' verification codes, and ask whether to vote."""
    notes = tuple(
        Message.note(
            "applicant-code",
            "The verification code of {org} is {code}. Compare it with that organisation, for example by phone.",
            org=card.body.org,
            code=code_of(card.body.organisation_key),
        )
        for card in cards
    )
    session.confirm(Question(words="Vote in favour?", notes=notes))


def _install_genesis(root: Path, genesis_file: bytes, parsed: Invite) -> GenesisBody:
    folder = Folder(root)
    with tempfile.TemporaryDirectory(dir=root) as temporary:
        draft = Path(temporary, "genesis.json")
        draft.write_bytes(genesis_file)
        genesis = read_genesis(draft)
        if chain_id(genesis.body) != parsed.chain:
            raise InviteError("the member returned a different network than the invite names: ask for a new invite")
        if not folder.genesis.exists() or chain_id(read_genesis(folder.genesis).body) != parsed.chain:
            install_network(root, draft)
    return genesis.body


def _newer_cards(cards: tuple[bytes, ...], genesis: GenesisBody) -> list[Card]:
    """Return the founders' cards that are newer than those in the genesis, after verifying them."""
    founders = {founder.body.org: founder.body for founder in genesis.cards}
    newer = []
    for raw in cards[: len(founders)]:
        try:
            card = decode(Card, raw)
            check_card(card)
        except (DecodeError, FileError) as error:
            raise InviteError(f"the member returned an invalid card: {error}") from error
        founder = founders.get(card.body.org)
        if founder is not None and founder.sequence < card.body.sequence:
            newer.append(card)
    return newer


def _nearby(announcement: "Announcement", now_ms: int) -> Nearby | None:
    """Parse an announcement, or return None if it is malformed."""
    org, line = announcement.get("org", ""), announcement.get("invite", "")
    try:
        key = PublicKey(bytes.fromhex(announcement.get("key", "")))
        chain = parse_invite(line, now_ms).chain if line else None
    except ValueError, InviteError:
        return None
    if not is_org_id(org) or len(key) != 32:
        return None
    return Nearby(org, code_of(key), announcement.get("network", ""), "" if chain is None else code_of(chain), line)
