"""Reads the rules contract's entries in the state."""

from collections.abc import Iterator

from node.base.codec import decode
from node.base.types import Height, OrgId
from node.ledger.contracts.contract import View
from node.ledger.contracts.rules.types import Planned, Schedule, Version

NAME = "rules"


def schedule_key(contract: str) -> str:
    """The key of the schedule of a contract, `owner/name`."""
    return f"schedule/{contract}"


def version_key(contract: str, number: int) -> str:
    """The key of a version of a contract, `owner/name`."""
    return f"version/{contract}/{number:08}"


def bound_key(data: str) -> str:
    """The key that says which contract decides on a data set, `owner/name`."""
    return f"bound/{data}"


def schedule_of(rules: View, contract: str) -> Schedule | None:
    """The schedule of the contract `owner/name`; None if there is no such contract."""
    return rules.load(Schedule, schedule_key(contract))


def version_of(rules: View, contract: str, number: int) -> Version | None:
    """A version of the contract `owner/name`."""
    return rules.load(Version, version_key(contract, number))


def contracts(rules: View, owner: OrgId | None = None) -> Iterator[tuple[str, Schedule]]:
    """All contracts, or one owner's, by `owner/name`."""
    prefix = schedule_key("" if owner is None else f"{owner}/")
    for key, value in rules.scan(prefix):
        yield key.removeprefix("schedule/"), decode(Schedule, value)


def current_versions(rules: View, owner: OrgId, height: Height) -> Iterator[Version]:
    """The versions of an owner's contracts that are in force at this height, or scheduled for a later one."""
    for contract, schedule in contracts(rules, owner):
        for planned in schedule.since(height):
            if (version := version_of(rules, contract, planned.number)) is not None:
                yield version


def history(rules: View, contract: str, count: int) -> Iterator[Version]:
    """The newest `count` versions of the contract `owner/name`, oldest first."""
    schedule = schedule_of(rules, contract)
    newest = 0 if schedule is None else schedule.versions
    for number in range(max(1, newest - count + 1), newest + 1):
        version = version_of(rules, contract, number)
        assert version is not None, "versions are numbered without a gap"
        yield version


def binding(rules: View, data: str, height: Height) -> tuple[str, Planned] | None:
    """The contract and version that decide on the data set `owner/name` at this height; None if there is none.

    The caller must check that this version still names the data set.
    """
    owner, _, _ = data.partition("/")
    name = rules.get(bound_key(data))
    if name is None:
        return None
    contract = f"{owner}/{name.decode()}"
    schedule = schedule_of(rules, contract)
    assert schedule is not None, "a data set is bound to a contract that exists"
    planned = schedule.at(height)
    return None if planned is None else (contract, planned)
