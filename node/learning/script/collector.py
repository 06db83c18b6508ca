"""Runs a script from sum to sum in round 0, for this member's values. This module must not import torch."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from node.learning.script.plan import PLAN_VARIABLE, SAME_CALLS, Plan
from node.learning.script.process import ScriptProcess
from node.learning.spec.sums import Values


class Collector(ScriptProcess):
    """A script that waits in `lepton.sum`. It has one rank, so that the member's value counts once."""

    def __init__(
        self, script: Path, arguments: Sequence[str], data: str, environment: Mapping[str, str], plan: Plan
    ) -> None:
        """Run the script up to the first sum that has no total in `plan`."""
        self._file = Path(environment[PLAN_VARIABLE]).with_suffix(".collecting")
        self._plan = replace(plan, collects=True)
        self.values = b""
        """The value of the sum that it waits in, as a JSON list."""
        super().__init__(script, arguments, data, {**environment, **self._plan.write(self._file)})

    def can_reach(self, totals: Mapping[str, Values]) -> bool:
        """Whether these totals answer the sum that it waits in, and are otherwise those that it has used."""
        return self.is_running and list(totals.items())[:-1] == list(self._plan.totals.items()) and bool(totals)

    def proceed(self, totals: Mapping[str, Values]) -> None:
        """Run the script up to its next sum."""
        self._plan = replace(self._plan, totals=totals)
        self._plan.write(self._file)
        self._send({"do": "proceed"})
        self._wait_until_ready()

    def _wait_until_ready(self) -> None:
        _, (self.values,) = self._receive("before its last sum", SAME_CALLS)
