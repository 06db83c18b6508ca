"""Which states the network's history lacks. They come from the product's enums, so a new one cannot be missed."""

from typing import get_args, get_origin, get_type_hints

from node.app.consent.lifecycle import overview
from node.app.daemon.queries.agreements import AgreementState
from node.app.daemon.queries.contracts import VersionStatus
from node.app.daemon.queries.membership import MOTION_KINDS
from node.edge.rpc.compute_shapes import Lease, Lending
from node.edge.rpc.linkage_shapes import LinkageState
from node.edge.rpc.study_shapes import QueryState
from node.ledger.contracts import access, linkages, membership, rules, studies, tasks, training
from tests.tools.crawl.history.network import LENDER, OWNER, RECIPIENT


def _names(states):
    return {state.name.lower() for state in states}


def _lists_leases(hint):
    return get_origin(hint) is list and get_args(hint)[0].__required_keys__ >= Lease.__required_keys__


LEASE_LISTS = {name for name, hint in get_type_hints(Lending).items() if _lists_leases(hint)}
"""A lease's state is the list that it is in."""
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
    "agreement": set(get_args(AgreementState)),
    # That state lasts only until the ledger has closed the rule.
    "rule": set(get_args(VersionStatus)) - {"stopped here"},
    "lease": LEASE_LISTS,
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
            yield "rule", version["status"]
            for line in (*version["lines"], version["otherwise"]):
                yield "decision of a rule", line["then"]


async def _compute(client):
    for task in await client.tasks.list():
        yield "task", "failed" if task["state"] == "done" and task["error"] else task["state"]
    lending = await client.resources.get()
    for name in LEASE_LISTS:
        if lending[name]:
            yield "lease", name
