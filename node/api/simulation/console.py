"""Carries the output of a simulation's processes to the client, and the client's input back to a debugger.

All processes write to one pipe, so their output keeps its order. A marker in it names the site of the following text.
Python's streams send one with each write. The host sends one before each request, which covers C libraries and
subprocesses, because sites run one at a time.
"""

import codecs
import io
import os
import re
import sys
from collections.abc import Callable
from typing import Any, Final

from node.base.sandbox.output import printable

INPUT_VARIABLE: Final = "LEPTON_SIMULATION_INPUT"
"""The descriptor on which the client sends the lines that a site asks for."""
HOST: Final = ""
TAIL_CHARACTERS_MAX: Final = 8_000

_ASKS: Final = "?"
_END_OF_INPUT: Final = b"\0\n"
_MARKER: Final = re.compile("\0\x1e([^\0]{0,100})\0")
_LINE: Final = re.compile(r"[^\r\n]*(?:\r\n|\r|\n)|[^\r\n]+")
_speaker = [HOST]


def attach(speaker: str) -> None:
    """Connect this process's standard streams to the client, under this name."""
    _speaker[0] = speaker
    if not isinstance(sys.stdin, _Input):
        sys.stdin = _Input()
        sys.stdout, sys.stderr = (
            io.TextIOWrapper(_Output(2, "w", closefd=False), "utf-8", "backslashreplace", write_through=True)
            for _ in range(2)
        )


def announce(speaker: str) -> None:
    """Attribute the output that follows."""
    os.write(2, f"\0\x1e{speaker}\0".encode())


def say(text: str) -> None:
    """Print the host's own report, which may quote the data."""
    print("\n".join(map(printable, text.split("\n"))))


class _Output(io.FileIO):
    def write(self, data: Any) -> int:
        announce(_speaker[0])
        return super().write(data)


class _Input(io.TextIOBase):
    def readline(self, size: int = -1) -> str:  # type: ignore[override]
        announce(_ASKS)
        with open(int(os.environ[INPUT_VARIABLE]), "rb", buffering=0, closefd=False) as lines:
            line = lines.readline()
        return "" if line == _END_OF_INPUT else line.decode()


class Display:
    """The client's side: prints each line with its site's name, as soon as any of it arrives."""

    def __init__(self, write: Callable[[str], object], answer: Callable[[bytes], object], *, quiet: bool) -> None:
        self._write, self._answer, self._is_quiet = write, answer, quiet
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._speaker = HOST
        self._open_line: str | None = None
        """The speaker whose line has not ended."""
        self.hidden = ""
        """The end of the last speaker's output, if it was not printed."""

    def feed(self, data: bytes) -> None:
        """Handle the pipe's entire content, so that no marker is cut."""
        for at, piece in enumerate(_MARKER.split(self._decoder.decode(data))):
            if at % 2 == 0:
                self._show(piece)
            elif piece == _ASKS:
                self._ask()
            elif piece != self._speaker:
                self._speaker, self.hidden = piece, ""

    def end_line(self) -> None:
        """End a line that a site has left open."""
        if self._open_line is not None:
            self._open_line = None
            self._emit("\n")

    def _show(self, text: str) -> None:
        for line in _LINE.findall(text):
            if self._open_line != self._speaker:
                self.end_line()
                # A progress bar starts with a carriage return.
                self._emit(f"[{self._speaker}] " if self._speaker and line != "\r" else "")
            self._open_line = None if line.endswith(("\r", "\n")) else self._speaker
            self._emit(line)

    def _emit(self, text: str) -> None:
        if self._is_quiet:
            self.hidden = (self.hidden + text)[-TAIL_CHARACTERS_MAX:]
        else:
            self._write(text)

    def _ask(self) -> None:
        self._write(self.hidden)
        self.hidden, self._is_quiet, self._open_line = "", False, None
        try:
            line = f"{input()}\n".encode(errors="replace")
        except EOFError, OSError, RuntimeError:
            # There is no terminal, or a notebook runs without a front end.
            line = _END_OF_INPUT
        if not (sys.stdin and sys.stdin.isatty()):
            self._write("\n")
        self._answer(line)
