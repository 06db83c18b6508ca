"""Tests whether an applicant's addresses answer. Only an operator's vote for it does that, never its application."""

import asyncio
from collections.abc import Collection
from pathlib import Path

from node.app.folder.proxy import read_proxy
from node.app.folder.settings import read_settings
from node.base.addresses import is_address
from node.base.messages import Message
from node.base.ports import LinkError
from node.base.types import Card
from node.edge.transport import Router
from node.edge.transport.probe import presented_certificate

ADDRESSES_MAX = 4
DIAL_S = 3.0


async def dial_applicant(root: Path, card: Card, outbound_only: Collection[str]) -> list[str]:
    """One note for each of the card's first addresses. Raises `SettingsError` for a wrong proxy setting.

    `outbound_only` are the members and applicants that publish no address.
    """
    addresses = list(filter(is_address, card.body.addresses))[:ADDRESSES_MAX]
    if not addresses:
        return [_outbound_only_note(card.body.org, outbound_only)]
    router = Router(read_proxy(root, read_settings(root).network))
    return await asyncio.gather(*(_dial(router, address, card) for address in addresses))


def _outbound_only_note(org: str, outbound_only: Collection[str]) -> str:
    others = sorted(set(outbound_only) - {org})
    if not others:
        return Message.of("{org} publishes no address, so it only dials out.", org=org)
    return Message.of(
        "{org} publishes no address, so it only dials out. It cannot connect to {others} for the same reason, so the "
        "network tolerates fewer failures, or stops. See docs/deploy.md#if-you-cannot-accept-connections",
        org=org,
        others=" or ".join(others),
    )


async def _dial(router: Router, address: str, card: Card) -> str:
    org = card.body.org
    try:
        # The name's lookup and the proxy have much longer limits of their own.
        async with asyncio.timeout(2 * DIAL_S):
            certificate = await presented_certificate(router, address, DIAL_S)
    except (LinkError, TimeoutError) as error:
        return Message.of(
            "{org} doesn't answer at {address}: {reason}. If its daemon runs, ask its operator to run "
            "{lepton doctor elsewhere}.",
            org=org,
            address=address,
            reason=str(error) or "timed out",
        )
    if certificate != card.body.tls_certificate:
        return Message.of(
            "Another server than {org} answers at {address}. Ask its operator to run {lepton doctor elsewhere}.",
            org=org,
            address=address,
        )
    return Message.of("{org} answers at {address}.", org=org, address=address)
