"""Collects what needs the operator's attention: pending decisions and daemon errors."""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from node.api import Member
from node.api.shapes import Agreement, JobSummary, Membership, QuerySummary, Request, Status, StudySummary
from node.api.statistics.query_text import query_text
from node.app.folder.settings import Folder
from node.engine.tasks import TaskStore
from node.web.members import applicants

SECOND_APPROVAL = "Waiting for a second approver: {what}"
STUDY_PROPOSED = "{by} proposed a study: {study}"
STUDY_AMENDED = "{by} proposed an amendment to a study: {study}"
STUDY_REFRESHED = "{by} asks for your latest data in a study: {study}"
STUDY_PAUSED = "A study is paused after an opt-out: {study}"
KEYS_REPLACED = "A member's keys were replaced, and wait for your confirmation: {what}"
UNCONFIRMED = "The ledger shows consent in your name that your own records lack: {what}"


@dataclass(frozen=True, slots=True)
class Need:
    """An item that needs attention."""

    text: str
    """An English format string, filled in from `facts`."""
    facts: dict[str, object]
    link: str = ""
    """The page on which to act, or empty if there is none."""


def warnings(status: Status, *, with_details: bool) -> list[Need]:
    """The daemon's warnings. The details of a training error may quote the member's data."""
    errors = [status["silent_because"], status["unfit_because"], status.get("permits_error"), *status["warnings"]]
    errors += [f"Pending on the ledger, and in force here: {each['what']}." for each in status.get("withdrawals", ())]
    if paused := status.get("paused_because"):
        errors.append(f"All use of data is paused: {paused}.")
    for name, why in status.get("paused_data", {}).items():
        errors.append(why if with_details else f"{name} is paused. This member's operator can see why.")
    items = [Need("{trouble}", {"trouble": error}) for error in errors if error]
    items += [Need("{trouble}", {"trouble": notice["what"]}) for notice in status.get("purge_notices", ())]
    if status["trouble"] and with_details:
        items.append(Need("This member cannot train: {trouble}", {"trouble": status["trouble"]}))
    elif status["trouble"]:
        items.append(Need("This member cannot train. Its operator can see why.", {}))
    if with_details:
        errors = [*status.get("notification_errors", ())]
        items += [Need("Notifications cannot be sent: {trouble}", {"trouble": error}) for error in errors]
    if error := status.get("compute_error"):
        items.append(Need("This member cannot run tasks: {trouble}", {"trouble": error if with_details else "…"}))
    return items


async def decisions(member: Member, folder: Path, org: str) -> list[Need]:
    """What waits for a person at this member."""
    # Sequential on purpose: these run in the daemon's process, where tasks would only queue behind other work.
    jobs, network = await member.jobs.list(), await member.network.members()
    requests, agreements = await member.requests.list(), await member.agreements.list()
    joining, (studies, queries) = await applicants(member, network), await member.studies.waiting()
    held = await asyncio.to_thread(lambda: {entry.task.hex() for entry in TaskStore(Folder(folder).tasks).waiting()})
    status = await member.status()
    firsts = status.get("first_approvals", ())
    half_done = {first["subject"] for first in firsts if first["kind"] != "allow-without"}
    undecided = needs(org, jobs, network, requests, agreements, joining, studies, queries)
    undecided += map(_linkage_need, status.get("linkages_waiting", ()))
    return [
        *(_confirmation(claim) for claim in status.get("unconfirmed", ()) if claim["id"] not in half_done),
        *(need for need in undecided if need.link.rpartition("/")[2] not in half_done),
        *(Need(SECOND_APPROVAL, {"what": first["what"]}, _page_of(first)) for first in firsts),
        *(
            Need("Results of task {task} wait for your review", {"task": id_[:8]}, "/resources#held")
            for id_ in sorted(held - half_done)
        ),
    ]


def _confirmation(claim: Mapping[str, str]) -> Need:
    text = KEYS_REPLACED if claim["kind"] == "member" else UNCONFIRMED
    return Need(text, {"what": claim["what"]}, f"/permits?id={claim['id']}")


def _linkage_need(linkage: Mapping[str, Any]) -> Need:
    facts = {"proposer": linkage["proposer"], "partner": linkage["partner"]}
    return Need("A linkage of {proposer} and {partner} waits for your approval", facts, f"/linkages/{linkage['id']}")


def _page_of(first: Mapping[str, Any]) -> str:
    pages = {"job": "jobs", "study": "studies", "resume": "studies", "query": "queries", "linkage": "linkages"}
    page = pages.get(first["kind"])
    return "/approvals" if page is None else f"/{page}/{first['subject']}"


def needs(
    org: str,
    jobs: Sequence[JobSummary],
    network: Membership,
    requests: Sequence[Request],
    agreements: Sequence[Agreement],
    applicants: Sequence[dict[str, str]],
    studies: Sequence[StudySummary] = (),
    queries: Sequence[QuerySummary] = (),
) -> list[Need]:
    """The decisions that wait for `org`. The arguments are operator API responses.

    `studies` and `queries` are those that wait for this member.
    """
    items = [
        Need("{by} proposed a training job: {job}", {"by": job["proposer"], "job": job["name"]}, f"/jobs/{job['id']}")
        for job in jobs
        if job["state"] == "proposed" and org in job["participants"] and org not in job["approved"]
        if not job.get("stopped_here")
    ]
    items += [_study_need(study) for study in studies]
    items += [
        Need(
            "{by} asks you to approve a query: {query}",
            {"by": query["analyst"], "query": query_text(query["query"])},
            f"/queries/{query['id']}",
        )
        for query in queries
    ]
    items += [
        Need(
            "{by} requests access to {data}: {purpose}",
            {"by": request["requester"], "data": request["data"], "purpose": request["purpose"]},
            f"/requests/{request['id']}",
        )
        for request in requests
        if request["state"] == "waiting" and request["data"].partition("/")[0] == org
    ]
    items += [
        Need(
            "{by} asks you to sign: {title}",
            {"by": agreement["drafter"], "title": agreement["title"]},
            f"/agreements/{agreement['id']}",
        )
        for agreement in agreements
        if org in agreement["missing"] and agreement["withdrawn"] is None and agreement["state"] != "expired"
    ]
    votes = any(member["org"] == org and member["votes"] for member in network["members"])
    items += [
        Need(
            "{by} asks for your vote: {kind} {org}",
            {
                "by": motion["opener"],
                "kind": motion["kind"],
                "org": motion["org"] or motion["about"].get("cel_version") or motion["about"].get("protocol", ""),
            },
            "/members#motions",
        )
        for motion in network["motions"]
        if votes and org not in motion["supporters"] and not motion["run_out"]
    ]
    joins = [
        Need("{org} asks to join the network", {"org": applicant["org"]}, "/members#applicants")
        for applicant in applicants
    ]
    return items + joins


def _study_need(study: Mapping[str, Any]) -> Need:
    page = f"/studies/{study['id']}"
    if study.get("paused"):
        return Need(STUDY_PAUSED, {"study": study["name"]}, page)
    if not study.get("amends"):
        return Need(STUDY_PROPOSED, {"by": study["proposer"], "study": study["name"]}, page)
    text = STUDY_REFRESHED if study.get("is_refresh") else STUDY_AMENDED
    return Need(text, {"by": study["proposer"], "study": f"{study['name']} ({study['id'][:8]})"}, page)
