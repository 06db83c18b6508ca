"""Runs a command of `lepton stats` in a study or on a local file, and prints and saves its result."""

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

import typer

from node.api import Member, QueryBlocked, QueryFailed
from node.cli.basics import CommandError, console, print_json, print_note, print_text, sanitize, suggest
from node.cli.common import call_member
from node.cli.statistics.options import Output, QueryOptions, Source

if TYPE_CHECKING:
    # For annotations only: they load numpy.
    from node.api.queries import Queries
    from node.api.stats_result import StatsResult


def run(context: typer.Context, options: QueryOptions, query: Callable[["Queries"], Awaitable["StatsResult"]]) -> None:
    """Ask a query, and present its result."""
    inputs = [path.resolve() for data in options.source.data or () for path in (data, context.obj.dir / data)]
    for path in options.output.out or ():
        if path.resolve() in inputs:
            raise CommandError(f"--out would replace the data in {path}; choose another name")
    present(context, lambda member: query(_queries(member, options.source)), options.output)


def present(context: typer.Context, get: Callable[[Member], Awaitable["StatsResult"]], output: Output) -> None:
    """Print a result, and save it to each file of `--out`."""
    from node.api.stats_result import require_savable

    for path in output.out or ():
        require_savable(path)
    try:
        result = call_member(context.obj, get)
    except QueryFailed as error:
        if output.json:
            rule = error.rule if isinstance(error, QueryBlocked) else None
            print_json({"error": sanitize(str(error)), "code": error.message.code, "id": error.query, "rule": rule})
        raise
    if output.json:
        print_json(result.json)
    else:
        print_text(result.text(console.width))
        if result.id is not None:
            print_text(f"\nTo save this result later, run: {suggest('stats show')} {result.id[:8]} --out FILE")
    for path in output.out or ():
        result.save(path)
        print_note(f"Saved {path}")
    if result.json.get("converged") is False and all(term["estimate"] is None for term in result.json["terms"]):
        raise CommandError("the model did not converge, so it has no estimates; see the warning above")


def _queries(member: Member, source: Source) -> "Queries":
    """The queries of a rehearsal, of one file, or else of the member."""
    reading: dict[str, Any] = {name: getattr(source, name) or () for name in ("read_as", "missing", "real", "derive")}
    if source.data and (len(source.data) > 1 or source.split_by):
        from node.api.simulation.rehearsal import Rehearsal, Setup

        return Rehearsal(Setup([("", path) for path in source.data], source.split_by, **reading))
    if source.data:
        return member.stats.on_file(source.data[0], **reading)
    if source.split_by:
        raise CommandError("--split-by divides a table, so it needs --data")
    if source.derive:
        raise CommandError(f"--derive applies only to --data; in a study, use `{suggest('study amend')} --derive`")
    if source.missing or source.real or source.read_as:
        raise CommandError("--missing, --real and --read-as apply only to --data; a study declares its missing codes")
    return member.stats
