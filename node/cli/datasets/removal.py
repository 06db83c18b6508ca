"""`lepton data remove` and `erase`: delete versions from a member's vault."""

from typing import Annotated

import typer

from node.api.data_results import Removed, erasure_summary
from node.cli.basics import INTEGER_MAX, Accept, Json, console, print_json, print_note, print_text, suggest
from node.cli.common import call_member
from node.cli.ordering import result_first

Yes = Annotated[bool, typer.Option("--yes", help="Delete without asking for confirmation.")]


def remove(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="The name of the data set, or OWNER/NAME if you have fetched it.")],
    version: Annotated[
        int | None, typer.Option(min=1, max=INTEGER_MAX, help="The data set version. Default: the latest.")
    ] = None,
    with_derived: Annotated[
        bool, typer.Option("--with-derived", help="Also delete the versions that joins and linkages made from it.")
    ] = False,
    ended: Annotated[
        bool,
        typer.Option(
            "--ended", help="Delete all fetched versions that are retired or whose grant has ended, and their joins."
        ),
    ] = False,
    accept: Accept = None,
    yes: Yes = False,
) -> None:
    """Delete a data set version and its key from your vault.

    This ends every job, query and task on it at this member; the command lists them. Its record stays on the ledger.
    If versions were derived from it, the command lists them, and stops until you choose to delete or keep them.
    Other versions stay in use, and grants stay in force until you revoke them.
    Replicas at other members remain until you release each one with `lepton data release`.

    Example: lepton data remove patients --version 1
    """
    with result_first():
        removed = call_member(
            context.obj,
            lambda member: member.data.remove(
                name, version=version, with_derived=with_derived, ended=ended, accept=accept or ()
            ),
            yes=yes,
        )
        _print_removed(removed)
    for each in removed.derived:
        _print_removed(each)


def erase(
    context: typer.Context,
    name: Annotated[
        str | None, typer.Argument(help="The data set from which persons were excluded. Default: all.")
    ] = None,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Delete all versions that opt-outs have retired, also in derived data sets.

    It deletes a version only once a replacement has the other persons' rows. It lists the copies that it cannot reach,
    such as replicas and exported files. It exits with status 1 if it has to leave something in your vault, such as a
    paused version. See docs/opt-out.md.

    Example: lepton data erase patients
    """
    erased = call_member(context.obj, lambda member: member.data.erase(name), yes=yes, json=json)
    if json:
        removed = [{"name": each.name, "version": each.version} for each in erased.removed]
        print_json({"removed": removed, "kept": erased.kept, "unreachable": erased.unreachable})
    else:
        for line in erasure_summary(erased):
            print_text(line)
        for note in erased.unreachable:
            print_note(note)
    if erased.kept:
        raise typer.Exit(1)


def _print_removed(removed: Removed) -> None:
    name = removed.name
    console.print(f"Deleted version {removed.version} of {name}.")
    if removed.ended:
        print_text(f"That ended its use in: {', '.join(removed.ended)}")
    if removed.strays.fault:
        console.print(
            f"Could not delete its chunks: {removed.strays.fault}. To retry, run: {suggest('data verify')}",
            soft_wrap=True,
        )
    if removed.is_damaged:
        console.print("Its metadata was corrupt, so any chunks stored with --place were not deleted.")
    for replica in removed.copies:
        command = f"{suggest('data release')} {name} --at {replica['holder']} --version {replica['version']}"
        console.print(
            f"{replica['holder']} still has an encrypted replica. To delete it, run: {command}", soft_wrap=True
        )
