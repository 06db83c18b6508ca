"""Tasks, offers and leases on a server. A task's program and files are read on this machine, and uploaded."""

import tomllib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from node.api.compute.archive import archive_name
from node.api.errors import InvalidArgument
from node.api.remote.errors import NeedsServer
from node.api.remote.forwarding import RemoteSession, remote
from node.api.resources import Resources
from node.api.session import run_in_thread
from node.api.tasks import Sharing, Tasks, sharing_of
from node.app.authoring.files.shared_files import read_shared_program
from node.app.operations.arguments import UPLOADS_MAX
from node.app.tasks.file_lists import expand
from node.base.atomic_files import atomic_write
from node.base.config_files import parse_toml, read_config_text
from node.base.file_limits import TASK_BYTES_MAX, OversizedError
from node.base.findings.acceptance import accepting
from node.base.private_files import CODE as PRIVATE_FILE
from node.edge.rpc import Outcome

ARCHIVE_BYTES_MAX: Final = 1 << 40


@dataclass(frozen=True, slots=True)
class _LocalTask:
    """What a task file names on this machine. The server validates the rest."""

    text: str
    program: str
    files: list[Path]
    data: list[str]
    lenders: list[str] | None


@remote("tasks")
class RemoteTasks(Tasks):
    """The methods of `Tasks`. Use `result` and `download` instead of `end` and `results`."""

    _session: RemoteSession

    async def run(self, file: Path | str, *, accept: Sequence[str] = ()) -> Outcome:
        if any(acceptance.partition(":")[0] != PRIVATE_FILE for acceptance in accept):
            raise NeedsServer("accepting a finding in a task's tables")
        task = await run_in_thread(lambda: _read_task(Path(file)))
        with accepting(accept):
            source = await run_in_thread(lambda: _source(Path(file), task.program))
        uploads = [await self._session.connection.upload(path, path.name) for path in task.files]
        outcome: Outcome = await self._session.call("tasks.run", text=task.text, source=source, files=uploads)
        return outcome

    async def sharing(self, file: Path | str) -> Sharing:
        task = await run_in_thread(lambda: _read_task(Path(file)))
        org = (await self._session.call("member.status"))["org"]
        sizes = {path: path.stat().st_size for path in task.files}
        return sharing_of(org, sizes, task.data, task.lenders, await self._session.call("resources.get"))

    async def download(self, task: str, out: Path | str | None = None) -> Path:
        id_ = (await self.get(task))["id"]
        path = Path(out or archive_name(bytes.fromhex(id_).hex()))
        with atomic_write(path) as file:
            await self._session.connection.download("tasks.download", {"task": id_}, file, ARCHIVE_BYTES_MAX)
        return path


@remote("resources")
class RemoteResources(Resources):
    """The methods of `Resources`."""

    _session: RemoteSession

    async def offer(self, file: Path | str | None, *, bandwidth: str = "", accept: Sequence[str] = ()) -> Outcome:
        text = None if file is None else await run_in_thread(lambda: _read_text(Path(file)))
        with accepting(accept):
            outcome: Outcome = await self._session.call("resources.offer", text=text, bandwidth=bandwidth)
        return outcome


def _read_task(path: Path) -> _LocalTask:
    text = _read_text(path)
    try:
        fields = parse_toml(text)
    except tomllib.TOMLDecodeError as error:
        raise InvalidArgument(f"{path} is not valid TOML: {error}") from error
    names, data = (_texts(path, field, fields.get(field, [])) for field in ("files", "data"))
    lenders = _texts(path, "lenders", fields["lenders"]) if "lenders" in fields else None
    try:
        files = [path.parent / name for name in expand(path.parent, names)]
    except ValueError as error:
        raise InvalidArgument(f"{path}: {error}") from error
    if missing := [file for file in files if not file.is_file()]:
        raise InvalidArgument(f"cannot read {missing[0]}: there is no such file on this machine")
    if len(files) > UPLOADS_MAX:
        raise InvalidArgument(f"{path} has {len(files)} files, but a remote task can have at most {UPLOADS_MAX}")
    return _LocalTask(text, str(fields.get("program", "")), files, data, lenders)


def _source(path: Path, named: str) -> str:
    """Empty for a built-in or an allowed program, which the server has."""
    # Imported lazily: it reads the built-in programs.
    from node.app.tasks.builtin import KINDS

    program = path.parent / named
    if named and named not in KINDS and (program.suffix == ".py" or program.is_dir()):
        return read_shared_program(program)
    return ""


def _texts(path: Path, field: str, value: object) -> list[str]:
    if not isinstance(value, list) or not all(isinstance(entry, str) for entry in value):
        raise InvalidArgument(f"{path}: `{field}` must be a list of names")
    return value


def _read_text(path: Path) -> str:
    try:
        return read_config_text(path, TASK_BYTES_MAX)
    except OSError as error:
        raise InvalidArgument(f"cannot read {path}: {error.strerror}") from error
    except OversizedError as error:
        raise InvalidArgument(f"{path} {error}") from error
    except UnicodeDecodeError as error:
        raise InvalidArgument(f"{path} is not in UTF-8: {error}") from error
