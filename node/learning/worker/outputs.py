"""Supervises a worker's output folder: enforces its quota, and reports files that will not be kept."""

import asyncio
import re
import stat
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Final

from node.base.limits import QUOTA_MB
from node.base.ml.ports import LearnerError
from node.base.sandbox.memory import process_tree
from node.base.sandbox.output import printable
from node.base.sandbox.output_folder import OutputFolder
from node.base.sandbox.process import ChildProcess
from node.base.sandbox.quota import ENTRIES_MAX, Quota
from node.base.sandbox.sandbox import SCRATCH_BYTES_MAX, is_scratch_full

CHECK_S: Final = 0.25
REST_FACTOR: Final = 20
"""A folder with many files is measured less often, so that this takes a twentieth of a core."""
UNCHANGED_S: Final = 5.0
"""How often the folder is measured while the disk's free space stays the same."""
NAME_CHARACTERS_MAX: Final = 100
_WRITE_FAILED: Final = re.compile(r"No space left on device|unexpected pos \d+ vs \d+|file write failed")
"""The last two are how `torch.save` reports a full disk."""
_SCRATCH_ADVICE: Final = "Write large files to the working directory, which is the job's output folder."


class OutputFolderFull(LearnerError):
    """A program has exceeded a limit of its output folder."""


@dataclass(frozen=True, slots=True)
class OutputSettings:
    """Where a program's files go."""

    folder: OutputFolder | None = None
    """The lasting folder. Without one, the program gets a temporary one."""
    limit_mb: int = QUOTA_MB
    on_discard: Callable[[str], None] = lambda _example: None
    """Called once, in another thread, with the name of a file in a temporary folder."""
    advice: str = "Make the program write less"
    """What to do when the folder is full."""


class WorkerOutputs:
    """The output folder of one worker process."""

    def __init__(self, settings: OutputSettings, scratch: Path) -> None:
        """Create the folder; blocking. Raises `OutputFolderFull`, `OSError`."""
        self._settings = settings
        self.folder = settings.folder or OutputFolder(scratch / "outputs")
        self.folder.create()
        # The daemon may have been killed with the previous worker.
        self.remove_special_files()
        self._quota = Quota(self.folder, settings.limit_mb, settings.advice, is_lasting=settings.folder is not None)
        self._is_reported = settings.folder is not None
        self.excess = self._quota.why_exceeded()
        """Why the process was killed, if that was for its files."""
        self.require_space()

    def require_space(self) -> None:
        """Raise `OutputFolderFull` if a measurement has found the folder full."""
        if self.excess is not None:
            raise OutputFolderFull(self.excess)

    async def watch(self, process: ChildProcess) -> None:
        """Kill the process once it exceeds a limit, busy or idle. Clean up when it exits."""
        rested_at_s = time.monotonic()
        while process.lives:
            await asyncio.sleep(CHECK_S)
            overdue_s = time.monotonic() - rested_at_s
            if overdue_s < 0:
                self._enforce(process, await asyncio.to_thread(self._quota.why_disk_is_full))
            elif overdue_s > UNCHANGED_S or await asyncio.to_thread(self._quota.may_have_grown):
                cpu_s = await self.check(process)
                rested_at_s = time.monotonic() + REST_FACTOR * cpu_s
        await asyncio.to_thread(self.remove_special_files)

    async def check(self, process: ChildProcess) -> float:
        """Measure the folder, and kill the process if it is full. Returns the CPU time that this took."""

        def measure() -> tuple[str | None, float]:
            started_s = time.thread_time()
            reason = self._quota.why_exceeded(process_tree(process.pid)) or self._quota.why_disk_is_full()
            return reason, time.thread_time() - started_s

        reason, cpu_s = await asyncio.to_thread(measure)
        self._enforce(process, reason)
        return cpu_s

    def remove_special_files(self) -> None:
        """Delete the links, pipes and sockets of a program that has exited; blocking. Commands reject any that stay."""
        with suppress(OSError):
            self.folder.remove_special_files()

    def report_discarded(self) -> None:
        """Tell the operator if the folder is temporary and has files; blocking."""
        if self._is_reported:
            return
        with suppress(OSError):
            for entry in islice(self.folder.entries(), ENTRIES_MAX):
                if stat.S_ISREG(entry.status.st_mode):
                    self._is_reported = True
                    self._settings.on_discard(printable(entry.path[-NAME_CHARACTERS_MAX:]))
                    return

    def _enforce(self, process: ChildProcess, reason: str | None) -> None:
        if reason is not None and self.excess is None:
            self.excess = reason
            process.end_because(reason)


def explain_full_scratch(error: str, pid: int) -> str:
    """Add the cause to a sandboxed program's error if it has filled /tmp; blocking."""
    size = f"{SCRATCH_BYTES_MAX >> 20} MiB"
    if is_scratch_full(process.pid for process in process_tree(pid)):
        return f"{error.rstrip('.')}. The sandbox's /tmp is full: it holds {size}. {_SCRATCH_ADVICE}"
    if _WRITE_FAILED.search(error):
        # The program may have deleted its temporary files while it failed.
        return f"{error.rstrip('.')}. The sandbox's /tmp may have been full: it holds {size}. {_SCRATCH_ADVICE}"
    return error
