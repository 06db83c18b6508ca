"""The token prompt, in a fake Windows console."""

import pytest
import typer

from node.cli.remote.secret_prompt import prompt_in_console

DEFAULT_MODE = 0x1F7


class Console:
    def __init__(self, *lines):
        self.mode, self.lines, self.read_modes = DEFAULT_MODE, list(lines), set()

    def GetConsoleMode(self, handle, mode):
        mode.contents.value = self.mode
        return 1

    def SetConsoleMode(self, handle, mode):
        self.mode = mode
        return 1

    def readline(self):
        self.read_modes.add(self.mode)
        return self.lines.pop(0)


def test_the_token_is_read_in_line_mode_without_echo(monkeypatch):
    console = Console("\n", "secret \n")
    monkeypatch.setattr("sys.stdin", console)

    assert prompt_in_console("Token", console, 0) == "secret"
    assert (console.read_modes, console.mode) == ({0x1F3}, DEFAULT_MODE)


def test_an_aborted_prompt_restores_the_echo(monkeypatch):
    console = Console("")
    monkeypatch.setattr("sys.stdin", console)

    with pytest.raises(typer.Abort):
        prompt_in_console("Token", console, 0)
    assert console.mode == DEFAULT_MODE
