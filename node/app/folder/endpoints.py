"""Derives a newcomer's listener from its address, and changes both until the ledger has its card."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from node.app.folder.creation import LOOPBACK, listen_address, member_passphrase
from node.app.folder.settings import Folder, SettingsError, read_settings
from node.app.folder.settings_file import set_setting
from node.app.folder.stored_ledger import stored_ledger
from node.base.addresses import is_address, is_loopback
from node.base.messages import Message
from node.base.types import Card
from node.edge.storage import load_organisation_key, read_card, write_card
from node.edge.storage.identity import check_own_addresses, sign_card
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view

DEFAULT_PORT = 7400


@dataclass(frozen=True, slots=True)
class Endpoints:
    """Where a member listens, and what it publishes."""

    listen: str
    addresses: tuple[str, ...] | None
    """Empty for a member that only dials out. None publishes `listen`."""


def endpoints_for(addresses: Sequence[str], listen: str | None, *, outbound_only: bool) -> Endpoints | None:
    """What these options ask for; None if there are none. Raises `SettingsError`."""
    if outbound_only:
        if addresses or listen is not None:
            raise SettingsError("a member with --outbound-only accepts no connections: omit --address and --listen")
        return Endpoints(LOOPBACK, ())
    if not addresses:
        return None if listen is None else Endpoints(listen, None)
    complete = tuple(_with_port(address) for address in addresses)
    _check(complete)
    return Endpoints(listen or _listener_for(complete), complete)


def change_endpoints(root: Path, endpoints: Endpoints, prompt: Callable[[], str] | None) -> None:
    """Apply them to the folder of an organisation that is not a member yet. Raises `SettingsError`, `FileError`."""
    folder, settings = Folder(root), read_settings(root)
    card = read_card(folder.card)
    keeps_port = endpoints.listen == LOOPBACK and is_loopback(settings.listen)
    listen = settings.listen if keeps_port else listen_address(endpoints.listen)
    addresses = (listen,) if endpoints.addresses is None else endpoints.addresses
    if addresses != card.body.addresses:
        _check(addresses)
        if _is_published(folder, card):
            raise SettingsError(
                Message.of(
                    "{org} is already a member. Omit the address here, and change it with: {lepton keys address} "
                    "HOST:PORT",
                    org=settings.org,
                )
            )
        key = load_organisation_key(root, member_passphrase(root, settings, prompt), card.body.organisation_key)
        body = replace(card.body, sequence=card.body.sequence + 1, addresses=addresses)
        write_card(folder.card, sign_card(key, body))
    set_setting(root, "listen", listen)


def _with_port(address: str) -> str:
    completed = f"{address}:{DEFAULT_PORT}"
    return completed if is_address(completed) else address


def _check(addresses: tuple[str, ...]) -> None:
    try:
        check_own_addresses(addresses)
    except ValueError as error:
        raise SettingsError(str(error)) from error


def _listener_for(addresses: Sequence[str]) -> str:
    """Every interface, because a public name or address is often that of a router in front of this machine."""
    outside = [address for address in addresses if not is_loopback(address)]
    if not outside:
        return addresses[0]
    wildcard = "[::]" if any(address.startswith("[") for address in outside) else "0.0.0.0"
    return f"{wildcard}:{outside[0].rpartition(':')[2]}"


def _is_published(folder: Folder, card: Card) -> bool:
    """Whether the folder's ledger has this organisation as a member. Its next card must then follow the ledger's."""
    with suppress(OSError), stored_ledger(folder) as state:
        entries = view(state, membership.NAME)
        published = membership.card_of(entries, card.body.org)
        if published is not None and membership.may_connect(entries, card.body.org):
            return published.body.organisation_key == card.body.organisation_key
    return False
