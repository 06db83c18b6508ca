"""Runs a command of `lepton stats` in a study or on a local file, and prints and saves its result."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import typer

from node.api import Member, QueryBlocked, QueryFailed
from node.cli.basics import CommandError, console, print_json, print_note, print_text, sanitize
from node.cli.common import call_member

if TYPE_CHECKING:
    # For annotations only: they load numpy.
    from node.api.queries import Queries
    from node.api.stats_result import StatsResult


@dataclass(frozen=True, slots=True)
class Source:
    """The options that select a local file."""

    data: Path | None
    missing: Sequence[str] | None
    real: Sequence[str] | None
    derive: Sequence[str] | None
    read_as: Sequence[str] | None

    def queries(self, member: Member) -> "Queries":
        """The file's queries, or else the member's."""
        if self.data is not None:
            return member.stats.on_file(
                self.data,
                read_as=self.read_as or (),
                missing=self.missing or (),
                real=self.real or (),
                derive=self.derive or (),
            )
        if self.derive:
            raise CommandError("--derive applies only to --data; in a study, use `lepton study amend --derive`")
        if self.missing or self.real or self.read_as:
            raise CommandError(
                "--missing, --real and --read-as apply only to --data; a study declares its missing codes"
            )
        return member.stats


def run(
    context: typer.Context,
    source: Source,
    query: Callable[["Queries"], Awaitable["StatsResult"]],
    out: Sequence[Path] | None,
    json: bool,
) -> None:
    """Ask a query, and present its result."""
    inputs = [] if source.data is None else [source.data.resolve(), (context.obj.dir / source.data).resolve()]
    if overwritten := [path for path in out or () if path.resolve() in inputs]:
        raise CommandError(f"--out would replace the data in {overwritten[0]}; choose another name")
    present(context, lambda member: query(source.queries(member)), out or (), json)


def present(
    context: typer.Context, get: Callable[[Member], Awaitable["StatsResult"]], out: Sequence[Path], json: bool
) -> None:
    """Print a result, and save it to each file in `out`."""
    from node.api.stats_result import require_savable

    for path in out:
        require_savable(path)
    try:
        result = call_member(context.obj, get)
    except QueryFailed as error:
        if json:
            rule = error.rule if isinstance(error, QueryBlocked) else None
            print_json({"error": sanitize(str(error)), "id": error.query, "rule": rule})
        raise
    if json:
        print_json(result.json)
    else:
        print_text(result.text(console.width))
        if result.id is not None:
            print_text(f"\nTo save this result later, run: lepton stats show {result.id[:8]} --out FILE")
    for path in out:
        result.save(path)
        print_note(f"Saved {path}")
    if result.json.get("converged") is False and all(term["estimate"] is None for term in result.json["terms"]):
        raise CommandError("the model did not converge, so it has no estimates; see the warning above")
