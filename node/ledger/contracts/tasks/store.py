"""Reads the entries of the tasks contract, and names their keys."""

from collections.abc import Iterator
from typing import NamedTuple

from node.base.codec import decode, encode
from node.base.ports import Writes
from node.base.types import Digest, OrgId
from node.ledger.contracts.contract import Context, Rejected, View, view
from node.ledger.contracts.tasks.types import (
    ITEMS_MAX,
    Attempt,
    ItemRange,
    Progress,
    Runner,
    Task,
    TaskEvent,
    TaskState,
)
from node.ledger.state import Readable

NAME = "tasks"


class RangeId(NamedTuple):
    """A range of a task's items."""

    task: Digest
    start: int
    """Its first item, plus `ITEMS_MAX` for each earlier attempt. So a late report cannot pass for a later attempt's."""

    @property
    def item(self) -> int:
        """The number of its first item."""
        return self.start % ITEMS_MAX

    @property
    def earlier_attempts(self) -> int:
        """How often its items have failed before."""
        return self.start // ITEMS_MAX


class Due(NamedTuple):
    """A reported range that the task's owner has yet to verify."""

    task: Digest
    start: int
    runner: OrgId


def task(tasks: View, id_: Digest) -> Task | None:
    """The task as it was proposed."""
    return tasks.load(Task, task_key(id_))


def progress(tasks: View, id_: Digest) -> Progress:
    """The progress of an existing task."""
    record = tasks.load(Progress, progress_key(id_))
    assert record is not None, "every task has its progress"
    return record


def item_range(tasks: View, id_: RangeId) -> ItemRange | None:
    """A range that was taken and is not accepted."""
    return tasks.load(ItemRange, range_key(id_))


def is_capped(tasks: View, id_: Digest) -> bool:
    """Whether the runners' allowances limit their credit for an active task. Not if it began before protocol 6."""
    return tasks.get(capped_key(id_)) is not None


def attempt(tasks: View, id_: RangeId) -> Attempt | None:
    """The record of a range that `retry` has opened. It stays until the task ends."""
    return tasks.load(Attempt, attempt_key(id_))


def runner(tasks: View, id_: Digest, org: OrgId) -> Runner:
    """A member's record for a task."""
    return tasks.load(Runner, runner_key(id_, org)) or Runner()


def runners(tasks: View, id_: Digest) -> Iterator[tuple[OrgId, Runner]]:
    """The members that took items of a task, declined it or were excluded from it."""
    for key, value in tasks.scan(runner_key(id_, OrgId(""))):
        yield OrgId(key.rpartition("/")[2]), decode(Runner, value)


def active(tasks: View, owner: OrgId | None = None) -> Iterator[Digest]:
    """The tasks that have not ended, or those of one owner."""
    for key, _ in tasks.scan("active/" if owner is None else f"active/{owner}/"):
        yield Digest(bytes.fromhex(key.rpartition("/")[2]))


def is_active(tasks: View, id_: Digest) -> bool:
    """Whether the task exists and has not ended."""
    return task(tasks, id_) is not None and progress(tasks, id_).state is TaskState.ACTIVE


def held(tasks: View, org: OrgId, id_: Digest | None = None) -> Iterator[RangeId]:
    """The ranges that a member is running, or has reported and awaits a verdict on."""
    for key, _ in tasks.scan(f"held/{org}/" if id_ is None else f"held/{org}/{id_.hex()}/"):
        _, _, task_id, start = key.split("/")
        yield RangeId(Digest(bytes.fromhex(task_id)), int(start))


def due(tasks: View, owner: OrgId) -> Iterator[Due]:
    """The reported ranges that this owner has yet to verify."""
    for key, _ in tasks.scan(f"due/{owner}/"):
        _, _, task_id, start, org = key.split("/")
        yield Due(Digest(bytes.fromhex(task_id)), int(start), OrgId(org))


def why_over(record: Task, current: Progress, time_ms: int) -> str | None:
    """Why the task's items can no longer be taken; None if they can."""
    if current.state is not TaskState.ACTIVE:
        return current.why or "all items are done"
    if not current.started_ms:
        late = time_ms >= record.proposed_ms + record.terms.start_within_ms
        return "no member started it before the start_within deadline" if late else None
    late = time_ms >= current.started_ms + record.terms.run_at_most_ms
    return "it exceeded its run_at_most time limit" if late else None


def why_not_served(ledger: Readable, id_: Digest, peer: OrgId, *, time_ms: int) -> str | None:
    """Why the peer may not have the task's inputs from its owner; None if it may."""
    tasks = view(ledger, NAME)
    record = task(tasks, id_)
    if record is None:
        return "There is no such task on the ledger."
    return why_over(record, progress(tasks, id_), time_ms)


def known(context: Context, id_: Digest) -> Task:
    """The task. Raises `Rejected` if it does not exist."""
    record = task(context, id_)
    if record is None:
        raise Rejected("unknown-task", "No task has this id; list the tasks to see theirs.")
    return record


def emit(
    context: Context,
    event: str,
    id_: Digest,
    owner: OrgId,
    runner: OrgId | None = None,
    start: int = 0,
    count: int = 0,
    words: str = "",
) -> None:
    """Add an event about a task to the receipt."""
    context.emit(event, encode(TaskEvent(id_, owner, runner, start, count, words)))


def proposed_in(writes: Writes) -> set[Digest]:
    """The tasks that a block proposes."""
    prefix = f"{NAME}/task/".encode()
    return {Digest(bytes.fromhex(key[len(prefix) :].decode())) for key, _ in writes.state if key.startswith(prefix)}


def task_key(id_: Digest) -> str:
    """The key of the `Task`, which never changes."""
    return f"task/{id_.hex()}"


def progress_key(id_: Digest) -> str:
    """The key of the task's `Progress`."""
    return f"progress/{id_.hex()}"


def range_key(id_: RangeId) -> str:
    """The key of an `ItemRange`."""
    return f"range/{id_.task.hex()}/{id_.start:07}"


def capped_key(id_: Digest) -> str:
    """The key that `is_capped` reads."""
    return f"capped/{id_.hex()}"


def attempt_key(id_: RangeId) -> str:
    """The key of an `Attempt`."""
    return f"attempt/{id_.task.hex()}/{id_.start:07}"


def runner_key(id_: Digest, org: OrgId) -> str:
    """The key of a `Runner`."""
    return f"runner/{id_.hex()}/{org}"


def active_key(owner: OrgId, id_: Digest) -> str:
    """The marker key of an active task."""
    return f"active/{owner}/{id_.hex()}"


def again_key(id_: RangeId, again_ms: int) -> str:
    """The marker key that orders ranges by the time when they may be reassigned."""
    return f"again/{id_.task.hex()}/{again_ms:016}/{id_.start:07}"


def held_key(org: OrgId, id_: RangeId) -> str:
    """The marker key of a range that the member is running."""
    return f"held/{org}/{id_.task.hex()}/{id_.start:07}"


def due_key(owner: OrgId, id_: RangeId, runner: OrgId) -> str:
    """The marker key of a result that awaits the owner's verdict."""
    return f"due/{owner}/{id_.task.hex()}/{id_.start:07}/{runner}"
