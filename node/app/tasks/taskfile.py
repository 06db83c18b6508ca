"""Reads a task file, and turns it into a ledger proposal and the inputs document for its runners.

The task's files are split if requested, and stored in the folder from which the daemon serves them.
"""

import asyncio
import io
import json
import tempfile
import tomllib
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import islice
from pathlib import Path
from typing import Annotated, Any

import pyarrow as pa
from pydantic import BaseModel, ConfigDict, Field, JsonValue, ValidationError, field_validator
from pydantic_core import to_jsonable_python

from node.app.authoring.files.checks.compute import task_problems
from node.app.authoring.files.checks.values import duration_problems
from node.app.authoring.files.forecast_job import series_for_protocol
from node.app.authoring.files.job_forms import form_of
from node.app.authoring.files.jobfile import read_job_file
from node.app.authoring.files.shared_files import read_shared_program
from node.app.authoring.files.typical_values import typical_for_protocol
from node.app.consent.datasets.copies import identity_of
from node.app.folder.settings import Folder, read_settings
from node.app.tasks.allowlist import Programs
from node.app.tasks.builtin import builtin_programs, program_to_send
from node.app.tasks.builtin.inputs import NO_TRAINING_ON_DATA, RESULTS
from node.app.tasks.engines import engine_of
from node.app.tasks.exemptions import with_exemptions
from node.app.tasks.file_lists import expand
from node.app.tasks.generators import generator_warnings
from node.app.tasks.imports import imported_modules
from node.app.tasks.model_programs import model_source, wrapper
from node.app.tasks.new_inputs import NewInputs
from node.app.tasks.table_findings import require_sound_tables
from node.app.text.units import duration_ms, size_mb
from node.base.buffers.mapped import read_or_map
from node.base.config_files import parse_toml, read_config_text
from node.base.errors import ExplainedError, describe_errors
from node.base.file_limits import TASK_BYTES_MAX, OversizedError
from node.base.messages import Message
from node.base.output_links import require_no_output_link
from node.base.parquet_folders import suffix_of_pieces
from node.base.sandbox.bundle import BundleError, pack
from node.base.table_formats import TABLE_KINDS, is_compressed, table_stem
from node.base.types import Digest, data_owner
from node.base.work import ItemResult, Resources, WorkError, WorkProgram, WorkRange, plain_file_name
from node.edge.compute.values import to_input_json
from node.engine.tasks import Inputs, TaskStore
from node.engine.tasks.documents import (
    DOCUMENT_BYTES_MAX,
    INPUT_FILE_BYTES_MAX,
    INPUT_FILES_MAX,
    DocumentError,
    read_inputs,
    write_inputs,
)
from node.learning.spec.families import family_of
from node.learning.spec.history import FALLBACK_SINCE
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model
from node.learning.spec.split_rule import FOLLOWS_SPLIT
from node.learning.spec.time_limit import TIME_LIMIT_SINCE
from node.ledger.contracts.resources import Amount
from node.ledger.contracts.tasks import Propose, Source
from node.ledger.contracts.tasks.types import ATTEMPTS_MAX, ITEMS_MAX, TIME_MS_MAX
from node.tables import file_source, open_rows, open_writer

ROWS = "rows:"


class TaskFileError(ExplainedError):
    """A task file is invalid."""


class Needs(BaseModel):
    """The resources that one item needs."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    cpu: Annotated[int, Field(ge=1)] = 1
    """Cores."""
    memory: str = "1 GB"
    """The limit for all of the item's processes. See docs/debugging.md#raise-the-memory-and-disk-limits."""
    gpu: Annotated[int, Field(ge=0)] = 0
    """GPUs."""


