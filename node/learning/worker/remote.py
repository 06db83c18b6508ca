"""Runs a job's worker on another machine, through the process in `host.py`. Must not import torch or pyarrow.

The data and the program's files are sent before the first request that needs them, and stay until the job's worker is
closed. What lies in a shared folder is used in place instead. If the machine is lost, another repeats the request.
"""

import asyncio
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Final, Protocol

import node
from node.base.buffers.views import Buffer
from node.base.clusters import STARTED_LINE, queue_note
from node.base.limits import QUOTA_MB
from node.base.ml.ports import LearnerError
from node.base.parquet_folders import is_parquet_folder
from node.base.sandbox.data_folder import DataFolderError, scan
from node.base.sandbox.extra_files import digest_of
from node.base.sandbox.framing import BODY_BYTES_MAX, FrameError, read_header
from node.base.sandbox.output import printable
from node.base.work import WorkError
from node.learning.worker import messages
from node.learning.worker.bodies import Body, BodySource, SpoolError, read_parts
from node.learning.worker.launch import Launch
from node.learning.worker.messages import AnyRequest, FinalReply
from node.learning.worker.shared_files import fingerprint, is_shared

HOST_MODULE: Final = "node.learning.worker.host"
PIECE_BYTES: Final = 4 << 20
_SHUT_DOWN: Final = "The job's training process was shut down."
_LOADS_DATA: Final = (messages.LoadReply, messages.TrainReply, messages.ContributeReply, messages.EvaluateReply)


class Link(BodySource, Protocol):
    """A process on another machine. Methods other than `stop` raise `WorkError` if it is lost."""

    async def start(self, module: str, on_queue: Callable[[str], None]) -> None:
        """Run the module's `main`. `on_queue` gets the ids of the batch jobs that this waits for."""
        ...

    async def send(self, *frames: tuple[Mapping[str, Any], Sequence[Buffer]]) -> None:
        """Send frames, each a header and its parts."""
        ...

    async def receive(self) -> tuple[bytes, int]:
        """The next frame's header and the length of its body, which is still unread. Also raises `FrameError`."""
        ...

    async def stop(self) -> None:
        """Stop the process."""
        ...


@dataclass(frozen=True, slots=True)
class HostSettings:
    """The settings of node.toml that concern the other machine."""

    memory_mb: int | None = None
    device: str = "auto"
    threads: int | None = None
    """None means as many as that machine offers."""
    workers: int = 1
    unconfined: bool = False
    outputs_mb: int = QUOTA_MB
    shared_folders: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class _Data:
    """A data file or folder, as it was listed."""

    name: str
    files: Mapping[str, Path]
    """By path on the host. Empty if the data is used in place."""
    in_memory: bool
    version: object
    """Equal only if the contents are."""
    notes: tuple[str, ...]
    in_place: Path | None = None
    """The real path of data in a shared folder."""


@dataclass(frozen=True, slots=True)
class _Call:
    request: AnyRequest
    parts: Sequence[Buffer]
    reply_type: type[Any]
    progress: Callable[[str], None]
    data: Path | None
    abandoned: asyncio.Event


