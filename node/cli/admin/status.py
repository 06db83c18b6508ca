"""`lepton status`: show who is online, what is running, and what waits for the user."""

import time

import typer
from rich.table import Table

from node.app.admin.daemon_status import DaemonInfo, PeerInfo, daemon_info
from node.app.jobs.progress import pooled_losses
from node.app.jobs.waits import NOT_AN_OUTAGE
from node.app.text.presence import presence_of
from node.app.text.units import counted
from node.base.messages import Message, is_detail
from node.cli.basics import Json, console, print_json, progress_lines, sanitize, suggest
from node.cli.daemon import call_daemon, remote_status
from node.cli.findings import finding_rows
from node.cli.inbox import inbox_rows
from node.cli.status_summary import LAG_BLOCKS_MAX, Row, print_status
from node.cli.verbose import is_verbose
from node.edge.rpc import OperatorClient
from node.edge.rpc.shapes import Status
from node.edge.rpc.types import PROGRESS_AREA


def add_to(lepton: typer.Typer) -> None:
    """Register the command."""
    lepton.command()(status)


def status(context: typer.Context, json: Json = False) -> None:
    """Show who is online, what is running, and what waits for you.

    With --verbose, it also shows the ledger's height and hashes, the protocol version, the daemon's process, and the
    connection to each peer.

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
    problems = [*finding_rows(report), *_problem_rows(report, daemon)]
    others = _activity_rows(report, daemon)
    # Before the admission, the ledger and the peers say nothing: the members refuse this organisation's connections.
    shows_network = is_verbose() and daemon.admission is None
    if shows_network:
        others += _ledger_rows(report, daemon)
    if is_verbose():
        others += _daemon_rows(report)
    advice = f"To find the cause, run: {suggest('doctor')}"
    print_status(report, problems=problems, waiting=waiting, others=others, advice=advice)
    if shows_network and daemon.peers:
        console.print(peers_table(daemon))


async def _status_and_waiting_rows(client: OperatorClient) -> tuple[Status, list[Row] | None]:
    report = await client.status()
    if report.get("admission") is not None:
        return report, None
    if report.get("problems", {}).get(PROGRESS_AREA):
        # The inbox is read from the disk, and would hang too.
        return report, None
    return report, inbox_rows(await client.inbox())


def _problem_rows(status: Status, daemon: DaemonInfo) -> list[Row]:
    """What keeps this member from working."""
    if daemon.admission is not None:
        return []
    rows = [("not voting", why) for why in (daemon.silent_because, daemon.unfit_because) if why is not None]
    if daemon.halted:
        rows.append(("halted", f"To resume, run: {suggest('halt-at')} --off"))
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
    rows += [("cannot notify", error) for error in status.get("notification_errors", ())]
    job_id = (status["worked_on"] or "")[:16]
    if status.get("fails_everywhere"):
        rows.append(("failing", f"job {job_id}: Training failed at every participant. {NOT_AN_OUTAGE}"))
    if status["trouble"]:
        rows.append(("error", f"job {job_id}: " + status["trouble"]))
    shown = status["worked_on"] if status["trouble"] else None
    rows += [("error", f"job {id_[:16]}: " + why) for id_, why in daemon.failing_jobs.items() if id_ != shown]
    return rows


def _activity_rows(status: Status, daemon: DaemonInfo) -> list[Row]:
    """What this member is doing, or will do."""
    if daemon.admission is not None:
        return [("admission", daemon.admission)]
    rows = []
    if daemon.download is not None:
        rows.append(("catching up", daemon.download))
    if status["job"] is not None:
        rows.append(("job", f"{status['job'][:16]}, {_training_progress(status)}"))
        if working := progress_lines(status):
            rows.append(("progress", "\n".join(working)))
    job_id = (status["worked_on"] or "")[:16]
    notes = [note for note in status["notes"] if is_verbose() or not is_detail(note)]
    rows += [("note", f"job {job_id}: " + note) for note in notes]
    rows += [
        ("pending", f"{each['what']}: in force here, not on the ledger yet") for each in status.get("withdrawals", ())
    ]
    rows += [("keep until", each["what"]) for each in status.get("purge_notices", ())]
    if daemon.halt_at is not None:
        rows.append(("halt height", f"{daemon.halt_at:,}"))
    return rows


def _training_progress(status: Status) -> str:
    if status["job"] == status["worked_on"] and (boosting := status.get("boosting")):
        count = f"boosting round {boosting['rounds'] or 0} of {boosting['rounds_max']}"
        return ", ".join(filter(None, (count, boosting["stage"], pooled_losses(boosting))))
    phase = f", {status['phase']}" if is_verbose() else ""
    loss = "" if status["loss"] is None else f", loss {status['loss']:.4f}"
    return f"training round {status['training_round']}{phase}{loss}"


def _ledger_rows(status: Status, daemon: DaemonInfo) -> list[Row]:
    age_s = max(0, time.time_ns() // 1_000_000 - status["head_time_ms"]) // 1000
    rows = [
        ("chain", status["chain"]),
        ("height", f"{status['height']:,} (last block {age_s:,} s ago)"),
        ("head", status["head_digest"]),
        ("state root", status["state_root"]),
        ("protocol", f"version {status['protocol']}"),
    ]
    consensus = daemon.agreement
    if consensus is not None and presence_of(status) is not None:
        rows.append(("quorum", f"{consensus.quorum} of {len(consensus.members)} members"))
        activity = (
            f"height {consensus.height:,}, round {consensus.round}, proposer {consensus.proposer}"
            if consensus.wanted
            else "idle"
        )
        rows.append(("consensus", activity))
    rows.append(("pending", counted(status["pending"], "transaction")))
    return rows


def _daemon_rows(status: Status) -> list[Row]:
    usage = (
        f"{status['memory_mb']:.0f} MB, {status['open_files']} open files, "
        f"{status['tasks']} tasks, {status['calls']} calls"
    )
    rows = [("daemon", f"version {status['version']}, pid {status['pid']}, up {status['uptime_s']:,.0f} s; {usage}")]
    if device := status.get("device"):
        rows.append(("device", sanitize(device)))
    return rows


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
