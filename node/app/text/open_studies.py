"""Finds a member's current studies, and the versions that no person need decide."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from node.edge.rpc.study_shapes import StudySummary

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


def needing_no_decision(studies: Sequence[StudySummary], org: str) -> set[str]:
    """The ids of the versions that a later one has amended or overtaken, or that the daemon approves by following."""
    current = {study["id"] for study in latest_versions(studies, org) if not study["following"]}
    current -= _overtaken(studies)
    return {study["id"] for study in studies} - current
