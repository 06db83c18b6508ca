"""The progress output and result tables of `lepton spawn`."""

import io
from types import SimpleNamespace

import pytest
from rich.console import Console

from node.app.practice.screen import Screen, show_comparison
from node.base.ml.selection import Selection

ORGS = ("north", "south")


def train(console, rounds):
    with Screen(console) as screen:
        for current in range(rounds + 1):
            screen.show(ORGS, {"north": {"loss": 0.5}}, {"training_round": current}, rounds)
    return console.file.getvalue()


def test_a_terminal_gets_a_progress_bar_and_no_log_lines():
    output = train(Console(file=io.StringIO(), width=80, force_terminal=True, _environ={"TERM": "xterm"}), 100)

    assert "Training round 100/100" in output
    assert "━" in output
    assert " of 100" not in output


def test_a_pipe_gets_a_few_lines_however_many_rounds_there_are():
    output = train(Console(file=io.StringIO(), force_terminal=False), 100)

    assert output.splitlines() == [f"Training round {n} of 100, loss 0.500, 1 offline" for n in (1, 26, 51, 76)]


@pytest.mark.parametrize(
    ("is_verbose", "expected"), [(False, "Own: north: x"), (True, "a Demo: north: x Own: north: x")]
)
def test_details_are_shown_only_if_verbose(is_verbose, expected):
    console = Console(file=io.StringIO(), force_terminal=False)
    screen = Screen(console, is_verbose=is_verbose)

    screen.detail("a")
    screen.notes("Demo:", [("north", "x")], is_detail=True)
    screen.notes("Own:", [("north", "x")], is_detail=False)
    screen.notes("Empty:", [], is_detail=False)

    assert console.file.getvalue().split() == expected.split()


def test_regression_results_have_no_positives_or_standard_error():
    result = SimpleNamespace(headline=0.75, auc_error=None, mean_error=2.0, rows=40, positives=40, negatives=None)
    result.selected, result.metrics = None, {}
    member = SimpleNamespace(org="north", alone=None, together=result, alone_everywhere=None)
    console = Console(file=io.StringIO(), width=80, force_terminal=False)

    show_comparison(
        console, SimpleNamespace(members=[member], together=result, pooled=result), Selection("auc", maximize=True)
    )

    text = " ".join(console.file.getvalue().replace("│", "").split())
    assert "Member Test rows Local-only Federated" in text
    assert "north 40 - 0.750" in text
    assert "R² on the combined test set (40 rows)" in text
    assert "±" not in text
