"""Real daemons, each with a clock of its own, and the commands that their operators type."""

import asyncio
import os
import sys
from dataclasses import dataclass
from pathlib import Path

from node.app.practice.processes import ProcessCluster
from tests.tools.soak import stepped_clock

COMMAND_S_MAX = 120.0
COLUMNS = "400"
"""So that no sentence is wrapped."""


@dataclass(frozen=True, slots=True)
class Said:
    """What a command printed, and its exit code."""

    code: int
    out: str
    err: str


class Machines(ProcessCluster):
    """A member's daemon and its operator's commands read the same clock."""

    def set_clock(self, org: str, ahead_s: float) -> None:
        """Step the member's clock, also under its running daemon."""
        offset = round(ahead_s * 1e9).to_bytes(stepped_clock.OFFSET_BYTES, signed=True)
        # Truncating the file would crash the processes that have mapped it.
        with self._clock(org).open("r+b") as file:
            file.write(offset)

    def forget(self, org: str) -> None:
        """Kill the daemon of a member that has left, and no longer count it."""
        self.kill(org)
        self.orgs = tuple(other for other in self.orgs if other != org)

    async def lepton(self, org: str, *arguments: str, timeout_s: float = COMMAND_S_MAX) -> Said:
        """Run one command as the member's operator. Raises `TimeoutError`; the command has ended then, too."""
        process = await asyncio.create_subprocess_exec(
            *self._lepton(org),
            *arguments,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            env={**os.environ, "COLUMNS": COLUMNS},
        )
        try:
            async with asyncio.timeout(timeout_s):
                out, err = await process.communicate()
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
        return Said(process.returncode or 0, out.decode(), err.decode())

    def _command(self, org: str) -> list[str]:
        return [*self._lepton(org), "run", "--log-json"]

    def _lepton(self, org: str) -> list[str]:
        return [sys.executable, "-P", stepped_clock.__file__, str(self._clock(org)), "--dir", str(self.folder(org))]

    def _clock(self, org: str) -> Path:
        path = self.root / f"{org}.clock"
        if not path.exists():
            path.write_bytes(bytes(stepped_clock.OFFSET_BYTES))
        return path
