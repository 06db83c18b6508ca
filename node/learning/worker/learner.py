"""Implements the `Learner` interface with one long-lived worker process per job.

Workers start on demand, exchange frames with the daemon over pipes, and are replaced if they die. They run at low
priority, so training never delays consensus. This module must not import torch or pyarrow.
"""

import asyncio
import hashlib
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import psutil

from node.base.environment import child_environment
from node.base.machine import gpu_devices
from node.base.metrics import Evaluation
from node.base.normalization import NormLayer
from node.base.ports import LearnerError, PreparedModel, Statistics, Trained
from node.base.types import Digest, OrgId
from node.learning.program.catalog import is_builtin
from node.learning.spec import modelfile
from node.learning.spec.preprocessing import pooled_layers
from node.learning.spec.recipe import (
    DEVICE_VARIABLE,
    FILES_VARIABLE,
    THREADS_VARIABLE,
    Program,
    custom_program_in,
    start_in,
)
from node.learning.worker import messages
from node.learning.worker.messages import FinalReply
from node.programs.background import command as in_background
from node.programs.framing import FrameError, cut_body
from node.programs.process import GONE, ChildProcess
from node.programs.sandbox import FILES, SandboxCommand, SandboxError, confine, uses_sandbox

PROCESSES_MAX: Final = 4
"""Limit on concurrent workers. At the limit, the least recently used idle worker is stopped."""
_EPOCH: Final = re.compile("epoch [0-9]{1,4} of [0-9]{1,4}")
_ENVIRONMENT: Final = {
    "OMP_NUM_THREADS": "1",
    # Arrow's default pool reserves a gigabyte up front, which would count against the memory limit.
    "ARROW_DEFAULT_MEMORY_POOL": "system",
}


