"""Rank 0's side of `[learning] workers`: it starts the other ranks, and repeats its requests to them.

They are children of the worker, so they share its sandbox, priority and memory limit, and exit when it does. Only rank
0 talks to the daemon. If the ranks fail, it trains the round alone, which also gives a faulty program its usual error.

Only gloo raises an error when a rank is lost. NCCL, and the rendezvous of either, keep waiting and cannot be
interrupted safely. Rank 0 then exits, and the daemon's learner repeats the round in a new worker without ranks.
"""

import os
import secrets
import select
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import BinaryIO, Final, cast

import psutil
import torch

from node.base.ml.ports import LearnerError
from node.base.sandbox.framing import FrameError, read_request, write_frame
from node.learning.backends.interface import one_process_note
from node.learning.program.devices import uses_cuda, why_no_ranks
from node.learning.spec.models import Program
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.training.parallel import TIMEOUT_S, Rank, abandon, deadline, leave, why_one_process
from node.learning.worker.messages import LoadRequest, Request, ranks_failure

FAILURES_MAX: Final = 2
"""After this many failures in a row, the worker stops starting ranks."""
REASON_CHARACTERS_MAX: Final = 500
WATCH_S: Final = 0.2
GRACE_S: Final = 10.0
"""How long rank 0 has to notice that another rank is lost."""
_COMMAND: Final = (sys.executable, "-P", "-c", "from node.learning.worker.process import assist; assist()")
_LOOPBACK: Final = "lo0" if sys.platform == "darwin" else "lo"


class Ranks:
    """The other ranks of a job's worker. With `size` 1, there are none."""

    def __init__(self, size: int) -> None:
        self._size = size
        self._processes: list[subprocess.Popen[bytes]] = []
        self._store = ""
        self._failures = 0
        self._notes: list[str] = []
        self._streaming: Recipe | None = None

    def describe(self, recipe: Recipe) -> list[str]:
        """Notes for the operator who approves this job. Raises `ProgramError`."""
        if self._size == 1:
            return []
        if (reason := self._why_alone(recipe)) is not None:
            return [one_process_note(self._size, reason)]
        if not isinstance(recipe.model, Program):
            return [f"each batch is split across {self._size} workers"]
        return [
            f"each batch is split across {self._size} workers: BatchNorm, and a loss that is not a mean over examples, "
            "see only one slice, so their results differ from those of one process"
        ]

    def train_alone(self, streaming: Recipe) -> None:
        """Use one process for a job whose `load_data` has turned out to return a stream."""
        self._streaming = streaming
        if self._processes:
            self._stop()

    def take_notes(self) -> list[str]:
        """The failures since the last call."""
        notes, self._notes = self._notes, []
        return notes

    @contextmanager
    def loading(self, request: Request, preprocessing: bytes) -> Iterator[None]:
        """Have the other ranks load the data while this one does, starting them if they are needed."""
        is_wanted = self._size > 1 and self._failures < FAILURES_MAX
        if is_wanted and not self._processes and self._why_alone(read_preprocessing(preprocessing).recipe) is None:
            self._start()
        self._send(LoadRequest(**request.model_dump(exclude={"do"})), [preprocessing])
        try:
            yield
        except LearnerError:
            self._stop()
            raise
        if reason := next(filter(None, map(_wait_until_loaded, self._processes)), None):
            self._stop()
            self._record_failure(reason)

    def train[T](self, request: Request, parts: Sequence[bytes], train: Callable[[Rank | None], T]) -> T:
        """Call `train` as rank 0 while the others serve the same request, or with None to train alone."""
        if not self._processes:
            return train(None)
        self._send(request, parts)
        with _watching(self._processes):
            try:
                result = train(Rank(0, self._size, self._store))
            except Exception as error:
                # torch and the program may raise anything. If the ranks were not the cause, it happens again below.
                reason = str(error)
            else:
                self._failures = 0
                return result
            reason = self._stop() or reason
        result = train(None)
        self._record_failure(reason)
        return result

    def _why_alone(self, recipe: Recipe) -> str | None:
        if recipe == self._streaming:
            return "the batches of an IterableDataset cannot be split"
        return why_no_ranks(self._size) or why_one_process(recipe)

    def _start(self) -> None:
        # Gradients travel unencrypted, so they must stay on this machine.
        os.environ.update(GLOO_SOCKET_IFNAME=_LOOPBACK, NCCL_SOCKET_IFNAME=_LOOPBACK)
        # The temporary folder is private to this worker, and is deleted with it.
        self._store = os.path.join(tempfile.gettempdir(), f"ranks-{secrets.token_hex(8)}")
        for index in range(1, self._size):
            command = [*_COMMAND, str(index), str(self._size), self._store]
            # In the sandbox, vault data is an inherited descriptor. The daemon's pipes are not inheritable.
            self._processes.append(
                subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, close_fds=False)
            )

    def _send(self, request: Request, parts: Sequence[bytes]) -> None:
        for process in self._processes:
            # If the rank has exited, the next read or all-reduce fails and reports it.
            with suppress(OSError), deadline(process.kill):
                write_frame(cast("BinaryIO", process.stdin), request.model_dump(), parts)

    def _stop(self) -> str | None:
        """Kill the other ranks, and return an error that one of them reported."""
        processes, self._processes, reasons = self._processes, [], []
        for process in processes:
            process.kill()
            with suppress(OSError), process:
                reasons.append(_reported_error(process))
        leave()
        return next(filter(None, reasons), None)

    def _record_failure(self, reason: str) -> None:
        self._failures += 1
        rest = "the rest of the job" if self._failures >= FAILURES_MAX else "this round"
        self._notes.append(ranks_failure(self._size, rest, reason[:REASON_CHARACTERS_MAX]))