class TaskFile(BaseModel):
    """The TOML file that `lepton task run` reads. Unknown fields are errors. For examples, see docs/tasks.md."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    program: str
    """A built-in program's name, a `.py` file or folder next to the task file, or the SHA-256 (or a prefix of it) of a
    program that you have allowed."""
    name: str = ""
    """What members see in `lepton task list`. Default: the program's name."""
    data: list[str] = []
    """Data sets, as `owner/name`. Each is one item, which runs where the data is stored."""
    purpose: str = ""
    """What `data` is used for. It must match the grants."""
    files: list[str] = []
    """Files that the program reads, relative to the task file: up to 256 MiB each, and 2 GiB for one item. A folder or
    a pattern, such as `"days/*.csv"`, stands for its files. A task with files runs only on your own
    machines, unless it names `lenders`."""
    lenders: list[str] | None = None
    """The only other members that may run items, and so read the task's program, items and `files`. Default: none if
    the task has `files`, and otherwise any member. A task with `data` runs at the data's owners instead."""
    split: int | list[Any] | str | None = None
    """How to split the task into items: a count, a list, `"files"` for one item per file, or `"rows:10000"` for chunks
    of the table in `files`. Default: the program's own `split`. A task with no items completes immediately."""
    config: dict[str, JsonValue] = {}
    """Values that are passed to the program's functions."""
    needs: Needs = Needs()
    """The resources for one item."""
    start_within: str = "30 min"
    """If no item has started by then, the task ends and reports why."""
    run_at_most: str = "2 h"
    """The task's time limit. Completed results are kept."""
    item_run_at_most: str | None = None
    """The time limit for one attempt at an item. Default: `run_at_most`."""
    attempts: Annotated[int, Field(ge=1, le=ATTEMPTS_MAX)] = 3
    """How often an item runs before its failure is final, at another member if possible. An item on a data set runs
    once."""
    stop_if_broken: bool = True
    """Whether to stop the task if its first items and a sample from across the list all fail."""
    tolerance: Annotated[float, Field(ge=0, le=1)] = 1e-6
    """The relative tolerance for numbers when an item is rerun for verification."""
    unverified_files: list[str] = []
    """Names or patterns, such as `"*.png"`, of output files that may differ between machines. Verification compares
    all others byte for byte."""

    @field_validator("split", "config", mode="before")
    @classmethod
    def _as_json(cls, value: Any) -> Any:
        """TOML has dates, NaN and infinities, and JSON has none of them."""
        return json.loads(to_input_json(to_jsonable_python(value)))


def read_task_file(path: Path) -> TaskFile:
    """Raises `TaskFileError`."""
    try:
        return TaskFile.model_validate(parse_toml(read_config_text(path, TASK_BYTES_MAX)))
    except OSError as error:
        raise TaskFileError(f"cannot read {path}: {error.strerror}") from error
    except OversizedError as error:
        raise TaskFileError(f"{path} {error}") from error
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise TaskFileError(f"{path} is not valid TOML in UTF-8: {error}") from error
    except ValidationError as error:
        raise TaskFileError(f"{path} is not a valid task file: {describe_errors(error)}") from error


def prepare(
    root: Path,
    path: Path,
    task_file: TaskFile,
    bases: dict[str, Digest | None],
    stored: NewInputs | None = None,
    protocol: int = FALLBACK_SINCE,
    warn: Callable[[str], None] = lambda _message: None,
    *,
    is_remote: bool = False,
) -> Propose:
    """Store the task's inputs in the member's folder, and return its proposal. `bases` has each dataset's grant.

    With `stored`, the caller can discard the inputs. Raises `TaskFileError`, `FindingError`, `AmountError`, `OSError`.
    """
    stored = stored or NewInputs(root)
    task_file = _with_all_files(path, task_file)
    if task_file.data and task_file.lenders is not None:
        raise TaskFileError(f"{path}: a task with `data` runs only at the data's owners: omit `lenders`")
    options = _attempt_options(path, task_file)
    files = [path.parent / name for name in task_file.files]
    for file in files:
        require_no_output_link(file)
    program = _checked_program(root, path, task_file, files, warn)
    task_file = _for_builtin(path, task_file, files)
    # The server parses no upload of a remote user outside the sandbox.
    if _reads_tables(task_file) and not is_remote:
        require_sound_tables(task_file.program, files)
    digests, parts = _store_files(path, task_file, files, stored, protocol, warn)
    needs = Amount(task_file.needs.cpu, size_mb(task_file.needs.memory), task_file.needs.gpu)
    items = _items(root, path, task_file, program, parts, is_remote)
    count = items if isinstance(items, int) else len(items)
    if not 0 <= count <= ITEMS_MAX:
        raise TaskFileError(f"{path}: `split` gives {count} items; a task has 0 to {ITEMS_MAX}")
    program = program_to_send(program, protocol)
    inputs = Inputs(
        name=program.name,
        source=program.source,
        items=None if isinstance(items, int) else items,
        config=with_exemptions(task_file.config, task_file.program, task_file.unverified_files),
        files=digests,
        parts=parts,
        tolerance=task_file.tolerance,
        **options,
    )
    document = Digest(bytes.fromhex(stored.keep_document(_document(path, inputs), digests.values())))
    TaskStore(Folder(root).tasks).keep_origins(document, [identity_of(path.parent / name) for name in task_file.files])
    terms = Propose(
        task_file.name or program.name,
        Digest(bytes.fromhex(program.digest)),
        document,
        count,
        tuple(Source(data, bases[data]) for data in task_file.data),
        task_file.purpose,
        needs,
        duration_ms(task_file.start_within),
        duration_ms(task_file.run_at_most),
    )
    if problem := next(task_problems(terms), None):
        raise TaskFileError(f"{path}: {problem}")
    return terms


