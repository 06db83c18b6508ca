"""Fixtures for tests of whole tasks."""

import pytest

from tests.tools.task_members import TaskMembers


@pytest.fixture
async def members(tmp_path, monkeypatch):
    """At protocol version 1, where the contract accepts the most."""
    monkeypatch.setattr("node.engine.tasks.engine.POLL_S", 0.02)
    monkeypatch.setattr("node.engine.tasks.runner.POLL_S", 0.02)
    members = TaskMembers(tmp_path, protocol=1)
    monkeypatch.setattr("node.engine.tasks.errors.log", members.error_log)
    yield members
    await members.close()
