"""Runs a script on several ranks, as `torchrun` would. This module must not import torch.

Every rank gets every request, so all of them load the global model and evaluate it. Only rank 0's replies count, so
the member counts once. The other ranks' replies show whether that loses anything.
"""

import math
import re
import tempfile
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import FIRST_EXCEPTION, Future, ThreadPoolExecutor, wait
from functools import partial
from pathlib import Path
from typing import Any, Final

from node.base.buffers.views import Gathered
from node.base.messages import Message
from node.learning.script.environment import ScriptError, log_finding
from node.learning.script.process import ScriptProcess, metrics_in
from node.learning.script.shards import parameter_of
from node.learning.script.torchrun import NO_GROUP, rank_variables
from node.learning.training.tensor_file import read_raw

GRACE_S: Final = 2.0
"""After one rank's error, the others have this long to report the cause. NCCL would let them wait for minutes."""
_LOST_PEER: Final = re.compile(r"gloo|NCCL|Connection (closed|reset) by peer")
_METRIC_TOLERANCE: Final = 1e-4


class NoProcessGroup(ScriptError):
    """The ranks have reached the loop without forming one group."""


class _Rank(ScriptProcess):
    """A script that another thread can kill before it has reached its loop."""

    def __init__(self) -> None:
        pass

    def start(self, *launch: Any) -> None:
        super().__init__(*launch)

    def kill(self) -> None:
        if hasattr(self, "_process"):
            self._process.kill()

    def stop(self) -> None:
        if hasattr(self, "_process"):
            super().stop()


class ScriptRanks:
    """Has the interface of `ScriptProcess`. If one rank fails, all are stopped."""

    def __init__(
        self, size: int, script: Path, arguments: Sequence[str], data: str, environment: Mapping[str, str]
    ) -> None:
        """Run all ranks up to the loop. They share the threads in `OMP_NUM_THREADS`. Also raises `NoProcessGroup`."""
        self._folder = tempfile.TemporaryDirectory(prefix="ranks-")
        self._threads = ThreadPoolExecutor(size)
        self._ranks = [_Rank() for _ in range(size)]
        self._has_compared_models = False
        self._has_warned_of_metrics = False
        self._warnings: list[str] = []
        threads = max(1, int(environment["OMP_NUM_THREADS"]) // size)
        starts = []
        for index, rank in enumerate(self._ranks):
            own = {**environment, **rank_variables(index, size, f"{self._folder.name}/store")}
            starts.append(partial(rank.start, script, arguments, data, own | {"OMP_NUM_THREADS": str(threads)}))
        self._together(starts)
        self.introduction = self._ranks[0].introduction
        try:
            self._require_same_introductions()
        except ScriptError:
            self.stop()
            raise

    @property
    def is_running(self) -> bool:
        """Whether all ranks can take another request."""
        return all(rank.is_running for rank in self._ranks)

    def call(
        self, request: Mapping[str, Any], parts: Sequence[bytes | Gathered] = ()
    ) -> tuple[dict[str, Any], list[bytes]]:
        """Send a request to all ranks, and return rank 0's reply with its parts."""
        first, *others = self._together([partial(rank.call, request, parts) for rank in self._ranks])
        if request["do"] == "train" and not self._has_compared_models:
            self._has_compared_models = True
            is_same = self._compare_models([first, *others])
            for index in range(first[0].get("shards", 0)):
                calls = [partial(rank.call, {"do": "get-shard", "index": index}) for rank in self._ranks]
                is_same = is_same and self._compare_models(self._together(calls))
        if request["do"] == "evaluate" and not self._has_warned_of_metrics:
            self._compare_metrics(metrics_in(first[0]), [metrics_in(reply) for reply, _ in others])
        if request["do"] == "train":
            warnings = [warning for reply, _ in (first, *others) for warning in reply["warnings"]]
            first[0]["warnings"] = list(dict.fromkeys([*warnings, *self._warnings]))
        return first

    def wait(self) -> None:
        """Let all ranks run to the script's end."""
        self._together([rank.wait for rank in self._ranks])
        self.stop()

    def stop(self) -> None:
        """Kill all ranks."""
        for rank in self._ranks:
            rank.stop()
        self._threads.shutdown()
        self._folder.cleanup()

    def _together[T](self, calls: Sequence[Callable[[], T]]) -> list[T]:
        """Make one call for each rank. They run concurrently, because ranks wait for each other."""
        futures = [self._threads.submit(call) for call in calls]
        done, _ = wait(futures, return_when=FIRST_EXCEPTION)
        if not any(future.exception() for future in done):
            return [future.result() for future in futures]
        wait(futures, GRACE_S)
        error = _cause(futures)
        while not all(future.done() for future in futures):
            for rank, future in zip(self._ranks, futures, strict=True):
                if not future.done():
                    rank.kill()
            wait(futures, GRACE_S)
        self.stop()
        raise error

    def _warn(self, line: str) -> None:
        self._warnings.append(line)
        log_finding(line)

    def _require_same_introductions(self) -> None:
        for index, rank in enumerate(self._ranks):
            if rank.introduction.examples != self.introduction.examples:
                raise ScriptError(
                    f"`examples` is {self.introduction.examples} on rank 0, but {rank.introduction.examples} on rank "
                    f"{index}. Give lepton.rounds the member's total on every rank, such as len(dataset)."
                )
            if rank.introduction.layout != self.introduction.layout:
                raise ScriptError(f"Ranks 0 and {index} gave lepton.rounds different models. Build the same on all.")

    def _compare_models(self, replies: Sequence[tuple[object, list[bytes]]]) -> bool:
        """Warn and return False if the ranks' parameters differ. DDP keeps them identical, but not buffers."""
        first, *others = (parts[0] for _, parts in replies)
        expected = read_raw(first)
        names = [name for name in sorted(expected) if parameter_of(name) in self.introduction.layout.parameters]
        for other in others:
            tensors = read_raw(other)
            if differing := [name for name in names if tensors[name] != expected[name]]:
                self._warn(
                    Message.finding(
                        "ranks-differ",
                        "the ranks ended the round with different values of `{name}`, and only rank 0's are sent. Wrap "
                        "every trained module in DistributedDataParallel, and call the wrapper in training.",
                        name=parameter_of(differing[0]),
                    )
                )
                return False
        return True

    def _compare_metrics(self, first: Mapping[str, float], others: Sequence[Mapping[str, float]]) -> None:
        for name, value in first.items():
            defined = [one for one in (value, *(other.get(name, value) for other in others)) if not math.isnan(one)]
            if not all(math.isclose(one, value, rel_tol=_METRIC_TOLERANCE) for one in defined):
                self._has_warned_of_metrics = True
                self._warn(
                    Message.finding(
                        "rank-scores-differ",
                        "the ranks report different values of `{metric}`, and only rank 0's counts. If each rank "
                        "validates a part of the data, combine the results in `evaluate` with all_reduce.",
                        metric=name,
                    )
                )
                return


def _cause(futures: Sequence[Future[Any]]) -> BaseException:
    """The error of the rank that failed first. The others only report that they have lost it."""
    errors = {index: error for index, future in enumerate(futures) if future.done() and (error := future.exception())}
    index = min(errors, key=lambda rank: _LOST_PEER.search(str(errors[rank])) is not None)
    error = errors[index]
    if NO_GROUP in str(error):
        return NoProcessGroup(NO_GROUP)
    if isinstance(error, ScriptError):
        error.args = (f"Rank {index} of {len(futures)}: {error}", *error.args[1:])
    return error
