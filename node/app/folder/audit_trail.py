"""The audit trail: who did what at this member. See docs/audit.md.

`DIR/audit/` has one file for each day in UTC, with one JSON object per line. Each line has the SHA-256 of the line
before it, also across files. Writers take turns under a lock on the directory, and sync each line.
"""

import errno
import hashlib
import json
import logging
import os
import re
import threading
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from types import EllipsisType
from typing import Final

from node.app.folder.settings import Folder
from node.base.crypto import digest
from node.base.errors import ExplainedError
from node.base.extras import optional_imports
from node.edge.rpc.actor import ACTOR, Actor
from node.edge.storage import PRIVATE_MODE, make_private_folder
from node.edge.storage.files import sync_folder

with optional_imports("fcntl"):
    import fcntl

ACCEPTED_EVENT: Final = "findings-accepted"
DAY_MS: Final = 86_400_000
LOCK_WAIT_S: Final = 10.0
FIELDS_MAX: Final = 32
ITEMS_MAX: Final = 128
FIELD_CHARACTERS_MAX: Final = 4096
"""Of a text, or of all items of a list."""
FIRST_LINK: Final = "0" * 64
"""What the first line has in place of a digest."""
INDEXED_FILES_MAX: Final = 3
"""`has` remembers the newest files' refs. It searches older files only for work that has lasted for days."""
_REF: Final = re.compile(rb'"ref": "([^"]*)"')
_FILE: Final = re.compile(r"\d{4}-\d\d-\d\d\.jsonl")
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
"""Python keeps the bytes of an undecodable file name in these, which UTF-8 cannot represent."""
_lost: Final = Counter[Path]()
"""By directory, how many entries this process failed to write. The next entry says so."""


class TrailUnwritable(ExplainedError):
    """An action was refused, because it could not be recorded."""


@dataclass(slots=True)
class _Refs:
    """The fields `ref` in the first `size` bytes of a file."""

    inode: int
    size: int = 0
    values: set[bytes] = field(default_factory=set)


