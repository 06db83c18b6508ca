"""`lepton job watch`: follow a job until it ends."""

import sys

import typer
from rich.live import Live
from rich.table import Table

from node.api import Member
from node.api.shapes import Job, Status
from node.app.jobs.progress import round_count
from node.app.jobs.waits import missing_approvals
from node.app.text.member_lists import LISTED_MAX, offline_members, some_of
from node.cli.basics import (
    CommandError,
    Json,
    adapt,
    console,
    print_json,
    print_text,
    progress_lines,
    sanitize,
)
from node.cli.common import call_member
from node.cli.jobs.boosting import RoundLines, activity, progress_cells
from node.cli.jobs.group import JobId
from node.cli.jobs.metrics import round_line, rounding_note
from node.cli.jobs.results import result_lines, usage_lines
from node.cli.jobs.scores import print_scores
from node.cli.jobs.status import Notices, job_state, local_error, unused_rows
from node.cli.verbose import is_verbose


def watch(context: typer.Context, job: JobId, json: Json = False) -> None:
    """Show a job's progress until it ends.

    Exits with code 0 only if the job finishes successfully. With --json, it prints only the job that has ended.

    Example: lepton job watch 3f9a
    """
    ended, status = call_member(context.obj, lambda member: (_wait if json else _watch_until_ended)(member, job))
    if json:
        print_json(ended)
    elif is_verbose() and not console.is_terminal:
        # In a pipe, `Live` prints no newline after its last table.
        console.print()
    if len(ended["unused_rounds"]) > 1:
        typer.echo(f"note: {unused_rows(ended)}", err=True)
    if ended["state"] != "done":
        error = local_error(ended, status)
        suffix = f". Error on this member: {error}" if error else ""
        raise CommandError(f"the job did not finish ({ended['state']}): {ended['reason']}{suffix}")
    if json:
        return
    if "evaluation" in ended:
        print_scores(ended)
        return
    lines = [f"Training finished. Model SHA-256: {ended['model']}", *result_lines(ended)]
    if ended["model_path"] is not None and not context.obj.remote:
        lines.append(f"Saved to {ended['model_path']}")
    if any(entry["members"] for entry in ended["figures"]):
        lines.append(rounding_note(ended))
    lines += usage_lines(ended, is_remote=bool(context.obj.remote))
    print_text("\n".join(lines))


async def _wait(member: Member, job: str) -> tuple[Job, Status]:
    async for latest in member.jobs.watch(job):
        last = latest
    return last


async def _watch_until_ended(member: Member, job: str) -> tuple[Job, Status]:
    """Display a job's progress until it ends. Returns the job and the member's last status."""
    last_line = ""
    notices, rounds = Notices(), RoundLines()
    last_evaluated = -1
    if console.is_terminal:
        print_text(f"Following job {job[:16]}. Wait for its result, or press Ctrl-C, which doesn't stop the job.")
    with Live(console=console, refresh_per_second=4, transient=not is_verbose()) as live:
        async for current, status in member.jobs.watch(job):
            live.update(_progress(current, status))
            # Print these at once, so that a user with a bad column can leave before the first round.
            for message in notices.new(current, status):
                # `typer.echo` bypasses `Live`, whose next refresh would overwrite the line.
                print(sanitize(adapt(message), keep_newlines=False), file=sys.stderr)
            if "evaluation" in current:
                lines, line = [], _state(current)
            elif boosting := current.get("boosting"):
                lines = rounds.new(current, boosting)
                line = "; ".join(filter(None, (_state(current), activity(current, boosting))))
            else:
                fresh = [e for e in current["figures"] if e["is_complete"] and e["training_round"] > last_evaluated]
                last_evaluated = max((entry["training_round"] for entry in fresh), default=last_evaluated)
                lines = [round_line(current, entry) for entry in fresh]
                line = f"{_state(current)}; training round {current['training_round']} of {current['rounds']}"
            for text in lines:
                console.print(text, markup=False, highlight=False, soft_wrap=True)
            if not console.is_terminal and line != last_line:
                # In a pipe, `Live` prints at most its last table.
                typer.echo(line, err=True)
                last_line = line
    return current, status


def _progress(job: Job, status: Status) -> Table:
    worked_on = status["worked_on"] == job["id"]
    title = sanitize(f"{job['name']}: {_state(job)}")
    table = Table(
        title=title,
        min_width=len(title),
        caption="\n".join(progress_lines(status)) if worked_on else None,
        caption_justify="left",
    )
    if "evaluation" in job:
        cells = {}
    elif boosting := job.get("boosting"):
        cells = progress_cells(job, boosting)
    else:
        cells = {"round": round_count(job, " of ")}
        if worked_on and status["loss"] is not None:
            cells["your training loss"] = f"{status['loss']:.4f}"
        if is_verbose():
            cells |= {"phase": job["phase"] or "", "cohort": _cohort(job)}
    awaited = some_of(job["awaited"], first={*offline_members(status), *job.get("failing", ())})
    cells["waiting for"] = awaited
    if is_verbose():
        cells = {"height": str(status["height"]), **cells}
    for column in cells:
        table.add_column(column)
    table.add_row(*cells.values())
    return table


def _cohort(job: Job) -> str:
    if len(job["participants"]) <= LISTED_MAX:
        return " ".join(job["cohort"])
    count = f"{len(job['cohort'])} of {len(job['participants'])}"
    absent = [org for org in job["participants"] if org not in job["cohort"]]
    return f"{count}, without {some_of(absent)}" if absent and job["cohort"] else count


def _state(job: Job) -> str:
    if job["state"] != "proposed":
        return job_state(job)
    return f"waiting for approval from {some_of(missing_approvals(job))}"
