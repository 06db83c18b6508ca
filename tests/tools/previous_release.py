"""Takes earlier releases from git, for the rolling upgrade test and the benchmarks."""

import compileall
import json
import re
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
from google.protobuf.wrappers_pb2 import BytesValue, UInt64Value

from node._proto.operator_pb2 import Json
from node.edge.rpc import DaemonUnreachable, OperatorClient
from tests.tools import ROOT

_FETCHING = "node/engine/exchange/fetching.py"
_LEAKING = "        self._first.cancel()\n        await asyncio.wait([self._first])\n"
_REPAIRED = "        if self._first.cancel():\n            await asyncio.wait([self._first])\n"


@dataclass(frozen=True, slots=True)
class Release:
    commit: str
    version: str
    protocol: int

    def why_unavailable(self) -> str | None:
        """Why this checkout cannot provide the release; None if it can."""
        if shutil.which("git") is None:
            return f"git is not installed, so release {self.commit} is not available"
        if subprocess.run(
            ["git", "cat-file", "-e", self.commit], cwd=ROOT, capture_output=True, check=False
        ).returncode:
            return f"the git history of this copy does not contain release {self.commit}"
        return None

    def extract(self, folder: Path, *paths: str) -> Path:
        """Copy these paths of the release into `folder`, and return it."""
        archive = subprocess.check_output(["git", "archive", self.commit, *paths], cwd=ROOT)
        folder.mkdir(exist_ok=True)
        subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
        _repair_leak(folder)
        _repair_annotations(folder)
        # With PYTHONDONTWRITEBYTECODE, each of its processes would compile the sources again.
        compileall.compile_dir(folder, quiet=2)
        return folder


def _repair_leak(folder: Path) -> None:
    """On Python 3.14, earlier releases leak a link's slots, and stall in a job unless a garbage collection comes first.

    That is their own fault with any peer, and would fail a test by chance. Nothing that they send or store changes.
    """
    file = folder / _FETCHING
    if file.exists():
        file.write_text(file.read_text().replace(_LEAKING, _REPAIRED))


def _repair_annotations(folder: Path) -> None:
    """On Python 3.14, `list[...]` in an annotation finds the class's method `list`, which breaks earlier clients."""
    for file in folder.glob("node/api/*.py"):
        source = file.read_text()
        if "    async def list(" in source:
            source = re.sub(r"(?<![\w.])list\[", "builtins.list[", source)
            file.write_text(source.replace("\nfrom ", "\nimport builtins\nfrom ", 1))


class PreviousClient(OperatorClient):
    """The calls with which tests watch and halt a daemon of the previous release, which refuses this one's client."""

    async def status(self) -> Any:
        return await self._ask("Status", b"")

    async def jobs(self, job: bytes = b"") -> Any:
        return await self._ask("Jobs", BytesValue(value=job).SerializeToString())

    async def halt(self, height: int | None = None, *, off: bool = False) -> Any:
        if off:
            return await self._ask("Halt", b"\x10\x01")  # Field 2 is true.
        return await self._ask("Halt", UInt64Value(value=height).SerializeToString())

    async def _ask(self, method: str, request: bytes) -> Any:
        try:
            reply = await self._channel.unary_unary(f"/lepton.Operator/{method}")(request, timeout=10)
        except grpc.aio.AioRpcError as error:
            raise DaemonUnreachable(error.details()) from error
        return json.loads(Json.FromString(reply).text)


PREVIOUS = Release("d1f2e36", "0.8.0", 7)
RELEASE_0_8 = Release("d1f2e36", "0.8.0", 7)
"""The baseline of the targets for fixed costs."""