class ProcessLearner:
    """Runs each of a member's jobs in a worker process. Methods raise `LearnerError` on failure."""

    def __init__(
        self,
        org: OrgId,
        *,
        split_key: bytes = b"",
        memory_mb: int | None = None,
        files: Path | None = None,
        unconfined: bool = False,
        allows: Callable[[Program], bool] = lambda _program: True,
        device: str = "auto",
        threads: int = 1,
        command: Sequence[str] | None = None,
    ) -> None:
        """Create a learner. No process starts until the first request.

        Args:
            org: This member.
            split_key: The secret that determines which rows are held out.
            memory_mb: Memory limit for all of one job's processes. The libraries alone need about 300 MiB.
            files: The folder with the extra files that programs need.
            unconfined: Whether programs may run without a sandbox if none is available.
            allows: Returns whether the operator has allowed a program.
            device: The device for large models.
            threads: The number of CPU threads for large models.
            command: Replaces the worker command in tests.
        """
        self._org = org
        self._split_key = split_key.hex()
        self._files = files
        self._unconfined = unconfined
        self._allows = allows
        self._memory_mb = memory_mb
        self._hardware = {DEVICE_VARIABLE: device, THREADS_VARIABLE: str(threads)}
        limit = () if memory_mb is None else (str(memory_mb),)
        self._command = tuple(command or in_background("node.learning.worker.process", *limit))
        self._processes: dict[Digest, _Process] = {}

    async def statistics(self, job: Digest, recipe: bytes, data: Path) -> Statistics:
        request = {"do": "statistics", "split_key": self._split_key}
        reply, parts = await self.call(job, request, [recipe], messages.StatisticsReply, data=data)
        return Statistics(parts[0], reply.rows, reply.notes, reply.reading, reply.outside)

    async def start(self, job: Digest, recipe: bytes) -> bytes:
        """Build the recipe's program and return its start file."""
        _, (file,) = await self.call(job, {"do": "start"}, [recipe], messages.StartReply)
        return file

    def start_of(self, recipe: bytes) -> tuple[Digest, int] | None:
        start = start_in(recipe)
        return None if start is None else (Digest(bytes.fromhex(start.sha256)), start.values)

    async def prepare(
        self, job: Digest, recipe: bytes, blobs: Mapping[OrgId, bytes], start: bytes | None = None
    ) -> PreparedModel:
        orgs = sorted(blobs)
        parts = [recipe, start or b"", *(blobs[org] for org in orgs)]
        reply, body = await self.call(job, {"do": "prepare", "orgs": orgs}, parts, messages.PrepareReply)
        return PreparedModel(body[0], reply.length, body[1], reply.notes)

    async def load(self, job: Digest, preprocessing: bytes, data: Path) -> None:
        process = self._processes.get(job)
        if process is not None and process.has_loaded(preprocessing, data):
            return
        await self.call(
            job, {"do": "load", "split_key": self._split_key}, [preprocessing], messages.LoadReply, data=data
        )

    async def train(
        self,
        job: Digest,
        preprocessing: bytes,
        data: Path,
        training_round: int,
        base: bytes,
        progress: Callable[[str], None],
    ) -> Trained:
        request = {"do": "train", "split_key": self._split_key, "training_round": training_round, "org": self._org}

        def report(line: str) -> None:
            # Other participants see this line, so don't forward arbitrary text from a program.
            progress(line if _EPOCH.fullmatch(line) else "training")

        reply, parts = await self.call(job, request, [preprocessing, base], messages.TrainReply, report, data)
        return Trained(parts[0], reply.loss, None if reply.metrics is None else reply.metrics.evaluation)

    async def judge(self, job: Digest, preprocessing: bytes, data: Path, parameters: bytes) -> Evaluation | None:
        request = {"do": "evaluate", "split_key": self._split_key}
        reply, _ = await self.call(job, request, [preprocessing, parameters], messages.EvaluateReply, data=data)
        return None if reply.metrics is None else reply.metrics.evaluation

    def model_file(self, preprocessing: bytes, parameters: bytes) -> bytes:
        return modelfile.write_model(preprocessing, parameters)

    def open_model(self, file: bytes) -> tuple[bytes, bytes]:
        return modelfile.open_model(file)

    def pooled_layers(self, preprocessing: bytes) -> tuple[NormLayer, ...]:
        return pooled_layers(preprocessing)

    async def close(self, job: Digest) -> None:
        process = self._processes.pop(job, None)
        if process is not None:
            await process.close()

    async def close_all(self) -> None:
        """Stop all workers."""
        for job in tuple(self._processes):
            await self.close(job)

    def worked_s(self, job: Digest) -> float | None:
        """Return the CPU time of the job's process tree, including the sandbox, or None if it is not running."""
        pid = self.process_id(job)
        if pid is None:
            return None
        try:
            process = psutil.Process(pid)
            times = [entry.cpu_times() for entry in (process, *process.children(recursive=True))]
        except psutil.Error:
            return None
        return sum(entry.user + entry.system for entry in times)

    def process_id(self, job: Digest) -> int | None:
        """Return the PID of the job's worker, for measurements and tests."""
        process = self._processes.get(job)
        return None if process is None else process.process_id

    async def call(
        self,
        job: Digest,
        request: Mapping[str, Any],
        parts: Sequence[bytes],
        reply_type: type[FinalReply],
        progress: Callable[[str], None] = lambda _line: None,
        data: Path | None = None,
    ) -> tuple[FinalReply, list[bytes]]:
        """Send a request to the job's worker, starting it if needed. `parts[0]` must be a recipe or preprocessing."""
        if job not in self._processes:
            await self._make_room()
        if job not in self._processes:
            launch = await self._launch_for(parts[0])
            # A concurrent request may have added the worker during the await.
            self._processes.setdefault(job, _Process(launch, self._memory_mb))
        # Reinsert to keep the dict in LRU order.
        process = self._processes.pop(job)
        self._processes[job] = process
        return await process.call(request, parts, reply_type, progress, data)

    async def _launch_for(self, document: bytes) -> "_Launch":
        """Determine how to launch the worker for an encoded recipe or preprocessing. Raises `LearnerError`."""
        program = custom_program_in(document)
        if program is None:
            return _Launch(self._command, self._hardware)
        if not self._allows(program):
            raise LearnerError(
                f"Program {program.digest} is not allowed on this member. "
                "Review it with lepton program show, then run lepton program allow."
            )
        files = await asyncio.to_thread(self._files_of, program)
        is_sandboxed = not is_builtin(program) and await asyncio.to_thread(uses_sandbox, unconfined=self._unconfined)
        return _Launch(self._command, self._hardware, files, self._files or Path("/"), is_sandboxed)

    def _files_of(self, program: Program) -> Mapping[str, Path]:
        """Locate the program's extra files and verify their digests. Blocks, and raises `LearnerError`."""
        paths = {}
        for name, digest in program.files.items():
            if self._files is None:
                raise LearnerError(
                    f"The program needs the file {name}. Set `files` in [learning] of node.toml to the folder with it."
                )
            path = paths[name] = self._files / name
            try:
                with path.open("rb") as file:
                    matches = hashlib.file_digest(file, "sha256").hexdigest() == digest
            except OSError as error:
                raise LearnerError(f"Cannot read {path}, which the program needs: {error.strerror}.") from error
            if not matches:
                raise LearnerError(f"{path} does not match the job's file: expected SHA-256 {digest}.")
        return paths

    async def _make_room(self) -> None:
        while len(self._processes) >= PROCESSES_MAX:
            idle = next((job for job, process in self._processes.items() if not process.busy), None)
            if idle is None:
                raise LearnerError(
                    f"{PROCESSES_MAX} jobs are already training, which is the limit. Wait for one to finish."
                )
            await self.close(idle)


@dataclass(frozen=True, slots=True)
class _Launch:
    """Launch settings for a job's worker."""

    command: Sequence[str]
    hardware: Mapping[str, str]
    """Environment variables that select the device and thread count."""
    files: Mapping[str, Path] = field(default_factory=dict)
    """The program's extra files, by name."""
    folder: Path | None = None
    """The folder with those files. None disables programs in the worker."""
    is_sandboxed: bool = False


