"""`lepton task`: run a program over many items on the members' machines."""

import asyncio
import json as jsonlib
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Annotated

import typer
from rich.progress import BarColumn, MofNCompleteColumn, Progress

from node.api import Member, Question
from node.api.compute.submission_text import find_submission, submission_rows, unread_files
from node.api.shapes import Task, TaskResult
from node.api.tasks import Sharing
from node.app.text.task_text import task_progress, task_states
from node.app.text.terminal import text_column
from node.app.text.units import counted
from node.base.messages import Message
from node.cli.basics import (
    INTEGER_MAX,
    Accept,
    CommandError,
    Json,
    Yes,
    console,
    print_json,
    print_note,
    print_table,
    print_text,
    sanitize,
    stopped_here,
    suggest,
)
from node.cli.common import Comment, call_member, publish, report, require_confirmation
from node.cli.daemon import print_truncation_hint
from node.edge.rpc import DaemonUnreachable, Outcome

commands = typer.Typer(no_args_is_help=True, help="Run a program over many items on the members' machines.")

TaskId = Annotated[str, typer.Argument(help="The task id, or a prefix of it.")]

WATCH_INTERVAL_S = 0.5
LINES_SHOWN_MAX = 40
"""Lines of a result to print. The full result is saved to a file."""
FAILURES_SHOWN_MAX = 5


@commands.command()
def run(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="The task file (TOML). See docs/reference/task-file.md.")],
    detach: Annotated[bool, typer.Option(help="Start the task and return without waiting for it.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Share the task's files without asking.")] = False,
    accept: Accept = None,
    json: Json = False,
) -> None:
    """Run a task and collect its results.

    The ledger permanently records the task's name, size, data sets and purpose. A task with files runs only on your
    machines, unless its file names `lenders` or `data`. Before it sends the files to those members, the command lists
    them and asks for confirmation, unless you pass --yes. Any member can fetch the program and items of a task that has
    none of these.

    Exits with code 1 if an item or `combine` fails, or if the task is stopped.

    Example: lepton task run task.toml
    """
    sharing = call_member(context.obj, lambda member: member.tasks.sharing(file))
    if sharing.files:
        _print_sharing(sharing)
        require_confirmation(Question(words="Share these files?"), yes=yes, json=json)
    if sharing.unused_providers:
        line = f"lenders = {jsonlib.dumps(sharing.unused_providers)}"
        typer.echo(
            f"The task has files, so it runs only here. To send them to lenders, add to {file}: {line}", err=True
        )
    outcome = call_member(context.obj, lambda member: member.tasks.run(file, accept=accept or ()), json=json)
    _report_start(context, outcome, detach=detach, json=json)


@commands.command()
def retry(
    context: typer.Context,
    task: TaskId,
    run_at_most: Annotated[str | None, typer.Option(help="Another time limit for the task, such as 4h.")] = None,
    item_run_at_most: Annotated[str | None, typer.Option(help="Another time limit for each item.")] = None,
    detach: Annotated[bool, typer.Option(help="Start the retry and return without waiting for it.")] = False,
    json: Json = False,
) -> None:
    """Run the failed and missing items of an ended task, and combine all results.

    The retry is a new task with the same program, settings and files. Its result covers the items of both.

    Example: lepton task retry 3f9a --item-run-at-most 10min
    """
    limits = {"run_at_most": run_at_most, "item_run_at_most": item_run_at_most}
    outcome = call_member(context.obj, lambda member: member.tasks.retry(task, **limits), json=json)
    _report_start(context, outcome, detach=detach, json=json)


@commands.command()
def logs(
    context: typer.Context,
    task: TaskId,
    item: Annotated[
        int | None,
        typer.Argument(
            min=0, max=INTEGER_MAX, help="The item's position, from 0. Default: the first 20 that have failed."
        ),
    ] = None,
    json: Json = False,
) -> None:
    """Show what an item printed in each attempt, and its traceback.

    The log of an item on another member's data stays with that member, whose operator reads it with this command.

    Example: lepton task logs 3f9a 17
    """
    runs = call_member(context.obj, lambda member: member.tasks.logs(task, item))
    if json:
        print_json(runs)
        return
    for one in runs:
        ending = "succeeded" if one["failure"] is None else "failed"
        step = "combine" if one["item"] < 0 else f"Item {one['item']}"
        heading = f"{step} {ending} on {one['runner']} after {one['seconds']:.1f} s"
        typer.echo(sanitize(f"{heading}: {one['failure']}" if one["failure"] else heading, keep_newlines=False))
        for line in one["log"].expandtabs().splitlines():
            # The margin keeps a line from passing for this command's own output.
            typer.echo(sanitize(f"  | {line}", keep_newlines=False))
    if not runs:
        subject = "a failed item" if item is None else f"item {item}"
        if context.obj.remote:
            # The server doesn't say whether it has hidden one, because even a failure may wait for review.
            typer.echo(f"There is no log of {subject} that you may read. Only admins get logs on this member's data.")
        else:
            typer.echo(f"This member has no log of {subject}.")


