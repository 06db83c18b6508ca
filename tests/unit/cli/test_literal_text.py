"""The terminal shows users' and peers' text as it is, without Rich's emoji, markup or highlighting."""

import io
import re
from pathlib import Path

import pytest
from rich.progress import Progress

import node
from node.app.text.terminal import plain_console, text_column
from node.cli import basics
from node.cli.progress import byte_bar

pytestmark = pytest.mark.tier("ci")

TEXTS = ["age:smoking:bmi", "[bold]a[/bold]", "[/b]", "a\\[b]", "ends with \\", "{task} 12 '/a/b' True"]


@pytest.mark.parametrize("text", TEXTS)
def test_messages_and_tables_are_literal(text, capsys):
    basics.print_text(text)
    basics.console.print(text)
    basics.print_table(text, [text], [[text]])

    assert capsys.readouterr().out.count(text) == 5


@pytest.mark.parametrize("text", TEXTS)
def test_a_terminal_gets_no_styles_from_text_or_progress_bars(text):
    console = plain_console(file=io.StringIO(), force_terminal=True, color_system="standard", width=80)
    progress = Progress(text_column("{task.description}"), console=console)
    progress.add_task(text)

    console.print(text)
    console.print(progress.get_renderable())

    assert console.file.getvalue() == f"{text}\n{text}\n"


@pytest.mark.parametrize("text", TEXTS)
def test_the_label_of_a_progress_bar_is_literal(text, monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    terminal = plain_console(file=io.StringIO(), force_terminal=True, force_interactive=True, width=120)
    monkeypatch.setattr("node.cli.progress.console", terminal)

    with byte_bar(text, quiet=False) as update:
        update(1, 2)

    assert text in terminal.file.getvalue()


def test_only_one_module_creates_consoles_and_text_columns():
    interpreting = re.compile(r"\b(Console|TextColumn|from_markup)\(|rich\.(markup|prompt)|(markup|emoji)=True")
    sources = Path(node.__file__).parent.rglob("*.py")

    assert [path.name for path in sources if interpreting.search(path.read_text(encoding="utf-8"))] == ["terminal.py"]
