"""`lepton task run | watch | list | show | stop | review`: programs that run for many items, wherever there is room."""

import asyncio
import json as jsonlib
import sys
from dataclasses import asdict
from pathlib import Path
from typing import Annotated

import typer
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn

from node.api import Member, Question
from node.api.shapes import Task, TaskResult
from node.api.tasks import Sharing
from node.app.folder.settings import read_settings
from node.cli.common import (
    CommandError,
    Json,
    ask,
    consent,
    console,
    legible,
    print_json,
    print_table,
    publish,
    report,
    say,
    say_more,
)

commands = typer.Typer(no_args_is_help=True, help="Run a program for many items, on all members' free machines.")

TaskId = Annotated[str, typer.Argument(help="The task's id: all its 64 hexadecimal digits, or the first few.")]

WATCH_INTERVAL_S = 0.5
LINES_SHOWN_MAX = 40
"""Of a result; all of it lies in a file."""
FAILURES_SHOWN_MAX = 5


@commands.command()
def run(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="The task, in TOML.")],
    detach: Annotated[bool, typer.Option(help="Don't wait for the end.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Share the task's files without asking.")] = False,
    json: Json = False,
) -> None:
    """Run a task: find machines, run all items, collect and combine the results.

    All members see for ever the task's name and size, which data sets it works on, and for which purpose. While it
    runs, they can fetch its program and items. Its files go to the members that run items: the command lists them, and
    asks first on a terminal. The exit code is 1 if an item or `combine` failed, or the task was stopped.

    Example: lepton --dir cleveland task run task.toml
    """
    sharing = ask(context.obj, lambda member: member.tasks.sharing(file))
    if sharing.files:
        _print_sharing(sharing)
        consent(Question(words="Share these files?"), yes=yes or not _is_interactive(), json=json)
    outcome = ask(context.obj, lambda member: member.tasks.run(file), json=json)
    if detach or not json:
        report(outcome, as_json=json)
    if not detach:
        _follow(context, outcome.id, json=json)


@commands.command()
def watch(context: typer.Context, task: TaskId, json: Json = False) -> None:
    """Watch a task of yours until it ends, and print what it came to.

    Example: lepton --dir cleveland task watch 3f9a
    """
    _follow(context, task, json=json)


@commands.command(name="list")
def list_tasks(context: typer.Context, json: Json = False) -> None:
    """The newest tasks of all members.

    Example: lepton --dir cleveland task list
    """
    found = ask(context.obj, lambda member: member.tasks.list())
    if json:
        print_json(found)
        return
    rows = [
        (one["id"][:12], one["name"], one["owner"], _state(one), f"{one['accepted']} of {one['items']}")
        for one in found
    ]
    print_table("tasks", ["task", "name", "owner", "state", "items"], rows)
    say_more(found, "lepton task show TASK")


@commands.command()
def show(context: typer.Context, task: TaskId, json: Json = False) -> None:
    """A task: how far it is, who ran what, who doesn't take part and why, and what it came to.

    Example: lepton --dir cleveland task show 3f9a
    """
    found = ask(context.obj, lambda member: member.tasks.get(task))
    end = Member(context.obj.dir).tasks.end(found["id"])
    if json:
        print_json({**found, "result": end})
        return
    checked = "by their owners alone, so that nobody can check the results" if found["data"] else "by anybody with room"
    state, why = _state(found), found["why"] or found["error"]
    rows: list[tuple[str, object]] = [
        ("id", found["id"]),
        ("owner", found["owner"]),
        ("state", f"{state} ({why})" if why else state),
        ("items", f"{found['accepted']} of {found['items']} run, {checked}"),
        *((f"by {runner}", f"{count} items") for runner, count in found["runners"].items()),
        *((f"without {member}", why) for member, why in found["left_out"].items()),
        *(("data", data) for data in found["data"]),
    ]
    print_table(found["name"], ["", ""], rows)
    if end is not None:
        _print_end(context, found["id"], end)


@commands.command()
def stop(
    context: typer.Context,
    task: TaskId,
    why: Annotated[str, typer.Option(help="The reason, for all members.")] = "",
    json: Json = False,
) -> None:
    """Stop a task of yours. What is done by then stays.

    Example: lepton --dir cleveland task stop 3f9a
    """
    publish(context.obj, lambda member: member.tasks.stop(task, why), json=json)


