"""Reads organisations' contracts and their versions."""

from typing import Any

from node.base.messages import Message
from node.base.ports import StateReader
from node.base.types import Height
from node.edge.rpc import LISTED_MAX, OperatorRefusal
from node.ledger.contracts import rules
from node.ledger.contracts.contract import view
from node.ledger.contracts.rules import RuleSet, Schedule, Version
from node.ledger.system import head


def read_contracts(state: StateReader) -> dict[str, Any]:
    """What `lepton contract list --json` prints."""
    entries, height = view(state, rules.NAME), head(state).height
    contracts = [_contract_summary(name, schedule, height) for name, schedule in rules.contracts(entries)]
    for contract in contracts:
        version = rules.version_of(entries, contract["contract"], contract["in_force"] or contract["versions"])
        assert version is not None, "a schedule names versions that are there"
        contract["data"] = _data(version)
        contract["lines"] = len(version.rules.lines)
    return {"height": height, "contracts": contracts}


def read_contract(state: StateReader, contract: str, version: int | None = None) -> dict[str, Any]:
    """What `lepton contract history --json` prints: the newest `LISTED_MAX` versions of `owner/name`, or one version.

    Raises `OperatorRefusal` if the contract does not exist.
    """
    entries, height = view(state, rules.NAME), head(state).height
    schedule = rules.schedule_of(entries, contract)
    if schedule is None:
        raise OperatorRefusal(
            Message.of("there is no contract {contract}; to list them: {lepton contract list}", contract=contract)
        )
    if version is None:
        versions = list(rules.history(entries, contract, LISTED_MAX))
    else:
        versions = [entry for entry in [rules.version_of(entries, contract, version)] if entry is not None]
    return {
        "height": height,
        **_contract_summary(contract, schedule, height),
        "history": [_version(entry) for entry in versions],
    }


def _contract_summary(contract: str, schedule: Schedule, height: Height) -> dict[str, Any]:
    current = schedule.at(height)
    return {
        "contract": contract,
        "versions": schedule.versions,
        "in_force": None if current is None else current.number,
        "to_come": [
            {"version": planned.number, "from_height": planned.from_height}
            for planned in schedule.planned
            if planned.from_height > height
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
        **rules_to_json(version.rules),
    }


def rules_to_json(rule_set: RuleSet) -> dict[str, Any]:
    """A rule set as a JSON object."""
    return {
        "name": rule_set.name,
        "dates": {date.name: date.time_ms for date in rule_set.dates},
        "lines": [{"when": line.when, "then": line.then.name.lower(), "words": line.words} for line in rule_set.lines],
        "otherwise": {"then": rule_set.otherwise.then.name.lower(), "words": rule_set.otherwise.words},
    }
