"""The task file that an operator runs, as the ledger's terms and the document that runners get.

Reading it cuts and keeps the task's files where the daemon serves them from.
"""

import asyncio
import io
import tempfile
import tomllib
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Annotated, Any

import pyarrow as pa
from pydantic import BaseModel, ConfigDict, Field, JsonValue, ValidationError

from node.app.common.units import duration_ms, size_mb
from node.app.folder.settings import Folder, read_settings
from node.app.tasks.allowlist import Programs
from node.app.tasks.builtin import shipped
from node.app.tasks.engines import engine_of
from node.base.errors import ExplainedError, describe_errors
from node.base.table_formats import TABLE_KINDS
from node.base.types import Digest, data_owner
from node.base.work import ItemResult, Resources, WorkError, WorkProgram, WorkRange, plain_file_name
from node.engine.tasks import Inputs, TaskStore
from node.engine.tasks.documents import (
    DOCUMENT_BYTES_MAX,
    INPUT_FILE_BYTES_MAX,
    INPUT_FILES_MAX,
    DocumentError,
    read_inputs,
)
from node.ledger.contracts.resources import Amount
from node.ledger.contracts.tasks import Propose, Source
from node.ledger.contracts.tasks.types import ITEMS_MAX
from node.tables import file_source, open_rows, open_writer

ROWS = "rows:"


class TaskFileError(ExplainedError):
    """A task file that cannot be run; the text says what to mend."""


class Needs(BaseModel):
    """What one item takes."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    cpu: Annotated[int, Field(ge=1)] = 1
    memory: str = "1 GB"
    gpu: Annotated[int, Field(ge=0)] = 0


class TaskFile(BaseModel):
    """The fields of a task file."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    program: str
    """A shipped one's name, a .py file beside the task file, or the SHA-256 of an allowed program, or its beginning."""
    name: str = ""
    data: list[str] = []
    purpose: str = ""
    """Of using the data, in the words of the grants."""
    files: list[str] = []
    """Beside the task file; they go to whoever runs an item."""
    split: int | list[Any] | str | None = None
    config: dict[str, JsonValue] = {}
    needs: Needs = Needs()
    start_within: str = "30 min"
    run_at_most: str = "2 h"
    tolerance: Annotated[float, Field(ge=0, le=1)] = 1e-6


def read_task_file(path: Path) -> TaskFile:
    """Raises `TaskFileError`."""
    try:
        return TaskFile.model_validate(tomllib.loads(path.read_text("utf-8-sig")))
    except OSError as error:
        raise TaskFileError(f"cannot read {path}: {error.strerror}") from error
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise TaskFileError(f"{path} is not valid TOML in UTF-8: {error}") from error
    except ValidationError as error:
        raise TaskFileError(f"{path} cannot be used: {describe_errors(error)}") from error


def prepare(root: Path, path: Path, described: TaskFile, bases: dict[str, Digest | None]) -> Propose:
    """Keep the task's inputs in the member's folder, and return its terms. `bases` are the grants by data set.

    Raises `TaskFileError`, `AmountError`, `OSError`.
    """
    task_store, program = TaskStore(Folder(root).tasks), _program(root, path, described.program)
    files = [path.parent / name for name in described.files]
    if len({file.name for file in files}) < len(files):
        raise TaskFileError(f"{path}: two of the `files` have the same name")
    with tempfile.TemporaryDirectory(prefix="lepton-task-") as folder:
        parts = list(islice(_parts(path, described, Path(folder)), INPUT_FILES_MAX + 1))
        files = [file for file in files if not parts or file.name not in _cut(described)] + parts
        if len(files) > INPUT_FILES_MAX:
            raise TaskFileError(f"{path}: a task has up to {INPUT_FILES_MAX} files and pieces: make the pieces larger")
        kept = {file.name: task_store.keep_input(_content(file)) for file in files}
    needs = Amount(described.needs.cpu, size_mb(described.needs.memory), described.needs.gpu)
    is_cut = isinstance(described.split, str) and (described.split == "files" or described.split.startswith(ROWS))
    if is_cut and not described.files and not described.data:
        raise TaskFileError(f"{path}: `split` divides the task's `files`: name them")
    items = [part.name for part in parts] if is_cut and not described.data else _items(root, path, described, program)
    count = items if isinstance(items, int) else len(items)
    if not 0 <= count <= ITEMS_MAX:
        raise TaskFileError(f"{path}: `split` gives {count} items; a task has 0 to {ITEMS_MAX}")
    inputs = Inputs(
        name=program.name,
        source=program.source,
        items=None if isinstance(items, int) else items,
        config=described.config,
        files=kept,
        parts=[part.name for part in parts],
        tolerance=described.tolerance,
    )
    return Propose(
        described.name or program.name,
        Digest(bytes.fromhex(program.digest)),
        Digest(bytes.fromhex(task_store.keep_input(_document(path, inputs)))),
        count,
        tuple(Source(data, bases[data]) for data in described.data),
        described.purpose,
        needs,
        duration_ms(described.start_within),
        duration_ms(described.run_at_most),
    )


def shared_files(path: Path, described: TaskFile) -> dict[Path, int]:
    """The files that the task sends to other members, with their sizes in bytes. Raises `TaskFileError`."""
    try:
        return {file: file.stat().st_size for file in (path.parent / name for name in described.files)}
    except OSError as error:
        raise TaskFileError(f"cannot read {error.filename}: {error.strerror}") from error