def shared_files(path: Path, task_file: TaskFile) -> dict[Path, int]:
    """The files that the task's runners get, with their sizes in bytes. Raises `TaskFileError`."""
    task_file = _with_all_files(path, task_file)
    try:
        return {file: file.stat().st_size for file in (path.parent / name for name in task_file.files)}
    except OSError as error:
        raise TaskFileError(f"cannot read {error.filename}: {error.strerror}") from error


def _checked_program(
    root: Path, path: Path, task_file: TaskFile, files: list[Path], warn: Callable[[str], None]
) -> WorkProgram:
    if task_file.program == "train" and task_file.data:
        raise TaskFileError(f"{path}: {NO_TRAINING_ON_DATA}")
    try:
        program = task_program(root, path, task_file.program, files)
    except BundleError as error:
        raise TaskFileError(f"{path}: {error}") from error
    if task_file.program not in builtin_programs():
        for warning in generator_warnings(program.source):
            warn(warning)
    return program


def _reads_tables(task_file: TaskFile) -> bool:
    """Whether Lepton reads the tables among the task's files, and not only the task's own program."""
    return task_file.program in builtin_programs() or str(task_file.split).startswith(ROWS)


def _for_builtin(path: Path, task_file: TaskFile, files: list[Path]) -> TaskFile:
    """Complete the `config` of a built-in program, and check its `split`."""
    if task_file.program == "search":
        task_file = _with_default_search(path, task_file, files)
    if task_file.program in ("search", "validate"):
        task_file = task_file.model_copy(update={"config": {**task_file.config, FOLLOWS_SPLIT: True}})
    if task_file.program == "predict" and str(task_file.split).startswith(ROWS) and any(map(_has_history, files)):
        raise TaskFileError(
            f"{path}: the model has history features, and `split` would cut rows off from their history. Remove it, "
            "or run one task for each file of whole groups"
        )
    return task_file


def _store_files(
    path: Path, task_file: TaskFile, files: list[Path], stored: NewInputs, protocol: int, warn: Callable[[str], None]
) -> tuple[dict[str, str], list[str]]:
    """Split and store the files. Returns the SHA-256 of each by its name, and the names of the per-item ones."""
    if repeated := [name for name, count in Counter(file.name for file in files).items() if count > 1]:
        raise TaskFileError(f"{path}: two of the `files` have the same name, {repeated[0]}: rename one")
    with tempfile.TemporaryDirectory(prefix="lepton-task-") as folder:
        parts = list(islice(_parts(path, task_file, Path(folder)), INPUT_FILES_MAX + 1))
        files = [file for file in files if not parts or file.name not in _files_to_split(task_file)] + parts
        if len(files) > INPUT_FILES_MAX:
            raise TaskFileError(
                f"{path}: more than {INPUT_FILES_MAX} files and pieces: use fewer files or larger pieces"
            )
        if task_file.program in ("search", "validate", "train") and protocol < FALLBACK_SINCE:
            files = [_older_job(file, protocol, Path(folder), warn) if _is_job(file) else file for file in files]
        digests = {file.name: stored.keep(_content(file)) for file in files}
    return digests, [part.name for part in parts]


def _with_all_files(path: Path, task_file: TaskFile) -> TaskFile:
    try:
        return task_file.model_copy(update={"files": expand(path.parent, task_file.files)})
    except ValueError as error:
        raise TaskFileError(f"{path}: {error}") from error


