"""What commands print of others' words."""

import resource
import subprocess
import sys
from pathlib import Path

import pytest

from node.api import Question
from node.cli.basics import CommandError, print_note, print_table, write_out
from node.cli.common import require_confirmation
from node.cli.ordering import result_first


def test_others_words_in_a_table_are_neither_markup_nor_orders_to_the_terminal(
    capsys: pytest.CaptureFixture[str],
) -> None:
    # A request with such a purpose is refused, and an audit shows refused requests too.
    rows = [["[red]eve\x1b]0;owned\x07\u202egpj"], ["two\nlines"], [None]]
    print_table("of [bold]x[/nope]\x1b[2J", ["who [a]"], rows)

    told = capsys.readouterr().out
    assert "of [bold]x[/nope]\N{REPLACEMENT CHARACTER}[2J" in told
    assert "[red]eve\N{REPLACEMENT CHARACTER}]0;owned" in told
    assert not {"\x1b", "\x07", "\u202e"} & set(told)
    assert "two " in told
    assert "lines" in told


def test_a_name_stays_on_one_line_whatever_is_said_of_it(capsys):
    names = ["zurich_basel/patients", "w/x"]

    print_table("data", ["name", *(f"column {at}" for at in range(8))], [(name, *["word " * 9] * 8) for name in names])

    printed = capsys.readouterr().out
    assert all(name in printed for name in names)
    assert max(len(line) for line in printed.splitlines()) <= 120


def test_a_full_disk_leaves_the_audit_that_was_there(tmp_path: Path) -> None:
    write_out(tmp_path / "audit.json", "{}")
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (4_096, limits[1]))
    try:
        with pytest.raises(OSError, match="File too large"):
            write_out(tmp_path / "audit.json", "x" * 100_000)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert [(path.name, path.read_text()) for path in tmp_path.iterdir()] == [("audit.json", "{}")]


def test_what_is_no_file_is_written_to_and_stays(tmp_path: Path) -> None:
    (tmp_path / "out").symlink_to(tmp_path / "real")
    write_out(tmp_path / "out", "{}")
    assert (tmp_path / "out").is_symlink()
    assert (tmp_path / "real").read_text() == "{}"


def test_a_passphrase_is_not_asked_for_on_standard_output_and_where_nobody_answers_a_file_is_named():
    asked = (
        "from node.cli.common import prompt_passphrase\n"
        "from node.cli.basics import CommandError\n"
        "try:\n    prompt_passphrase()\nexcept CommandError as error:\n    raise SystemExit(str(error)) from None"
    )

    done = subprocess.run(
        [sys.executable, "-P", "-c", asked],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
        start_new_session=True,
    )

    assert done.stdout == ""
    assert "passphrase_file" in done.stderr


def test_notes_follow_the_result_but_precede_a_question_and_an_error(monkeypatch):
    printed = []
    monkeypatch.setattr("typer.echo", lambda text, err: printed.append(text))
    monkeypatch.setattr("typer.confirm", lambda text, err: printed.append(text) or True)

    @result_first()
    def command():
        print_note("before")
        printed.append("first")
        require_confirmation(Question(rows=(), words="Go on?"), yes=False, json=False)

    @result_first()
    def failing_command():
        print_note("held")
        raise CommandError("failed")

    command()
    with pytest.raises(CommandError):
        failing_command()

    assert printed == ["first", "note: before", "Go on?", "note: held"]
