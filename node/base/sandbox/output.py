"""Keeps what programs print, for the local operator. It may quote data, so it never goes into a message to a peer."""

import codecs
import os
import re
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

LOG_BYTES_MAX: Final = 1 << 20
"""A log is rotated at this size, and one earlier part is kept."""
LOGS_MAX: Final = 64
"""The number of log files. The oldest are deleted."""
LINE_CHARACTERS_MAX: Final = 4096
"""Longer lines are split."""
SETUP: Final = "setup"
"""The stage of a job outside its rounds, while the program starts and loads its data."""
ROWS_MAX: Final = 64
"""How many lines of progress bars are held back, in case the program redraws them."""
_CONTROL: Final = re.compile(r"(\r?\n|\r|\x08+|\x1b\[[0-?]{0,64}[ -/]?[@-~]|\x1b\][^\x07\x1b\n]{0,512}(?:\x07|\x1b\\))")
"""Line endings, backspaces, and the CSI and OSC sequences of ECMA-48."""
_INCOMPLETE: Final = re.compile(r"(?:\r|\x1b(?:\[[0-?]{0,64}[ -/]?|\][^\x07\x1b\n]{0,512}\x1b?)?)\Z")
"""The beginning of such a sequence, at the end of a chunk."""

Output = Callable[[list[str]], None]
"""Receives printable lines, without line endings. It may block."""


@dataclass(slots=True)
class _Row:
    text: str = ""
    is_redrawn: bool = False
    """Whether it is part of a progress bar."""
    is_sent: bool = False
    """Whether its current text has been passed on."""


class LineDecoder:
    """Turns a process's output into lines that are safe to show in a terminal.

    It emulates as much of a terminal as progress bars need, and passes on only their last state. Colours are dropped.
    """

    def __init__(self, output: Output) -> None:
        self._output = output
        self._decoder = codecs.getincrementaldecoder("utf-8")("backslashreplace")
        self._rest = ""
        self._rows = [_Row()]
        self._cursor = 0
        self._overwrites = False
        """Whether the next text replaces the cursor's row."""
        self._lines: list[str] = []

    @property
    def holds_lines(self) -> bool:
        """Whether lines have ended that `settle` would pass on."""
        return self._cursor > 0

    def feed(self, chunk: bytes) -> None:
        """Pass on the complete lines, except progress bars. An empty chunk ends the stream."""
        text, self._rest = self._rest + self._decoder.decode(chunk, final=not chunk), ""
        if chunk and (incomplete := _INCOMPLETE.search(text, max(0, len(text) - 1024))):
            text, self._rest = text[: incomplete.start()], incomplete[0]
        for index, part in enumerate(_CONTROL.split(text)):
            if index % 2:
                self._control(part)
            elif part:
                self._write(part)
        if chunk:
            self._send()
        else:
            self.flush()

    def settle(self) -> None:
        """Pass on the progress bars that have ended. Call it when the program pauses."""
        self._release(self._cursor)
        self._send()

    def flush(self) -> None:
        """Pass on everything, including the current state of unfinished progress bars."""
        self._release(self._cursor)
        for row in self._rows:
            if row.text:
                self._take(row)
        self._send()

    def _write(self, text: str) -> None:
        row = self._rows[self._cursor]
        old = "" if self._overwrites or (row.is_sent and not row.is_redrawn) else row.text
        row.is_sent = row.is_sent and row.is_redrawn and old + text == row.text
        row.text, self._overwrites = old + text, False
        while len(row.text) >= LINE_CHARACTERS_MAX:
            self._lines.append(row.text[:LINE_CHARACTERS_MAX])
            row.text = row.text[LINE_CHARACTERS_MAX:]
            row.is_sent = not row.text

    def _control(self, code: str) -> None:
        row = self._rows[self._cursor]
        if code.endswith("\n"):
            self._line_feed()
        elif code[0] == "\x08":
            row.text, row.is_redrawn = row.text[: -len(code)], True
        elif code in ("\r", "\x1b[G", "\x1b[0G", "\x1b[1G"):
            row.is_redrawn = self._overwrites = True
        elif code == "\x1b[2K" or (code in ("\x1b[K", "\x1b[0K") and self._overwrites):
            row.text, row.is_redrawn = "", True
        elif up := re.fullmatch(r"\x1b\[([0-9]*)[AF]", code):
            self._cursor, self._overwrites = max(0, self._cursor - int(up[1] or 1)), True
            for below in self._rows[self._cursor :]:
                below.is_redrawn = True

    def _line_feed(self) -> None:
        row = self._rows[self._cursor]
        self._cursor += 1
        if self._cursor == len(self._rows):
            self._rows.append(_Row())
        self._overwrites = True
        self._release(max(0, self._cursor - ROWS_MAX) if row.is_redrawn or not row.text else self._cursor)

    def _release(self, count: int) -> None:
        for row in self._rows[:count]:
            self._take(row)
        del self._rows[:count]
        self._cursor -= count

    def _take(self, row: _Row) -> None:
        text = row.text.rstrip() if row.is_redrawn else row.text
        if not row.is_sent and (text or not row.is_redrawn):
            self._lines.append(text)
        row.is_sent = True

    def _send(self) -> None:
        lines, self._lines = self._lines, []
        if lines:
            self._output([printable(line) for line in lines])


def printable(line: str) -> str:
    """Escape control characters, as `repr` does, and expand tabs."""
    if line.isprintable():
        return line
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in line.expandtabs(4))


class Logs:
    """A folder of private, size-limited logs."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def append(self, name: str, lines: list[str], stage: str = SETUP) -> None:
        """Add lines to a log, each with the time and the job's stage, such as `round 3`.

        They are dropped if the disk fails, so that a full disk doesn't block the program.
        """
        earlier, path = self._paths(name)
        prefix = f"{time.strftime('%Y-%m-%dT%H:%M:%SZ', time.gmtime())} [{stage}]"
        content = "".join(f"{prefix} {line}\n" for line in lines).encode()[-LOG_BYTES_MAX:]
        with suppress(OSError):
            if path.exists() and path.stat().st_size + len(content) > LOG_BYTES_MAX:
                path.replace(earlier)
            if not path.exists():
                self.folder.mkdir(mode=0o700, exist_ok=True)
                for old in sorted(self.folder.glob("*.log"), key=os.path.getmtime)[: 1 - LOGS_MAX]:
                    old.unlink()
            with open(path, "ab", opener=lambda file, flags: os.open(file, flags, 0o600)) as log:
                log.write(content)

    def read(self, name: str) -> list[str]:
        """A log's lines, oldest first. Raises `OSError`."""
        lines = []
        for path in self._paths(name):
            with suppress(FileNotFoundError):
                lines += path.read_text("utf-8", "replace").splitlines()
        return lines

    def _paths(self, name: str) -> tuple[Path, Path]:
        return self.folder / f"{name}.1.log", self.folder / f"{name}.log"