def _attempt_options(path: Path, task_file: TaskFile) -> dict[str, Any]:
    """The fields of `Inputs` that limit an item's attempts."""
    if task_file.data and "attempts" in task_file.model_fields_set and task_file.attempts > 1:
        raise TaskFileError(
            Message.of(
                "{path}: an item on a data set runs once: omit `attempts`, and use {lepton task retry}", path=path
            )
        )
    timeout_ms = TIME_MS_MAX if task_file.item_run_at_most is None else duration_ms(task_file.item_run_at_most)
    if problem := next(duration_problems("`item_run_at_most`", timeout_ms, TIME_MS_MAX), None):
        raise TaskFileError(f"{path}: {problem}")
    return {
        "version": 2,
        "attempts": task_file.attempts,
        "item_timeout_ms": timeout_ms,
        "stop_if_broken": task_file.stop_if_broken,
    }


def _has_history(file: Path) -> bool:
    """Whether this is a model whose predictions depend on earlier rows."""
    if file.suffix.lower() != ".safetensors":
        return False
    return JobSpec.within(open_model(read_or_map(file))[0]).recipe.history is not None


def _is_job(file: Path) -> bool:
    return file.suffix.lower() in (".toml", ".json") and file.name != RESULTS


def _older_job(file: Path, protocol: int, folder: Path, warn: Callable[[str], None]) -> Path:
    """The job file, or a copy in `folder` without what the network's members cannot read yet."""
    job = read_job_file(file)
    recipe, notes = series_for_protocol(job["recipe"], protocol)
    recipe, typical_notes = typical_for_protocol(recipe, protocol)
    notes += typical_notes
    if protocol < TIME_LIMIT_SINCE:
        # A task trains all steps anyway.
        recipe = {name: value for name, value in recipe.items() if name != "time_limit"}
    for note in notes:
        warn(note)
    if recipe == job["recipe"]:
        return file
    copy = folder / "job.json"
    copy.write_text(json.dumps({**job, "recipe": recipe}, default=str))
    return copy


def _with_default_search(path: Path, task_file: TaskFile, files: list[Path]) -> TaskFile:
    """Give a family without `training` its own default search, because the program's is a field of that table."""
    jobs = [file for file in files if _is_job(file)]
    family = family_of(read_job_file(jobs[0])["recipe"] if len(jobs) == 1 else None)
    if not (default := form_of(family).default_search):
        return task_file
    config = {"search": dict(default), **task_file.config}
    if isinstance(ranges := config["search"], dict) and any(name.startswith("training.") for name in ranges):
        raise TaskFileError(
            f'{path}: {family.name} have no `training` fields; search settings such as "model.max_depth"'
        )
    return task_file.model_copy(update={"config": config})


def _document(path: Path, inputs: Inputs) -> bytes:
    """Encode the inputs as JSON, and check that runners will accept them."""
    content, advice = write_inputs(inputs), "put large values into `files`"
    if len(content) > DOCUMENT_BYTES_MAX:
        raise TaskFileError(f"{path}: the items and `config` exceed {DOCUMENT_BYTES_MAX >> 20} MiB: {advice}")
    try:
        read_inputs(content)
    except DocumentError as error:
        raise TaskFileError(f"{path}: an item or `config` is too large or too deep ({error}): {advice}") from error
    return content


def task_program(root: Path, path: Path, named: str, files: list[Path]) -> WorkProgram:
    """The program that a task file names. Raises `TaskFileError`, `BundleError`."""
    if (builtin := builtin_programs().get(named)) is not None:
        source = model_source(named, files)
        return builtin if source is None else wrapper(named, source)
    local = path.parent / named
    if local.suffix == ".py" and local.is_file():
        # With universal newlines, as `program allow` reads it: one file has one digest.
        source = io.TextIOWrapper(io.BytesIO(_content(local)), "utf-8-sig", "replace").read()
        modules = imported_modules(source, [file for file in files if file.name != local.name])
        return WorkProgram(local.stem, pack(local.name, {**modules, local.name: source}) if modules else source)
    if named and local.is_dir():
        return WorkProgram(local.resolve().name, read_shared_program(local))
    allowed = [source for source in Programs(Folder(root)).allowed() if named and source.stem.startswith(named)]
    if len(allowed) == 1:
        return WorkProgram(named, allowed[0].read_text("utf-8"))
    raise TaskFileError(
        Message.of(
            "{path}: there is no program {named!r}: use one of {names}, a .py file or folder next to the task file, "
            "or the digest of an allowed program (see {lepton program list})",
            path=path,
            named=named,
            names=", ".join(builtin_programs()),
        )
    )