class RemoteWorker:
    """Implements `JobProcess`."""

    process_id = None

    def __init__(self, connect: Callable[[], Link], settings: HostSettings, launch: Launch) -> None:
        self._connect = connect
        self._settings = settings
        self._launch = launch
        self._link: Link | None = None
        self._lock = asyncio.Lock()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._is_closed = False
        self._sent: tuple[Path, _Data] | None = None
        self._loaded: tuple[bytes, Path | None] | None = None
        self._worked_s: float | None = None
        self.queued_as: str | None = None

    @property
    def busy(self) -> bool:
        return bool(self._tasks)

    @property
    def notes(self) -> tuple[str, ...]:
        return () if self._sent is None else self._sent[1].notes

    def worked_s(self) -> float | None:
        return self._worked_s

    def has_loaded(self, preprocessing: bytes, data: Path) -> bool:
        return self._loaded == (preprocessing, data)

    async def call[R: FinalReply](
        self,
        request: AnyRequest,
        parts: Sequence[Buffer],
        reply_type: type[R],
        progress: Callable[[str], None],
        data: Path | None = None,
    ) -> tuple[R, Body]:
        call = _Call(request, parts, reply_type, progress, data, asyncio.Event())
        # The exchange outlives a cancelled caller. Breaking off a frame would cost the host, and the data with it.
        task = asyncio.create_task(self._run(call))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        try:
            await asyncio.wait([task])
        finally:
            call.abandoned.set()
        result = _SHUT_DOWN if task.cancelled() else task.result()
        if isinstance(result, str):
            raise LearnerError(result)
        if isinstance(result[0], messages.ErrorReply):
            raise LearnerError(result[0].reason).with_crash(result[0].crash)
        return result

    async def close(self) -> None:
        self._is_closed = True
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)
        await self._drop_link()

    async def _run(self, call: _Call) -> tuple[Any, Body] | str:
        """Return the reply and its parts, or the reason why there is none."""
        async with self._lock:
            reason = _SHUT_DOWN
            for is_retry in (False, True):
                if self._is_closed or call.abandoned.is_set():
                    break
                has_started = self._link is not None
                try:
                    link = self._link or await self._start()
                    has_started = True
                    return await self._exchange(link, call)
                except DataFolderError as error:
                    return str(error)
                except SpoolError as error:
                    await self._drop_link()
                    return str(error)
                except OSError as error:
                    await self._drop_link()
                    return f"Cannot read {error.filename}: {error.strerror}."
                except (WorkError, FrameError) as error:
                    reason = str(error)
                    await self._drop_link()
                    if is_retry or not has_started:
                        break
                    await self._log([f"{reason} Continuing on another worker."])
            return reason

    async def _start(self) -> Link:
        link = self._link = self._connect()
        await self._wait_for_host(link)
        settings = {"do": "configure", "version": node.__version__, **asdict(self._settings)}
        settings |= await asyncio.to_thread(_shared_places, self._launch, self._settings.shared_folders)
        if (environment := self._launch.environment) is not None:
            settings["environment"] = [environment.name, str(environment.path)]
        settings["site_arguments"] = self._launch.site_arguments
        await link.send((settings, [(self._launch.source or "").encode()]))
        files = {f"files/{name}": path for name, path in self._launch.files.items()}
        shared = await asyncio.to_thread(_shared_among, files, self._settings.shared_folders)
        for name, real in shared.items():
            await _link_to(link, name, real)
        await _upload(link, {name: path for name, path in files.items() if name not in shared}, in_memory=False)
        return link

    async def _wait_for_host(self, link: Link) -> None:
        has_queued = False

        def on_queue(batch_jobs: str) -> None:
            nonlocal has_queued
            self.queued_as = batch_jobs or None
            if batch_jobs and self._launch.output is not None:
                has_queued = True
                # One short line per batch job doesn't need a thread.
                self._launch.output([printable(queue_note(batch_jobs))])

        try:
            await link.start(HOST_MODULE, on_queue)
        finally:
            self.queued_as = None
        if has_queued:
            await self._log([STARTED_LINE])

    async def _exchange(self, link: Link, call: _Call) -> tuple[Any, Body] | str:
        self._loaded = self._worked_s = None
        name = None if call.data is None else await self._send_data(link, call.data, call.reply_type)
        if call.abandoned.is_set():
            return "The request was cancelled."
        header = {"do": "call", "request": call.request.model_dump(), "reply": call.reply_type.__name__, "data": name}
        await link.send((header, call.parts))
        reply = await self._receive_reply(link, call)
        try:
            body = await read_parts(link, reply, call.request, call.parts, self._launch.spool_folder)
        except FrameError as error:
            raise FrameError(f"The Dask worker sent an invalid reply ({error}).") from error
        if isinstance(reply, _LOADS_DATA):
            self._loaded = (bytes(call.parts[0]), call.data)
        return reply, body

    async def _receive_reply(self, link: Link, call: _Call) -> Any:
        is_cancelled = False
        while True:
            # Status frames arrive twice a second, so this is noticed soon.
            if call.abandoned.is_set() and not is_cancelled:
                is_cancelled = True
                await link.send(({"do": "cancel"}, []))
            text, length = await link.receive()
            match read_header(text, length):
                case {"kind": "status", "worked_s": float() | None as worked_s, "line": str() | None as line} if (
                    not length
                ):
                    self._worked_s = worked_s
                    if line is not None and not call.abandoned.is_set():
                        call.progress(line)
                case {"kind": "unusable", "reason": str(reason)}:
                    # Such a host never recovers, so treat it as lost. That also deletes its partial data.
                    raise WorkError(reason)
                case {"kind": "output"} if length <= BODY_BYTES_MAX:
                    body = await link.read_body(length)
                    await self._log(body.decode("utf-8", "replace").split("\n"))
                case _:
                    return messages.read_reply(text, length, call.reply_type)

    async def _send_data(self, link: Link, path: Path, reply_type: type[Any]) -> str:
        """Send the data unless the host has it, and return its path there."""
        # The daemon refuses to train on data that changed after its approval, which asked for the statistics.
        if self._sent is None or self._sent[0] != path or reply_type is messages.StatisticsReply:
            data = await asyncio.to_thread(_list, path, self._launch, self._settings.shared_folders)
            if self._sent is None or self._sent[1].version != data.version:
                if self._sent is not None:
                    await link.send(({"do": "clear"}, []))
                if data.in_place is not None:
                    await _link_to(link, data.name, data.in_place)
                await _upload(link, data.files, in_memory=data.in_memory)
            self._sent = path, data
        return self._sent[1].name

    async def _log(self, lines: list[str]) -> None:
        if self._launch.output is not None:
            await asyncio.to_thread(self._launch.output, [printable(line) for line in lines])

    async def _drop_link(self) -> None:
        link, self._link, self._sent, self._loaded, self._worked_s = self._link, None, None, None, None
        if link is not None:
            await link.stop()