class AuditTrail:
    """Appends to one member's trail. Methods block, and are safe in several threads and processes.

    The actor is `ACTOR` by default, and None if there is no person; commands pass `caller()`. Fields are texts,
    numbers, digests or lists of them, and never cell values or secrets. Long ones are cut. Readers know these: `data`
    (a data set's name or a file's path), `sha256`, `org` (who asked), and the ids `study`, `job` and `task`.
    """

    def __init__(self, folder: Folder) -> None:
        self.directory = folder.audit
        self._refs: dict[str, _Refs] = {}
        """By file name."""
        self._searching = threading.Lock()

    def record(self, event: str, *, actor: Actor | EllipsisType | None = ..., **fields: object) -> None:
        """Append an entry, such as `record("signed-in", address=...)`. A failure is logged, and blocks nothing."""
        try:
            self.require(event, actor=actor, **fields)
        except TrailUnwritable as error:
            _lost[self.directory] += 1
            logging.getLogger(__name__).error("The event %s was not recorded: %s", event, error)

    def require(self, event: str, *, actor: Actor | EllipsisType | None = ..., **fields: object) -> None:
        """Append an entry before an action that must not happen unrecorded. Raises `TrailUnwritable`."""
        person = ACTOR.get() if actor is ... else actor
        entry: dict[str, object] = {"event": _bounded(event)}
        if person is not None:
            entry |= {"person": _bounded(person.name), "via": person.via}
            entry |= {"sudo_user": _bounded(person.sudo_user)} if person.sudo_user else {}
        entry["fields"] = {
            name[:64]: _bounded(value) for name, value in list(fields.items())[:FIELDS_MAX] if value is not None
        }
        try:
            with self._locked():
                self._append(entry)
        except OSError as error:
            raise TrailUnwritable(
                f"cannot write the audit trail in {self.directory} ({error.strerror}): check the free disk space, and "
                "that the member's account owns that folder and its files"
            ) from error

    def files(self) -> list[Path]:
        """The trail's files, oldest first. Raises `OSError`."""
        return [self.directory / name for name in self._names()]

    def has(self, ref: str, since_ms: int) -> bool:
        """Whether an entry since about that time has this field `ref`. Raises `OSError`."""
        # The ledger's clock, from which the time comes, may be ahead of this machine's.
        first = day_of(max(since_ms - DAY_MS, 0))
        with self._searching:
            names = self._names()
            newest = names[-INDEXED_FILES_MAX:]
            self._refs = {name: refs for name, refs in self._refs.items() if name in newest}
            for name in (name for name in names if name >= first):
                refs = self._refs_in(name)
                if name in newest:
                    self._refs[name] = refs
                if ref.encode() in refs.values:
                    return True
        return False

    def _refs_in(self, name: str) -> _Refs:
        """Reads only the complete lines that were added since the last call."""
        with (self.directory / name).open("rb") as file:
            status = os.fstat(file.fileno())
            refs = self._refs.get(name)
            if refs is None or refs.inode != status.st_ino or refs.size > status.st_size:
                refs = _Refs(status.st_ino)
            file.seek(refs.size)
            for line in file:
                if not line.endswith(b"\n"):
                    break
                refs.values.update(_REF.findall(line))
                refs.size += len(line)
        return refs

    def _names(self) -> list[str]:
        return sorted(filter(_FILE.fullmatch, os.listdir(self.directory))) if self.directory.exists() else []

    @contextmanager
    def _locked(self) -> Iterator[None]:
        if not self.directory.exists():
            make_private_folder(self.directory)
            sync_folder(self.directory.parent)
        lock = os.open(self.directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            _take(lock)
            yield
        finally:
            os.close(lock)

    def _append(self, entry: dict[str, object]) -> None:
        now_ms, names = time.time_ns() // 1_000_000, self._names()
        last = next(filter(None, (_last_line(self.directory / name) for name in reversed(names))), None)
        # If the clock was set back, the newest file stays in use, so that the files remain in the chain's order.
        path = self.directory / max([*names[-1:], f"{day_of(now_ms)}.jsonl"])
        lost = {"lost": _lost[self.directory]} if _lost[self.directory] else {}
        line = json.dumps({"time_ms": now_ms, **entry, **lost, "previous": link(last) if last else FIRST_LINK})
        with open(path, "a+b", opener=lambda name, flags: os.open(name, flags, PRIVATE_MODE)) as file:
            # A line without an end is what a crash or a full disk left of a write that was never confirmed.
            if (end := _line_start(file.fileno(), size := file.seek(0, os.SEEK_END))) < size:
                file.truncate(end)
            file.write(line.encode() + b"\n")
            file.flush()
            os.fsync(file.fileno())
        if path.name not in names:
            sync_folder(self.directory)
        _lost.pop(self.directory, None)


def link(line: bytes) -> str:
    """The digest by which the next line refers to this one, which includes its line feed."""
    return hashlib.sha256(line).hexdigest()


def call_ref(contract: str, method: str, payload: bytes) -> str:
    """The field `ref` of a transaction's entry."""
    return digest("lepton/audit", f"{contract}.{method}".encode(), payload).hex()[:32]


def day_of(time_ms: int) -> str:
    """The date in UTC, as in the files' names."""
    return f"{datetime.fromtimestamp(time_ms // 1000, UTC):%Y-%m-%d}"


def _take(lock: int) -> None:
    """A writer that was suspended with the lock must not hold up the others for ever."""
    deadline_s = time.monotonic() + LOCK_WAIT_S
    while time.monotonic() < deadline_s:
        with suppress(BlockingIOError):
            return fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        time.sleep(0.002)
    raise OSError(errno.EBUSY, "another process holds its lock")


def _last_line(path: Path) -> bytes:
    """The last complete line; empty if there is none."""
    with path.open("rb") as file:
        end = _line_start(file.fileno(), file.seek(0, os.SEEK_END))
        start = _line_start(file.fileno(), max(end - 1, 0))
        return os.pread(file.fileno(), end - start, start)


def _line_start(descriptor: int, end: int) -> int:
    """The offset after the last line feed before `end`, or 0."""
    while end:
        start = max(end - 4096, 0)
        if (position := os.pread(descriptor, end - start, start).rfind(b"\n")) >= 0:
            return start + position + 1
        end = start
    return 0


def _bounded(value: object, characters_max: int = FIELD_CHARACTERS_MAX) -> object:
    if isinstance(value, bool) or (isinstance(value, int | float) and abs(value) < 2**64):
        return value
    if isinstance(value, Mapping):
        value = [f"{name}: {item}" for name, item in value.items()]
    if isinstance(value, set | frozenset):
        value = sorted(value, key=str)
    if isinstance(value, list | tuple) and characters_max == FIELD_CHARACTERS_MAX:
        share = (characters_max - 1) // max(min(len(value), ITEMS_MAX), 1)
        return [_bounded(item, share) for item in value[:ITEMS_MAX]] + ["..."] * (len(value) > ITEMS_MAX)
    text = value.hex() if isinstance(value, bytes) else _SURROGATE.sub("\N{REPLACEMENT CHARACTER}", str(value))
    return text if len(text) <= characters_max else text[: characters_max - 3] + "..."