def use_own_gpu(rank: Rank) -> None:
    """Make `cuda` mean this rank's GPU."""
    if uses_cuda():
        torch.cuda.set_device(rank.index)


@contextmanager
def _watching(processes: Sequence[subprocess.Popen[bytes]]) -> Iterator[None]:
    """End this process if a rank exits and the block does not finish soon afterwards."""
    finished = threading.Event()

    def watch() -> None:
        while not finished.wait(WATCH_S):
            lost = next((process for process in processes if process.poll() is not None), None)
            if lost is not None and not finished.wait(GRACE_S):
                abandon(_reported_error(lost) or f"a rank exited with status {lost.returncode}")

    threading.Thread(target=watch, daemon=True).start()
    try:
        yield
    finally:
        finished.set()


def _wait_until_loaded(process: subprocess.Popen[bytes]) -> str | None:
    """Return a rank's error, or None. Loading may take any time, as long as the rank computes."""
    worked_s = None
    while not select.select([cast("BinaryIO", process.stdout)], [], [], TIMEOUT_S)[0]:
        before_s, worked_s = worked_s, _worked_s(process)
        if worked_s == before_s:
            return "a rank hung while it loaded the data"
    return _read_failure(process)


def _worked_s(process: subprocess.Popen[bytes]) -> float:
    worked_s = 0.0
    with suppress(psutil.Error):
        rank = psutil.Process(process.pid)
        for member in (rank, *rank.children(recursive=True)):
            worked_s += sum(member.cpu_times()[:2])
    return worked_s


def _reported_error(process: subprocess.Popen[bytes]) -> str | None:
    """The error that a rank reported before it exited, unless its pipe is closed already."""
    with suppress(OSError, ValueError):
        # Its data loader's workers may hold the pipe open.
        os.set_blocking(cast("BinaryIO", process.stdout).fileno(), False)
        return _read_failure(process, if_silent=None)
    return None


def _read_failure(process: subprocess.Popen[bytes], if_silent: str | None = "a rank exited") -> str | None:
    """Read a rank's next reply, and return its error, or None if it succeeded."""
    with suppress(FrameError):
        if (reply := read_request(cast("BinaryIO", process.stdout))) is not None:
            return cast("str | None", reply[0].get("reason"))
    return if_silent
