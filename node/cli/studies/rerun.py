"""`lepton study rerun`: repeat the queries of a study's previous version."""

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from node.app.text.units import counted
from node.cli.basics import CommandError, Json, print_json, print_note, print_text, sanitize
from node.cli.common import call_member
from node.cli.progress import item_bar

if TYPE_CHECKING:
    # For annotations only: it loads numpy.
    from node.api.rerunning import Rerun


def rerun(
    context: typer.Context,
    out: Annotated[Path, typer.Option(metavar="FOLDER", help="A new or empty folder for the results.")],
    study: Annotated[
        str, typer.Argument(help="The id of any version of the study, or a unique prefix. Default: your only study.")
    ] = "",
    previous: Annotated[
        str,
        typer.Option("--from", metavar="ID", help="The earlier version to repeat. Default: the last one with results."),
    ] = "",
    formats: Annotated[
        list[str] | None,
        typer.Option("--format", help="html, csv, xlsx, svg, txt or json. Repeatable. Default: html and csv."),
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", help="Spend a private study's budget without asking.")] = False,
    json: Json = False,
) -> None:
    """Repeat the previous version's successful queries, and save their results.

    Run it after a refresh or an amendment. In a private study, it first shows the cost and asks, and pays for
    no result twice. If a query fails, the others are still saved, and the command fails. See docs/monthly.md.

    Example: lepton study rerun --out 2027-02
    """
    with item_bar("Queries", quiet=json) as bar:
        reruns = call_member(
            context.obj,
            lambda member: member.stats.rerun(study, previous=previous, out=out, formats=formats or (), progress=bar),
            yes=yes,
            json=json,
        )
    failed = [each for each in reruns if each.result is None]
    if json:
        print_json([_document(each) for each in reruns])
    else:
        for each in reruns:
            _print_saved(each)
        print_text(f"Saved {counted(len(reruns) - len(failed), 'result')} in {out}.")
        _print_spending(reruns)
    for each in failed:
        print_note(f"{each.text} failed: " + each.error)
    if failed:
        raise CommandError(f"{len(failed)} of the {len(reruns)} queries failed; see above")


def _print_saved(saved: "Rerun") -> None:
    if saved.result is None:
        return
    reuse = " (paid for before)" if saved.is_reused else ""
    print_text(f"{saved.files[0].stem}: {saved.text}{reuse}")
    for warning in saved.result.report.warnings:
        print_note(warning)


def _print_spending(reruns: Sequence["Rerun"]) -> None:
    from node.analytics.reports.numbers import share_text

    results = [each.result for each in reruns if each.result is not None and not each.is_reused]
    if paid := [result.json["private"] for result in results if result.json.get("private")]:
        spent, remaining = sum(each["share"] for each in paid), paid[-1]["remaining_share"]
        print_text(f"They cost {share_text(spent)} of the budget, of which {share_text(remaining)} remains.")


def _document(saved: "Rerun") -> dict[str, object]:
    return {
        "text": saved.text,
        "id": None if saved.result is None else saved.result.id,
        "reused": saved.is_reused,
        "files": [str(path) for path in saved.files],
        "error": sanitize(saved.error) or None,
    }
