"""Suggested commands carry the option with which the user chose the member."""

import json
import sys
from contextvars import Context

import pytest

from node.app.operations.table import remote_commands
from node.base.message_layouts import pack, unpack
from node.base.messages import Message
from node.cli.main import main
from node.cli.suggestions import Suggestions

COMMANDS = {"doctor": (), "job": (), "status": (), "verify": ()}


def in_north():
    return Suggestions(("--dir", "north"), COMMANDS)


@pytest.mark.parametrize(
    ("options", "variable", "lepton"),
    [
        (["--dir", "my member"], "", "lepton --dir 'my member'"),
        (["-d", "north"], "east", "lepton --dir north"),
        ([], "north", "lepton"),
        ([], "", "lepton"),
    ],
)
def test_an_error_repeats_the_folder_from_the_command_line_but_not_in_json(
    options, variable, lepton, tmp_path, monkeypatch, capsys
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("LEPTON_DIR", variable)
    monkeypatch.setattr(sys, "argv", ["lepton", *options, "status", "--json"])

    with pytest.raises(SystemExit):
        Context().run(main)

    printed = capsys.readouterr()
    assert printed.err.endswith(f"To create one: {lepton} init --org NAME\n")
    assert json.loads(printed.out)["error"].endswith("To create one: lepton init --org NAME")


def test_a_command_for_another_member_gets_neither_the_folder_nor_a_note():
    suggestions = in_north()
    from_daemon = unpack(pack(Message.of("Run {lepton status}, and have east run {lepton doctor elsewhere}")))

    shown = suggestions.adapt(from_daemon)

    assert shown == "Run lepton --dir north status, and have east run lepton doctor"
    assert suggestions.adapt(shown) == shown
    assert suggestions.closing_note == ""


def test_a_name_that_looks_like_a_command_is_not_rewritten():
    message = Message.of("{column} is empty: {lepton job show}", column="lepton status")

    assert in_north().adapt(message) == "lepton status is empty: lepton --dir north job show"


@pytest.mark.parametrize(("text", "has_note"), [("Run `lepton job\nstop`.", True), ("Run: lepton verify", False)])
def test_a_command_in_plain_text_gets_a_note_if_it_needs_the_folder(text, has_note):
    suggestions = in_north()

    assert suggestions.adapt(text) == text
    assert suggestions.closing_note.endswith("start it with: lepton --dir north") == has_note


def test_commands_get_the_address_unless_they_need_the_server():
    suggestions = Suggestions(("--remote", "https://n.example"), remote_commands(), is_remote=True)
    message = Message.of(
        "Run: {lepton study approve} 5b {--data FILE}, or `{lepton status}`; then {lepton job logs} 3f, {lepton doctor}"
    )

    assert suggestions.adapt(message) == (
        "Run: lepton --remote https://n.example study approve 5b --dataset NAME, or `lepton --remote https://n.example "
        "status`; then lepton job logs 3f, lepton doctor"
    )
    assert suggestions.closing_note == ""
