"""Keeps what programs print, for the local operator. It may quote data, so it never goes into a message to a peer."""

import codecs
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

LOG_BYTES_MAX: Final = 1 << 20
"""A log is rotated at this size, and one earlier part is kept."""
LOGS_MAX: Final = 64
"""The number of log files. The oldest are deleted."""
LINE_CHARACTERS_MAX: Final = 4096
"""Longer lines are split."""

Output = Callable[[list[str]], None]
"""Receives printable lines, without line endings. It may block."""


class LineDecoder:
    """Turns a process's output into lines that are safe to show in a terminal."""

    def __init__(self, output: Output) -> None:
        self._output = output
        self._decoder = codecs.getincrementaldecoder("utf-8")("backslashreplace")
        self._rest = ""

    def feed(self, chunk: bytes) -> None:
        """Pass on the complete lines. An empty chunk ends the stream."""
        *lines, rest = (self._rest + self._decoder.decode(chunk, final=not chunk)).split("\n")
        if rest and (not chunk or len(rest) > LINE_CHARACTERS_MAX):
            lines.append(rest)
            rest = ""
        self._rest = rest
        parts = [
            printable(line[start : start + LINE_CHARACTERS_MAX].removesuffix("\r"))
            for line in lines
            for start in range(0, len(line) or 1, LINE_CHARACTERS_MAX)
        ]
        if parts:
            self._output(parts)


def printable(line: str) -> str:
    """Escape control characters, as `repr` does, and expand tabs."""
    if line.isprintable():
        return line
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in line.expandtabs(4))


class Logs:
    """A folder of private, size-limited logs."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def append(self, name: str, lines: list[str]) -> None:
        """Add lines to a log. They are dropped if the disk fails, so that a full disk doesn't block the program."""
        earlier, path = self._paths(name)
        content = "".join(f"{line}\n" for line in lines).encode()[-LOG_BYTES_MAX:]
        with suppress(OSError):
            if path.exists() and path.stat().st_size + len(content) > LOG_BYTES_MAX:
                path.replace(earlier)
            if not path.exists():
                self._folder.mkdir(mode=0o700, exist_ok=True)
                for old in sorted(self._folder.glob("*.log"), key=os.path.getmtime)[: 1 - LOGS_MAX]:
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
        return self._folder / f"{name}.1.log", self._folder / f"{name}.log"
