"""A remote user's task reads only what an approver has allowed, on any ledger. See docs/internals/testing.md."""

import sys

import pytest

from node.app.consent.exits.task_exits import TaskExits
from tests.tools.permit_search.oracle import Leak
from tests.tools.permit_search.remote_tasks import RemoteTasks
from tests.tools.permit_search.run import run
from tests.tools.variants import sample

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the virtual clock reads /proc")


@pytest.mark.parametrize("seed", sample(range(1, 7), 1))
def test_task_runs_once_on_the_approved_version(seed, tmp_path):
    assert "approved run" in run(RemoteTasks, seed, tmp_path, steps=20)


@pytest.mark.tier("release")
def test_search_finds_a_leak_if_the_gate_ignores_the_approved_version(tmp_path, monkeypatch):
    monkeypatch.setattr(TaskExits, "_use_approval", lambda *_: None)

    with pytest.raises(Leak, match="its approvals in force cover"):
        run(RemoteTasks, 1, tmp_path, lambda search: search.theme.run_while_adding())
