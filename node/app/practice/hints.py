"""Assigns the `--missing`, `--real` and `--read-as` options of `lepton spawn` to a scenario's files."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from node.app.practice.plan import Scenario
from node.app.practice.processes import ClusterError
from node.base.read_hints import code_hints, describe_inapplicable


@dataclass(frozen=True, slots=True)
class Hints:
    """The options' values. One that starts with `ORG:` applies to that organisation's file, any other to all files."""

    missing: Sequence[str] = ()
    real: Sequence[str] = ()
    read_as: Sequence[str] = ()


def with_hints(scenario: Scenario, hints: Hints) -> Scenario:
    """Return the scenario with each file's hints. Raises `ClusterError` if they cannot apply."""
    if (given := (*hints.read_as, *code_hints(hints.missing, hints.real))) and not scenario.spec.has_columns:
        raise ClusterError(describe_inapplicable(given))

    def applying_to(file: str, values: Sequence[str]) -> list[str]:
        own = []
        for value in values:
            org, colon, rest = value.partition(":")
            if not colon or org not in scenario.files:
                own.append(value)
            elif scenario.files[org] == file:
                own.append(rest)
        return own

    read_as = {
        file: (
            *applying_to(file, hints.read_as),
            *code_hints(applying_to(file, hints.missing), applying_to(file, hints.real)),
        )
        for file in scenario.files.values()
    }
    return replace(scenario, read_as=read_as)
