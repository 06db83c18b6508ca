"""What the daemon gives its task engine."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

from node.base.ports import Clock, StateReader
from node.base.types import Digest, OrgId
from node.base.work import WorkEngine
from node.engine.exchange import Fetcher
from node.engine.tasks.own_inputs import DataKeys
from node.engine.tasks.plain_copies import MemoryFolder
from node.engine.tasks.runner import DataSets, ReleasePolicy
from node.ledger.contracts.tasks import Task

__all__ = ["ReleasePolicy", "TaskDependencies"]

Submit = Callable[[str, str, bytes], Awaitable[str]]
"""(contract, method, payload): waits until the transaction is committed, and returns the reason if it was rejected."""


@dataclass(frozen=True, slots=True)
class TaskDependencies:
    """The parts of the member that tasks use."""

    org: OrgId
    state: StateReader
    clock: Clock
    fetcher: Fetcher
    work: WorkEngine
    folder: Path
    submit: Submit
    why_not_allowed: Callable[[Digest, Task], str | None]
    """Returns the reason to decline the task's program, or None to run it."""
    data: DataSets
    leaving: ReleasePolicy
    log: Callable[[str], None]
    why_stopped: Callable[[Digest, Task], str | None] = lambda _id, _task: None
    """Returns why this member's consent no longer holds, for causes that are not on the ledger."""
    data_keys: DataKeys = tuple
    """They protect the files of tasks."""
    memory_folder: MemoryFolder | None = None
    is_remote: Callable[[Task], bool] = lambda _task: False
    """Whether a remote user of this member submitted the task."""
    is_forbidden: Callable[[Task], bool] = lambda _task: False
    """Whether it is such a task, and its program is no longer allowed."""
    is_lender: Callable[[Digest, OrgId], bool] = lambda _id, _org: True
    """Whether a member may run items of one of this member's tasks. The ledger assigns them to any member."""
