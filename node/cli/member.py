"""`lepton init`, `card`, `run` and `status`: set up and run a member."""

import time
from pathlib import Path
from typing import Annotated

import typer

from node.api.shapes import Status
from node.app.admin.doctor import counted, daemon_info
from node.app.admin.doctor.snapshot import DaemonInfo
from node.app.folder.creation import TLS_DAYS, create_member, member_passphrase
from node.app.folder.settings import Folder, read_settings
from node.cli.common import (
    Json,
    ask,
    console,
    legible,
    print_json,
    print_table,
    progress_lines,
    prompt_new_passphrase,
    prompt_passphrase,
)
from node.cli.doctor import doctor, peers_table
from node.edge.storage import read_card, readable_card


def add_to(lepton: typer.Typer) -> None:
    """Add the member's commands to the top level."""
    for command in (init, card, run, status, doctor):
        lepton.command()(command)


def init(
    context: typer.Context,
    org: Annotated[
        str,
        typer.Option(
            prompt="Your organisation's name in every network", help="Its name in every network: a-z, 0-9, '-' and '_'."
        ),
    ],
    listen: Annotated[
        str, typer.Option(help="host:port to listen on. With port 0 the system chooses a port, which is then kept.")
    ] = "127.0.0.1:0",
    address: Annotated[
        list[str] | None,
        typer.Option(help="host:port at which others reach this member, if it differs; may be repeated."),
    ] = None,
    passphrase_file: Annotated[
        Path | None,
        typer.Option(help="A file with the passphrase for the keys, readable by you alone. Default: ask."),
    ] = None,
    tls_days: Annotated[
        int, typer.Option(min=1, max=36_500, help="How many days the TLS certificate is valid.")
    ] = TLS_DAYS,
) -> None:
    """Create a member's folder with new keys, settings, and a card: the file that introduces it to others.

    Example: lepton --dir north init --org north --listen 0.0.0.0:7400 --address north.example:7400
    """
    root: Path = context.obj.dir
    made = create_member(
        root,
        org,
        listen=listen,
        addresses=address or [],
        passphrase_file=passphrase_file,
        prompt=prompt_new_passphrase,
        tls_days=tls_days,
    )
    console.print(f"{made.body.org}: keys and card are in {root}; others connect to {', '.join(made.body.addresses)}")
    console.print("Next: lepton network join INVITE, or lepton network found --name NAME for a new network.")
    console.print(f"To found one together, give {Folder(root).card} to the other founders.")


def card(context: typer.Context, json: Json = False) -> None:
    """Show this organisation's card: its public keys and addresses.

    Example: lepton --dir north card --json
    """
    shown = readable_card(read_card(Folder(context.obj.dir).card))
    if json:
        print_json(shown)
    else:
        print_table(f"card of {shown['org']}", ["field", "value"], list(shown.items()))


def run(
    context: typer.Context,
    log_json: Annotated[bool, typer.Option("--log-json", help="Write the log as one JSON object per line.")] = False,
) -> None:
    """Run this member's daemon until you stop it (Ctrl-C or SIGTERM).

    Example: lepton --dir north run
    """
    # Imported here because it loads the whole daemon, which would slow down every other command.
    from node.app.daemon.main import run_daemon
    from node.web import Dashboard

    root: Path = context.obj.dir
    settings = read_settings(root)
    run_daemon(
        root, settings, lambda: member_passphrase(root, settings, prompt_passphrase), Dashboard, log_json=log_json
    )


def status(context: typer.Context, json: Json = False) -> None:
    """Show this member's state: the height of its ledger, its peers, its training.

    Example: lepton --dir north status --json
    """
    found = ask(context.obj, lambda member: member.status())
    if json:
        print_json(found)
        return
    daemon = daemon_info(dict(found))
    print_table(f"{found['org']} in network {found['network']}", ["", ""], _facts(found, daemon))
    if daemon.peers:
        console.print(peers_table(daemon))


def _facts(status: Status, daemon: DaemonInfo) -> list[tuple[str, str]]:
    age_s = max(0, time.time_ns() // 1_000_000 - status["head_time_ms"]) // 1000
    facts = [
        ("chain", status["chain"]),
        ("height", f"{status['height']:,}, {age_s:,} s old"),
        ("head", status["head_digest"]),
        ("state root", status["state_root"]),
        ("protocol", f"version {status['protocol']}"),
    ]
    at = daemon.agreement
    if at is not None:
        linked = {peer.org for peer in daemon.peers if peer.connected} | {status["org"]}
        present = len(linked & set(at.members))
        facts.append(("members", f"{len(at.members)}; {at.quorum} must agree, {present} are linked"))
        what = f"height {at.height:,}, round {at.round}, proposed by {at.proposer}" if at.wanted else "idle"
        facts.append(("agreement", what))
    facts.append(("waiting", counted(status["pending"], "transaction")))
    if status["job"] is not None:
        loss = "" if status["loss"] is None else f", loss {status['loss']:.4f}"
        facts.append(
            ("job", f"{status['job'][:16]}, training round {status['training_round']}, {status['phase']}{loss}")
        )
        if working := progress_lines(status):
            facts.append(("at work", "\n".join(working)))
    worked_on = (status["worked_on"] or "")[:16]
    facts += [("note", legible(f"on job {worked_on}: {note}")) for note in status["notes"]]
    if status["trouble"]:
        facts.append(("trouble", f"in job {worked_on}: {status['trouble']}"))
    if daemon.silent_because is not None:
        facts.append(("silent", daemon.silent_because))
    if daemon.unfit_because is not None:
        facts.append(("does not vote", daemon.unfit_because))
    if daemon.halt_at is not None:
        facts.append(("halts at", f"{daemon.halt_at:,}"))
    held = (
        f"{status['memory_mb']:.0f} MB, {status['open_files']} files, {status['tasks']} tasks, {status['calls']} calls"
    )
    facts.append(
        ("daemon", f"version {status['version']}, pid {status['pid']}, up {status['uptime_s']:,.0f} s; {held}")
    )
    return facts
