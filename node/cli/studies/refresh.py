"""`lepton study refresh`, and the table of a study's data versions."""

from typing import Annotated

import typer

from node.api import Member, Outcome
from node.api.shapes import Study
from node.api.study.refresh import TIMEOUT_S, version_rows
from node.cli.basics import Accept, CommandError, Json, print_json, print_note, print_table, print_text
from node.cli.common import call_member


def refresh(
    context: typer.Context,
    study: Annotated[str, typer.Argument(help="The study id, or a prefix of it. Default: your only study.")] = "",
    timeout: Annotated[
        float, typer.Option(min=0, metavar="SECONDS", help="How long to wait for the owners' daemons.")
    ] = TIMEOUT_S,
    accept: Accept = None,
    json: Json = False,
) -> None:
    """Move a study to the latest version of each owner's data set.

    The terms stay the same, and all sites change at one moment. Owners that approved with --follow need not act. If
    others must, it names them and exits with an error; until they have approved, the study keeps its earlier data. You
    can repeat the command at any time. See docs/monthly.md.

    Example: lepton study refresh
    """

    async def submit(member: Member) -> tuple[Outcome, Study]:
        outcome = await member.studies.refresh(study, timeout_s=timeout, accept=accept or ())
        return outcome, await member.studies.get(outcome.id)

    outcome, refreshed = call_member(context.obj, submit, json=json)
    id_ = refreshed["id"][:8]
    for note in outcome.notes:
        print_note(note)
    if refreshed["state"] == "proposed":
        raise CommandError(f"refresh {id_} has not taken effect yet; it waits for: {', '.join(refreshed['awaited'])}")
    if refreshed["state"] != "active":
        raise CommandError(f"refresh {id_} has ended: {refreshed['reason'] or refreshed['state']}")
    if json:
        print_json(refreshed)
        return
    print_versions(refreshed)
    print_text(f"Study {id_} is active with this data.")


def print_versions(study: Study) -> None:
    """Print each site's version, unless no site has a registered data set."""
    rows = version_rows(study)
    if any(version for _, _, version in rows):
        print_table("data", ["site", "data set", "version"], rows)
