"""The bar of long work."""

import io

from rich.console import Console
from rich.text import Text

from node.cli.progress import byte_bar


def output_of_work_that_is_over_at_once(monkeypatch, *, is_terminal):
    screen = io.StringIO()
    console = Console(file=screen, force_terminal=is_terminal, force_interactive=is_terminal, width=120)
    monkeypatch.setattr("node.cli.progress.console", console)
    with byte_bar("reading") as told:
        told(10, 10)
    return screen.getvalue()


def test_work_that_is_over_at_once_has_a_full_bar_and_no_speed(monkeypatch):
    monkeypatch.setenv("TERM", "xterm")

    printed = output_of_work_that_is_over_at_once(monkeypatch, is_terminal=True)

    bar = Text.from_ansi(printed[printed.rindex("reading") :].splitlines()[0]).plain
    assert "10/10 bytes" in bar
    assert "?" not in bar


def test_only_a_terminal_gets_a_bar(monkeypatch):
    assert output_of_work_that_is_over_at_once(monkeypatch, is_terminal=False) == ""
