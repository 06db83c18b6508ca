"""Answers the worker's requests, from inside the script's call of `lepton.rounds`."""

import math
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Any, Final

from node.learning.program.seeding import seed_secretly
from node.learning.script.environment import ScriptError, total_rounds
from node.learning.script.kept import MODULES_OF_LAST_ROUND, KeptState
from node.learning.script.private_loop import PrivateLoop, never_failing
from node.learning.script.reseeding import watching_seeds
from node.learning.script.strays import StrayParameters
from node.learning.script.tensors import ModelTensors
from node.learning.script.torchrun import is_first_rank
from node.programs.serving import Answer, Request

LATEST_MODEL: Final = "the latest model"
_ENDINGS: Final = {
    "last": "the script continues with the last round's model; `lepton model export` gives the job's result",
    "best": "the script continues with the job's result",
}


@dataclass(slots=True)
class Channel:
    """The script's connection to the process that started it."""

    requests: Iterator[Request]
    reply: Answer
    process_id: int
    is_used: bool = False


channels: list[Channel] = []
"""`runner` adds the only one."""
read_files: set[str] = set()
"""The files that the script has opened for reading, for its draft. `runner` adds them."""


class Session:
    """The script's only loop over rounds."""

    def __init__(
        self,
        tensors: ModelTensors,
        measure: Callable[[bool, int | None, str], dict[str, float]],
        strays: StrayParameters,
        kept: KeptState,
        private: PrivateLoop | None = None,
    ) -> None:
        """`measure` evaluates the model, given whether to use secret seeds, its round if known, and its title."""
        if not channels or channels[0].process_id != os.getpid():
            raise ScriptError("Call lepton.rounds in the script's own process, not in one that it starts.")
        if channels[0].is_used:
            raise ScriptError("The script calls lepton.rounds twice. A job has one loop, so make two jobs of it.")
        self._channel, channels[0].is_used = channels[0], True
        self._tensors, self._measure, self._strays = tensors, measure, strays
        self._kept, self._is_restored = kept, False
        self._private = private
        self._warnings: list[str] = []
        """They hold for the rest of the job."""
        self._has_warned = False
        self._loaded: list[bytes] | None = None
        """The state that the model holds. None after training."""
        self._metrics: dict[str, float] | None = None
        self._last_round: int | None = None
        self._own_result: bytes | None = None
        """The last round's trained tensors, if this member is the job's only participant."""
        self.loss: float | None = None
        """The training loss of the round that has just ended."""

    def rounds(self, facts: Mapping[str, Any]) -> Iterator[tuple[int, int]]:
        """Introduce the script, then serve requests. Yields a round's number and the total when it must train."""
        reply, ends_with_best = self._channel.reply, facts.get("end_with") == "best"
        reply({"kind": "done", **facts}, [self._tensors.describe().encode().encode()])
        for request, parts in self._channel.requests:
            match request["do"]:
                case "initial":
                    modules = [
                        getattr(module, "__dict__", {}).get("__file__") for module in sys.modules.copy().values()
                    ]
                    files = "\n".join(file for file in modules if isinstance(file, str))
                    reply({"kind": "done"}, [self._tensors.averaged(), os.fsencode(files)])
                case "trace":
                    reply({"kind": "done"}, [self._tensors.trace()])
                case "buffers":
                    reply({"kind": "done"}, [self._tensors.buffers()])
                case "read-files":
                    reply({"kind": "done"}, [os.fsencode("\0".join(read_files.copy()))])
                case "check-private":
                    assert self._private is not None, "the introduction said so"
                    self._private.check()
                    reply({"kind": "done"}, [])
                case "train" if self._private is not None:
                    self._evaluate(request, parts)
                    self._loaded, self._last_round = None, request["round"]
                    self._private.begin(request["private"], parts[0])
                    yield request["round"], total_rounds(request["round"])
                    reply(*self._private.end())
                case "restore":
                    self._kept.restore(parts[0], (request["first_round"], total_rounds(0)))
                    self._is_restored = True
                    _log("restored the state of what `keep` lists")
                    reply({"kind": "done"}, [])
                case "evaluate":
                    title = LATEST_MODEL if ends_with_best and self._last_round is not None else ""
                    reply({"kind": "done", "metrics": list(self._evaluate(request, parts, title).items())}, [])
                case "train":
                    self._evaluate(request, parts)
                    self._begin(request["round"], request["secret_seeds"], request["first_round"])
                    seeds = watching_seeds(self._warn) if request["secret_seeds"] else nullcontext()
                    with self._strays.watching(), seeds:
                        yield request["round"], total_rounds(request["round"])
                    self._end(request)
                case "state-dict":
                    self._tensors.load(*parts)
                    reply({"kind": "done"}, [self._tensors.state_dict(with_excluded=bool(parts[1]))])
                case "finish":
                    _log(_ENDINGS[facts.get("end_with", "last")])
                    if ends_with_best and self._kept.modules:
                        self._warn(MODULES_OF_LAST_ROUND)
                    if self._last_round is None:
                        self._check_accountant()
                    self._evaluate(request, parts, "the best model" if ends_with_best else "")
                    reply({"kind": "done"}, [])
                    return

    def _evaluate(self, request: Mapping[str, Any], state: list[bytes], title: str = "") -> dict[str, float]:
        """Load and evaluate a state, unless the model already holds it."""
        if state != self._loaded or self._metrics is None:
            self._tensors.load(*state)
            measure = never_failing(self._measure) if request.get("is_private") else self._measure
            metrics = measure(request["secret_seeds"], request.get("model_round"), title)
            self._loaded, self._metrics = state, metrics
        return {name: value for name, value in self._metrics.items() if math.isfinite(value)}

    def _begin(self, number: int, secret_seeds: bool, first_round: int) -> None:
        if self._last_round is None and number > 1:
            cause = "the job continues an earlier one" if number == first_round else "the script was (re)started"
            own = f" (round {number - first_round + 1} of this job)" if first_round > 1 else ""
            fresh = ": its optimizer begins with a fresh state, and so does a scheduler that does not follow the round"
            is_kept = self._is_restored and self._kept.has_optimizer
            _log(f"starting at round {number}{own}, because {cause}{'' if is_kept else fresh}")
            self._check_accountant()
        elif self._last_round is not None and number != self._last_round + 1:
            _log(f"round {number} follows round {self._last_round}, because this member missed or must repeat a round")
        self._loaded, self._last_round = None, number
        if self._own_result is not None:
            self._tensors.undo_quantization(self._own_result)
        if secret_seeds:
            seed_secretly()

    def _end(self, request: Mapping[str, Any]) -> None:
        if not self._has_warned and (problem := self._strays.problem()) is not None:
            if not request.get("allows_strays"):
                raise ScriptError(problem)
            self._has_warned = True
            _log(f"warning: {problem}")
        trained, progress = self._tensors.averaged(), self._tensors.batchnorm_progress()
        self._own_result = trained if request["is_alone"] else None
        loss = self.loss if self.loss is not None and math.isfinite(self.loss) else None
        kept = self._kept.save((request["first_round"], total_rounds(0)))
        self._channel.reply(
            {"kind": "done", "loss": loss, "warnings": self._warnings, "batchnorm_progress": progress},
            [trained, self._tensors.local(), kept],
        )

    def _check_accountant(self) -> None:
        if (warning := self._kept.accountant_warning(is_restored=self._is_restored)) is not None:
            self._warn(warning)

    def _warn(self, warning: str) -> None:
        if warning not in self._warnings:
            self._warnings.append(warning)
            _log(warning)


def _log(line: str) -> None:
    if is_first_rank():
        print(f"lepton: {line}", file=sys.stderr, flush=True)
