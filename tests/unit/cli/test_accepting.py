"""A terminal asks whether to accept a finding, and nothing else accepts it."""

import pytest
import typer
from typer.main import get_command

from node.base.findings.acceptance import FindingError, accepting, require_accepted
from node.base.messages import Message
from node.cli.accepting import ask_for_acceptances
from node.cli.basics import Accept, CommandError, Json, Yes

FINDINGS = [Message.finding("ids-excluded-elsewhere", "{column} has excluded ids", column=name) for name in "ab"]


@pytest.fixture
def acts():
    return []


@pytest.fixture
def run(acts, monkeypatch):
    def act(accept: Accept = None, yes: Yes = False, json: Json = False) -> None:
        for finding in FINDINGS:
            with accepting(accept or ()):
                require_accepted([finding])
        acts.append(accept)

    def run(*options, answers=(), is_terminal=True):
        remaining = iter(answers)
        monkeypatch.setattr("node.cli.accepting.is_interactive", lambda: is_terminal)
        monkeypatch.setattr(typer, "confirm", lambda *_, **__: next(remaining))
        app = typer.Typer()
        app.command()(act)
        command = get_command(app)
        ask_for_acceptances(command)
        command.main(list(options), standalone_mode=False)

    return run


def test_a_terminal_asks_for_each_finding_and_then_acts_once(run, acts, capsys):
    run(answers=[True, True])

    assert acts == [["ids-excluded-elsewhere:a", "ids-excluded-elsewhere:b"]]
    assert capsys.readouterr().err == "a has excluded ids\nb has excluded ids\n"


def test_a_declined_finding_cancels_the_command(run, acts):
    with pytest.raises(CommandError, match="cancelled"):
        run(answers=[True, False])

    assert acts == []


@pytest.mark.parametrize(("options", "is_terminal"), [(["--yes"], True), (["--json"], True), ([], False)])
def test_a_script_is_not_asked_and_accepts_nothing(run, acts, options, is_terminal):
    with pytest.raises(FindingError, match="--accept ids-excluded-elsewhere:a"):
        run(*options, is_terminal=is_terminal)

    assert acts == []
