"""`lepton network invite`, `join`, `discover` and `applicants`, and the delivery of an applicant's public keys."""

import asyncio
import shlex
import time
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import typer

from node.api import Member
from node.api.joining import DISCOVERY_S, Joined, is_on_this_machine, loopback_error
from node.app.daemon.applicants import not_admitted
from node.app.daemon.joining.invites import DAYS_MAX, code_of, parse_invite
from node.app.folder.endpoints import endpoints_for
from node.app.folder.proxy import read_proxy
from node.app.folder.settings import Folder, read_settings
from node.app.text.units import counted
from node.base.codec import encode
from node.base.types import Card
from node.cli.basics import Json, print_json, print_note, print_table, print_text, sanitize, suggest
from node.cli.common import call_member
from node.cli.networks.newcomer import (
    Address,
    JoinListen,
    Listen,
    Newcomer,
    Org,
    PassphraseFile,
    Run,
    ask,
    ask_for_address,
)
from node.cli.verbose import is_verbose
from node.edge.rpc import DaemonUnreachable
from node.edge.storage import read_card, readable_card
from node.edge.transport import Router, show_card


def invite(
    context: typer.Context,
    days: Annotated[int, typer.Option(min=1, max=DAYS_MAX, help="Days until the invite expires.")] = 7,
    json: Json = False,
) -> None:
    """Print an invite to this network.

    The invite is one line of text that identifies the network and says where to apply. It grants no access: the members
    still vote on each applicant.

    Example: lepton network invite
    """
    invited = call_member(context.obj, lambda member: member.network.invite(days=days))
    if json:
        print_json(asdict(invited))
        return
    typer.echo(invited.line)
    print_note(f"To join, run: {suggest('network join elsewhere')} INVITE")
    print_note(f"The applicant must be able to reach {' or '.join(invited.addresses)}.")
    if read_settings(context.obj.dir).network.proxy is not None:
        print_note("This member uses a proxy. If it accepts no connections, ask another member for an invite.")
    if not invited.is_open:
        print_note(f"Nothing is listening there yet. Start the daemon: {suggest('run')}")


