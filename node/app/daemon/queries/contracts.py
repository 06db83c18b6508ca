"""Reads organisations' contracts and their versions."""

from typing import Any

from node.base.ports import StateReader
from node.base.types import Height
from node.ledger.contracts import rules
from node.ledger.contracts.contract import view
from node.ledger.contracts.rules import RuleSet, Schedule, Version
from node.ledger.system import head
from node.operator import LISTED_MAX, OperatorRefusal


def read_contracts(state: StateReader) -> dict[str, Any]:
    """What `lepton contract list --json` prints."""
    entries, height = view(state, rules.NAME), head(state).height
    found = [_listed(name, schedule, height) for name, schedule in rules.contracts(entries)]
    for contract in found:
        version = rules.version_of(entries, contract["contract"], contract["in_force"] or contract["versions"])
        assert version is not None, "a schedule names versions that are there"
        contract["data"] = _data(version)
        contract["lines"] = len(version.rules.lines)
    return {"height": height, "contracts": found}


def read_contract(state: StateReader, contract: str, version: int | None = None) -> dict[str, Any]:
    """What `lepton contract history --json` prints: the newest `LISTED_MAX` versions of `owner/name`, or one version.

    Raises `OperatorRefusal` if the contract does not exist.
    """
    entries, height = view(state, rules.NAME), head(state).height
    schedule = rules.schedule_of(entries, contract)
    if schedule is None:
        raise OperatorRefusal(f"there is no contract {contract}; to list them: lepton contract list")
    if version is None:
        found = list(rules.history(entries, contract, LISTED_MAX))
    else:
        found = [one for one in [rules.version_of(entries, contract, version)] if one is not None]
    return {"height": height, **_listed(contract, schedule, height), "history": [_version(one) for one in found]}


def _listed(contract: str, schedule: Schedule, height: Height) -> dict[str, Any]:
    current = schedule.at(height)
    return {
        "contract": contract,
        "versions": schedule.versions,
        "in_force": None if current is None else current.number,
        "to_come": [
            {"version": one.number, "from_height": one.from_height}
            for one in schedule.planned
            if one.from_height > height
        ],
    }


def _data(version: Version) -> list[str]:
    return [f"{version.owner}/{name}" for name in version.rules.data]


def _version(version: Version) -> dict[str, Any]:
    return {
        "version": version.number,
        "from_height": version.from_height,
        "deployed_ms": version.deployed_ms,
        "transaction": version.transaction.hex(),
        "digest": version.digest.hex(),
        "data": _data(version),
        **shown_rules(version.rules),
    }


def shown_rules(found: RuleSet) -> dict[str, Any]:
    """A rule set as a JSON object."""
    return {
        "name": found.name,
        "dates": {date.name: date.time_ms for date in found.dates},
        "lines": [{"when": line.when, "then": line.then.name.lower(), "words": line.words} for line in found.lines],
        "otherwise": {"then": found.otherwise.then.name.lower(), "words": found.otherwise.words},
    }
