"""`lepton study show`: a study's terms, plan and queries."""

import shlex
from pathlib import Path
from typing import Annotated

import typer

from node.api import Member
from node.api.shapes import QuerySummary, Study
from node.app.text.member_lists import LISTED_MAX, offline_members, some_of
from node.app.text.study_text import query_state
from node.app.text.timestamps import iso
from node.cli.basics import (
    Json,
    print_json,
    print_note,
    print_table,
    stopped_here,
    suggest,
    write_out,
)
from node.cli.common import call_member
from node.cli.daemon import print_truncation_hint
from node.cli.studies.actions import Force, OptionalStudyId, require_writable
from node.edge.rpc.study_shapes import StudyPrivacy


def show(
    context: typer.Context,
    study: OptionalStudyId = "",
    out: Annotated[Path | None, typer.Option("--out", "-o", help="Write the study file instead, to edit it.")] = None,
    force: Force = False,
    json: Json = False,
) -> None:
    """Show a study's plan, and its queries with their analysts and outcomes.

    Example: lepton study show 5be1
    """
    # Imported lazily: loads NumPy.
    from node.cli.studies.refresh import print_versions

    if out is not None:
        require_writable(out, force)
        write_out(out, call_member(context.obj, lambda member: member.studies.file(study)))
        print_note(f"Wrote {out}. To propose your edits, run: {suggest('study amend')} --file {shlex.quote(str(out))}")
        return

    details = call_member(context.obj, lambda member: member.studies.get(study))
    if json:
        print_json(details)
        return
    is_waiting = any(query["state"] in ("waiting", "running") for query in details["queries"])
    is_large = details["state"] in ("proposed", "active") and len(details["owners"]) > LISTED_MAX
    offline = _offline_owners(context, details) if is_waiting or is_large else []
    _print_plan(details, offline)
    print_versions(details)
    for one in (
        details["comparisons"] if details["state"] == "proposed" and not details.get("changes_only_data") else ()
    ):
        title = f"changes to study {one['study'][:8]}{', which you ended' if one['ended'] else ''}"
        print_table(title, ["", ""], one["changes"] or [("none", "")])
    if details["queries"]:
        print_table(
            "queries",
            ["id", "asked", "analyst", "query", "outcome"],
            [_query_row(query, details.get("privacy"), offline) for query in details["queries"]],
        )
        print_truncation_hint(details["queries"], f"{suggest('stats show')} ID")
        if offline:
            print_note(f"Every query needs all data owners, but this member has no connection to {some_of(offline)}.")
    for note in details["notes"]:
        print_note(note)
    if details["superseded_by"] is not None:
        newest = call_member(context.obj, lambda member: _last_version(member, details))
        print_note(f"This version was replaced. To see the last one, run: {suggest('study show')} {newest[:8]}")


async def _last_version(member: Member, study: Study) -> str:
    while study["superseded_by"] is not None:
        study = await member.studies.get(study["superseded_by"])
    return study["id"]


def _print_plan(study: Study, offline: list[str]) -> None:
    # Imported lazily: they build the models of all queries.
    from node.analytics.spec.plan import Cohort
    from node.api.study.choice import plan_of
    from node.api.study.text import term_rows
    from node.app.authoring.files.plan_changes import cohort_rows, column_rows

    print_table(study["name"], ["", ""], term_rows(study, offline))
    if study["plan"] is None:
        print_note("The plan is invalid, or from a newer version of Lepton.")
        return
    plan = plan_of(study)
    print_table("columns", ["", ""], column_rows(plan))
    # A draft has one of these for each column.
    single = {f"complete_{name}": name for name in plan.columns}
    plain = [name for name in single if plan.cohorts.get(name) == Cohort(complete=(single[name],))]
    cohorts = [row for row in cohort_rows(plan) if row[0] not in plain]
    if plain:
        cohorts.append(
            ("complete_COLUMN", f"complete in COLUMN, for each of: {', '.join(map(single.__getitem__, plain))}")
        )
    print_table("cohorts", ["", ""], cohorts)


def _offline_owners(context: typer.Context, study: Study) -> list[str]:
    offline = offline_members(call_member(context.obj, lambda member: member.status()))
    return [org for org in study["owners"] if org in offline]


def _query_row(query: QuerySummary, privacy: StudyPrivacy | None, offline: list[str]) -> tuple[str, ...]:
    from node.analytics.reports.numbers import share_text
    from node.api.study.text import state_text
    from node.app.text.query_text import query_text

    outcome = state_text(query_state(query), query["reason"])
    if query.get("stopped_here"):
        outcome = stopped_here(query["state"])
    elif query["decision"]:
        outcome = f"waiting for you: {suggest('stats approve')} {query['id'][:8]}"
    elif query["awaited"]:
        outcome = f"waiting for {some_of(query['awaited'], first=offline)}"
    if privacy is not None:
        outcome += "; refunded" if query["refunded"] else f"; spent {share_text(query['cost'] / privacy['limit'])}"
    text = query_text(query["query"], with_cost=False)
    return query["id"][:8], iso(query["proposed_ms"]), query["analyst"], text, outcome