def join(
    context: typer.Context,
    invite: Annotated[str | None, typer.Argument(help="The output of `lepton network invite`.")] = None,
    proxy: Annotated[
        str | None, typer.Option(help="Connect through this HTTP proxy, as http://HOST:PORT. Saved in node.toml.")
    ] = None,
    proxy_credentials_file: Annotated[
        Path | None, typer.Option(help="A file with USER:PASSWORD for the proxy, which only you can read.")
    ] = None,
    no_proxy: Annotated[
        list[str] | None, typer.Option(help="A domain, IP address or CIDR range to reach directly. Repeatable.")
    ] = None,
    outbound_only: Annotated[
        bool, typer.Option("--outbound-only", help="Accept no connections and publish no address, as behind NAT.")
    ] = False,
    run: Run = False,
    org: Org = None,
    address: Address = None,
    listen: Listen = None,
    join_listen: JoinListen = None,
    passphrase_file: PassphraseFile = None,
    json: Json = False,
) -> None:
    """Apply to join a network with an invite.

    If the folder has no member yet, this creates one, and asks for what the options leave out. It installs the
    network's genesis file, and sends your card (public keys and addresses) to the inviting member. You become a member
    once the members vote to admit you. Until then, you can repeat it with another invite or address.

    A member that finds no peer after a long absence or a restore also runs it, to learn the current members. If
    the inviter's ledger is a fork of its own, the command or `lepton status` reports that.

    Example: lepton network join lepton-Uk1v... --org east --address east.example --run
    """
    line = ask("Invite", "INVITE") if invite is None else invite
    parsed = parse_invite(line, time.time_ns() // 1_000_000)
    newcomer = Newcomer(context.obj.dir, org, join_listen, passphrase_file)
    newcomer.ask_for_name()
    if not (newcomer.exists or address or listen or outbound_only or is_on_this_machine(parsed)):
        address = [] if proxy else ask_for_address("if it accepts no connections")
        if address is None:
            raise loopback_error(parsed)
        outbound_only = not address
    newcomer.prepare(endpoints_for(address or (), listen, outbound_only=outbound_only))
    joined = call_member(
        context.obj,
        lambda member: member.network.join(
            line, proxy=proxy, no_proxy=no_proxy or (), proxy_credentials_file=proxy_credentials_file
        ),
    )
    if json:
        print_json(asdict(joined))
    else:
        _print_joined(joined, None if run else newcomer.root)
    if run:
        newcomer.run_daemon()


def _print_joined(joined: Joined, to_start: Path | None) -> None:
    network = f"network {sanitize(joined.network, keep_newlines=False)}"
    if is_verbose():
        network += f", chain {joined.chain}"
    if joined.is_member:
        print_text(f"Stored the current members of {network}. You are one of them, so no vote is needed.")
        next_step = "Unless it is running, start the daemon, which downloads the ledger"
    else:
        print_text(f"Applied to join {network}.")
        print_text(f"Give the members your verification code, for example by phone: {joined.own_code}")
        next_step = "Start the daemon, which joins once they admit you"
    if to_start is not None:
        print_text(f"{next_step}: {suggest('run')}")


def discover(
    context: typer.Context,
    seconds: Annotated[float, typer.Option(min=0.1, max=60.0, help="How long to search.")] = DISCOVERY_S,
    interface: Annotated[
        list[str] | None, typer.Option(help="Search only the interface with this IP address. Repeatable.")
    ] = None,
    json: Json = False,
) -> None:
    """Find networks and applicants on the local network.

    Lists the organisations that set `announce = true` in node.toml. Names are not authenticated, so verify the code
    over another channel, such as a phone call.

    Example: lepton network discover
    """
    nearby = call_member(
        context.obj, lambda member: member.network.discover(seconds=seconds, interfaces=interface or ())
    )
    if json:
        print_json([asdict(entry) for entry in nearby])
        return
    rows = [(entry.org, entry.code, entry.network, entry.network_code or "(applicant)") for entry in nearby]
    print_table("On the local network", ["organisation", "code", "network", "network code"], rows)
    for entry in nearby:
        if entry.invite:
            network = sanitize(entry.network, keep_newlines=False)
            print_text(f"To join {network}, run: {suggest('network join')} {shlex.quote(entry.invite)}")


def applicants(context: typer.Context, json: Json = False) -> None:
    """List the organisations that have applied to this member, and wait for admission.

    Verify an applicant's code over another channel, such as a phone call, then run `lepton network admit NAME`. With
    --json, the list also has those that were admitted and have not left.

    Example: lepton network applicants
    """
    read_settings(context.obj.dir)
    waiting = Member(context.obj.dir).network.applicants()
    if json:
        print_json(
            [
                {
                    **readable_card(applicant.card),
                    "code": code_of(applicant.card.body.organisation_key),
                    "file": str(applicant.file),
                    "received_ms": applicant.received_ms,
                }
                for applicant in waiting
            ]
        )
        return
    try:
        waiting = not_admitted(waiting, call_member(context.obj, lambda member: member.network.members()))
    except DaemonUnreachable:
        if waiting:
            print_note("The daemon is not running, so this list may have applicants that were already admitted.")
    if not waiting:
        print_text("No applicant waits for admission.")
        return
    rows = [
        (
            applicant.card.body.org,
            code_of(applicant.card.body.organisation_key),
            f"{datetime.fromtimestamp(applicant.received_ms / 1_000, UTC):%Y-%m-%d %H:%M}",
            applicant.file,
        )
        for applicant in waiting
    ]
    print_text(f"Waiting for admission: {counted(len(rows), 'applicant')}.")
    print_text(f"Ask each applicant for its code, then run: {suggest('network admit')} NAME --code CODE")
    print_table("", ["organisation", "code", "received (UTC)", "card"], rows)


def send_card(root: Path, card: Card, to: str, member: Path) -> str:
    """Send a card to the member at `to` (host:port) and return its reply. Raises `LinkError`, `FileError`.

    `member` is the recipient's card file, which authenticates the connection. If `root` is a member's folder, its proxy
    is used.
    """
    trusted = read_card(member)
    proxy = read_proxy(root, read_settings(root).network) if Folder(root).settings.exists() else None
    return asyncio.run(show_card(Router(proxy), to, trusted.body.tls_certificate, encode(card)))
