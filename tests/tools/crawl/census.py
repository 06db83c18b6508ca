"""Which states the network's history lacks. They come from the product's enums, so a new one cannot be missed."""

from typing import get_args

from node.app.consent.lifecycle import overview
from node.app.daemon.queries.membership import MOTION_KINDS
from node.edge.rpc.linkage_shapes import LinkageState
from node.edge.rpc.study_shapes import QueryState
from node.ledger.contracts import access, linkages, membership, rules, studies, tasks, training
from tests.tools.crawl.history.network import LENDER, OWNER, RECIPIENT


def _names(states):
    return {state.name.lower() for state in states}


REQUIRED = {
    "member": {*_names(membership.State), "offline"},
    "motion": {*(MOTION_KINDS[kind] for kind in get_args(membership.Motion)), "expired"},
    "neural job": _names(training.JobState),
    "tree job": _names(training.JobState),
    "evaluation": {"proposed", "done"},
    "continuation": {"proposed", "done"},
    "study": {*_names(studies.StudyState), "expired"},
    "query": set(get_args(QueryState)),
    "request": {*_names(access.State), "lapsed"},
    "task": {*_names(tasks.TaskState), "failed"},
    "linkage": {*_names(linkages.State), *get_args(LinkageState)},
    "permit": set(get_args(overview.State)),
    "decision of a rule": _names(rules.Outcome),
    # These have no enum, because their states follow from other fields.
    "agreement": {"not signed", "in force", "withdrawn", "expired"},
    "rule": {"active", "scheduled", "superseded", "closed"},
    "lease": {"waiting", "lent"},
}


async def missing_states(network):
    """The kind and state of each required record that no crawled member shows."""
    shown = set()
    for org in (OWNER, RECIPIENT, LENDER):
        shown |= {pair async for pair in _jobs(network[org], network.continuations)}
        for read in (_members, _studies, _sharing, _rules, _compute):
            shown |= {pair async for pair in read(network[org])}
    return sorted({(kind, state) for kind, states in REQUIRED.items() for state in states} - shown)


async def _members(client):
    network = await client.network.members()
    connected = {peer["org"]: peer["connected"] for peer in (await client.status())["peers"]}
    for member in network["members"]:
        yield "member", member["state"]
        if member["votes"] and not connected.get(member["org"], True):
            yield "member", "offline"
    for motion in network["motions"]:
        yield "motion", "expired" if motion["run_out"] else motion["kind"]


async def _jobs(client, continuations):
    for summary in await client.jobs.list():
        job = await client.jobs.get(summary["id"])
        if job.get("evaluation"):
            yield "evaluation", job["state"]
        elif job["id"] in continuations:
            yield "continuation", job["state"]
        else:
            yield "tree job" if job["boosting"] else "neural job", job["state"]


async def _studies(client):
    for study in await client.studies.list():
        yield "study", study["state"]
        for query in await client.stats.list(study["id"]):
            yield "query", query["state"]


async def _sharing(client):
    for request in await client.requests.list():
        is_lapsed = request["state"] == "granted" and not request["stands"]
        yield "request", "lapsed" if is_lapsed else request["state"]
    for agreement in await client.agreements.list():
        yield "agreement", agreement["state"]
    for linkage in await client.linkages.list():
        yield "linkage", linkage["state"]
    for permit in await client.permits.list(all=True):
        yield "permit", permit["state"]


async def _rules(client):
    for summary in (await client.contracts.list())["contracts"]:
        contract = await client.contracts.get(summary["contract"])
        for version in contract["history"]:
            yield "rule", _rule_state(version, contract["in_force"] or 0)
            for line in (*version["lines"], version["otherwise"]):
                yield "decision of a rule", line["then"]


def _rule_state(version, in_force):
    if not version["data"]:
        return "closed"
    if version["version"] == in_force:
        return "active"
    return "scheduled" if version["version"] > in_force else "superseded"


async def _compute(client):
    for task in await client.tasks.list():
        yield "task", "failed" if task["state"] == "done" and task["error"] else task["state"]
    lending = await client.resources.get()
    if lending["leases"]:
        yield "lease", "lent"
    if lending["waiting"]:
        yield "lease", "waiting"