@commands.command()
def watch(context: typer.Context, task: TaskId, json: Json = False) -> None:
    """Wait for one of your tasks to finish and print its result.

    Example: lepton task watch 3f9a
    """
    _follow(context, task, json=json)


@commands.command(name="list")
def list_tasks(context: typer.Context, json: Json = False) -> None:
    """List the network's tasks, newest first.

    Example: lepton task list
    """
    tasks = call_member(context.obj, lambda member: member.tasks.list())
    if json:
        print_json(tasks)
        return
    rows = [(task["id"][:12], task["name"], task["owner"], _state(task), _finished(task)) for task in tasks]
    print_table("tasks", ["task", "name", "owner", "state", "items"], rows)
    print_truncation_hint(tasks, f"{suggest('task show')} TASK")


@commands.command()
def show(context: typer.Context, task: TaskId, json: Json = False) -> None:
    """Show a task's progress, runners and result.

    Also lists the members that are not taking part, and why.

    Example: lepton task show 3f9a
    """
    details, end = call_member(context.obj, lambda member: _details(member, task, is_remote=bool(context.obj.remote)))
    if json:
        print_json({**details, "result": end})
        return
    caveat = " (run only by the data owners, so results cannot be verified)" if details["data"] else ""
    state, why = _state(details), details["why"] or details["error"]
    runners = task_progress(details)["runners"]
    rows: list[tuple[str, object]] = [
        ("id", details["id"]),
        ("owner", details["owner"]),
        ("state", f"{state} ({why})" if why else state),
        ("items", f"{_finished(details)} finished{caveat}"),
        *((f"run by {runner}", counted(count, "item")) for runner, count in runners.items()),
        *((f"not using {member}", why) for member, why in details["left_out"].items()),
        *(("data", data) for data in details["data"]),
    ]
    print_table(details["name"], ["", ""], rows)
    if end is not None:
        _print_result(context, details["id"], end)


@commands.command()
def stop(
    context: typer.Context,
    task: TaskId,
    why: Annotated[
        str, typer.Option(help="The reason. It is recorded on the ledger, where all members can read it.")
    ] = "",
    json: Json = False,
) -> None:
    """Stop one of your tasks, keeping the results so far.

    Example: lepton task stop 3f9a
    """
    publish(context.obj, lambda member: member.tasks.stop(task, why), json=json, done=f"Stopped task {task[:12]}.")


@commands.command()
def download(
    context: typer.Context,
    task: TaskId,
    out: Annotated[Path | None, typer.Option(help="The file to write. Default: task-ID.zip.")] = None,
) -> None:
    """Save an ended task's result.json and output files as a ZIP archive.

    Example: lepton task download 3f9a --out results.zip
    """
    print_text(f"Wrote {call_member(context.obj, lambda member: member.tasks.download(task, out))}")


