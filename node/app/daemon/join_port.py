"""Serves the join port for applicants, and announces the member on the local network."""

import asyncio
import ipaddress
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Never

import structlog

from node.app.daemon.assembly import MemberNode
from node.app.folder.settings import Folder, Settings, SettingsError, read_settings
from node.app.formats.invites import invite_to
from node.app.text.timestamps import DAY_MS
from node.base.codec import encode
from node.base.types import GenesisBody
from node.edge.storage import read_card
from node.edge.transport import JoinRefused, JoinServer
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view

POLL_INTERVAL_S = 1.0
"""How often to poll the settings and the ledger."""
ANNOUNCE_RETRY_S = 10.0
"""The retry delay after a failed announcement, such as when the network is down."""
NAME_BYTES_MAX = 240
"""A DNS TXT entry holds at most 255 bytes, including its key."""

log = structlog.get_logger()


@asynccontextmanager
async def join_port(node: MemberNode, folder: Folder, settings: Settings, genesis: GenesisBody) -> AsyncIterator[None]:
    """Run the join server and the announcer, if configured. Raises `OSError` if the port cannot be opened."""
    entries = view(node.store.state, membership.NAME)

    def introduce(chain: bytes) -> tuple[bytes, list[bytes]]:
        if chain != genesis.digest:
            raise JoinRefused("this member belongs to another network than your invite names: ask for a new invite")
        cards = (membership.card_of(entries, founder.body.org) for founder in genesis.cards)
        return folder.genesis.read_bytes(), [encode(card) for card in cards if card is not None]

    server = JoinServer(node.reception.receive, introduce, node.renewal.tls_keys)
    node.renewal.add_server(server)
    if settings.join_listen is not None:
        await server.start(settings.join_listen)
    tasks = [] if settings.join_listen is not None else [asyncio.create_task(_open_when_configured(server, folder))]
    if settings.announce:
        tasks.append(asyncio.create_task(_announce(node, folder, settings, genesis, server)))
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await server.close()


async def _open_when_configured(server: JoinServer, folder: Folder) -> None:
    """Open the port once it is configured: `lepton network invite` sets it while the daemon runs."""
    # Always read the file once, since it may have changed after startup.
    seen = None
    while True:
        await asyncio.sleep(POLL_INTERVAL_S)
        with suppress(OSError, SettingsError):
            if folder.settings.stat().st_mtime_ns == seen:
                continue
            seen = folder.settings.stat().st_mtime_ns
            if (listen := read_settings(folder.root).join_listen) is not None:
                await server.start(listen)
                log.info("join port opened", join_listen=listen)
                return


async def _announce(
    node: MemberNode, folder: Folder, settings: Settings, genesis: GenesisBody, server: JoinServer
) -> None:
    """Announce this organisation on the local network, with an invite if it is a member."""
    # Imported lazily: few members announce themselves.
    from node.edge.discovery import Announcer

    entries = view(node.store.state, membership.NAME)
    first = read_card(folder.card)

    async def publish_forever(announcer: Announcer) -> Never:
        while True:
            card = (node.renewal.card() or first).body
            announcement = {"org": node.org, "key": card.organisation_key.hex(), "network": _truncate(genesis.name)}
            if membership.may_connect(entries, node.org) and server.bound_port:
                # Round the expiry so that the announcement changes only once a day.
                until_ms = (time.time_ns() // 1_000_000 // DAY_MS + 2) * DAY_MS
                announcement["invite"] = str(invite_to(card, server.bound_port, genesis.digest, until_ms))
            await announcer.show(announcement)
            await asyncio.sleep(POLL_INTERVAL_S)

    while True:
        try:
            announcer = Announcer(f"{node.org}-{first.body.organisation_key.hex()[:8]}", _interfaces(settings.listen))
            try:
                await publish_forever(announcer)
            finally:
                await announcer.close()
        except OSError as error:
            log.warning("cannot announce on the local network", reason=str(error))
            await asyncio.sleep(ANNOUNCE_RETRY_S)


def _truncate(name: str) -> str:
    return name.encode()[:NAME_BYTES_MAX].decode(errors="ignore")


def _interfaces(listen: str) -> list[str]:
    """The interface on which the member listens; empty for all."""
    try:
        address = ipaddress.IPv4Address(listen.rpartition(":")[0])
    except ValueError:
        return []
    return [] if address.is_unspecified else [str(address)]
