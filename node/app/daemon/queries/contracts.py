"""Reads organisations' contracts and their versions."""

from collections.abc import Container, Mapping
from typing import Any, Final, Literal

from node.base.messages import Message
from node.base.ports import StateReader
from node.base.types import Height
from node.edge.rpc import LISTED_MAX, OperatorRefusal
from node.ledger.contracts import rules
from node.ledger.contracts.contract import view
from node.ledger.contracts.rules import RuleSet, Schedule, Version
from node.ledger.system import head

VersionStatus = Literal["active", "scheduled", "superseded", "closed", "stopped here"]
_STOPPED_HERE: Final = "stopped here"


def read_contracts(state: StateReader, stopped: Container[str] = ()) -> dict[str, Any]:
    """What `lepton contract list --json` prints. This member has stopped the contracts in `stopped`."""
    names = [name for name, _ in rules.contracts(view(state, rules.NAME))]
    return {"height": head(state).height, "contracts": [_summary(state, name, stopped) for name in names]}


def read_contract(
    state: StateReader, contract: str, version: int | None = None, stopped: Container[str] = ()
) -> dict[str, Any]:
    """What `lepton contract history --json` prints: the newest `LISTED_MAX` versions of `owner/name`, or one version.

    Raises `OperatorRefusal` if the contract does not exist.
    """
    entries = view(state, rules.NAME)
    if rules.schedule_of(entries, contract) is None:
        raise OperatorRefusal(
            Message.of("there is no contract {contract}; to list them: {lepton contract list}", contract=contract)
        )
    if version is None:
        versions = list(rules.history(entries, contract, LISTED_MAX))
    else:
        versions = [entry for entry in [rules.version_of(entries, contract, version)] if entry is not None]
    summary = _summary(state, contract, stopped)
    history = [{**_version(entry), "status": _version_status(summary, entry.number)} for entry in versions]
    return {"height": head(state).height, **summary, "history": history}


def only_refuses(state: StateReader, contract: str) -> bool:
    """Whether the version in force decides requests, but allows none."""
    schedule = rules.schedule_of(view(state, rules.NAME), contract)
    if schedule is None:
        return False
    rule_set = _shown_version(state, contract, schedule).rules
    return bool(rule_set.data) and rules.Outcome.ALLOW not in rule_set.outcomes


def is_open(state: StateReader, contract: str) -> bool:
    """Whether the newest version names any data set. One without any closes the contract."""
    return any(version.rules.data for version in rules.history(view(state, rules.NAME), contract, 1))


def _next_height(state: StateReader) -> Height:
    """A new request lands in the next block, which an idle network makes only when it has one."""
    return Height(head(state).height + 1)


def _shown_version(state: StateReader, contract: str, schedule: Schedule) -> Version:
    """The version in force, or else the newest."""
    current = schedule.at(_next_height(state))
    number = schedule.versions if current is None else current.number
    version = rules.version_of(view(state, rules.NAME), contract, number)
    assert version is not None, "a schedule names versions that are there"
    return version


def _summary(state: StateReader, contract: str, stopped: Container[str]) -> dict[str, Any]:
    schedule = rules.schedule_of(view(state, rules.NAME), contract)
    assert schedule is not None, "the caller has found the contract"
    height = _next_height(state)
    current = schedule.at(height)
    version = _shown_version(state, contract, schedule)
    status: VersionStatus
    if not version.rules.data:
        status = "closed"
    elif contract in stopped:
        status = _STOPPED_HERE
    elif current is None:
        status = "scheduled"
    else:
        status = "active"
    return {
        "contract": contract,
        "status": status,
        "stopped_here": contract in stopped,
        "versions": schedule.versions,
        "in_force": None if current is None else current.number,
        "to_come": [
            {"version": planned.number, "from_height": planned.from_height}
            for planned in schedule.planned
            if planned.from_height > height
        ],
        "data": _data(version),
        "lines": len(version.rules.lines),
    }


def _version_status(summary: Mapping[str, Any], number: int) -> VersionStatus:
    if number == summary["in_force"]:
        status: VersionStatus = summary["status"]
        return status
    if all(number != planned["version"] for planned in summary["to_come"]):
        return "superseded"
    return _STOPPED_HERE if summary["stopped_here"] else "scheduled"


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
