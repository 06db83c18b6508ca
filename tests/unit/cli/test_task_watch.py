"""What `lepton task watch` tells the user to do next, given the daemon's answers."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from node.cli.basics import CommandError
from node.cli.compute import task
from node.edge.rpc import DaemonUnreachable

CONTEXT = SimpleNamespace(obj=None)
TASK = {"id": "3f9a" * 16}


def test_a_lost_connection_says_how_to_follow_the_task_again(monkeypatch, capsys):
    monkeypatch.setattr(task, "call_member", Mock(side_effect=[TASK, DaemonUnreachable("cannot connect")]))

    with pytest.raises(DaemonUnreachable):
        task.watch(CONTEXT, "3f9a")

    assert "task watch 3f9a3f9a3f9a" in capsys.readouterr().err


@pytest.mark.parametrize(("done", "is_suggested"), [(0, False), (3, True), (4, False)])
def test_only_a_partial_result_suggests_a_retry(monkeypatch, capsys, done, is_suggested):
    end = {"items": {"all": 4, "done": done}, "error": "it failed"}
    monkeypatch.setattr(task, "call_member", Mock(side_effect=[TASK, end]))
    monkeypatch.setattr(task, "_print_result", Mock())

    with pytest.raises(CommandError):
        task.watch(CONTEXT, "3f9a")

    assert ("task retry 3f9a3f9a3f9a" in capsys.readouterr().err) == is_suggested
