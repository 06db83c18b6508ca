"""Stores the cards (signed public keys and addresses) of organisations that ask to join, for the operator to review."""

import hashlib
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from node.base.codec import DecodeError, decode
from node.base.crypto import verify
from node.base.ports import StateReader
from node.base.types import Card, OrgId, PublicKey
from node.edge.rpc.shapes import Membership
from node.edge.storage import FileError, check_card, make_private_folder, read_card, write_card
from node.edge.transport import JoinRefused, select_evictions
from node.ledger.cards import card_error
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view

APPLICANTS_MAX = 64
APPLICANTS_PER_NETWORK_MAX = 16


@dataclass(frozen=True, slots=True)
class Applicant:
    """An organisation that asked to join, with its stored card."""

    card: Card
    file: Path
    received_ms: int


class Applicants:
    """The folder of applicants' cards, with a quota per source IP network.

    Files are named `ORGANISATION-KEY@NETWORK.json`, where KEY is a hash of the organisation key and NETWORK is the
    sender's. An attacker therefore can't overwrite another's card, or evict it by replaying it and then flooding the
    folder.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def all(self) -> list[Applicant]:
        """The newest card of each organisation key, oldest first. Skips files that are not valid cards."""
        applicants = []
        for path in self._folder.glob("*.json"):
            with suppress(FileError, FileNotFoundError):
                applicants.append(Applicant(read_card(path), path, path.stat().st_mtime_ns // 1_000_000))
        applicants.sort(key=lambda applicant: (applicant.received_ms, applicant.file.name))
        newest: dict[tuple[OrgId, PublicKey], Applicant] = {}
        for applicant in applicants:
            body = applicant.card.body
            existing = newest.get((body.org, body.organisation_key))
            if existing is None or existing.card.body.sequence < body.sequence:
                newest[body.org, body.organisation_key] = applicant
        return [applicant for applicant in applicants if applicant in newest.values()]

    def keep(self, card: Card, network: str) -> None:
        """Store a verified card from this IP network. Over quota, evict the oldest card of the largest network.

        Raises `OSError`, or `JoinRefused` if a newer card with the same key is stored: anyone can replay an old card,
        and its keys may have been lost or stolen.
        """
        make_private_folder(self._folder)
        for path in self._files_of(card):
            with suppress(FileError):
                if (newest := read_card(path).body.sequence) > card.body.sequence:
                    raise JoinRefused(f"the newer card {newest} of {card.body.org} has already been received")
        write_card(self._folder / f"{_name(card)}@{network.replace('/', '-')}.json", card)
        files = sorted(self._folder.glob("*.json"), key=lambda path: (path.stat().st_mtime_ns, path.name))
        for path in select_evictions(files, _network, each_max=APPLICANTS_PER_NETWORK_MAX, all_max=APPLICANTS_MAX):
            path.unlink(missing_ok=True)

    def forget(self, card: Card) -> None:
        """Delete all requests with this card's name and organisation key. Raises `OSError`."""
        for path in self._files_of(card):
            path.unlink(missing_ok=True)

    def _files_of(self, card: Card) -> list[Path]:
        # Older versions wrote names without the network.
        return [self._folder / f"{_name(card)}.json", *self._folder.glob(f"{_name(card)}@*.json")]


def _name(card: Card) -> str:
    return f"{card.body.org}-{hashlib.sha256(card.body.organisation_key).hexdigest()[:16]}"


def _network(path: Path) -> str:
    """Return a card's source IP network. A card stored by an older version counts as its own network."""
    name, _, network = path.stem.partition("@")
    return network or name


class JoinRequestHandler:
    """Handles the cards that arrive on the join port."""

    def __init__(self, applicants: Applicants, state: StateReader, present: Callable[[Card], None]) -> None:
        """`present` publishes the newer card of an organisation that is on the ledger."""
        self._applicants = applicants
        self._membership = view(state, membership.NAME)
        self._present = present

    def receive(self, raw: bytes, network: str) -> str:
        """Store or publish a card from this IP network; returns the reply. Raises `JoinRefused`, `OSError`."""
        card = _parse_card(raw)
        existing = membership.card_of(self._membership, card.body.org)
        connects = membership.may_connect(self._membership, card.body.org)
        if existing is None or not connects or existing.body.organisation_key != card.body.organisation_key:
            self._applicants.keep(card, network)
            return "received: the member's operator will review it. Compare the organisation key, for example by phone"
        if card.body.sequence <= existing.body.sequence:
            raise JoinRefused(f"the ledger has card {existing.body.sequence} of {card.body.org}; this one is not newer")
        self._present(card)
        return "received: it is signed with the organisation key on the ledger, and will be published"


def _parse_card(raw: bytes) -> Card:
    try:
        card = decode(Card, raw)
        check_card(card)
    except (DecodeError, FileError) as error:
        raise JoinRefused(f"this card cannot be used: {error}") from error
    fault = card_error(card, time.time_ns() // 1_000_000, verify)
    if fault is not None:
        raise JoinRefused(fault[1])
    return card


def not_admitted(applicants: Iterable[Applicant], network: Membership) -> list[Applicant]:
    """Those that are neither members nor candidates yet."""
    admitted = {entry["organisation_key"] for entry in network["members"] if entry["state"] in ("candidate", "member")}
    return [applicant for applicant in applicants if applicant.card.body.organisation_key.hex() not in admitted]
