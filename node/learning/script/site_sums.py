"""The worker's side of a script's sums: the totals that it runs with, and this member's values in round 0."""

import json
import math
import os
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

import numpy as np
import safetensors.numpy
from safetensors import safe_open

from node.base.messages import Message
from node.learning.script.collector import Collector
from node.learning.script.layout import Layout
from node.learning.script.plan import Plan
from node.learning.script.process import ScriptProcess, link_files
from node.learning.script.ranks import ScriptRanks
from node.learning.spec.families import INITIAL_ARRAYS
from node.learning.spec.modelfile import Floats32
from node.learning.spec.privacy import PRIVACY_SETTING
from node.learning.spec.sums import SUMS_SETTING, Sum, Values
from node.learning.spec.variables import EVALUATION_VARIABLE

PLAN_FILE: Final = ".sums.json"
LOCAL_FOLDER: Final = "before-sums"
"""The working directory of a script that gets local values. The job must not find what it has cached from them."""
BUFFERS_NAMED_MAX: Final = 40
_RUNNING_STATISTICS: Final = ("running_mean", "running_var")
_TOLERANCE: Final = 1e-5
"""Constants such as position encodings round differently from machine to machine."""


@dataclass(slots=True)
class SiteSums:
    """Methods block, and raise `ScriptError`."""

    totals: Mapping[str, Values] = field(default_factory=dict)
    """Those of the request's model. Without any, the script gets its local values."""
    notes: tuple[str, ...] = ()
    """Warnings about the buffers with which the script last reached its loop."""
    parameter_warning: str = ""
    """Set if the script builds other initial parameters from the totals than from its local values."""
    _local_parameters: Mapping[str, str] = field(default_factory=dict)
    """The digests of the latter."""
    _local_notes: tuple[str, ...] = ()
    """The `notes` that the approval has seen, with the local values."""
    _plan: Plan = field(default_factory=Plan)
    _collector: Collector | None = None

    @property
    def lacks_totals(self) -> bool:
        """Whether the planned script has sums, but no real totals."""
        return bool(self._plan.sums) and not self.totals

    def round_warnings(self, *, is_continued: bool) -> list[str]:
        """What only the totals can show, and the approval has therefore missed."""
        warnings = [note for note in self.notes if note not in self._local_notes]
        # A continued job starts from trained values.
        if self.parameter_warning and not is_continued:
            warnings.append(self.parameter_warning)
        return warnings

    def write_plan(
        self,
        folder: Path,
        layout: Layout,
        config: Mapping[str, Any],
        links: Mapping[str, str],
        *,
        made_up: bool = False,
    ) -> dict[str, str]:
        """Store the plan for the script's next start in this folder, and return the environment that names it.

        `links` are the files in the script's working directory. With `made_up`, placeholders replace local values.
        """
        self._plan = Plan(config.get(SUMS_SETTING, ()), self.totals, same=layout.same, from_sums=layout.from_sums)
        if self._plan.sums:
            shutil.rmtree(LOCAL_FOLDER, ignore_errors=True)
        if self._plan.sums and not self.totals:
            working = Path.cwd() / LOCAL_FOLDER
            working.mkdir(exist_ok=True)
            link_files(links, working)
            self._plan = replace(self._plan, folder=str(working))
            if made_up:
                self._plan = replace(self._plan, totals={one.name: _placeholder(one) for one in self._plan.sums})
        return self._plan.write(folder / PLAN_FILE)

    def write_quiet_plan(self, folder: Path, links: Mapping[str, str]) -> dict[str, str]:
        """Like `write_plan`, for a run that must leave no trace outside this folder."""
        link_files(links, folder)
        return replace(self._plan, folder=str(folder), is_quiet=True).write(folder / PLAN_FILE)

    def collect(self, launch: tuple[Path, Sequence[str], str, Mapping[str, str]], earlier: bytes) -> bytes:
        """This member's value of the next sum, given the `earlier` totals. Both are JSON."""
        totals = json.loads(earlier)
        if self._collector is not None and self._collector.can_reach(totals):
            self._collector.proceed(totals)
        else:
            self.stop()
            self._collector = Collector(*launch, replace(self._plan, totals=totals))
        values = self._collector.values
        if len(totals) + 1 == len(self._plan.sums):
            self.stop()
        return values

    def stop(self) -> None:
        """Kill the script that waits in a sum, if there is one."""
        if self._collector is not None:
            self._collector.stop()
            self._collector = None

    def check_buffers(self, process: ScriptProcess | ScriptRanks, layout: Layout, config: Mapping[str, Any]) -> None:
        """Name the buffers whose starting values the job will replace with different ones."""
        self.notes = ()
        # Training soon overwrites running statistics, which a trial pass through the model may have moved.
        compared = [name for name in layout.buffers if not name.endswith(_RUNNING_STATISTICS)]
        initial = config["files"].get(config[INITIAL_ARRAYS])
        # An evaluation is meant to score the model with its own buffers.
        if not compared or initial is None or not os.path.exists(initial) or EVALUATION_VARIABLE in os.environ:
            return
        own = safetensors.numpy.load(process.call({"do": "buffers"})[1][0])
        with safe_open(initial, "numpy") as drafted:
            names = [name for name in compared if _differs(own[name], drafted.get_tensor(name))]
        if names:
            self.notes = (_buffer_warning(names, is_private=config.get(PRIVACY_SETTING) is not None),)
        if not self.totals:
            self._local_notes = self.notes

    def check_parameters(self, process: ScriptProcess | ScriptRanks) -> None:
        """Notice a parameter that depends on a sum, which the draft's made-up totals can miss."""
        if not self._plan.sums:
            return
        digests = json.loads(process.call({"do": "trace"})[1][0])["parameters"]
        if not self.totals:
            self._local_parameters = digests
        elif names := [name for name, digest in self._local_parameters.items() if digests.get(name) != digest]:
            self.parameter_warning = Message.finding(
                "parameter-from-sum",
                "the script builds `{name}` differently with the totals of lepton.sum than with this member's own "
                "values, but the job starts from the drafter's value. If it depends on a sum, keep that value in a "
                "buffer with persistent=False, apply it in `forward`, and draft the job again. If it is only random, "
                "give its generator a seed.",
                name=names[0],
            )


def _placeholder(declared: Sum) -> Values:
    """A total with which a count less one, a mean and a variance are all positive."""
    return [2 if declared.type == "integer" else 1.0] * math.prod(declared.shape)


def _differs(own: Floats32, drafted: Floats32) -> bool:
    return bool(np.abs(own - drafted).max() > _TOLERANCE * np.abs(drafted).max())


def _buffer_warning(names: Sequence[str], *, is_private: bool) -> str:
    listed = ", ".join(f"`{name}`" for name in names[:BUFFERS_NAMED_MAX])
    if len(names) > BUFFERS_NAMED_MAX:
        listed += f" and {len(names) - BUFFERS_NAMED_MAX} more"
    if is_private:
        # One row can make a buffer differ, so this must not stop the approval.
        return Message.finding(
            "private-buffers-differ",
            "the job replaces this member's values of {buffers} with the proposer's, which differ. In a private "
            "script, no buffer may depend on the data",
            buffers=listed,
        )
    return Message.finding(
        "buffers-differ",
        "the job replaces this member's values of {buffers} with the proposer's, which differ. If a buffer is computed "
        "from the data, pool its statistics with lepton.sum, or keep it at each member with `exclude` in "
        "lepton.rounds. Then draft the job again",
        buffers=listed,
    )
