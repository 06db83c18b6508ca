"""Finds a member's current studies, and what waits for its approval."""

from collections.abc import Sequence
from typing import get_args

from node.analytics.spec.kinds import Kind
from node.operator import OperatorClient, topics
from node.operator.study_shapes import QuerySummary, StudySummary

OPEN = ("proposed", "active", "expired")


def latest_versions(studies: Sequence[StudySummary], org: str) -> list[StudySummary]:
    """This member's open studies, or else its ended ones, without those that another of them amends."""
    own = [
        study
        for study in studies
        if org in (study["proposer"], *study["owners"], *study["analysts"]) and study["superseded_by"] is None
    ]
    candidates = [study for study in own if study["state"] in OPEN] or own
    parents = {study["id"]: study["amends"] for study in studies}
    amended = set()
    for study in candidates:
        parent = study["amends"]
        while parent is not None:
            amended.add(parent)
            parent = parents.get(parent)
    return [study for study in candidates if study["id"] not in amended]


async def awaiting_approval(client: OperatorClient, org: str) -> tuple[list[StudySummary], list[QuerySummary]]:
    """The studies and the queries that wait for the operator of `org`."""
    listed = await client.query(topics.STUDIES)
    own = [study for study in listed if org in study["owners"]]
    # The dashboard calls this every second, and a study that permits every kind has no query that waits.
    limited = [study for study in own if not set(get_args(Kind)) <= set(study["kinds"])]
    active = [await client.query(topics.STUDY, study=study["id"]) for study in limited if study["state"] == "active"]
    return (
        [study for study in latest_versions(listed, org) if org in study["awaited"]]
        + [study for study in own if study.get("paused")],
        [query for study in active for query in study["queries"] if query["decision"]],
    )
