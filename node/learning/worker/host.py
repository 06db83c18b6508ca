"""The process that hosts a job's worker on another machine, for `remote.py`. It holds the job's data there.

It runs the same learner as a daemon does, so this machine's sandbox and memory limit apply. When stdin closes, even
because its parent was killed, it stops the worker and deletes the data.

| frame | meaning |
|---|---|
| `configure` | the settings and the program's source |
| `clear` | forget the data, because other data follows |
| `append` | a piece of a data file or an extra file |
| `link` | a data file, data folder or extra file to use in place, on a shared file system |
| `call` | a request for the worker; answered by `status` and `output` frames, then `done`, `error` or `unusable` |
| `cancel` | kill the worker in its request, but keep the data |
"""

import asyncio
import os
import shutil
import signal
import sys
import threading
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO, Final

import node
from node.base.buffers.storage import Readable
from node.base.limits import QUOTA_MB
from node.base.machine import memory_file, seal_memory_file
from node.base.ml.ports import LearnerError
from node.base.sandbox.data_folder import DataFolderError
from node.base.sandbox.environments import Environment
from node.base.sandbox.extra_files import ExtraFiles
from node.base.sandbox.framing import FrameError, read_request
from node.base.sandbox.output_folder import OutputFolder
from node.base.sandbox.serving import Answer, take_stdout
from node.base.types import Digest, OrgId
from node.learning.worker import messages
from node.learning.worker.learner import ProcessLearner
from node.learning.worker.messages import texts_of
from node.learning.worker.outputs import OutputSettings
from node.learning.worker.shared_files import fingerprint

STATUS_S: Final = 0.5
DISCARD_NOTE: Final = (
    "The program's files, such as {}, are in a temporary folder on the Dask worker, and will be deleted. "
    "To keep them, put the member's outputs/ in one of the `shared_folders` in [compute] of node.toml."
)
_NOT_SHARED: Final = (
    "The Dask worker does not see the same {} as the daemon. Mount it there under that path, or remove its folder "
    "from `shared_folders` in [compute] of node.toml."
)
_JOB: Final = Digest(bytes(32))


