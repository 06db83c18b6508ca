"""Finds a member's current studies, and what waits for its approval."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from node.analytics.spec.kinds import KINDS
from node.operator import OperatorClient, topics
from node.operator.study_shapes import QuerySummary, StudySummary

OPEN = ("proposed", "active", "expired")


def latest_versions(studies: Sequence[StudySummary], org: str) -> list[StudySummary]:
    """This member's open studies, or else its ended ones, without those that another of them amends.

    `studies` is newest first. An amendment that can no longer take effect doesn't hide the version that it amends.
    """
    by_id, overtaken = {study["id"]: study for study in studies}, _overtaken(studies)
    own = [
        study
        for study in studies
        if org in (study["proposer"], *study["owners"], *study["analysts"]) and study["superseded_by"] is None
    ]
    candidates = [study for study in own if study["state"] in OPEN and study["id"] not in overtaken]
    if not candidates:
        effective = {study["id"] for study in own if set(study["owners"]) <= set(study["sites"])}
        candidates = [study for study in own if study["id"] in effective or not effective & {*_ancestors(study, by_id)}]
    amended = {parent for study in candidates for parent in _ancestors(study, by_id)}
    return [study for study in candidates if study["id"] not in amended]


def _overtaken(studies: Sequence[StudySummary]) -> set[str]:
    """The versions that wait for an owner who has approved a later one, and whose daemon therefore rejects them."""
    by_id = {study["id"]: study for study in studies}
    approvers: defaultdict[str, set[str]] = defaultdict(set)
    overtaken = set()
    for study in studies:
        later = approvers[[study["id"], *_ancestors(study, by_id)][-1]]
        if later.intersection(study["awaited"]):
            overtaken.add(study["id"])
        later.update(study["sites"])
    return overtaken


def _ancestors(study: StudySummary, by_id: Mapping[str, StudySummary]) -> Iterator[str]:
    parent = study["amends"]
    while parent is not None:
        yield parent
        parent = by_id[parent]["amends"] if parent in by_id else None


async def awaiting_approval(client: OperatorClient, org: str) -> tuple[list[StudySummary], list[QuerySummary]]:
    """The studies and the queries that wait for the operator of `org`."""
    listed = await client.query(topics.STUDIES)
    own = [study for study in listed if org in study["owners"]]
    # The dashboard calls this every second, and a study that permits every kind has no query that waits.
    limited = [study for study in own if not set(KINDS) <= set(study["kinds"])]
    active = [await client.query(topics.STUDY, study=study["id"]) for study in limited if study["state"] == "active"]
    overtaken = _overtaken(listed)
    awaiting = [study for study in latest_versions(listed, org) if org in study["awaited"]]
    return (
        [study for study in awaiting if study["id"] not in overtaken and not study.get("following")]
        + [study for study in own if study.get("paused")],
        [query for study in active for query in study["queries"] if query["decision"]],
    )
