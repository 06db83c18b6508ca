"""Runs a command of `lepton stats` in a study or on a local file, and prints and saves its result."""

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import typer

from node.api import Member, QueryBlocked, QueryFailed
from node.app.folder.settings_file import fallback_encoding
from node.app.text.units import counted
from node.base.messages import Message
from node.base.read_hints import with_fallback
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
    present(context, lambda member: query(_queries(member, context.obj.dir, options.source)), options.output)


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
        if lead := _lead(result):
            print_text(f"{lead}\n")
        print_text(result.text(console.width))
    for path in output.out or ():
        result.save(path)
        print_note(f"Saved {path}")
    if result.json.get("converged") is False and all(term["estimate"] is None for term in result.json["terms"]):
        raise CommandError("the model did not converge, so it has no estimates; see the warning above")


def _lead(result: "StatsResult") -> str:
    """The lines above the tables. A private result may have no row count, and a local one has no id."""
    sentences = []
    if rows := dict(result.report.facts).get("Rows used"):
        sentences.append(f"The query used {rows} {'row' if rows == '1' else 'rows'}.")
    if excluded := result.json.get("excluded"):
        sentences.append(f"It excluded {excluded:,}.")
    if warnings := len(result.report.warnings):
        sentences.append(f"Read the {counted(warnings, 'warning')} at the end before you use the result.")
    elif rows:
        sentences.append("There are no warnings.")
    verdict = " ".join(sentences)
    if result.id is None:
        return verdict
    return f"{verdict}\nTo save this result later, run: {suggest('stats show')} {result.id[:8]} --out FILE".lstrip()


def _queries(member: Member, folder: Path, source: Source) -> "Queries":
    """The queries of a rehearsal, of one file, or else of the member."""
    names = ("read_as", "missing", "real", "derive", "accept")
    reading: dict[str, Any] = {name: getattr(source, name) or () for name in names}
    if source.data and (len(source.data) > 1 or source.split_by):
        from node.api.simulation.rehearsal import Rehearsal, Setup

        reading["read_as"] = with_fallback(reading["read_as"], fallback_encoding(folder))
        return Rehearsal(Setup([("", path) for path in source.data], source.split_by, **reading))
    if source.data:
        return member.stats.on_file(source.data[0], **reading)
    if source.split_by:
        raise CommandError("--split-by divides a table, so it needs --data")
    if source.derive:
        raise CommandError(
            Message.of("--derive applies only to --data; in a study, use `{lepton study amend} --derive`")
        )
    if source.missing or source.real or source.read_as:
        raise CommandError("--missing, --real and --read-as apply only to --data; a study declares its missing codes")
    if source.accept:
        raise CommandError("--accept applies only to --data; in a study, each owner accepts when it approves")
    return member.stats
