"""Reads the entries of the tasks contract, and names their keys."""

from collections.abc import Iterator
from typing import NamedTuple

from node.base.codec import decode, encode
from node.base.ports import Writes
from node.base.types import Digest, OrgId
from node.ledger.contracts.contract import Context, Readable, Rejected, View, view
from node.ledger.contracts.tasks.types import ItemRange, Progress, Runner, Task, TaskEvent, TaskState

NAME = "tasks"


class RangeId(NamedTuple):
    """A range of a task's items: the task, and its first item."""

    task: Digest
    start: int


class Due(NamedTuple):
    """A reported range that the task's owner has yet to judge."""

    task: Digest
    start: int
    runner: OrgId


def task(tasks: View, id_: Digest) -> Task | None:
    """The task as it was proposed."""
    return tasks.load(Task, task_key(id_))


def progress(tasks: View, id_: Digest) -> Progress:
    """How far an existing task is."""
    found = tasks.load(Progress, progress_key(id_))
    assert found is not None, "every task has its progress"
    return found


def item_range(tasks: View, id_: RangeId) -> ItemRange | None:
    """A range that was taken and is not accepted."""
    return tasks.load(ItemRange, range_key(id_))


def runner(tasks: View, id_: Digest, org: OrgId) -> Runner:
    """What a member did for a task."""
    return tasks.load(Runner, runner_key(id_, org)) or Runner()


def runners(tasks: View, id_: Digest) -> Iterator[tuple[OrgId, Runner]]:
    """Who did something for a task, refused it, or was refused."""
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
    """The ranges that a member works on, or has reported and not heard of since."""
    for key, _ in tasks.scan(f"held/{org}/" if id_ is None else f"held/{org}/{id_.hex()}/"):
        _, _, found, start = key.split("/")
        yield RangeId(Digest(bytes.fromhex(found)), int(start))


def due(tasks: View, owner: OrgId) -> Iterator[Due]:
    """The reported ranges that this owner has yet to judge."""
    for key, _ in tasks.scan(f"due/{owner}/"):
        _, _, found, start, org = key.split("/")
        yield Due(Digest(bytes.fromhex(found)), int(start), OrgId(org))


def why_over(found: Task, now: Progress, time_ms: int) -> str | None:
    """Why nobody takes items of this task any more; None if members do."""
    if now.state is not TaskState.ACTIVE:
        return now.why or "all items are done"
    if not now.started_ms:
        late = time_ms >= found.proposed_ms + found.terms.start_within_ms
        return "nobody began it within its time (start_within)" if late else None
    late = time_ms >= now.started_ms + found.terms.run_at_most_ms
    return "it did not end within its time (run_at_most)" if late else None


def why_not_served(ledger: Readable, id_: Digest, peer: OrgId, *, time_ms: int) -> str | None:
    """Why the peer may not have the task's inputs from its owner; None if it may."""
    tasks = view(ledger, NAME)
    found = task(tasks, id_)
    if found is None:
        return "There is no such task on the ledger."
    return why_over(found, progress(tasks, id_), time_ms)


def known(context: Context, id_: Digest) -> Task:
    """The task, or a refusal."""
    found = task(context, id_)
    if found is None:
        raise Rejected("unknown-task", "No task has this id; list the tasks to see theirs.")
    return found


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
    """The terms, which never change."""
    return f"task/{id_.hex()}"


def progress_key(id_: Digest) -> str:
    """How far the task is."""
    return f"progress/{id_.hex()}"


def range_key(id_: RangeId) -> str:
    """Items that are taken and not accepted."""
    return f"range/{id_.task.hex()}/{id_.start:07}"


def runner_key(id_: Digest, org: OrgId) -> str:
    """One member's part."""
    return f"runner/{id_.hex()}/{org}"


def active_key(owner: OrgId, id_: Digest) -> str:
    """Exists until the task ends."""
    return f"active/{owner}/{id_.hex()}"


def again_key(id_: RangeId, again_ms: int) -> str:
    """In the order in which ranges are given to somebody else, too."""
    return f"again/{id_.task.hex()}/{again_ms:016}/{id_.start:07}"


def held_key(org: OrgId, id_: RangeId) -> str:
    """Exists while the member works on the range."""
    return f"held/{org}/{id_.task.hex()}/{id_.start:07}"


def due_key(owner: OrgId, id_: RangeId, runner: OrgId) -> str:
    """Exists while the runner's result waits for the owner's judgement."""
    return f"due/{owner}/{id_.task.hex()}/{id_.start:07}/{runner}"
