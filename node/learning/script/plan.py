"""What a script is told about its sums, and what it has asked so far. This module must not import torch.

The plan is a file, so that it reaches every rank of the script and the processes that it starts.
"""

import json
import os
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Final

from node.learning.script.environment import ScriptError
from node.learning.spec.sums import Sum, Values

PLAN_VARIABLE: Final = "LEPTON_SCRIPT_SUMS"
"""The plan's path. It is not set for the first run of a draft, which accepts any calls."""
SAME_CALLS: Final = "Every member must make the same calls in the same order, whatever its data."


@dataclass(frozen=True, slots=True)
class Plan:
    """How a script's calls of `lepton.sum` and `lepton.same` are answered."""

    sums: Sequence[Sum] = ()
    """The calls that it must make, in order."""
    totals: Mapping[str, Values] = field(default_factory=dict)
    """A sum without a total returns the local value, unless the plan `collects`."""
    collects: bool = False
    """Whether the script hands over the value of a sum without a total, and waits for that total."""
    same: Mapping[str, str] | None = None
    """The draft's values of `lepton.same`. None accepts any."""
    from_sums: Sequence[str] = ()
    """The buffers that depend on a sum."""
    folder: str | None = None
    """The script's working directory, if it is not the job's."""
    is_quiet: bool = False
    """Whether its output is discarded."""

    def write(self, path: Path) -> dict[str, str]:
        """Store the plan, and return the environment that names it."""
        path.write_text(json.dumps(asdict(self), default=Sum.model_dump))
        return {PLAN_VARIABLE: str(path)}

    @staticmethod
    def current() -> Plan | None:
        """The plan of this script, if it has one."""
        if PLAN_VARIABLE not in os.environ:
            return None
        fields = json.loads(Path(os.environ[PLAN_VARIABLE]).read_text())
        return Plan(**{**fields, "sums": sums_in(fields["sums"])})


@dataclass(slots=True)
class Calls:
    """The calls that this process has made."""

    sums: list[Sum] = field(default_factory=list)
    values: dict[str, Values] = field(default_factory=dict)
    """The local value of each sum."""
    same: dict[str, str] = field(default_factory=dict)
    is_closed: bool = False

    def close(self) -> None:
        """Accept no more calls, because the loop begins. Raises `ScriptError` if one of the draft's is missing."""
        self.is_closed = True
        if (plan := Plan.current()) is None:
            return
        missing = [f"lepton.sum({one.name!r})" for one in plan.sums[len(self.sums) :]]
        missing += [f"lepton.same({name!r})" for name in plan.same or () if name not in self.same]
        if missing:
            raise ScriptError(f"The script reached its loop without the draft's call of {missing[0]}. {SAME_CALLS}")


calls: Final = Calls()


def prepare_process() -> None:
    """Give this process the plan's working directory and output."""
    plan = Plan.current() or Plan()
    if plan.folder is not None:
        os.chdir(plan.folder)
    if plan.is_quiet:
        with open(os.devnull, "wb") as nothing:
            os.dup2(nothing.fileno(), 1)
            os.dup2(nothing.fileno(), 2)


def sums_in(entries: Sequence[Any]) -> tuple[Sum, ...]:
    """Parse sums from decoded JSON."""
    return tuple(Sum.model_validate_json(json.dumps(entry)) for entry in entries)
