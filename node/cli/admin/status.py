"""`lepton status`: show the ledger height, peers and training progress."""

import time
from dataclasses import replace
from typing import Final

import typer
from rich.table import Table

from node.app.admin.daemon_status import DaemonInfo, PeerInfo, daemon_info
from node.app.jobs.progress import pooled_losses
from node.app.text.member_lists import LISTED_MAX
from node.app.text.units import counted
from node.base.messages import Message
from node.cli.basics import Json, console, print_json, print_table, print_text, progress_lines, sanitize
from node.cli.daemon import call_daemon, remote_status
from node.cli.findings import finding_rows
from node.cli.inbox import inbox_rows
from node.cli.jobs.status import NOT_AN_OUTAGE
from node.edge.rpc import DaemonRefused, OperatorClient
from node.edge.rpc.shapes import Status

LAG_BLOCKS_MAX: Final = 3
"""A peer's height is as it last announced it, so one that is in sync can seem a few blocks behind."""


def add_to(lepton: typer.Typer) -> None:
    """Register the command."""
    lepton.command()(status)


def status(context: typer.Context, json: Json = False) -> None:
    """Show the ledger height, peers and training progress.

    Example: lepton status --json
    """
    if context.obj.remote:
        remote_status().show_status(context.obj, as_json=json)
        return
    if json:
        print_json(call_daemon(context.obj, lambda client: client.status()))
        return
    report, waiting = call_daemon(context.obj, _status_and_waiting_rows)
    daemon = daemon_info(dict(report))
    if daemon.admission is not None:
        # The ledger and the peers say nothing yet: the members refuse this organisation's connections.
        rows = [("admission", daemon.admission), *finding_rows(report), _daemon_row(report)]
        print_table(f"{report['org']} and network {report['network']}", ["", ""], rows)
        return
    rows = [*_status_rows(report, daemon), *finding_rows(report), *waiting]
    print_table(f"{report['org']} in network {report['network']}", ["", ""], rows)
    if daemon.peers:
        _print_peers(daemon)


async def _status_and_waiting_rows(client: OperatorClient) -> tuple[Status, list[tuple[str, str]]]:
    report = await client.status()
    try:
        return report, inbox_rows(await client.inbox())
    except DaemonRefused as refusal:
        # The daemon has not been restarted since an upgrade.
        return report, [("waiting decisions", str(refusal))]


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
    if daemon.download is not None:
        rows.append(("catching up", daemon.download))
    elif consensus is not None and daemon.silent_because is not None and consensus.height <= status["height"]:
        # The members of an earlier height may not be today's.
        rows.append(("consensus", "catching up"))
    elif consensus is not None:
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
    # A daemon of an older release reports neither.
    rows += [
        ("pending", f"{each['what']}: in force here, not on the ledger yet") for each in status.get("withdrawals", ())
    ]
    if permits_error := status.get("permits_error"):
        rows.append(("permits", permits_error))
    if paused := status.get("paused_because"):
        rows.append(("data use paused", paused))
    rows += [("data set paused", why) for why in status.get("paused_data", {}).values()]
    for name in status.get("unregistered_data", ()):
        advice = Message.of(
            "the new version of {name}; repeat your last {lepton data exclude} with the same arguments", name=name
        )
        rows.append(("not registered", advice))
    rows += [("keep until", sanitize(each["what"])) for each in status.get("purge_notices", ())]
    rows += [("cannot notify", error) for error in status.get("notification_errors", ())]
    if status["job"] is not None:
        loss = "" if status["loss"] is None else f", loss {status['loss']:.4f}"
        doing = f"training round {status['training_round']}, {status['phase']}{loss}"
        if status["job"] == status["worked_on"] and (boosting := status.get("boosting")):
            count = f"boosting round {boosting['rounds'] or 0} of {boosting['rounds_max']}"
            doing = ", ".join(filter(None, (count, boosting["stage"], pooled_losses(boosting))))
        rows.append(("job", f"{status['job'][:16]}, {doing}"))
        if working := progress_lines(status):
            rows.append(("progress", "\n".join(working)))
    # A daemon of an older release doesn't report it.
    if device := status.get("device"):
        rows.append(("device", sanitize(device)))
    job_id = (status["worked_on"] or "")[:16]
    rows += [("note", sanitize(f"job {job_id}: {note}")) for note in status["notes"]]
    if status.get("fails_everywhere"):
        rows.append(("failing", f"job {job_id}: Training failed at every participant. {NOT_AN_OUTAGE}"))
    if status["trouble"]:
        rows.append(("error", f"job {job_id}: {status['trouble']}"))
    shown = status["worked_on"] if status["trouble"] else None
    rows += [("error", f"job {id_[:16]}: {why}") for id_, why in daemon.failing_jobs.items() if id_ != shown]
    if daemon.silent_because is not None:
        rows.append(("not voting", daemon.silent_because))
    if daemon.unfit_because is not None:
        rows.append(("not voting", daemon.unfit_because))
    if daemon.halt_at is not None:
        rows.append(("halt height", f"{daemon.halt_at:,}"))
    rows.append(_daemon_row(status))
    return rows


def _daemon_row(status: Status) -> tuple[str, str]:
    usage = (
        f"{status['memory_mb']:.0f} MB, {status['open_files']} open files, "
        f"{status['tasks']} tasks, {status['calls']} calls"
    )
    return "daemon", f"version {status['version']}, pid {status['pid']}, up {status['uptime_s']:,.0f} s; {usage}"


def _print_peers(daemon: DaemonInfo) -> None:
    """Of many peers, print only those that are offline or behind."""
    if len(daemon.peers) <= LISTED_MAX:
        console.print(peers_table(daemon))
        return
    lagging = tuple(peer for peer in daemon.peers if not peer.connected or _is_behind(peer, daemon))
    if lagging:
        console.print(peers_table(replace(daemon, peers=lagging)))
    others = len(daemon.peers) - len(lagging)
    print_text(f"{others} of {len(daemon.peers)} peers are connected and in sync. To list all, run: lepton doctor")


def _is_behind(peer: PeerInfo, daemon: DaemonInfo) -> bool:
    return peer.height is None or peer.height < daemon.height - LAG_BLOCKS_MAX


def peers_table(daemon: DaemonInfo) -> Table:
    """Build a table with one row per peer. Offline ones come first, and then those that are behind."""
    consensus = daemon.agreement
    columns = ("peer", "link", "since", "last seen", "height", "round", "clock skew", "version")
    table = Table(*columns, title="Peers", title_justify="left")
    for peer in sorted(daemon.peers, key=lambda peer: (peer.connected, not _is_behind(peer, daemon))):
        link = "down" if not peer.connected else "outbound" if peer.dialled else "inbound"
        round_ = consensus.rounds.get(peer.org) if consensus is not None else None
        table.add_row(
            peer.org,
            link,
            *(_seconds(value) for value in (peer.since_s, peer.heard_s)),
            "" if peer.height is None else str(peer.height),
            "" if round_ is None else str(round_),
            "" if peer.clock_ahead_ms is None else f"{peer.clock_ahead_ms:+,} ms",
            sanitize(peer.software or ""),
        )
    return table


def _seconds(value: float | None) -> str:
    return "" if value is None else f"{value:,.0f} s"