def _document(path: Path, inputs: Inputs) -> bytes:
    """The inputs as JSON, if runners will accept them."""
    content, advice = inputs.model_dump_json().encode(), "put large values into `files`"
    if len(content) > DOCUMENT_BYTES_MAX:
        raise TaskFileError(f"{path}: the items and `config` exceed {DOCUMENT_BYTES_MAX >> 20} MiB: {advice}")
    try:
        read_inputs(content)
    except DocumentError as error:
        raise TaskFileError(f"{path}: an item or `config` is too large or too deep ({error}): {advice}") from error
    return content


def _program(root: Path, path: Path, named: str) -> WorkProgram:
    if (known := shipped().get(named)) is not None:
        return known
    beside = path.parent / named
    if beside.suffix == ".py" and beside.is_file():
        # With universal newlines, as `program allow` reads it: one file has one digest.
        return WorkProgram(beside.stem, io.TextIOWrapper(io.BytesIO(_content(beside)), "utf-8-sig", "replace").read())
    allowed = [found for found in Programs(Folder(root)).allowed() if named and found.stem.startswith(named)]
    if len(allowed) == 1:
        return WorkProgram(named, allowed[0].read_text("utf-8"))
    raise TaskFileError(
        f"{path}: there is no program {named!r}: take one of {', '.join(shipped())}, a .py file beside the task file, "
        "or the digest of an allowed program, as lepton program list shows it"
    )


def _items(root: Path, path: Path, described: TaskFile, program: WorkProgram) -> int | list[Any]:
    """The items, or their number. Raises `TaskFileError`."""
    split = described.split
    if described.data:
        if split not in (None, "members"):
            raise TaskFileError(
                f'{path}: work on `data` has one item for each data set: leave `split` out, or "members"'
            )
        if strange := [data for data in described.data if data_owner(data) is None]:
            raise TaskFileError(
                f"{path}: {strange[0]!r} names no data set: write owner/name; local files go to `files`"
            )
        return list(described.data)
    if isinstance(split, int | list) and not isinstance(split, bool):
        return split
    if split is not None:
        raise TaskFileError(
            f'{path}: `split` is a number, a list, "files", "rows:10000", or with `data` "members", not {split!r}'
        )
    result = asyncio.run(_split(root, path, described, program))
    if result.failure is not None:
        raise TaskFileError(f"{path}: say by `split` what the items are; the program does not: {result.failure}")
    if not isinstance(result.value, list):
        raise TaskFileError(f"the program's function split returned no list, but {type(result.value).__name__}")
    return result.value


async def _split(root: Path, path: Path, described: TaskFile, program: WorkProgram) -> ItemResult:
    """What the program's own `split` gives."""
    found: list[ItemResult] = []
    engine = engine_of(read_settings(root))
    files = {Path(name).name: path.parent / name for name in described.files}
    needs = Resources(1, size_mb(described.needs.memory) << 20)
    work = WorkRange(program, [None], described.config, "split", files=files, needs=needs)
    try:
        await engine.run(work, found.append)
    except WorkError as error:
        raise TaskFileError(f"the program can't be run here: {error}") from error
    finally:
        await engine.close()
    return found[0]


def _cut(described: TaskFile) -> list[str]:
    """The files of which each item gets a part, or one."""
    names = [Path(name).name for name in described.files]
    return [name for name in names if Path(name).suffix.lower() in TABLE_KINDS] or names


def _parts(path: Path, described: TaskFile, folder: Path) -> Iterator[Path]:
    """The files of which each item gets one: those of the task, or pieces of its table. Raises `TaskFileError`."""
    if described.split == "files":
        yield from (path.parent / name for name in described.files if Path(name).name in _cut(described))
    if not isinstance(described.split, str) or not described.split.startswith(ROWS):
        return
    digits, tables = described.split.removeprefix(ROWS), _cut(described)
    if not digits.isdecimal() or int(digits) < 1 or len(tables) != 1:
        raise TaskFileError(f'{path}: "{ROWS}10000" cuts the one table in `files` into pieces of so many rows')
    (table,) = (path.parent / name for name in described.files if Path(name).name == tables[0])
    rows = open_rows(file_source(table))
    batches = [batch.cells for batch in rows.batches]
    whole = pa.Table.from_batches(batches) if batches else pa.table({})
    for number, start in enumerate(range(0, len(whole), int(digits))):
        piece = folder / f"{table.stem}-{number:05}{table.suffix}"
        with open_writer(piece, escape=False) as writer:
            for batch in whole.slice(start, int(digits)).to_batches():
                writer.write(batch)
        yield piece


def _content(path: Path) -> bytes:
    try:
        plain_file_name(path.name)
        if path.stat().st_size > INPUT_FILE_BYTES_MAX:
            raise TaskFileError(
                f'{path} has more than {INPUT_FILE_BYTES_MAX >> 20} MiB: cut it, as by split = "rows:10000"'
            )
        return path.read_bytes()
    except ValueError as error:
        raise TaskFileError(f"rename {path}: {error}") from error
    except OSError as error:
        raise TaskFileError(f"cannot read {path}: {error.strerror}") from error
