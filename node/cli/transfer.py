"""`lepton data fetch`, `replicate`, `release` and `restore`: copy data sets between members' vaults."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Annotated, Any

import typer
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TaskID, TextColumn, TimeElapsedColumn

from node.api import Member
from node.api.shapes import Arrival
from node.cli.common import INTEGER_MAX, CommandError, Json, Yes, ask, console, print_json, print_table, publish

Name = Annotated[str, typer.Argument(help="The data set's name, without the owner.")]
Which = Annotated[int, typer.Option("--version", min=0, max=INTEGER_MAX, help="Which version (default: the newest).")]


def add_to(data: typer.Typer) -> None:
    """Add the commands to `lepton data`."""
    for command in (fetch, replicate, release, restore):
        data.command()(command)


def fetch(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="The data set: owner/name.")],
    basis: Annotated[
        str | None,
        typer.Option(help="The id of the request or authorisation that permits it (default: any valid one)."),
    ] = None,
    version: Which = 0,
    background: Annotated[bool, typer.Option("--background", help="Do not wait until the data has arrived.")] = False,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Fetch another member's data set into your vault, where it is stored encrypted.

    This needs a grant for download or train, or an authorisation.

    The daemon downloads it from any member that has a copy, and resumes after interruptions. You can stop this command
    at any time, and give it again to see the progress. If the permission ends, the download stops at once.

    If you already have the data set and were since granted another operation, give --basis with the new request.
    Nothing is downloaded twice.

    Example: lepton --dir budapest data fetch cleveland/patients
    """

    async def fetched(member: Member) -> Arrival:
        begun = found = await member.sharing.fetch(name, basis=basis or "", version=version)
        if not background:
            with _bar(json) as (bar, task):
                async for found in member.sharing.until_here(begun):
                    _advance(bar, task, found)
        return found

    found = ask(context.obj, fetched, yes=yes, json=json)
    if json:
        print_json(found)
    if found["state"] == "stopped":
        raise CommandError(f"version {found['version']} of {name} cannot be fetched: {found['why']}")
    if not json:
        here = found["state"] == "here"
        where = "is in your vault" if here else "is being fetched; give the command again to see the progress"
        console.print(f"version {found['version']} of {name} {where}")


def replicate(
    context: typer.Context,
    name: Name,
    at: Annotated[str, typer.Option(help="The member that is to keep a copy.")],
    version: Which = 0,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Ask another member to keep an encrypted copy of your data set.

    It cannot read the copy. It serves it to the organisations that you allow, and to you if you lose yours. It may
    decline, for example because the copy is larger than its node.toml permits.

    Example: lepton --dir cleveland data replicate patients --at zurich
    """
    publish(context.obj, lambda member: member.sharing.replicate(name, at, version=version), yes=yes, json=json)
    if not json:
        console.print(f"{at} was asked to keep a copy; to see whether it does: lepton data show {name}")


def release(
    context: typer.Context,
    name: Name,
    at: Annotated[str, typer.Option(help="The member that keeps a copy.")],
    version: Which = 0,
    json: Json = False,
) -> None:
    """Tell a member to delete the copy that `lepton data replicate` asked it to keep.

    Example: lepton --dir cleveland data release patients --at zurich
    """
    publish(context.obj, lambda member: member.sharing.release(name, at, version=version), json=json)
    if not json:
        console.print(f"{at} was told to delete its copy of {name}")


def restore(context: typer.Context, name: Name, version: Which = 0, json: Json = False) -> None:
    """Restore a data set that your vault lost, from members that keep copies. Only missing parts are fetched.

    Example: lepton --dir cleveland data restore patients
    """

    async def restored(member: Member) -> dict[str, Any]:
        found: dict[str, Any] = {}
        with _bar(json) as (bar, task):
            async for found in member.sharing.restore(name, version=version):
                _advance(bar, task, found)
        return found

    found = ask(context.obj, restored)
    if json:
        print_json(found)
    else:
        console.print(f"version {found['version']} of {name} is complete: {found['chunks']} chunks in {found['place']}")


def show_arrivals(found: Sequence[Arrival]) -> None:
    """Print others' data sets that were fetched or are being fetched."""
    rows = [(a["data"], a["version"], _state(a), a["operation"] or "any") for a in found]
    if rows:
        print_table("data sets of other organisations", ["name", "version", "state", "operation"], rows)


def _state(arrival: Arrival) -> str:
    if arrival["state"] == "fetching" and arrival["chunks"]:
        return f"fetching, {100 * arrival['done'] // arrival['chunks']} %"
    return ": ".join(part for part in (arrival["state"], arrival["doing"] or arrival["why"]) if part)


@contextmanager
def _bar(quiet: bool) -> Iterator[tuple[Progress, TaskID]]:
    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TimeElapsedColumn())
    with Progress(*columns, console=console, disable=quiet) as bar:
        yield bar, bar.add_task("waiting", total=None)


def _advance(bar: Progress, task: TaskID, found: Mapping[str, Any]) -> None:
    if found.get("chunks"):
        is_whole = found["done"] == found["chunks"]
        sources = "complete" if is_whole else f"chunks from {', '.join(found['sources']) or 'nobody at the moment'}"
        words = found.get("doing") or sources
        bar.update(task, total=found["chunks"], completed=found["done"], description=words)
    else:
        bar.update(task, description=found.get("doing") or "waiting")