class _Process:
    """One job's worker. It starts on the first request, and restarts on the next request if it dies."""

    def __init__(self, launch: _Launch, memory_mb: int | None) -> None:
        self._launch = launch
        self._memory_mb = memory_mb
        self._data: Path | None = None
        """The data file that is mounted in the sandbox."""
        self._data_inside = ""
        self._lock = asyncio.Lock()
        self._closed = False
        self._running: ChildProcess | None = None
        self._loaded: tuple[bytes, Path | None] | None = None
        """The preprocessing and data file of the running worker's last successful `load`."""

    @property
    def busy(self) -> bool:
        return self._lock.locked()

    @property
    def process_id(self) -> int | None:
        return None if self._running is None else self._running.pid

    def has_loaded(self, preprocessing: bytes, data: Path) -> bool:
        return self._running is not None and self._running.lives and self._loaded == (preprocessing, data)

    async def call(
        self,
        request: Mapping[str, Any],
        parts: Sequence[bytes],
        reply_type: type[FinalReply],
        progress: Callable[[str], None],
        data: Path | None = None,
    ) -> tuple[FinalReply, list[bytes]]:
        """Send a request and return the reply with its parts. A job's requests run one at a time.

        `data` is the data file that the request needs.
        """
        async with self._lock:
            if self._closed:
                raise LearnerError("Cannot run the request: the job's training process was already shut down.")
            running = await self._start(data)
            if data is not None:
                request = {**request, "data": self._data_inside}
            has_replied = False
            try:
                reply, body = await _exchange(running, request, parts, reply_type, progress)
                has_replied = True
                if isinstance(reply, messages.LoadReply):
                    self._loaded = (parts[0], data)
            except FrameError as error:
                raise LearnerError(
                    f"The training process sent an invalid reply ({error}). It will restart on the next request."
                ) from error
            except GONE as error:
                raise LearnerError(await running.why_it_ended()) from error
            finally:
                # After a cancellation or error, a late reply would be mistaken for the next request's.
                if not has_replied:
                    await self._kill()
        if isinstance(reply, messages.ErrorReply):
            raise LearnerError(reply.reason)
        return reply, body

    async def close(self) -> None:
        """Close the worker's stdin so that it exits, and kill it if it doesn't."""
        self._closed = True
        if self._running is not None:
            await self._running.close()
            self._running = None

    async def _start(self, data: Path | None) -> ChildProcess:
        """Return the running worker. Start a new one if it died or its sandbox has a different data file."""
        is_sandboxed = self._launch.is_sandboxed
        if not is_sandboxed:
            self._data_inside = str(data)
        if self._running is not None and self._running.lives and (not is_sandboxed or data in (None, self._data)):
            return self._running
        await self._kill()
        environment = {**child_environment(), **_ENVIRONMENT, **self._launch.hardware}
        sandbox = SandboxCommand(list(self._launch.command))
        try:
            if is_sandboxed:
                gpus = [] if self._launch.hardware[DEVICE_VARIABLE] == "cpu" else gpu_devices()
                sandbox = await asyncio.to_thread(confine, self._launch.command, data, self._launch.files, gpus)
                self._data, self._data_inside = data, sandbox.data
            if self._launch.folder is not None:
                environment[FILES_VARIABLE] = FILES if is_sandboxed else str(self._launch.folder)
            self._running = await ChildProcess.start(
                "training process", sandbox.command, environment, sandbox.descriptors
            )
        except SandboxError as error:
            raise LearnerError(str(error)) from error
        except OSError as error:
            raise LearnerError(f"Cannot start the training process: {error.strerror}.") from error
        finally:
            sandbox.close()
        if self._memory_mb is not None:
            self._running.watch_memory(
                self._memory_mb << 20,
                f"The training process was killed because it used more than {self._memory_mb} MiB of memory. "
                "Raise `memory_mb` in [learning] of node.toml, or use a smaller model or batch.",
            )
        return self._running

    async def _kill(self) -> None:
        running, self._running, self._loaded = self._running, None, None
        if running is not None:
            await running.kill()


async def _exchange(
    running: ChildProcess,
    request: Mapping[str, Any],
    parts: Sequence[bytes],
    reply_type: type[FinalReply],
    progress: Callable[[str], None],
) -> tuple[messages.ErrorReply | FinalReply, list[bytes]]:
    """Send a request, forward progress and return the reply. Raises `FrameError`, or one of `GONE` if it died."""
    await running.send(request, parts)
    while True:
        header, body_length = await running.read_header()
        reply = messages.read_reply(header, body_length, reply_type)
        # The last part of a `train` request is the base model.
        if isinstance(reply, messages.TrainReply) and body_length != len(parts[-1]):
            raise FrameError(f"the new model has {body_length} bytes, but the base model has {len(parts[-1])}")
        if not isinstance(reply, messages.ProgressReply):
            return reply, cut_body(reply.parts, await running.read_body(body_length))
        progress(reply.line)
        # Buffered reads don't yield, so a flood of progress messages could otherwise starve consensus.
        await asyncio.sleep(0)