@commands.command()
def approve(
    context: typer.Context,
    submission: Annotated[
        str, typer.Argument(help="The id of a waiting task, or a prefix of it. Default: list them.")
    ] = "",
    refuse: Annotated[
        bool, typer.Option("--refuse", help="Remove the task instead, or take back its approval.")
    ] = False,
    accept: Accept = None,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Review and approve a remote user's task.

    Approving allows its program in any job or task here. If the task names this member's data sets, it may also run
    once on the versions that are shown. That is a permit, which `lepton permit list` shows. The user then runs the task
    again. See docs/tasks-remotely.md.

    Example: lepton task approve 3f9a
    """
    if refuse:
        publish(context.obj, lambda member: member.tasks.refuse(submission), json=json, done="Refused the task.")
        return
    waiting = call_member(context.obj, lambda member: member.tasks.submissions())
    if not submission and json:
        print_json(waiting)
        return
    if not submission:
        rows = [(one["id"][:12], one["name"], one["user"], ", ".join(one["own_data"])) for one in waiting]
        print_table("tasks that wait for approval", ["id", "name", "user", "your data"], rows)
        return
    chosen = find_submission(waiting, submission)
    typer.echo(sanitize(chosen["source"]), err=json)
    for name, content in chosen["texts"].items():
        typer.echo(sanitize(f"upload {name}:", keep_newlines=False), err=json)
        for line in content.expandtabs().splitlines():
            typer.echo(sanitize(f"  | {line}", keep_newlines=False), err=json)
    for label, text in submission_rows(chosen):
        typer.echo(sanitize(f"{label}: {text}", keep_newlines=False), err=json)
    notes = tuple(f"It will read all rows of {data}, and its results can contain them." for data in chosen["own_data"])
    notes += tuple(f"{name} is not shown, because it is large or not plain text." for name in unread_files(chosen))
    require_confirmation(Question(words="Approve this task, and allow its program?", notes=notes), yes=yes, json=json)
    done = f"Approved. {chosen['user']} can now run the task again."
    # By its full id, so that no other task can take the place of the one that was shown.
    publish(context.obj, lambda member: member.tasks.approve(chosen["id"], accept=accept or ()), json=json, done=done)


@commands.command()
def review(
    context: typer.Context,
    task: Annotated[
        str, typer.Argument(help="The task id, or a prefix of it. Default: all tasks awaiting review.")
    ] = "",
    release: Annotated[
        bool, typer.Option("--release", help="Send the results to the member that submitted the task.")
    ] = False,
    withhold: Annotated[
        bool, typer.Option("--withhold", help="Do not send the results. The submitter is told that you refused.")
    ] = False,
    out: Annotated[
        Path | None, typer.Option(help="Decrypt the results' files into this folder. Delete it after your review.")
    ] = None,
    comment: Comment = "",
    json: Json = False,
) -> None:
    """Review results computed on your data before they are sent.

    The `review` setting in node.toml holds back the results of other members' tasks until you release them. Results
    on a data set with a privacy budget are always held. They have no noise, and the budget does not cover them.

    Example: lepton task review

    Example: lepton task review 3f9a --release
    """
    if release and withhold:
        raise CommandError("--release and --withhold cannot be used together")
    if out is not None and (release or withhold):
        raise CommandError("--out is for reading the results: use it before --release or --withhold")
    tasks = Member(context.obj.dir, say=print_note).tasks
    held = tasks.review(task, release=release, comment=comment) if release or withhold else tasks.waiting(task, out)
    if json:
        print_json([asdict(entry) for entry in held])
        return
    for entry in held:
        typer.echo(f"Results for task {entry.task[:12]}:")
        typer.echo(entry.text)
    if release:
        verb = "released"
    elif withhold:
        verb = "withheld"
    else:
        verb = "awaiting review"
    console.print(f"{counted(len(held), 'result')} {verb}")


def _report_start(context: typer.Context, outcome: Outcome, *, detach: bool, json: bool) -> None:
    if detach or not json:
        hint = f" To follow it, run: {suggest('task watch')} {outcome.id[:12]}" if detach else ""
        report(outcome, as_json=json, done=f"Started task {outcome.id[:12]}.{hint}", gives_id=True)
    if not detach:
        _follow(context, outcome.id, json=json)


def _follow(context: typer.Context, task: str, *, json: bool) -> None:
    """Show progress until the task ends. Ctrl-C leaves the task running."""
    id_ = call_member(context.obj, lambda member: member.tasks.get(task))["id"]
    try:
        end = call_member(context.obj, lambda member: _until_ended(member, id_, quiet=json))
    except KeyboardInterrupt:
        typer.echo(
            f"\nThe task is still running.\nTo follow it, run: {suggest('task watch')} {id_[:12]}\n"
            f"To stop it, run: {suggest('task stop')} {id_[:12]}",
            err=True,
        )
        raise typer.Exit(130) from None
    except DaemonUnreachable:
        typer.echo(f"The task was not stopped. To follow it again, run: {suggest('task watch')} {id_[:12]}", err=True)
        raise
    if json:
        print_json(end)
    else:
        _print_result(context, id_, end)
        if 0 < end["items"]["done"] < end["items"]["all"]:
            typer.echo(f"To run only the failed and missing items, run: {suggest('task retry')} {id_[:12]}", err=True)
    if end["error"] is not None:
        raise CommandError(sanitize(end["error"], keep_newlines=False))


async def _details(member: Member, task: str, *, is_remote: bool) -> tuple[Task, TaskResult | None]:
    """A task, with its result if this user may read that."""
    details = await member.tasks.get(task)
    if details["is_purged"]:
        return details, None
    if not is_remote:
        return details, member.tasks.end(details["id"])
    # Imported lazily: loads the HTTP client.
    from node.api.remote import Forbidden

    if details["owner"] == (await member.status())["org"]:
        with suppress(Forbidden):
            return details, await member.tasks.result(details["id"])
    return details, None


def _print_sharing(sharing: Sharing) -> None:
    typer.echo(f"These files will be shared with {', '.join(sharing.members)}:", err=True)
    for path, size in sharing.files.items():
        typer.echo(sanitize(f"  {path} ({size:,} bytes)", keep_newlines=False), err=True)
    typer.echo("Recipients can read and copy them. To keep rows on your machine, use `data` instead.", err=True)


def _state(task: Task) -> str:
    if task["stopped_here"] and not task["is_purged"]:
        return stopped_here(task["state"])
    return ", ".join(task_states(task))


def _finished(task: Task) -> str:
    progress = task_progress(task)
    return f"{progress['finished']} of {progress['total']}"


async def _until_ended(member: Member, id_: str, *, quiet: bool) -> TaskResult:
    reported: dict[str, str] = {}
    compute_error = None
    columns = (text_column("{task.description}"), BarColumn(), MofNCompleteColumn(), text_column("{task.fields[by]}"))
    with Progress(*columns, console=console, disable=quiet) as progress:
        bar = progress.add_task("items", by="")
        while (end := await member.tasks.result(id_)) is None:
            task = await member.tasks.get(id_)
            by = ", ".join(f"{org} {count}" for org, count in task["runners"].items())
            progress.update(bar, total=task["items"], completed=task["accepted"], by=by)
            for org, why in task["left_out"].items():
                if reported.get(org) != why:
                    reported[org] = why
                    typer.echo(sanitize(f"Not using {org}: {why}", keep_newlines=False), err=True)
            error = (await member.status()).get("compute_error")
            if error is not None and error != compute_error:
                typer.echo(sanitize(f"This member cannot run items: {error}", keep_newlines=False), err=True)
            compute_error = error
            await asyncio.sleep(WATCH_INTERVAL_S)
        by = ", ".join(f"{org} {count}" for org, count in end["runners"].items())
        progress.update(bar, total=end["items"]["all"], completed=end["items"]["done"], by=by)
    return end


def _print_result(context: typer.Context, id_: str, end: TaskResult) -> None:
    if end["value"] is not None:
        lines = jsonlib.dumps(end["value"], indent=1, ensure_ascii=False).splitlines()
        typer.echo(sanitize("\n".join(lines[:LINES_SHOWN_MAX])))
        if len(lines) > LINES_SHOWN_MAX:
            typer.echo(f"… {len(lines) - LINES_SHOWN_MAX} more lines")
    if end["combining_failed"]:
        typer.echo(sanitize(f"Failed to combine the results: {end['combining_failed']}"), err=True)
    for failure in end["failures"][:FAILURES_SHOWN_MAX]:
        typer.echo(
            sanitize(f"Item {failure['item']} failed on {failure['runner']}: {failure['why']}", keep_newlines=False),
            err=True,
        )
    if end["failed"] > FAILURES_SHOWN_MAX:
        typer.echo(f"… and {end['failed'] - FAILURES_SHOWN_MAX} more: result.json lists all failures", err=True)
    if end["failed"]:
        typer.echo(f"For the items' output and tracebacks, run: {suggest('task logs')} {id_[:12]}", err=True)
    if end["unreproducible"]:
        print_note("the program is not deterministic, so other members' results were not verified")
    for warning in end["warnings"]:
        print_note(Message.finding("task-results-unverified", "{reason}", reason=warning))
    by = ", ".join(f"{org} {count}" for org, count in end["runners"].items())
    summary = f"{end['items']['done']:,} of {counted(end['items']['all'], 'item')} succeeded"
    summary += f", {end['failed']} failed" if end["failed"] else ""
    console.print(f"{summary}{by and f' ({by})'}")
    if context.obj.remote:
        print_text(f"To save the result and its files, run: {suggest('task download')} {id_[:12]}")
    else:
        console.print(f"Results: {Member(context.obj.dir).tasks.results(id_)}", soft_wrap=True)
