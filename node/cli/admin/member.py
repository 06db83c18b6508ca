"""`lepton init`, `card` and `run`: set up and run a member."""

from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from node.app.daemon.reaper import fork_if_init
from node.app.folder.certificate_term import TLS_DAYS
from node.app.folder.creation import LOOPBACK, create_member, member_passphrase
from node.app.folder.settings import Folder, read_settings
from node.base.collector import permanent_imports
from node.cli.basics import Json, print_json, print_table, print_text, suggest
from node.cli.common import prompt_new_passphrase, prompt_passphrase
from node.edge.storage import read_card, readable_card


def add_to(lepton: typer.Typer) -> None:
    """Register the member commands."""
    for command in (init, card, run):
        lepton.command()(command)


def init(
    context: typer.Context,
    org: Annotated[
        str,
        typer.Option(
            prompt="Organisation name",
            help="Your organisation's name, the same in every network: a-z, 0-9, '-' and '_'.",
        ),
    ],
    listen: Annotated[
        str, typer.Option(help="The host:port to listen on. Port 0 picks a free port and saves it.")
    ] = LOOPBACK,
    address: Annotated[
        list[str] | None,
        typer.Option(help="The host:port that peers connect to, if it differs from --listen. Repeatable."),
    ] = None,
    join_listen: Annotated[
        str | None,
        typer.Option(help="The host:port for join requests. By default, the first invite picks a free port."),
    ] = None,
    passphrase_file: Annotated[
        Path | None,
        typer.Option(help="Read the key passphrase from this file (mode 600) instead of prompting."),
    ] = None,
    tls_days: Annotated[
        int, typer.Option(min=1, max=36_500, help="The TLS certificate's lifetime in days.")
    ] = TLS_DAYS,
) -> None:
    """Create a member's folder with new keys and settings.

    The folder also gets a card (card.json): the public keys and addresses that identify this organisation to other
    members.

    Example: lepton init --org north --listen 0.0.0.0:7400 --address north.example:7400
    """
    root: Path = context.obj.dir
    new_card = create_member(
        root,
        org,
        listen=listen,
        addresses=address or [],
        passphrase_file=passphrase_file,
        prompt=prompt_new_passphrase,
        tls_days=tls_days,
        join_listen=join_listen,
    )
    print_text(f"Created member {new_card.body.org} in {root}. Peers connect to {', '.join(new_card.body.addresses)}.")
    print_text(f"To join a network, run: {suggest('network join')} INVITE")
    print_text(f"To start a new one, run: {suggest('network found')} --name NAME")


def card(context: typer.Context, json: Json = False) -> None:
    """Show this member's card: its public keys and addresses.

    Example: lepton card --json
    """
    fields = readable_card(read_card(Folder(context.obj.dir).card))
    if json:
        print_json(fields)
    else:
        print_table(f"Card of {fields['org']}", ["field", "value"], list(fields.items()))


def run(
    context: typer.Context,
    log_json: Annotated[bool, typer.Option("--log-json", help="Log one JSON object per line.")] = False,
    passphrase_fd: Annotated[int | None, typer.Option(min=0, max=(1 << 31) - 1, hidden=True)] = None,
) -> None:
    """Run this member's daemon until Ctrl-C or SIGTERM.

    Example: lepton run
    """
    fork_if_init()
    # Imported here because it loads the whole daemon, which would slow down every other command.
    with permanent_imports():
        from node.app.admin.doctor.watch import SelfCheck
        from node.app.daemon.main import MakeService, run_daemon
        from node.web import Dashboard

    root: Path = context.obj.dir
    settings = read_settings(root)
    services: list[MakeService] = [Dashboard]
    if settings.notifications.urls or settings.notifications.urls_file is not None:
        # Imported here because it loads the Python client, which most daemons never need.
        from node.web.notifications.notifier import Notifier

        services.append(Notifier)
    prompt = prompt_passphrase if passphrase_fd is None else partial(_read_passphrase, passphrase_fd)
    run_daemon(
        root,
        settings,
        lambda: member_passphrase(root, settings, prompt),
        services,
        self_check=SelfCheck,
        log_json=log_json,
    )


def _read_passphrase(descriptor: int) -> str:
    """From the pipe in which `network found --run` or `network join --run` passes on what the user has typed."""
    with open(descriptor, "rb") as pipe:
        return pipe.read().decode()
