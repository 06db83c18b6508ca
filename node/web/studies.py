"""Statistics pages: the studies, a study's plan and queries, and a query's result."""

import asyncio
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from importlib import import_module
from typing import Any

from markupsafe import Markup
from starlette.requests import Request

from node.analytics.reports.descriptive import EXACT_STUDY_REMEDY
from node.analytics.reports.numbers import plain
from node.analytics.reports.render.page import body
from node.analytics.spec.plan import CategoricalColumn, Column, NumericColumn, Plan, parse_plan
from node.api import Member, Outcome
from node.api.reviews.study import study_review
from node.api.shapes import Study
from node.api.study.choice import why_unusable
from node.api.study.refresh import needs_refresh
from node.app.text.member_lists import offline_members
from node.base.errors import ExplainedError
from node.base.threads import run_in_thread
from node.web.approvals import offered_paths, usable_data_sets
from node.web.budgets import never_budgeted
from node.web.decisions import people, visible_notes
from node.web.i18n import Translations, language_of
from node.web.pages import PageData
from node.web.permissions import is_assigned, without_paths
from node.web.query_forms import kinds_of
from node.web.sessions import may
from node.web.study_endings import with_page_advice

GRID_POINTS_SHOWN = 8
_EXACT_BY_FORM = "An exact study neither trims nor merges. To propose one, choose “Amend the study” on its page."
"""Replaces a report's advice to run a command. The report itself is also the command's and the verifiable page's."""


async def study_list(member: Member, request: Request) -> PageData:
    """The page `/studies`."""
    return PageData("studies.html", "Studies", {"studies": await member.studies.list()})


async def study_detail(member: Member, request: Request) -> PageData:
    """The page `/studies/ID`."""
    study, org = await member.studies.get(request.path_params["study"]), (await member.status())["org"]
    translate = Translations(language_of(request))
    plan = None if study["plan"] is None else parse_plan(study["plan"])
    amends = study["amends"] if study["state"] == "proposed" else None
    approval = await _approval(member, request, study, org) if may(request, "studies.approve") else None
    notes = await visible_notes(member, request, study["id"], study["notes"])
    review = None
    if approval is not None and plan is not None:
        review = study_review(
            study, None, notes, omitted=study["omitted"], allows_without=org in study["allow_without"]
        )
    return PageData(
        "study.html",
        study["name"],
        {
            "study": study,
            "org": org,
            "plan": plan,
            "amended": await member.studies.get(amends) if amends else None,
            "columns": [] if plan is None else described_columns(plan, translate),
            "kinds": {} if plan is None or why_unusable(study, org) else kinds_of(plan),
            "has_newer_data": needs_refresh(study),
            "people": await people(member, request, study["id"], study["proposer"]),
            "approval": approval,
            "review": review,
            "notes": notes,
        },
        is_assigned=await is_assigned(request, "study", study["id"]),
    )


async def query_detail(member: Member, request: Request) -> PageData:
    """The page `/queries/ID`. A result is not on the ledger, so only admins and the study's analysts see it."""
    query = await member.stats.get(request.path_params["query"])
    status = await member.status()
    org = status["org"]
    is_final = query["state"] in ("done", "withheld")
    study = await member.studies.get(query["study"])
    facts: dict[str, Any] = {"query": query, "org": org, "study": study, "report": None, "error": ""}
    facts["advice"] = with_page_advice(query["advice"])
    facts["offline"] = sorted(offline_members(status).intersection(query["sites"]))
    facts["people"] = await people(member, request, query["id"], query["analyst"]) if query["decision"] else None
    is_own = await is_assigned(request, "study", study["id"])
    if is_final and org in (query["analyst"], *query["sites"]) and may(request, "stats.result", is_assigned=is_own):
        try:
            report = (await member.stats.result(query["id"])).report
            await request.app.state.access_log.viewing_result(request, study["id"], query["id"])
        except ExplainedError as error:
            facts["error"] = with_page_advice(without_paths(request, str(error)))
        else:
            text = (await asyncio.to_thread(body, report)).replace(EXACT_STUDY_REMEDY, _EXACT_BY_FORM)
            facts["report"] = {"title": report.title, "body": Markup(text)}
    return PageData("query.html", "Query", facts, is_live=facts["report"] is None, is_assigned=is_own)


async def amend(request: Request, member: Member, study: str = "", **changes: Any) -> Outcome:
    """Propose an amendment."""
    # The first import loads pyarrow, which takes too long for the event loop.
    await run_in_thread(partial(import_module, "node.analytics.data.amending"))
    return await member.studies.amend(study, **changes)


async def refresh(request: Request, member: Member, study: str, **options: Any) -> Outcome:
    """Propose a refresh without waiting for the owners. Its page says whom it waits for."""
    outcome = await member.studies.refresh(study, timeout_s=0, **options)
    if outcome.id.startswith(study):
        return outcome  # Its note says why nothing was proposed.
    return replace(outcome, notes=())


def described_columns(plan: Plan, translate: Translations) -> list[tuple[str, Column, str]]:
    """Each column's name and declaration, and the declaration in words."""
    return [
        (name, column, "; ".join(_describe(column, translate, is_unit=name == plan.unit)))
        for name, column in plan.columns.items()
    ]


async def _approval(member: Member, request: Request, study: Study, org: str) -> dict[str, Any] | None:
    """What this member can approve a study with; None if it has nothing to decide."""
    if study["state"] != "proposed" or org not in study["awaited"]:
        return None
    if privacy := study["privacy"]:
        usable, budgets = await usable_data_sets(member, org), await member.privacy.show()
        budgeted = {budget["data"] for budget in budgets if budget["unit"] == privacy["unit"]}
        return {
            "usable": [data for data in usable if data in budgeted],
            "paths": [],
            "never_budgeted": await never_budgeted(request, member, org),
        }
    paths = await asyncio.to_thread(offered_paths, request.app.state.folder) if may(request, "server.files") else []
    return {"usable": await usable_data_sets(member, org), "paths": paths}


def _describe(column: NumericColumn | CategoricalColumn, translate: Translations, *, is_unit: bool) -> Iterator[str]:
    yield from filter(None, column.model_dump(include={"label", "unit"}).values())
    if column.expression:
        yield translate("derived as {expression}", expression=column.expression)
    if isinstance(column, CategoricalColumn):
        yield ", ".join(column.levels)
        if column.open:
            yield translate("approvals add levels")
        if column.checkbox:
            yield translate("an empty cell means no")
    else:
        if column.date:
            yield translate("dates, only for derived columns")
        if column.range is not None:
            yield translate("public range {low} to {high}", low=plain(column.range[0]), high=plain(column.range[1]))
        if column.resolution is not None:
            yield translate("resolution {step}", step=plain(column.resolution))
        if column.cuts:
            yield translate("cut points {values}", values=", ".join(map(plain, column.cuts)))
        if grid := column.time_grid:
            points = [*map(plain, grid)]
            points = points if len(grid) <= GRID_POINTS_SHOWN else [*points[:3], "…", points[-1]]
            yield translate("time grid {values}", values=", ".join(points))
        if column.exposure:
            yield translate("exposure")
        if is_unit:
            yield translate("the ids of the protected persons; each of a person's n selected rows counts 1/n")
        elif column.identifier:
            yield translate("an identifier, only for cluster()")
    if column.missing:
        yield translate("missing codes {values}", values=", ".join(column.missing))