@commands.command()
def review(
    context: typer.Context,
    task: Annotated[str, typer.Argument(help="The task's id, or its first digits. Default: all that wait.")] = "",
    release: Annotated[bool, typer.Option("--release", help="Let the results go to the task's owner.")] = False,
    withhold: Annotated[bool, typer.Option("--withhold", help="Don't; the owner hears that you refused.")] = False,
    json: Json = False,
) -> None:
    """Look at the results of others' tasks on your data before they leave, where `review` in node.toml holds them.

    Example: lepton --dir cleveland task review

    Example: lepton --dir cleveland task review 3f9a --release
    """
    if release and withhold:
        raise CommandError("say one of --release and --withhold")
    tasks = Member(context.obj.dir).tasks
    found = tasks.review(task, release=release) if release or withhold else tasks.waiting(task)
    if json:
        print_json([asdict(one) for one in found])
        return
    for one in found:
        typer.echo(f"what would leave for the task {one.task[:12]}:")
        typer.echo(legible(jsonlib.dumps(one.results, indent=1, ensure_ascii=False)))
    said = "released" if release else "withheld" if withhold else "waiting for you"
    console.print(f"{len(found)} results {said}")


def _follow(context: typer.Context, task: str, *, json: bool) -> None:
    """Show the progress until the task has ended; Ctrl-C leaves it running."""
    found = ask(context.obj, lambda member: member.tasks.get(task))
    if found["owner"] != read_settings(context.obj.dir).org:
        raise CommandError("only a task's owner gets its results; to see how far it is: lepton task show")
    id_ = found["id"]
    try:
        end = ask(context.obj, lambda member: _until_ended(member, id_, quiet=json))
    except KeyboardInterrupt:
        typer.echo(
            f"\nThe task goes on. To come back: lepton task watch {id_[:12]}. To end it: lepton task stop {id_[:12]}",
            err=True,
        )
        raise typer.Exit(130) from None
    if json:
        print_json(end)
    else:
        _print_end(context, id_, end)
    if end["error"] is not None:
        raise CommandError(legible(end["error"], lines=False))


def _print_sharing(sharing: Sharing) -> None:
    members = ", ".join(sharing.members)
    if sharing.is_open:
        members = f"any member that takes items (lending to you now: {members or 'nobody'})"
    typer.echo(f"These files will be shared with {members}:", err=True)
    for path, size in sharing.files.items():
        typer.echo(legible(f"  {path} ({size:,} bytes)", lines=False), err=True)
    typer.echo("Recipients can read and copy them. To keep rows on your machine, use `data` instead.", err=True)


def _is_interactive() -> bool:
    return sys.stdin.isatty() and console.is_terminal


def _state(task: Task) -> str:
    """On the ledger a task is done when all items have run, whether they failed or not."""
    return "failed" if task["state"] == "done" and task["error"] else task["state"]


async def _until_ended(member: Member, id_: str, *, quiet: bool) -> TaskResult:
    told: dict[str, str] = {}
    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TextColumn("{task.fields[by]}"))
    with Progress(*columns, console=console, disable=quiet) as progress:
        bar = progress.add_task("items", by="")
        while (end := member.tasks.end(id_)) is None:
            found = await member.tasks.get(id_)
            by = ", ".join(f"{org} {count}" for org, count in found["runners"].items())
            progress.update(bar, total=found["items"], completed=found["accepted"], by=by)
            for org, why in found["left_out"].items():
                if told.get(org) != why:
                    told[org] = why
                    typer.echo(legible(f"without {org}: {why}", lines=False), err=True)
            await asyncio.sleep(WATCH_INTERVAL_S)
        by = ", ".join(f"{org} {count}" for org, count in end["runners"].items())
        progress.update(bar, total=end["items"]["all"], completed=end["items"]["done"], by=by)
    return end


def _print_end(context: typer.Context, id_: str, end: TaskResult) -> None:
    if end["value"] is not None:
        lines = jsonlib.dumps(end["value"], indent=1, ensure_ascii=False).splitlines()
        typer.echo(legible("\n".join(lines[:LINES_SHOWN_MAX])))
        if len(lines) > LINES_SHOWN_MAX:
            typer.echo(f"… {len(lines) - LINES_SHOWN_MAX} more lines")
    if end["combining_failed"]:
        typer.echo(legible(f"the results could not be combined: {end['combining_failed']}"), err=True)
    for one in end["failures"][:FAILURES_SHOWN_MAX]:
        typer.echo(legible(f"item {one['item']} failed at {one['runner']}: {one['why']}", lines=False), err=True)
    if end["failed"] > FAILURES_SHOWN_MAX:
        typer.echo(f"… and {end['failed'] - FAILURES_SHOWN_MAX} more: result.json lists all failures", err=True)
    if end["unreproducible"]:
        say("the program gives different results for the same item, so other members' results were not verified")
    by = ", ".join(f"{org} {count}" for org, count in end["runners"].items())
    done = f"{end['items']['done']} of {end['items']['all']} items gave a value"
    done += f", {end['failed']} failed" if end["failed"] else ""
    console.print(f"{done}{by and f' ({by})'}", highlight=False)
    console.print(f"all results: {Member(context.obj.dir).tasks.results(id_)}", soft_wrap=True, highlight=False)
