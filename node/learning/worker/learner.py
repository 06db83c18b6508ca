"""The daemon's side of learning: one warm process per job, spoken to in frames, replaced when it dies.

Responsible for starting, asking, ending and replacing the processes, and for telling in words why one failed.
Implements the port `Learner`. Imports neither torch nor pyarrow: the daemon stays small, and learning, at low
priority in another process, never delays a vote.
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
from node.learning.program.catalog import is_shipped
from node.learning.spec import modelfile
from node.learning.spec.preprocessing import pooled_layers
from node.learning.spec.recipe import DEVICE_VARIABLE, FILES_VARIABLE, THREADS_VARIABLE, Program, program_in, start_in
from node.learning.worker import messages
from node.learning.worker.messages import Done
from node.programs.background import command as in_background
from node.programs.framing import FrameError, cut_body
from node.programs.process import GONE, ChildProcess
from node.programs.sandbox import FILES, SandboxCommand, SandboxError, confine, uses_sandbox

PROCESSES_MAX: Final = 4
"""Jobs with a process at one time; beyond it, the one that has been idle longest ends."""
_EPOCH: Final = re.compile("epoch [0-9]{1,4} of [0-9]{1,4}")
_ENVIRONMENT: Final = {
    "OMP_NUM_THREADS": "1",
    # Arrow's own pool reserves a gigabyte at once, which a limit on memory would count.
    "ARROW_DEFAULT_MEMORY_POOL": "system",
}


class ProcessLearner:
    """Learns for one member, each job in a child process. Every method raises `LearnerError` with the reason."""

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
        """`split_key` is this member's secret, from which follows which of its rows are held out.

        `memory_mb` limits each job's processes together; their libraries take about 300. `files` is the folder
        with what programs need besides data; `unconfined` lets programs run where there is no sandbox, and only those
        that it `allows` run at all. `device` and `threads` are what large models are trained on. `command` stands in
        for the process in tests.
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
        """See `Learner`."""
        request = {"do": "statistics", "split_key": self._split_key}
        done, parts = await self.ask(job, request, [recipe], messages.StatisticsAnswer, data=data)
        return Statistics(parts[0], done.rows, done.notes, done.reading, done.outside)

    async def start(self, job: Digest, recipe: bytes) -> bytes:
        """The file of the first parameters that a recipe's program leads to here."""
        _, (file,) = await self.ask(job, {"do": "start"}, [recipe], messages.StartAnswer)
        return file

    def start_of(self, recipe: bytes) -> tuple[Digest, int] | None:
        """See `Learner`."""
        start = start_in(recipe)
        return None if start is None else (Digest(bytes.fromhex(start.sha256)), start.values)

    async def prepare(
        self, job: Digest, recipe: bytes, blobs: Mapping[OrgId, bytes], start: bytes | None = None
    ) -> PreparedModel:
        """See `Learner`."""
        orgs = sorted(blobs)
        parts = [recipe, start or b"", *(blobs[org] for org in orgs)]
        done, answer = await self.ask(job, {"do": "prepare", "orgs": orgs}, parts, messages.PrepareAnswer)
        return PreparedModel(answer[0], done.length, answer[1], done.notes)

    async def load(self, job: Digest, preparation: bytes, data: Path) -> None:
        """See `Learner`."""
        process = self._processes.get(job)
        if process is not None and process.has_loaded(preparation, data):
            return
        await self.ask(job, {"do": "load", "split_key": self._split_key}, [preparation], messages.LoadAnswer, data=data)

    async def train(
        self,
        job: Digest,
        preparation: bytes,
        data: Path,
        training_round: int,
        base: bytes,
        progress: Callable[[str], None],
    ) -> Trained:
        """See `Learner`."""
        request = {"do": "train", "split_key": self._split_key, "training_round": training_round, "org": self._org}

        def tell(line: str) -> None:
            # The other participants read it, and a program may have written it.
            progress(line if _EPOCH.fullmatch(line) else "training")

        done, parts = await self.ask(job, request, [preparation, base], messages.TrainAnswer, tell, data)
        return Trained(parts[0], done.loss, None if done.judged is None else done.judged.evaluation)

    async def judge(self, job: Digest, preparation: bytes, data: Path, parameters: bytes) -> Evaluation | None:
        """See `Learner`."""
        request = {"do": "judge", "split_key": self._split_key}
        done, _ = await self.ask(job, request, [preparation, parameters], messages.JudgeAnswer, data=data)
        return None if done.judged is None else done.judged.evaluation

    def model_file(self, preparation: bytes, parameters: bytes) -> bytes:
        """See `Learner`."""
        return modelfile.write_model(preparation, parameters)

    def open_model(self, file: bytes) -> tuple[bytes, bytes]:
        """See `Learner`."""
        return modelfile.open_model(file)

    def pooled_layers(self, preparation: bytes) -> tuple[NormLayer, ...]:
        """See `Learner`."""
        return pooled_layers(preparation)

    async def close(self, job: Digest) -> None:
        """See `Learner`."""
        process = self._processes.pop(job, None)
        if process is not None:
            await process.close()

    async def close_all(self) -> None:
        """End every job's process."""
        for job in tuple(self._processes):
            await self.close(job)

    def worked_s(self, job: Digest) -> float | None:
        """See `Learner`. The walls around a program and the processes that it starts count, too."""
        pid = self.process_id(job)
        if pid is None:
            return None
        try:
            process = psutil.Process(pid)
            times = [one.cpu_times() for one in (process, *process.children(recursive=True))]
        except psutil.Error:
            return None
        return sum(one.user + one.system for one in times)

    def process_id(self, job: Digest) -> int | None:
        """The running process of a job, for measurements and tests."""
        process = self._processes.get(job)
        return None if process is None else process.process_id

    async def ask(
        self,
        job: Digest,
        request: Mapping[str, Any],
        parts: Sequence[bytes],
        done: type[Done],
        progress: Callable[[str], None] = lambda _line: None,
        data: Path | None = None,
    ) -> tuple[Done, list[bytes]]:
        """Ask the job's process; the first part is a recipe or a preparation. See `_Process.ask`."""
        if job not in self._processes:
            await self._make_room()
        if job not in self._processes:
            start = await self._start_of(parts[0])
            # Another request of the job may have come meanwhile.
            self._processes.setdefault(job, _Process(start, self._memory_mb))
        # Taken out and put back, the processes stand in the order of their last use.
        process = self._processes.pop(job)
        self._processes[job] = process
        return await process.ask(request, parts, done, progress, data)

    async def _start_of(self, document: bytes) -> "_Start":
        """How the process is started for a recipe or a preparation. Raises `LearnerError`."""
        program = program_in(document)
        if program is None:
            return _Start(self._command, self._hardware)
        if not self._allows(program):
            raise LearnerError(f"The operator of this member has not allowed the program {program.digest}.")
        files = await asyncio.to_thread(self._files_of, program)
        is_confined = not is_shipped(program) and await asyncio.to_thread(uses_sandbox, unconfined=self._unconfined)
        return _Start(self._command, self._hardware, files, self._files or Path("/"), is_confined)

    def _files_of(self, program: Program) -> Mapping[str, Path]:
        """The program's further files, if they are here and the ones that it names; blocking. Raises `LearnerError`."""
        found = {}
        for name, digest in program.files.items():
            if self._files is None:
                raise LearnerError(
                    f"The program needs {name}: name the folder in which it is as `files` in [learning] of node.toml."
                )
            path = found[name] = self._files / name
            try:
                with path.open("rb") as file:
                    same = hashlib.file_digest(file, "sha256").hexdigest() == digest
            except OSError as error:
                raise LearnerError(f"The program needs {path}: {error.strerror}.") from error
            if not same:
                raise LearnerError(f"{path} is another file than the program needs: its SHA-256 must be {digest}.")
        return found

    async def _make_room(self) -> None:
        while len(self._processes) >= PROCESSES_MAX:
            idle = next((job for job, process in self._processes.items() if not process.busy), None)
            if idle is None:
                raise LearnerError(f"{PROCESSES_MAX} jobs are learning already: wait until one is done.")
            await self.close(idle)


