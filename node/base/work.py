"""Ranges of a task's items, and the engine that runs them inside one organisation.

Responsible for the types that pass between those who decide what this member works on and those who run it. Values are
JSON: what `json.loads` gives, without NaN and infinities.
"""

import hashlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Literal, Protocol

from node.base.errors import ExplainedError

VALUE_BYTES_MAX: Final = 1 << 20
"""Of one item's value as JSON; larger results belong into files."""
FILES_BYTES_MAX: Final = 64 << 20
"""Of all files that one item writes to `out`."""
FILES_MAX: Final = 100
"""Files that one item may write."""
FILE_NAME_BYTES_MAX: Final = 200
SEEDS: Final = 1 << 32
"""numpy accepts seeds of 32 bits."""

Function = Literal["run", "split", "combine"]


class WorkError(ExplainedError):
    """The range can't be run here at all, and no item is to blame; the message says why and what to do."""


@dataclass(frozen=True, slots=True)
class Resources:
    """A part of a machine, or all that an organisation gives."""

    cpu: int = 1
    """Cores."""
    memory_bytes: int = 1 << 30
    gpu: int = 0
    """Whole GPUs."""


@dataclass(frozen=True, slots=True)
class WorkProgram:
    """A program as its author wrote it: one Python file."""

    name: str
    """For people; the digest says which program it is."""
    source: str

    @property
    def digest(self) -> str:
        """The SHA-256 of the source, in hexadecimal."""
        return hashlib.sha256(self.source.encode()).hexdigest()


@dataclass(frozen=True, slots=True)
class WorkRange:
    """Items of one task that this member runs.

    `run` is called for each item. `split` and `combine` run in the same way, where the owner needs them, as a range of
    one item: `(None,)` gives the list of items, and `([value, ...],)` the combined value. With `data`, `combine` reads
    the list of values from that JSON file instead. A program without `combine` gives the values back as they are.
    """

    program: WorkProgram
    items: Sequence[Any]
    """JSON values."""
    config: Mapping[str, Any] = field(default_factory=dict)
    """The task's own settings, for every item the same."""
    function: Function = "run"
    data: Path | None = None
    """A file or folder that the program may read."""
    files: Mapping[str, Path] = field(default_factory=dict)
    """Further inputs by name, as a model; the program finds their paths in `config["files"]`."""
    out: Path | None = None
    """An empty folder for the files that items write: `out/3/plot.png` is of the fourth. None: files are refused."""
    needs: Resources = Resources()
    """What one item takes; as many run side by side as there is room for."""
    item_timeout_s: float = 3600.0
    """An item that takes longer is stopped, and fails."""
    pool: str = ""
    """Which part of the machines it runs in, as a lease; monitoring tells what each takes."""
    pool_size: Resources | None = None
    """What all ranges of the pool may take together. None: all that the engine has."""
    is_urgent: bool = False
    """Whether it gets the next free place, before the ranges that wait."""
    seed: int | None = None
    """Seeds `random`, numpy and torch before the first item; later items count up from it. None: no seeding."""
    is_repeat: bool = False
    """Whether the items are repetitions of one item: they share a seed, and run in turn in a new process."""

    def seed_of(self, index: int) -> int | None:
        """The seed of the item at this place in `items`."""
        return None if self.seed is None else (self.seed + (0 if self.is_repeat else index)) % SEEDS


@dataclass(frozen=True, slots=True)
class ItemResult:
    """What became of one item."""

    index: int
    """Its place in the range's `items`."""
    seconds: float
    """How long it ran."""
    value: Any = None
    """What the program returned, as JSON."""
    failure: str | None = None
    """Why there is no value, in words; None if there is one."""
    files: tuple[str, ...] = ()
    """The names of its files in `out`."""


def plain_file_name(name: str) -> str:
    """The name, if another member may give it to a file here. Raises `ValueError`."""
    is_plain = name.isprintable() and "/" not in name and "\\" not in name and not name.startswith((".", "-"))
    if not is_plain or not 0 < len(name.encode()) <= FILE_NAME_BYTES_MAX:
        raise ValueError(
            f"a file's name has up to {FILE_NAME_BYTES_MAX} bytes, no slash, and begins with no dot or dash"
        )
    return name


def without_details(failure: str) -> str:
    """What failed and where, without the error's own text, which follows the first colon and may quote data."""
    return failure.partition(": ")[0]


class WorkEngine(Protocol):
    """Runs ranges on this organisation's machines."""

    async def capacity(self) -> Resources:
        """All that the engine may use, whether in use or not. Raises `WorkError`, as for a cluster out of reach."""
        ...

    async def run(self, work: WorkRange, on_result: Callable[[ItemResult], None]) -> None:
        """Run all items; `on_result` hears of each once, in the order in which they end.

        Ranges may be run side by side; one that finds no room waits. A worker that dies costs time, not results. To
        stop a range, cancel the call: nothing of it goes on running. Raises `WorkError`.
        """
        ...

    def processes(self) -> Sequence[tuple[str, int]]:
        """The pool and the number of each process that works on this machine, for monitoring."""
        ...

    async def vacate(self, pool: str) -> None:
        """End the processes on this machine that wait for more items of a pool that is gone."""
        ...

    async def close(self) -> None:
        """End all that the engine started."""
        ...
