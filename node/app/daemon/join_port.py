"""What a running member offers organisations that want to join: a port to ask at, and a sign on the local network."""

import asyncio
import ipaddress
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Never

import structlog

from node.app.common.timestamps import DAY_MS
from node.app.daemon.assembly import MemberNode
from node.app.folder.settings import Folder, Settings, SettingsError, read_settings
from node.app.formats.invites import invite_to
from node.base.codec import encode
from node.base.types import GenesisBody
from node.edge.storage import read_card
from node.edge.transport import JoinRefused, JoinServer
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view

LOOK_EVERY_S = 1.0
"""How often the settings and the ledger are looked at."""
ANNOUNCE_AGAIN_S = 10.0
"""Pause after the local network could not be told, as while it is down or this machine is overloaded."""
NAME_BYTES_MAX = 240
"""An entry of an announcement has room for 255 bytes with its name."""

log = structlog.get_logger()


@asynccontextmanager
async def join_port(node: MemberNode, folder: Folder, settings: Settings, genesis: GenesisBody) -> AsyncIterator[None]:
    """Open what the settings want open. Raises `OSError` if the port cannot be opened."""
    entries = view(node.store.state, membership.NAME)

    def introduce(chain: bytes) -> tuple[bytes, list[bytes]]:
        if chain != genesis.digest:
            raise JoinRefused("this member belongs to another network than your invite names: ask for a new one")
        cards = (membership.card_of(entries, founder.body.org) for founder in genesis.cards)
        return folder.genesis.read_bytes(), [encode(card) for card in cards if card is not None]

    server = JoinServer(node.reception.receive, introduce, node.renewal.tls_keys)
    node.renewal.add_server(server)
    if settings.join_listen is not None:
        await server.start(settings.join_listen)
    tasks = [] if settings.join_listen is not None else [asyncio.create_task(_open_when_wanted(server, folder))]
    if settings.announce:
        tasks.append(asyncio.create_task(_announce(node, folder, settings, genesis, server)))
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await server.close()


async def _open_when_wanted(server: JoinServer, folder: Folder) -> None:
    """Open the port once the settings name one: `lepton network invite` writes it while the daemon runs."""
    # Read the file once in any case: it may have changed since the daemon read it at its start.
    seen = None
    while True:
        await asyncio.sleep(LOOK_EVERY_S)
        with suppress(OSError, SettingsError):
            if folder.settings.stat().st_mtime_ns == seen:
                continue
            seen = folder.settings.stat().st_mtime_ns
            if (listen := read_settings(folder.root).join_listen) is not None:
                await server.start(listen)
                log.info("open for newcomers", join_listen=listen)
                return


async def _announce(
    node: MemberNode, folder: Folder, settings: Settings, genesis: GenesisBody, server: JoinServer
) -> None:
    """Show this organisation on the local network: as a member with an invite, or as one that wants to become one."""
    # Imported where it is used: few members want to be seen.
    from node.edge.discovery import Announcer

    entries = view(node.store.state, membership.NAME)
    card = read_card(folder.card).body

    async def show(announcer: Announcer) -> Never:
        while True:
            shown = {"org": node.org, "key": card.organisation_key.hex(), "network": _short(genesis.name)}
            if membership.may_connect(entries, node.org) and server.bound_port:
                # The same text for a day, or the announcement would change all the time.
                until_ms = (time.time_ns() // 1_000_000 // DAY_MS + 2) * DAY_MS
                shown["invite"] = str(invite_to(card, server.bound_port, genesis.digest, until_ms))
            await announcer.show(shown)
            await asyncio.sleep(LOOK_EVERY_S)

    while True:
        try:
            announcer = Announcer(f"{node.org}-{card.organisation_key.hex()[:8]}", _interfaces(settings.listen))
            try:
                await show(announcer)
            finally:
                await announcer.close()
        except OSError as error:
            log.warning("this member cannot be seen on the local network", reason=str(error))
            await asyncio.sleep(ANNOUNCE_AGAIN_S)


def _short(name: str) -> str:
    return name.encode()[:NAME_BYTES_MAX].decode(errors="ignore")


def _interfaces(listen: str) -> list[str]:
    """The interface on which the member listens; empty for all."""
    try:
        address = ipaddress.IPv4Address(listen.rpartition(":")[0])
    except ValueError:
        return []
    return [] if address.is_unspecified else [str(address)]