def _shared_places(launch: Launch, shared_folders: Sequence[str]) -> dict[str, Any]:
    """The host's settings for its sandbox, the output folder and data in place. Blocks; raises `OSError`."""
    # A worker may be on this machine, or mount its disks, without any shared folder in the settings.
    places: dict[str, Any] = {"hidden": [str(path) for path in launch.hidden()]}
    if not shared_folders:
        return places
    places["protected"] = [os.path.realpath(path) for path in launch.protected()]
    if launch.outputs is not None and (folder := launch.outputs.folder) is not None:
        real = folder.path.parent.resolve() / folder.path.name
        if is_shared([real], shared_folders):
            folder.create()
            places |= {"outputs": str(real), "outputs_advice": launch.outputs.advice}
    return places


def _shared_among(files: Mapping[str, Path], shared_folders: Sequence[str]) -> dict[str, Path]:
    """The real paths of those files that are in a shared folder. Blocking."""
    real = {name: path.resolve() for name, path in files.items()}
    return {name: path for name, path in real.items() if is_shared([path], shared_folders)}


def _list(path: Path, launch: Launch, shared_folders: Sequence[str]) -> _Data:
    """Blocking. Raises `DataFolderError`, `OSError`."""
    name, notes = f"data/{path.name}", tuple[str, ...]()
    files = {name: path}
    real = [path.resolve()]
    if path.is_dir():
        if launch.source is None and not is_parquet_folder(path):
            raise DataFolderError(f"{path} is a folder, but only a program's load_data can read one. Choose a file.")
        folder = scan(path, launch.protected())
        name, notes = f"data/{folder.root.name}", folder.notes
        files = {f"{name}/{inner}": Path(file) for inner, file in folder.files.items()}
        real += folder.targets
    elif not path.stat().st_nlink:
        # Vault data, which is decrypted to a new in-memory file for the approval and again for the job.
        return _Data(name, files, True, (name, digest_of(path)), notes)
    statuses = {inner: file.stat() for inner, file in files.items()}
    version = {inner: (stat.st_ino, stat.st_size, stat.st_ctime_ns) for inner, stat in statuses.items()}
    if is_shared(real, shared_folders):
        return _Data(name, {}, False, version, notes, in_place=real[0])
    if shared_folders:
        notes += (f"The data is copied to the Dask worker, because it is not all in `shared_folders`: {real[0]}",)
    return _Data(name, files, False, version, notes)


async def _link_to(link: Link, name: str, real: Path) -> None:
    """Have the host use a file or folder in place, if it sees the same one there."""
    header = {"do": "link", "path": name, "target": str(real)}
    await link.send((header | {"fingerprint": await asyncio.to_thread(fingerprint, real)}, []))


async def _upload(link: Link, files: Mapping[str, Path], *, in_memory: bool) -> None:
    """Send files in pieces, and small ones together."""
    groups = _frames_of(files, in_memory)
    while frames := await asyncio.to_thread(next, groups, None):
        await link.send(*frames)


def _frames_of(files: Mapping[str, Path], in_memory: bool) -> Iterator[list[tuple[dict[str, Any], list[bytes]]]]:
    frames: list[tuple[dict[str, Any], list[bytes]]] = []
    size = 0
    for name, path in files.items():
        with path.open("rb") as file:
            is_last = False
            while not is_last:
                piece = file.read(PIECE_BYTES)
                is_last = len(piece) < PIECE_BYTES
                frames.append(({"do": "append", "path": name, "in_memory": in_memory, "is_last": is_last}, [piece]))
                size += len(piece) + len(name)
                if size >= PIECE_BYTES:
                    yield frames
                    frames, size = [], 0
    if frames:
        yield frames
