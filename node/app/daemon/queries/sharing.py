"""Reads data sets: their versions, who is authorised to have them, and which members store replicas."""

from dataclasses import asdict
from itertools import islice
from typing import Any

from node.base.codec import decode
from node.base.ports import StateReader
from node.edge.rpc import LISTED_MAX, data_shapes
from node.ledger.contracts import access, replicas, sharing
from node.ledger.contracts.contract import View, view
from node.ledger.contracts.sharing import DataSet, Grant

VERSIONS_LISTED_MAX = 20
"""How many versions of each data set a list contains, newest first."""


def read_sharing(state: StateReader, data: str = "", owner: str = "") -> list[data_shapes.DataSet]:
    """The data set `data` (`owner/name`), if it exists; without `data` the newest `LISTED_MAX` data sets, newest first.

    `owner` puts up to `LISTED_MAX` data sets of this organisation before the others.
    """
    entries = view(state, sharing.NAME)
    if data:
        names, versions_max = [data], LISTED_MAX
    else:
        own = islice(entries.scan(f"data/{owner}/"), LISTED_MAX) if owner else ()
        names = [key.removeprefix("data/") for key, _ in own]
        names = list(dict.fromkeys((*names, *entries.listed("all", LISTED_MAX))))
        versions_max = VERSIONS_LISTED_MAX
    data_sets = ((name, sharing.data_set(entries, name)) for name in names)
    return [
        _data_set(state, entries, name, data_set, versions_max) for name, data_set in data_sets if data_set is not None
    ]


def read_copies(state: StateReader, data: str, version: int) -> list[dict[str, Any]]:
    """The members that were asked to store a replica of a version, by name. `state` is asked, held or dropped."""
    entries = view(state, replicas.NAME)
    asked = [
        {
            "holder": holder,
            "state": "asked" if copy.held_ms is None else "held",
            "since_ms": copy.asked_ms if copy.held_ms is None else copy.held_ms,
            "why": "",
        }
        for holder, copy in replicas.copies(entries, data, version)
    ]
    dropped = [
        {"holder": holder, "state": "dropped", "since_ms": drop.time_ms, "why": drop.why}
        for holder, drop in replicas.dropped(entries, data, version)
    ]
    return sorted([*asked, *dropped], key=lambda copy: str(copy["holder"]))


def _data_set(state: StateReader, entries: View, name: str, data: DataSet, versions_max: int) -> data_shapes.DataSet:
    grants = {key.rsplit("/", 1)[1]: decode(Grant, value) for key, value in entries.scan(f"grant/{name}/")}
    share_entries = islice(entries.scan(f"share/{name}/"), LISTED_MAX)
    shares = [key.removeprefix(f"share/{name}/").split("/") for key, _ in share_entries]
    numbers = range(max(1, data.number - versions_max + 1), data.number + 1)
    versions = [version for number in numbers if (version := sharing.version(entries, name, number)) is not None]
    return {
        "data": name,
        "owner": data.owner,
        "commitment": data.commitment.hex(),
        "registered_ms": data.registered_ms,
        "version": data.number,
        "description": None
        if data.description is None
        else asdict(data.description) | {"columns": [asdict(column) for column in data.columns]},
        "history": [
            {
                "version": version.number,
                "commitment": version.commitment.hex(),
                "registered_ms": version.registered_ms,
                "copies": read_copies(state, name, version.number),
            }
            for version in versions
        ],
        "authorized": sorted(org for org, grant in grants.items() if grant.in_force),
        "revoked": sorted(org for org, grant in grants.items() if not grant.in_force),
        "shares": [{"recipient": recipient, "commitment": digest} for recipient, digest in shares],
        "access": {
            org: asdict(counts) for org, counts in access.store.counts_by_member(view(state, access.NAME), name).items()
        },
    }
