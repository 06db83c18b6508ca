"""`lepton data fetch`, `replicate`, `release` and `restore`: copy data sets between members' vaults."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Annotated, Any

import typer
from rich.progress import MofNCompleteColumn, Progress, TaskID, TimeElapsedColumn

from node.api import Member
from node.api.shapes import Arrival
from node.app.text.units import counted
from node.cli.basics import INTEGER_MAX, CommandError, Json, Yes, console, print_json, print_table, suggest
from node.cli.common import call_member, publish
from node.cli.progress import progress_display

Name = Annotated[str, typer.Argument(help="The name of the data set, without its owner.")]
Version = Annotated[
    int, typer.Option("--version", min=0, max=INTEGER_MAX, help="The data set version. Default: the latest.")
]


def fetch(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="The data set, as OWNER/NAME.")],
    basis: Annotated[
        str | None,
        typer.Option(help="The id of the grant or authorisation to use. Default: any valid one."),
    ] = None,
    version: Version = 0,
    background: Annotated[
        bool, typer.Option("--background", help="Start the download and return without waiting for it.")
    ] = False,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Download another member's data set into your vault.

    This needs a grant for download or train, or an authorisation. The data is stored encrypted. Only the owner
    sends the key, so a download waits until the owner is online, even if the data set has replicas.

    The daemon downloads from any member that has a copy, and resumes after interruptions. You can interrupt this
    command and run it again to see the progress. If your permission ends, the download stops immediately.

    To use a data set that you already have under a newer grant, pass that grant with `--basis`. Nothing is downloaded
    twice.

    Example: lepton data fetch cleveland/patients
    """

    async def run_fetch(member: Member) -> Arrival:
        earlier = await member.sharing.arrivals()
        started = download = await member.sharing.fetch(name, basis=basis or "", version=version)
        if started["state"] == "here" and started in earlier:
            if not json:
                console.print("You already have this version, so nothing was downloaded.")
        elif not background:
            with _bar(json) as (bar, task):
                async for download in member.sharing.until_here(started):
                    _advance(bar, task, download)
        return download

    download = call_member(context.obj, run_fetch, yes=yes, json=json)
    if json:
        print_json(download)
    if download["state"] == "stopped":
        raise CommandError(f"cannot fetch version {download['version']} of {name}: {download['why']}")
    if not json:
        is_downloaded = download["state"] == "here"
        status = "is in your vault." if is_downloaded else "is downloading. Run this command again to see the progress."
        console.print(f"Version {download['version']} of {name} {status}")


def replicate(
    context: typer.Context,
    name: Name,
    at: Annotated[str, typer.Option(help="The member to store the replica.")],
    version: Version = 0,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Ask another member to store an encrypted replica.

    That member cannot read the replica. It serves it to the organisations that you allow, and to you if you lose your
    copy. It may decline, for example if the data set exceeds its storage limit.

    Example: lepton data replicate patients --at zurich
    """
    done = f"Asked {at} to store a replica of {name}. To see its state, run: {suggest('data show')} {name}"
    publish(
        context.obj, lambda member: member.sharing.replicate(name, at, version=version), yes=yes, json=json, done=done
    )


def release(
    context: typer.Context,
    name: Name,
    at: Annotated[str, typer.Option(help="The member that stores the replica.")],
    version: Version = 0,
    json: Json = False,
) -> None:
    """Tell a member to delete its replica of your data set.

    Example: lepton data release patients --at zurich
    """
    done = f"Told {at} to delete its replica of {name}."
    publish(context.obj, lambda member: member.sharing.release(name, at, version=version), json=json, done=done)


def restore(context: typer.Context, name: Name, version: Version = 0, json: Json = False) -> None:
    """Restore a lost or damaged data set from its replicas.

    Only the missing chunks are downloaded.

    Example: lepton data restore patients
    """

    async def run_restore(member: Member) -> dict[str, Any]:
        state: dict[str, Any] = {}
        with _bar(json) as (bar, task):
            async for state in member.sharing.restore(name, version=version):
                _advance(bar, task, state)
        return state

    state = call_member(context.obj, run_restore)
    if json:
        print_json(state)
    else:
        chunks = counted(state["chunks"], "chunk")
        console.print(f"Version {state['version']} of {name} is complete: {chunks} in {state['place']}")


def show_downloads(downloads: Sequence[Arrival]) -> None:
    """Print the finished and running downloads of other members' data sets."""
    rows = [(a["data"], a["version"], _state(a), a["operation"] or "any") for a in downloads]
    if rows:
        print_table("fetched data sets", ["name", "version", "state", "operation"], rows)


def _state(download: Arrival) -> str:
    if download["state"] == "fetching" and download["chunks"]:
        return f"fetching, {100 * download['done'] // download['chunks']}%"
    return ": ".join(part for part in (download["state"], download["doing"] or download["why"]) if part)


@contextmanager
def _bar(quiet: bool) -> Iterator[tuple[Progress, TaskID]]:
    with progress_display(MofNCompleteColumn(), TimeElapsedColumn(), quiet=quiet) as bar:
        yield bar, bar.add_task("waiting", total=None)


def _advance(bar: Progress, task: TaskID, state: Mapping[str, Any]) -> None:
    if state.get("chunks"):
        is_complete = state["done"] == state["chunks"]
        sources = "complete" if is_complete else f"chunks from {', '.join(state['sources']) or '(no source available)'}"
        description = state.get("doing") or sources
        bar.update(task, total=state["chunks"], completed=state["done"], description=description)
    else:
        bar.update(task, description=state.get("doing") or "waiting")