@dataclass(frozen=True, slots=True)
class _Start:
    """How a job's process is started."""

    command: Sequence[str]
    hardware: Mapping[str, str]
    """Environment variables that say what to compute on."""
    files: Mapping[str, Path] = field(default_factory=dict)
    """What a program needs besides data."""
    folder: Path | None = None
    """Where these lie; None where no program may run."""
    is_confined: bool = False


class _Process:
    """One job's process: started at the first request, started again at the next one after it died."""

    def __init__(self, start: _Start, memory_mb: int | None) -> None:
        self._how = start
        self._memory_mb = memory_mb
        self._data: Path | None = None
        """What a confined process was given to read."""
        self._data_inside = ""
        self._turn = asyncio.Lock()
        self._closed = False
        self._running: ChildProcess | None = None
        self._loaded: tuple[bytes, Path | None] | None = None
        """The preparation and the file of the last `load` that the running process answered."""

    @property
    def busy(self) -> bool:
        return self._turn.locked()

    @property
    def process_id(self) -> int | None:
        return None if self._running is None else self._running.pid

    def has_loaded(self, preparation: bytes, data: Path) -> bool:
        return self._running is not None and self._running.lives and self._loaded == (preparation, data)

    async def ask(
        self,
        request: Mapping[str, Any],
        parts: Sequence[bytes],
        done: type[Done],
        progress: Callable[[str], None],
        data: Path | None = None,
    ) -> tuple[Done, list[bytes]]:
        """One request and its answer, with its parts; requests of one job wait for each other.

        `data` is the file that the request is about.
        """
        async with self._turn:
            if self._closed:
                raise LearnerError("The job was closed; its learning process is gone.")
            running = await self._start(data)
            if data is not None:
                request = {**request, "data": self._data_inside}
            answered = False
            try:
                answer, body = await _exchange(running, request, parts, done, progress)
                answered = True
                if isinstance(answer, messages.LoadAnswer):
                    self._loaded = (parts[0], data)
            except FrameError as error:
                raise LearnerError(
                    f"The learning process gave an answer that cannot be used ({error}): "
                    "the next request starts a new one."
                ) from error
            except GONE as error:
                raise LearnerError(await running.why_it_ended()) from error
            finally:
                # Cancelled or broken in mid-exchange: what it would still say belongs to nobody.
                if not answered:
                    await self._kill()
        if isinstance(answer, messages.FailedAnswer):
            raise LearnerError(answer.reason)
        return answer, body

    async def close(self) -> None:
        """Close its stdin, which ends it; kill it if it does not end."""
        self._closed = True
        if self._running is not None:
            await self._running.close()
            self._running = None

    async def _start(self, data: Path | None) -> ChildProcess:
        """The process; a new one where it died, or was confined to other data."""
        confined = self._how.is_confined
        if not confined:
            self._data_inside = str(data)
        if self._running is not None and self._running.lives and (not confined or data in (None, self._data)):
            return self._running
        await self._kill()
        environment = {**child_environment(), **_ENVIRONMENT, **self._how.hardware}
        walls = SandboxCommand(list(self._how.command))
        try:
            if confined:
                gpus = [] if self._how.hardware[DEVICE_VARIABLE] == "cpu" else gpu_devices()
                walls = await asyncio.to_thread(confine, self._how.command, data, self._how.files, gpus)
                self._data, self._data_inside = data, walls.data
            if self._how.folder is not None:
                environment[FILES_VARIABLE] = FILES if confined else str(self._how.folder)
            self._running = await ChildProcess.start("learning process", walls.command, environment, walls.descriptors)
        except SandboxError as error:
            raise LearnerError(str(error)) from error
        except OSError as error:
            raise LearnerError(f"The learning process cannot be started: {error.strerror}.") from error
        finally:
            walls.close()
        if self._memory_mb is not None:
            self._running.watch_memory(
                self._memory_mb << 20,
                f"The learning process was ended because it used more than {self._memory_mb} MiB of memory. "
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
    done: type[Done],
    progress: Callable[[str], None],
) -> tuple[messages.FailedAnswer | Done, list[bytes]]:
    """Send the request, hand on progress, return the answer. Raises what a dead or confused process leads to."""
    await running.send(request, parts)
    while True:
        header, body_length = await running.read_header()
        answer = messages.read_answer(header, body_length, done)
        # A training was asked with the model to start from as the last part.
        if isinstance(answer, messages.TrainAnswer) and body_length != len(parts[-1]):
            raise FrameError(f"the new model has {body_length} bytes, and the one before {len(parts[-1])}")
        if not isinstance(answer, messages.ProgressAnswer):
            return answer, cut_body(answer.parts, await running.read_body(body_length))
        progress(answer.line)
        # What has arrived is read without a pause: a process that tells of progress without end would stop the votes.
        await asyncio.sleep(0)
