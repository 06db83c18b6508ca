"""Answers the worker's requests, from inside the script's call of `lepton.rounds`."""

import json
import math
import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from blake3 import blake3

from node.base.messages import Message
from node.base.sandbox.serving import Answer, Request
from node.learning.program.seeding import seed_secretly
from node.learning.script import round_limit
from node.learning.script.batchnorm import measured_progress
from node.learning.script.carried_classes import carried_classes
from node.learning.script.environment import MODULES_OF_LAST_ROUND, ScriptError, log_finding, total_rounds
from node.learning.script.export.saving import describe_result, save_model, save_preprocessors
from node.learning.script.frozen import encode_sketches
from node.learning.script.kept import KeptState
from node.learning.script.local_tables import LocalTables
from node.learning.script.private_loop import PrivateLoop, never_failing
from node.learning.script.reseeding import watching_seeds
from node.learning.script.returns import ReturnWatcher, shift
from node.learning.script.shards import parameter_of
from node.learning.script.strays import StrayParameters
from node.learning.script.tensors import ModelTensors
from node.learning.script.torchrun import is_first_rank
from node.learning.script.unsaved import unsaved_state
from node.learning.script.validator import Measurement, Validator
from node.learning.spec.class_lists import encode_classes
from node.learning.training.scores import quotients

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
        validator: Validator,
        strays: StrayParameters,
        kept: KeptState,
        private: PrivateLoop | None = None,
    ) -> None:
        if not channels or channels[0].process_id != os.getpid():
            raise ScriptError("Call lepton.rounds in the script's own process, not in one that it starts.")
        if channels[0].is_used:
            raise ScriptError("The script calls lepton.rounds twice. A job has one loop, so make two jobs of it.")
        self._channel, channels[0].is_used = channels[0], True
        self._tensors, self._validator, self._strays = tensors, validator, strays
        self._kept, self._is_restored = kept, False
        self._private = private
        self._warnings: list[str] = []
        """They hold for the rest of the job."""
        self._is_trial = False
        """A dry run reports the warnings of its rounds with its result, so they are not also printed."""
        self._has_warned = False
        self._returns = ReturnWatcher(tensors.parameters, self._warn)
        self._loaded: list[bytes] | None = None
        """The digests of the state that the model holds. None after training."""
        self._arrived: dict[bytes, list[str]] = {}
        """The pieces in the shards that have arrived for the next request, by each shard's digest."""
        self._shards: list[list[str]] = []
        """The pieces in the shards of the last state. Training returns the same shards."""
        self._measurement: Measurement | None = None
        self._last_round: int | None = None
        self._own_result: bytes | None = None
        """The last round's trained tensors, if this member is the job's only participant."""
        self.loss: float | None = None
        """The training loss of the round that has just ended."""
        self.data_offset = 0
        """See `Start.data_offset`."""

    def rounds(self, facts: Mapping[str, Any]) -> Iterator[tuple[int, int]]:
        """Introduce the script, then serve requests. Yields a round's number and the total when it must train."""
        reply, ends_with_best = self._channel.reply, facts.get("end_with") == "best"
        reply({"kind": "done", **facts}, [self._tensors.describe().encode().encode()])
        for request, parts in self._channel.requests:
            self.data_offset = request.get("data_offset", self.data_offset)
            match request["do"]:
                case "initial":
                    modules = [
                        getattr(module, "__dict__", {}).get("__file__") for module in sys.modules.copy().values()
                    ]
                    files = "\n".join(file for file in modules if isinstance(file, str))
                    reply({"kind": "done"}, [self._tensors.averaged(), os.fsencode(files)])
                case "put-shard":
                    self._arrived[blake3(parts[0]).digest()] = self._tensors.load_shard(parts[0])
                    reply({"kind": "done"}, [])
                case "get-shard":
                    reply({"kind": "done"}, [self._tensors.shard(self._shards[request["index"]])])
                case "trace":
                    reply({"kind": "done"}, [self._tensors.trace()])
                case "adapter":
                    reply({"kind": "done"}, [self._tensors.adapter()])
                case "frozen":
                    reply({"kind": "done"}, [encode_sketches(self._tensors.frozen())])
                case "classes":
                    reply({"kind": "done"}, [encode_classes(carried_classes(self._tensors.model)).encode()])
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
                case "reshaped":
                    reply({"kind": "done", "names": self._tensors.reshaped(parts[0])}, [])
                case "restore":
                    afresh = self.local_tables().tensors(request["afresh"]) if request.get("afresh") else []
                    own_rounds = (request["first_round"], total_rounds(0))
                    self._kept.restore(parts[0], own_rounds, afresh, request.get("origin", ""))
                    self._is_restored = True
                    _log("restored the state of what `keep` lists")
                    reply({"kind": "done"}, [])
                case "evaluate":
                    title = LATEST_MODEL if ends_with_best and self._last_round is not None else ""
                    self._reply_with_scores(request, self._evaluate(request, parts, title))
                    if request.get("describes_state"):
                        # The check repeats the request to see whether the scores are random.
                        self._measurement = None
                case "train":
                    self._is_trial = bool(request.get("is_trial"))
                    self._evaluate(request, parts)
                    self._begin(request, parts[0])
                    # Training needs the memory.
                    parts.clear()
                    with self._watching(request) as progress:
                        round_limit.begin(request)
                        yield request["round"], total_rounds(request["round"])
                    if round_limit.end():
                        self._warn(round_limit.UNUSED)
                    self._end(request, progress)
                case "probe":
                    self._is_trial = True
                    yield from self._probe()
                    reply({"kind": "done", "warnings": self._warnings}, [])
                case "state-dict":
                    self._arrived.clear()
                    self._tensors.load(*parts)
                    reply({"kind": "done"}, [self._tensors.state_dict(with_excluded=bool(parts[1]))])
                case "export" | "save":
                    self._arrived.clear()
                    self._tensors.load(*parts)
                    parts.clear()
                    if request["do"] == "export":
                        save_preprocessors(Path(request["folder"]))
                        reply({"kind": "done"}, [describe_result(self._tensors)])
                        return
                    save_model(self._tensors.model, Path(request["folder"]))
                    reply({"kind": "done"}, [])
                case "finish":
                    self._is_trial = False
                    _log(_ending_note(facts.get("end_with", "last"), request.get("best_round")))
                    if ends_with_best and self._kept.modules:
                        self._warn(MODULES_OF_LAST_ROUND)
                    if self._last_round is None:
                        self._check_accountant()
                    measurement = self._evaluate(request, parts, "the best model" if ends_with_best else "")
                    if request.get("describes_state"):
                        self._reply_with_scores(request, measurement)
                    else:
                        reply({"kind": "done"}, [])
                    parts.clear()
                    return
            parts.clear()

    def local_tables(self) -> LocalTables:
        """The tensors that stay at this member, among which its tables are."""
        return LocalTables(self._tensors.model, self._tensors.excluded(), self._kept.modules)

    @contextmanager
    def _watching(self, request: Mapping[str, Any]) -> Iterator[Mapping[str, float]]:
        """Measure a round. On exit, the result has the progress of the BatchNorm layers."""
        with ExitStack() as stack:
            stack.enter_context(self._strays.watching())
            if request["secret_seeds"]:
                stack.enter_context(watching_seeds(self._warn))
            is_last = request["round"] == total_rounds(request["round"])
            stack.enter_context(self._returns.watching(is_shifted=not request["is_alone"], is_last=is_last))
            yield stack.enter_context(measured_progress(self._tensors.batch_norms()))

    def _probe(self) -> Iterator[tuple[int, int]]:
        """Train two rounds with a shift between them, which a job with one member lacks. This spoils the model."""
        with self._returns.watching(is_shifted=False):
            yield 1, total_rounds(2)
        shift(self._tensors.parameters())
        with self._returns.watching(is_shifted=True, is_last=total_rounds(2) == 2):
            yield 2, total_rounds(2)

    def _evaluate(self, request: Mapping[str, Any], state: list[bytes], title: str = "") -> Measurement:
        """Load and evaluate a state, unless the model already holds it."""
        digests = [*self._arrived, *(blake3(part).digest() for part in state)]
        self._shards = list(self._arrived.values())
        self._arrived.clear()
        if digests != self._loaded or self._measurement is None:
            is_continued = request.get("is_continued", False)
            self._tensors.load(*state, may_reshape=is_continued, afresh=request.get("afresh", ()))
            measure = never_failing(self._validator.measure) if request.get("is_private") else self._validator.measure
            self._measurement = measure(request["secret_seeds"], request.get("model_round"), title)
            self._loaded = digests
        return self._measurement

    def _reply_with_scores(self, request: Mapping[str, Any], measurement: Measurement) -> None:
        parts = []
        if request.get("describes_state"):
            parts.append(json.dumps(unsaved_state(self._tensors.model, self._validator.evaluate)).encode())
        self._channel.reply({"kind": "done", **_as_reply(measurement)}, parts)

    def _begin(self, request: Mapping[str, Any], base: bytes) -> None:
        number, first_round = request["round"], request["first_round"]
        if self._last_round is None and (number > 1 or request.get("is_continued")):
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
            self._tensors.undo_quantization(self._own_result, base)
            self._own_result = None
        if request["secret_seeds"]:
            seed_secretly()

    def _end(self, request: Mapping[str, Any], progress: Mapping[str, float]) -> None:
        if not self._has_warned and (problem := self._strays.problem()) is not None:
            if not request.get("allows_strays"):
                raise ScriptError(problem)
            self._has_warned = True
            self._warn(Message.finding("parameters-outside-model", "{problem}", problem=problem))
        trained = self._tensors.averaged(omitted={parameter_of(piece) for shard in self._shards for piece in shard})
        # A dry run doesn't round the update.
        self._own_result = bytes(trained) if request["is_alone"] and not request.get("is_trial") else None
        loss = self.loss if self.loss is not None and math.isfinite(self.loss) else None
        kept = self._kept.save((request["first_round"], total_rounds(0)), request.get("origin", ""), request["round"])
        fields: dict[str, Any] = {
            "kind": "done",
            "loss": loss,
            "warnings": self._warnings,
            "batchnorm_progress": progress,
        }
        if self._shards:
            fields["shards"] = len(self._shards)
        self._channel.reply(fields, [trained, self._tensors.local(request.get("data", "")), kept])

    def _check_accountant(self) -> None:
        if (finding := self._kept.accountant_finding()) is not None:
            self._warn(finding)

    def _warn(self, warning: str) -> None:
        if warning not in self._warnings:
            self._warnings.append(warning)
            if not self._is_trial and is_first_rank():
                log_finding(warning)


def _ending_note(end_with: str, best_round: int | None) -> str:
    """`best_round` is given if the job's result is not the model that the script continues with."""
    if best_round is None:
        return _ENDINGS[end_with]
    return Message.finding(
        "script-ends-with-last",
        "the job's result is round {best_round}'s model, but the script continues with the last round's, so what it "
        'now saves or tests is not the result. Pass end_with="best" to lepton.rounds or the callback, or run '
        "`{lepton model export}`.",
        best_round=best_round,
    )


def _as_reply(measurement: Measurement) -> dict[str, Any]:
    """The fields that `process.metrics_in` reads. JSON has no NaN."""
    scores = measurement.scores
    return {
        "metrics": [(name, value if math.isfinite(value) else None) for name, value in quotients(scores).items()],
        "ratios": [(name, score) for name, score in scores.items() if isinstance(score, tuple)],
        "has_finite_outputs": measurement.has_finite_outputs,
    }


def _log(line: str) -> None:
    if is_first_rank():
        print(f"lepton: {line}", file=sys.stderr, flush=True)
