"""Starts a job's worker process with what its program may see: the data, extra files, GPUs and output folder."""

import asyncio
import os
import tempfile
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from node.base.environment import child_environment
from node.base.gpus import gpu_files, keep_first_gpus
from node.base.ml.ports import LearnerError
from node.base.sandbox.data_folder import DataFolderError, scan
from node.base.sandbox.dataset_cache import cache_variables
from node.base.sandbox.environments import Environment, UnusableEnvironment
from node.base.sandbox.output import Output, printable
from node.base.sandbox.output_folder import OutputFolder
from node.base.sandbox.process import ChildProcess
from node.base.sandbox.sandbox import FILES, SandboxCommand, SandboxError, confine, linked_path
from node.base.shielding import shielded
from node.learning.spec.families import SCRIPT, TABULAR
from node.learning.spec.recipe import DEVICE_VARIABLE, FILES_VARIABLE
from node.learning.spec.variables import SITE_ARGUMENTS_VARIABLE, WORKERS_VARIABLE
from node.learning.worker.outputs import OutputFolderFull, OutputSettings, WorkerOutputs, explain_full_scratch

BACKEND_VARIABLE: Final = "LEPTON_BACKEND"
"""Names the backend that the worker imports when it starts."""
SHARED_MEMORY_MB: Final = 4096
"""The size of /dev/shm, through which data loader workers pass batches, if there is no memory limit."""
MEMORY_ADVICE: Final = "Raise `memory_mb` in [learning] of node.toml, or use a smaller model or batch."
_ENVIRONMENT: Final = {
    "OMP_NUM_THREADS": "1",
    # Arrow's default pool reserves a gigabyte up front, which would count against the memory limit.
    "ARROW_DEFAULT_MEMORY_POOL": "system",
    # A worker exits without flushing.
    "PYTHONUNBUFFERED": "1",
}


@dataclass(frozen=True, slots=True)
class Launch:
    """Launch settings for a job's worker."""

    command: Sequence[str]
    hardware: Mapping[str, str]
    """Environment variables that select the device and the numbers of threads and ranks."""
    memory_mb: int | None
    backend: str = TABULAR.backend
    source: str | None = None
    """The program's source. None disables programs in the worker."""
    files: Mapping[str, Path] = field(default_factory=dict)
    """The program's extra files, by name."""
    is_sandboxed: bool = False
    protected: Callable[[], Collection[Path]] = tuple
    """The paths that a data folder must not lead to."""
    hidden: Callable[[], Collection[Path]] = tuple
    """The paths that the sandbox hides."""
    output: Output | None = None
    outputs: OutputSettings | None = None
    """The program's output folder, which is its working directory. Built-in programs need none."""
    environment: Environment | None = None
    """The program's virtual environment, whose Python replaces the command's. None stands for Lepton's own."""
    site_arguments: tuple[str, ...] = ()
    """This member's values for a training script, which are within the recipe's bounds."""
    spool_folder: Path | None = None
    """Where a large trained model is kept. None stands for the system's temporary folder."""


