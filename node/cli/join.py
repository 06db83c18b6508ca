"""`lepton network invite`, `join`, `discover` and `applicants`, and sending a card to a member over the network."""

import asyncio
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import typer

from node.api import Member
from node.api.joining import LOOK_S
from node.app.folder.settings import Folder, read_settings
from node.app.formats.invites import DAYS_MAX, code_of
from node.base.codec import encode
from node.base.types import Card
from node.cli.common import Json, ask, console, legible, print_json, print_table, say
from node.edge.storage import read_card, readable_card
from node.edge.transport import show_card


def add_to(network: typer.Typer) -> None:
    """Add the commands to `lepton network`."""
    for command in (invite, join, discover, applicants):
        network.command()(command)


def invite(
    context: typer.Context,
    days: Annotated[int, typer.Option(min=1, max=DAYS_MAX, help="How long it is valid.")] = 7,
    json: Json = False,
) -> None:
    """Invite others to this network: prints one line for them. It gives no right: the members vote on who joins.

    Example: lepton --dir north network invite
    """
    found = ask(context.obj, lambda member: member.network.invite(days=days))
    if json:
        print_json(asdict(found))
        return
    typer.echo(found.line)
    say(f"whoever has this line types: lepton network join LINE. It asks at {', '.join(found.addresses)}")
    if not found.is_open:
        say(f"nobody answers there yet: start the daemon with lepton --dir {context.obj.dir} run")


def join(
    context: typer.Context,
    invite: Annotated[str, typer.Argument(help="The line that lepton network invite printed.")],
    json: Json = False,
) -> None:
    """Join the network of an invite: installs it into this member's folder, and hands in your card.

    Example: lepton --dir south network join lepton-Uk1v...
    """
    found = ask(context.obj, lambda member: member.network.join(invite))
    if json:
        print_json(asdict(found))
        return
    console.print(f"network {legible(found.network, lines=False)}, chain {found.chain}", markup=False, soft_wrap=True)
    console.print(f"The members have your card and vote on it. Tell them your code: {found.own_code}")
    console.print(f"Start the daemon, which joins when they have agreed: lepton --dir {context.obj.dir} run")


def discover(
    context: typer.Context,
    seconds: Annotated[float, typer.Option(min=0.1, max=60.0, help="How long to look.")] = LOOK_S,
    interface: Annotated[
        list[str] | None, typer.Option(help="Only on the interface with this IP address; may be repeated.")
    ] = None,
    json: Json = False,
) -> None:
    """Find networks and applicants on the local network: those whose node.toml says `announce = true`.

    Anybody can show any name. So compare the code with the other organisation, for example by phone.

    Example: lepton network discover
    """
    found = ask(context.obj, lambda member: member.network.discover(seconds=seconds, interfaces=interface or ()))
    if json:
        print_json([asdict(one) for one in found])
        return
    rows = [(one.org, one.code, one.network, one.network_code or "applies for it") for one in found]
    print_table("on the local network", ["organisation", "code", "network", "the network's code"], rows)
    for one in found:
        if one.invite:
            console.print(
                f"To join {legible(one.network, lines=False)}: lepton network join {one.invite}", soft_wrap=True
            )


def applicants(context: typer.Context, json: Json = False) -> None:
    """List the organisations that asked this member to join the network.

    Compare the code with the organisation, for example by phone. Then: lepton network admit NAME

    Example: lepton --dir north network applicants
    """
    read_settings(context.obj.dir)
    waiting = Member(context.obj.dir).network.applicants()
    if json:
        print_json(
            [
                {
                    **readable_card(found.card),
                    "code": code_of(found.card.body.organisation_key),
                    "file": str(found.file),
                    "received_ms": found.received_ms,
                }
                for found in waiting
            ]
        )
        return
    rows = [
        (
            found.card.body.org,
            code_of(found.card.body.organisation_key),
            f"{datetime.fromtimestamp(found.received_ms / 1_000, UTC):%Y-%m-%d %H:%M}",
            found.file,
        )
        for found in waiting
    ]
    print_table("applicants", ["organisation", "code", "received (UTC)", "card"], rows)


def hand_over(root: Path, to: str, member: Path) -> str:
    """Send this member's card to the member at `to` (host:port), whose card file is `member`. Returns its answer.

    Raises `LinkError`, `FileError`.
    """
    return hand_card(read_card(Folder(root).card), to, member)


def hand_card(card: Card, to: str, member: Path) -> str:
    """Send a card to the member at `to`, as `hand_over` does."""
    trusted = read_card(member)
    return asyncio.run(show_card(to, trusted.body.tls_certificate, encode(card)))
