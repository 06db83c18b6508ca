"""`lepton init`, `card`, `run` and `status`: set up and run a member."""

import time
from pathlib import Path
from typing import Annotated

import typer

from node.api.shapes import Status
from node.app.admin.doctor import daemon_info
from node.app.admin.doctor.snapshot import DaemonInfo
from node.app.common.units import counted
from node.app.folder.creation import TLS_DAYS, create_member, member_passphrase
from node.app.folder.settings import Folder, read_settings
from node.base.collector import permanent_imports
from node.cli.common import (
    Json,
    call_member,
    console,
    print_json,
    print_table,
    print_text,
    progress_lines,
    prompt_new_passphrase,
    prompt_passphrase,
    sanitize,
)
from node.cli.doctor import doctor, peers_table
from node.edge.storage import read_card, readable_card


def add_to(lepton: typer.Typer) -> None:
    """Register the member commands."""
    for command in (init, card, run, status, doctor):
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
    ] = "127.0.0.1:0",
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
    print_text(f"To join a network, run: lepton --dir {root} network join INVITE")
    print_text(f"To start a new one, run: lepton --dir {root} network found --name NAME")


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
) -> None:
    """Run this member's daemon until Ctrl-C or SIGTERM.

    Example: lepton run
    """
    # Imported here because it loads the whole daemon, which would slow down every other command.
    with permanent_imports():
        from node.app.daemon.main import run_daemon
        from node.web import Dashboard

    root: Path = context.obj.dir
    settings = read_settings(root)
    run_daemon(
        root, settings, lambda: member_passphrase(root, settings, prompt_passphrase), Dashboard, log_json=log_json
    )


def status(context: typer.Context, json: Json = False) -> None:
    """Show the ledger height, peers and training progress.

    Example: lepton status --json
    """
    report = call_member(context.obj, lambda member: member.status())
    if json:
        print_json(report)
        return
    daemon = daemon_info(dict(report))
    print_table(f"{report['org']} in network {report['network']}", ["", ""], _status_rows(report, daemon))
    if daemon.peers:
        console.print(peers_table(daemon))


def _status_rows(status: Status, daemon: DaemonInfo) -> list[tuple[str, str]]:
    age_s = max(0, time.time_ns() // 1_000_000 - status["head_time_ms"]) // 1000
    rows = [
        ("chain", status["chain"]),
        ("height", f"{status['height']:,} (last block {age_s:,} s ago)"),
        ("head", status["head_digest"]),
        ("state root", status["state_root"]),
        ("protocol", f"version {status['protocol']}"),
    ]
    consensus = daemon.agreement
    if consensus is not None:
        connected = {peer.org for peer in daemon.peers if peer.connected} | {status["org"]}
        present = len(connected & set(consensus.members))
        rows.append(("members", f"{len(consensus.members)} (quorum {consensus.quorum}, {present} connected)"))
        activity = (
            f"height {consensus.height:,}, round {consensus.round}, proposer {consensus.proposer}"
            if consensus.wanted
            else "idle"
        )
        rows.append(("consensus", activity))
    rows.append(("pending", counted(status["pending"], "transaction")))
    if status["job"] is not None:
        loss = "" if status["loss"] is None else f", loss {status['loss']:.4f}"
        rows.append(
            ("job", f"{status['job'][:16]}, training round {status['training_round']}, {status['phase']}{loss}")
        )
        if working := progress_lines(status):
            rows.append(("progress", "\n".join(working)))
    job_id = (status["worked_on"] or "")[:16]
    rows += [("note", sanitize(f"job {job_id}: {note}")) for note in status["notes"]]
    if status["trouble"]:
        rows.append(("error", f"job {job_id}: {status['trouble']}"))
    if daemon.silent_because is not None:
        rows.append(("not voting", daemon.silent_because))
    if daemon.unfit_because is not None:
        rows.append(("not voting", daemon.unfit_because))
    if daemon.halt_at is not None:
        rows.append(("halt height", f"{daemon.halt_at:,}"))
    usage = (
        f"{status['memory_mb']:.0f} MB, {status['open_files']} open files, "
        f"{status['tasks']} tasks, {status['calls']} calls"
    )
    rows.append(
        ("daemon", f"version {status['version']}, pid {status['pid']}, up {status['uptime_s']:,.0f} s; {usage}")
    )
    return rows