class StartedWorker:
    """A worker process and its temporary folder."""

    process: ChildProcess

    def __init__(self, launch: Launch, data: Path | None) -> None:
        self._launch = launch
        self._scratch: tempfile.TemporaryDirectory[str] | None = None
        self._outputs: WorkerOutputs | None = None
        self._watching: asyncio.Task[None] | None = None
        self.data = data
        self.data_inside = str(data)
        """The path under which the worker finds the data."""
        self.has_folder = False
        self.notes: tuple[str, ...] = ()
        """Notes on the data for the operator."""

    async def start(self) -> None:
        """Start the process. Raises `LearnerError`."""
        launch = self._launch
        environment = {**child_environment(), **_ENVIRONMENT, **launch.hardware, BACKEND_VARIABLE: launch.backend}
        if launch.site_arguments:
            environment[SITE_ARGUMENTS_VARIABLE] = " ".join(launch.site_arguments)
        sandbox = SandboxCommand(list(launch.command))
        has_ranks = launch.hardware.get(WORKERS_VARIABLE, "1") != "1"
        if has_ranks:
            # DDP would advise the operator to change its options, which are not theirs to set.
            environment.setdefault("TORCH_CPP_LOG_LEVEL", "ERROR")
        try:
            if launch.source is not None:
                sandbox = await asyncio.to_thread(self._prepare, environment)
            elif has_ranks:
                environment["TMPDIR"] = str(await asyncio.to_thread(self._make_scratch))
            # Without a program, only a crash prints anything, and the error message quotes that.
            output = None if launch.source is None else launch.output
            # bubblewrap itself must not start there: a relative LD_LIBRARY_PATH would load the program's files.
            folder = None if self._outputs is None or launch.is_sandboxed else self._outputs.folder.path
            self.process = await ChildProcess.start(
                "training process", sandbox.command, environment, sandbox.descriptors, output, folder
            )
        except (SandboxError, DataFolderError, OutputFolderFull, UnusableEnvironment, OSError) as error:
            await asyncio.to_thread(self._remove_scratch)
            reason = f"Cannot start the training process: {error.strerror}." if isinstance(error, OSError) else error
            raise LearnerError(str(reason)) from error
        finally:
            sandbox.close()
        if self._outputs is not None:
            self._watching = asyncio.create_task(self._outputs.watch(self.process))
        if launch.memory_mb is not None:
            self.process.watch_memory(
                launch.memory_mb << 20,
                f"The training process was killed because it used more than {launch.memory_mb} MiB of memory. "
                + MEMORY_ADVICE,
            )

    @property
    def is_bound(self) -> bool:
        """Whether the worker can read no data but `data`."""
        return self._launch.is_sandboxed or self.has_folder

    def path_of(self, data: Path) -> str:
        """The path under which the worker finds data that it can read."""
        if self.is_bound:
            return self.data_inside
        return str(data if self._outputs is None else data.absolute())

    def can_read(self, data: Path | None) -> bool:
        """Whether the worker can serve a request for this data."""
        if data is None or data == self.data:
            return True
        return not self.is_bound and (self._launch.source is None or not data.is_dir())

    async def finish_request(self) -> None:
        """Collect what a request has printed, and check what it has written. Raises `OutputFolderFull`."""
        await self.process.flush_output()
        if self._outputs is not None:
            await self._outputs.check(self.process)
            await asyncio.to_thread(self._outputs.report_discarded)
        self.require_space()

    def require_space(self) -> None:
        """Raise `OutputFolderFull` if the process was killed for its files."""
        if self._outputs is not None:
            self._outputs.require_space()

    async def explain(self, error: str) -> str:
        """Add to the worker's error what only its parent can see."""
        if not self._launch.is_sandboxed or self._outputs is None:
            return error
        return await asyncio.to_thread(explain_full_scratch, error, self.process.pid)

    async def kill(self) -> None:
        """Kill the process and delete its temporary folder."""
        if self._watching is not None:
            self._watching.cancel()
        try:
            await self.process.kill()
        finally:
            if self._scratch is not None:
                # A cancellation would drop the call if its thread has not begun.
                await shielded(asyncio.to_thread(self._remove_scratch))

    def _prepare(self, environment: dict[str, str]) -> SandboxCommand:
        """Lay out a program's inputs, and add their places to the environment; blocking."""
        launch, data, linked = self._launch, self.data, list[Path]()
        scratch = self._make_scratch()
        if launch.outputs is not None:
            self._outputs = WorkerOutputs(launch.outputs, scratch)
        if data is not None and data.is_dir():
            data, linked = self._present_folder(data, scratch / "data")
        command, libraries = list(launch.command), list[str]()
        if launch.environment is not None:
            interpreter, links = launch.environment.inspect(), scratch / "packages"
            environment |= interpreter.activate(environment, links)
            command, libraries = interpreter.command(command), [str(links), *interpreter.mounts()]
        if launch.is_sandboxed:
            gpus = _choose_gpus(launch, environment)
            shared_bytes = (launch.memory_mb or SHARED_MEMORY_MB) << 20
            outputs = None if self._outputs is None else self._outputs.folder.path.absolute()
            sandbox = confine(
                command,
                data,
                launch.files,
                gpus,
                linked=linked,
                outputs=outputs,
                shared_memory_bytes=shared_bytes,
                libraries=libraries,
                hidden=launch.hidden(),
            )
            self.data_inside, environment[FILES_VARIABLE] = sandbox.data, FILES
            return sandbox
        for name, path in launch.files.items():
            (scratch / "files" / name).parent.mkdir(parents=True, exist_ok=True)
            (scratch / "files" / name).symlink_to(path.absolute())
        environment |= {FILES_VARIABLE: str(scratch / "files"), "TMPDIR": str(scratch), **cache_variables(scratch)}
        self.data_inside = str(data)
        return SandboxCommand(command)

    def _present_folder(self, data: Path, parent: Path) -> tuple[Path, list[Path]]:
        """Return the path to give to the program, and the places that its links lead to."""
        launch = self._launch
        folder = scan(data, launch.protected())
        self.notes, self.has_folder = folder.notes, True
        if launch.output is not None and folder.notes:
            launch.output([printable(note) for note in folder.notes])
        parent.mkdir()
        if not folder.links:
            return folder.root, []
        folder.rebuild(view := parent / folder.root.name, linked_path if launch.is_sandboxed else os.fspath)
        return view, [folder.root, *folder.targets]

    def _make_scratch(self) -> Path:
        self._scratch = tempfile.TemporaryDirectory(prefix="lepton-job-", ignore_cleanup_errors=True)
        return Path(self._scratch.name)

    def _remove_scratch(self) -> None:
        if self._outputs is not None:
            self._outputs.remove_special_files()
            self._outputs.report_discarded()
        if self._scratch is not None:
            with suppress(OSError):
                OutputFolder(Path(self._scratch.name)).clear()
            self._scratch.cleanup()


def _choose_gpus(launch: Launch, environment: dict[str, str]) -> list[Path]:
    """Return the GPUs' device files for the sandbox, and make the environment agree with them."""
    if launch.hardware[DEVICE_VARIABLE] == "cpu":
        return []
    if launch.backend != SCRIPT.backend:
        return gpu_files()
    return keep_first_gpus(int(launch.hardware.get(WORKERS_VARIABLE, "1")), environment)