class Host:
    """Serves one job."""

    def __init__(self, folder: Path, threads: int, settings: Mapping[str, Any], source: str, respond: Answer) -> None:
        self._folder = folder
        self._respond = respond
        self._responding = threading.Lock()
        self._in_memory: int | None = None
        self._call: asyncio.Task[None] | None = None
        self._problem: str | None = None
        """Why this host cannot serve requests."""
        if settings["version"] != node.__version__:
            self._problem = f"The Dask worker has Lepton {node.__version__}. Install {settings['version']} there."
        self._is_terminated = False
        outputs = OutputSettings(None, settings.get("outputs_mb", QUOTA_MB), self._warn_of_discard)
        if (shared := settings.get("outputs")) is not None:
            outputs = OutputSettings(OutputFolder(Path(shared)), outputs.limit_mb, advice=settings["outputs_advice"])
            # The daemon has created it.
            if not os.path.isdir(shared):
                self._problem = _NOT_SHARED.format(shared)
        name, path = settings.get("environment", ("", ""))
        self._learner = ProcessLearner(
            OrgId("host"),
            memory_mb=settings["memory_mb"],
            files=ExtraFiles([folder / "files"]),
            unconfined=settings["unconfined"],
            source_of=lambda _digest: source,
            output=lambda _job, lines: self._log(lines),
            outputs_of=lambda _job: outputs,
            protected=lambda: [Path(path) for path in settings.get("protected", ())],
            hidden=lambda: [Path(path) for path in settings.get("hidden", ())],
            environment_of=lambda _job, _program: Environment(name, Path(path)) if name else None,
            site_arguments_of=lambda _job, _program: settings.get("site_arguments", ()),
            device=settings["device"],
            threads=settings["threads"] or threads,
            workers=settings["workers"],
            spool_folder=folder,
        )

    async def serve(self, stream: BinaryIO) -> None:
        """Serve until the stream ends."""
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, self._on_sigterm)
        try:
            while (frame := await asyncio.to_thread(read_request, stream)) is not None:
                await self._handle(*frame)
        finally:
            await self._close()

    async def _close(self) -> None:
        if self._call is not None:
            self._call.cancel()
            await asyncio.wait([self._call])
        await self._learner.close_all()

    def _on_sigterm(self) -> None:
        """A batch system signals all processes at the wall-time limit. That must not look like a program's failure."""
        self._is_terminated = True
        self._exiting = asyncio.create_task(self._exit())

    async def _exit(self) -> None:
        try:
            await self._close()
        finally:
            shutil.rmtree(self._folder, ignore_errors=True)
            # A normal exit would wait for the thread that reads stdin.
            os._exit(1)

    async def _handle(self, header: dict[str, Any], parts: list[bytes]) -> None:
        match header["do"]:
            case "clear":
                await self._learner.close_all()
                shutil.rmtree(self._folder / "data", ignore_errors=True)
                if self._in_memory is not None:
                    os.close(self._in_memory)
                self._in_memory = None
            case "append":
                try:
                    self._append(self._folder / header["path"], parts[0], header["in_memory"], header["is_last"])
                except OSError as error:
                    self._problem = f"The Dask worker cannot store the job's data: {error.strerror or error}."
            case "link":
                target = Path(header["target"])
                await asyncio.to_thread(self._link, self._folder / header["path"], target, header["fingerprint"])
            case "call":
                self._call = asyncio.create_task(self._answer(header, parts))
                # A task that is cancelled before it starts would never reply.
                await asyncio.sleep(0)
            case _:
                if self._call is not None and not self._call.cancelling():
                    self._call.cancel()

    def _append(self, path: Path, piece: bytes, in_memory: bool, is_last: bool) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        if in_memory and self._in_memory is None:
            self._in_memory = memory_file(path.name)
            if self._in_memory is None:
                raise OSError("vault data needs in-memory files, which only Linux has")
            path.symlink_to(f"/proc/{os.getpid()}/fd/{self._in_memory}")
        with path.open("ab") as file:
            file.write(piece)
        if in_memory and is_last and self._in_memory is not None:
            seal_memory_file(self._in_memory)

    def _link(self, path: Path, target: Path, expected: str) -> None:
        with suppress(DataFolderError, OSError):
            if fingerprint(target) == expected:
                path.parent.mkdir(parents=True, exist_ok=True)
                path.symlink_to(target)
                return
        self._problem = _NOT_SHARED.format(target)

    async def _answer(self, header: Mapping[str, Any], parts: Sequence[bytes]) -> None:
        if self._problem is not None:
            self._send({"kind": "unusable", "reason": self._problem})
            return
        lines = deque[str](maxlen=1)
        reporting = asyncio.create_task(self._report_status(lines))
        try:
            reply, body = await self._learner.call(
                _JOB,
                messages.parse_request(header["request"]),
                parts,
                getattr(messages, header["reply"]),
                lines.append,
                header["data"] and self._folder / header["data"],
            )
            self._send(reply.model_dump(mode="json") | texts_of(reply), body)
        except (LearnerError, OSError, asyncio.CancelledError) as error:
            self._send({"kind": "error", "reason": str(error), "crash": getattr(error, "crash", None)})
        finally:
            reporting.cancel()

    async def _report_status(self, lines: deque[str]) -> None:
        """Send the CPU time and only the latest progress line, because each frame costs a round trip."""
        while True:
            await asyncio.sleep(STATUS_S)
            worked_s = await asyncio.to_thread(self._learner.worked_s, _JOB)
            self._send({"kind": "status", "worked_s": worked_s, "line": lines.pop() if lines else None})

    def _warn_of_discard(self, example: str) -> None:
        self._log([DISCARD_NOTE.format(example)])

    def _log(self, lines: list[str]) -> None:
        self._send({"kind": "output"}, ["\n".join(lines).encode()])

    def _send(self, header: Mapping[str, Any], parts: Sequence[Readable] = ()) -> None:
        if self._is_terminated:
            return
        # The end of stdin shows that the parent is gone.
        with self._responding, suppress(OSError):
            self._respond(header, parts)


def main() -> None:
    """Serve until stdin closes. The arguments are a private folder, which is deleted then, and a thread count."""
    folder, respond, stream = Path(sys.argv[1]), take_stdout(), os.fdopen(os.dup(0), "rb")
    try:
        with suppress(FrameError):
            if (first := read_request(stream)) is not None:
                settings, (source,) = first
                asyncio.run(Host(folder, int(sys.argv[2]), settings, source.decode(), respond).serve(stream))
    finally:
        shutil.rmtree(folder, ignore_errors=True)
