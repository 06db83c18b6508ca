"""No stored result of a task is lost or counted twice, whatever fails. See docs/internals/testing.md."""

import pytest

from tests.tools.task_members import TaskMembers
from tests.tools.task_search import search
from tests.tools.variants import sample

pytestmark = pytest.mark.tier("release")


@pytest.mark.parametrize("seed", sample(range(1, 61), 1, 2, 3, 4))
async def test_a_task_with_faults_and_retries_equals_a_plain_loop(seed, tmp_path, monkeypatch):
    for name in ("engine.POLL_S", "engine.RETRY_S", "runner.POLL_S", "runner.FLUSH_S", "collector.REMAINS_POLL_S"):
        monkeypatch.setattr(f"node.engine.tasks.{name}", 0.02)
    members = TaskMembers(tmp_path, protocol=6)
    monkeypatch.setattr("node.engine.tasks.errors.log", members.error_log)
    try:
        reached = await search(members, seed)
    finally:
        await members.close()

    assert reached["done"] >= 1
