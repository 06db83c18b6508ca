"""Finds what waits for this member's operator: decisions on the ledger, and trouble of the daemon."""

from collections.abc import Sequence
from dataclasses import dataclass

from node.api.shapes import Agreement, JobSummary, Membership, Request, Status


@dataclass(frozen=True, slots=True)
class Need:
    """Something that a person should decide or look at."""

    text: str
    """What it is, in English; its `{names}` are in `facts`."""
    facts: dict[str, object]
    link: str = ""
    """The page where it can be decided; empty for what the page cannot help with."""


def needs(
    status: Status,
    jobs: Sequence[JobSummary],
    network: Membership,
    requests: Sequence[Request],
    agreements: Sequence[Agreement],
    applicants: Sequence[dict[str, str]],
) -> list[Need]:
    """What waits, the daemon's own trouble first. The arguments are the operator API's answers."""
    org = status["org"]
    troubles = [status["silent_because"], status["unfit_because"], *status["warnings"]]
    if status["trouble"]:
        troubles.append(status["trouble"])
    found = [Need("{trouble}", {"trouble": trouble}) for trouble in troubles if trouble]
    found += [
        Need("{by} asks you to train: {job}", {"by": job["proposer"], "job": job["name"]}, f"/jobs/{job['id']}")
        for job in jobs
        if job["state"] == "proposed" and org in job["participants"] and org not in job["approved"]
    ]
    found += [
        Need(
            "{by} asks for {data}: {purpose}",
            {"by": one["requester"], "data": one["data"], "purpose": one["purpose"]},
            f"/requests/{one['id']}",
        )
        for one in requests
        if one["state"] == "waiting" and one["data"].partition("/")[0] == org
    ]
    found += [
        Need(
            "{by} asks you to sign: {title}", {"by": one["drafter"], "title": one["title"]}, f"/agreements/{one['id']}"
        )
        for one in agreements
        if org in one["missing"] and one["withdrawn"] is None and one["state"] != "expired"
    ]
    votes = any(member["org"] == org and member["votes"] for member in network["members"])
    found += [
        Need(
            "{by} asks for your vote: {kind} {org}",
            {
                "by": one["opener"],
                "kind": one["kind"],
                "org": one["org"] or one["about"].get("cel_version") or one["about"].get("protocol", ""),
            },
            "/members#motions",
        )
        for one in network["motions"]
        if votes and org not in one["supporters"] and not one["run_out"]
    ]
    asking = [Need("{org} asks to join the network", {"org": one["org"]}, "/members#applicants") for one in applicants]
    return found + asking