def _items(
    root: Path, path: Path, task_file: TaskFile, program: WorkProgram, parts: list[str], is_remote: bool
) -> int | list[Any]:
    """The items, or their number. Raises `TaskFileError`."""
    split = task_file.split
    if task_file.data:
        if split not in (None, "members"):
            raise TaskFileError(
                f'{path}: a task with `data` has one item per dataset: omit `split`, or set it to "members"'
            )
        if invalid := [data for data in task_file.data if data_owner(data) is None]:
            raise TaskFileError(
                f"{path}: {invalid[0]!r} is not a dataset name: write owner/name, and list local files in `files`"
            )
        return list(task_file.data)
    if isinstance(split, str) and (split == "files" or split.startswith(ROWS)):
        if not task_file.files:
            raise TaskFileError(f"{path}: this `split` divides the task's `files`, but none are listed")
        return parts
    if isinstance(split, int | list) and not isinstance(split, bool):
        return split
    if split is not None:
        raise TaskFileError(
            f'{path}: `split` must be a number, a list, "files", "rows:N" or (with `data`) "members", not {split!r}'
        )
    result = asyncio.run(_split(root, path, task_file, program, is_remote))
    if result.failure is not None:
        raise TaskFileError(
            f"{path}: set `split`, because the program's split function is missing or failed: {result.failure}"
        )
    if not isinstance(result.value, list):
        raise TaskFileError(f"the program's split function must return a list, not {type(result.value).__name__}")
    return result.value


async def _split(root: Path, path: Path, task_file: TaskFile, program: WorkProgram, is_remote: bool) -> ItemResult:
    """Run the program's `split` function."""
    results: list[ItemResult] = []
    engine = engine_of(read_settings(root), root)
    files = {Path(name).name: path.parent / name for name in task_file.files}
    # The items may need more than this machine has, because they can run elsewhere.
    needs = Resources(1, min(size_mb(task_file.needs.memory) << 20, (await engine.capacity()).memory_bytes))
    work = WorkRange(
        program,
        [None],
        task_file.config,
        "split",
        files=files,
        needs=needs,
        requires_sandbox=is_remote,
    )
    try:
        await engine.run(work, results.append)
    except WorkError as error:
        raise TaskFileError(f"cannot run the program on this machine: {error}") from error
    finally:
        await engine.close()
    return results[0]


def _files_to_split(task_file: TaskFile) -> list[str]:
    """The names of the files to divide among the items: the tables, or all files if there are none."""
    names = [Path(name).name for name in task_file.files]
    compressed = list(filter(is_compressed, names)) if task_file.split != "files" else []
    return [name for name in names if Path(name).suffix.lower() in TABLE_KINDS] or compressed or names


def _parts(path: Path, task_file: TaskFile, folder: Path) -> Iterator[Path]:
    """The per-item files: the task's own files, or pieces of its table. Raises `TaskFileError`."""
    if task_file.split == "files":
        yield from (path.parent / name for name in task_file.files if Path(name).name in _files_to_split(task_file))
    if not isinstance(task_file.split, str) or not task_file.split.startswith(ROWS):
        return
    digits, tables = task_file.split.removeprefix(ROWS), _files_to_split(task_file)
    if not digits.isdecimal() or int(digits) < 1 or len(tables) != 1:
        raise TaskFileError(f'{path}: "{ROWS}N" needs a positive integer N and exactly one table in `files`')
    (table,) = (path.parent / name for name in task_file.files if Path(name).name == tables[0])
    rows = open_rows(file_source(table))
    batches = [batch.cells for batch in rows.batches]
    whole = pa.Table.from_batches(batches) if batches else pa.table({})
    for number, start in enumerate(range(0, len(whole), int(digits))):
        piece = folder / f"{table_stem(table.name)}-{number:05}{suffix_of_pieces(table)}"
        with open_writer(piece, escape=False) as writer:
            for batch in whole.slice(start, int(digits)).to_batches():
                writer.write(batch)
        yield piece


def _content(path: Path) -> bytes:
    try:
        plain_file_name(path.name)
        if path.stat().st_size > INPUT_FILE_BYTES_MAX:
            raise TaskFileError(
                f'{path} is larger than {INPUT_FILE_BYTES_MAX >> 20} MiB: split it, such as with split = "rows:10000"'
            )
        return path.read_bytes()
    except ValueError as error:
        raise TaskFileError(f"rename {path}: {error}") from error
    except OSError as error:
        raise TaskFileError(f"cannot read {path}: {error.strerror}") from error
