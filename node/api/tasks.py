"""Tasks: programs that run for many items, wherever there is room."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.api.shapes import Task, TaskResult
from node.app.common.units import counted
from node.app.folder.settings import Folder
from node.base.types import Digest, data_owner
from node.engine.tasks import TaskStore
from node.ledger.contracts.tasks import Stop
from node.operator import Outcome


@dataclass(frozen=True, slots=True)
class Waiting:
    """Results of another member's task on this member's data, which wait for a person."""

    task: str
    results: list[dict[str, Any]]
    """For each item its `value` or `failure`, and the paths of its `files`."""


@dataclass(frozen=True, slots=True)
class Sharing:
    """What a task sends to other members besides its program, items and settings."""

    files: Mapping[Path, int]
    """Their sizes in bytes."""
    members: tuple[str, ...]
    """The owners of the task's data sets, or else the members that lend to this one now."""
    is_open: bool
    """Whether any other member gets the files too, if it takes items."""


class Tasks:
    """The members' tasks. One is named by its id, or by the first digits of it."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._task_store = TaskStore(Folder(session.folder).tasks)

    async def run(self, file: Path | str) -> Outcome:
        """Publish the task of a file (TOML); members with room then run its items. The outcome's `id` is the task's.

        All members see for ever its name and size, which data sets it works on, and for which purpose. The task's
        `files` go to other members: `sharing` lists them.
        """
        # It loads pyarrow.
        from node.app.tasks.taskfile import prepare, read_task_file

        path, session = Path(file), self._session
        described, org = read_task_file(path), session.settings.org
        bases: dict[str, Digest | None] = {}
        for data in described.data:
            found = await session.client.read("task-basis", org=org, data=data, purpose=described.purpose)
            bases[data] = None if found is None else Digest(bytes.fromhex(found))
        terms = await run_in_thread(lambda: prepare(session.folder, path, described, bases))
        if not described.data:
            await self._require_machine(org, terms.needs)
        return await session.submit("tasks", "propose", terms)

    async def sharing(self, file: Path | str) -> Sharing:
        """The files that `run` would share for this task file, and with whom."""
        # It loads pyarrow.
        from node.app.tasks.taskfile import read_task_file, shared_files

        described, org = read_task_file(Path(file)), self._session.settings.org
        files = shared_files(Path(file), described)
        if described.data:
            owners = sorted({data_owner(one) or org for one in described.data} - {org})
            return Sharing(files if owners else {}, tuple(owners), is_open=False)
        lent = await self._session.client.read("resources")
        lenders = {one["org"] for one in lent["offers"] if not one["orgs"] or org in one["orgs"]}
        lenders |= {one["provider"] for one in lent["leases"] if one["holder"] == org}
        return Sharing(files, tuple(sorted(lenders - {org})), is_open=True)

    async def get(self, task: str) -> Task:
        """How far a task is, who ran what, and who doesn't take part and why."""
        id_ = await self._session.find("task", task)
        (found,) = await self._session.client.read("tasks", task=id_.hex())
        return await run_in_thread(lambda: self._with_error(found))

    def end(self, task: str) -> TaskResult | None:
        """What an own task came to, by its whole id; None as long as it runs."""
        return cast("TaskResult | None", self._task_store.end(Digest(bytes.fromhex(task))))

    def results(self, task: str) -> Path:
        """The file with all results of an own task, by its whole id."""
        return self._task_store.results(Digest(bytes.fromhex(task)))

    async def stop(self, task: str, why: str = "") -> Outcome:
        """Stop an own task. What is done by then stays."""
        return await self._session.submit("tasks", "stop", Stop(await self._session.find("task", task), why))

    def waiting(self, task: str = "") -> Sequence[Waiting]:
        """The results of others' tasks that wait here for a person, where `review` in node.toml holds them."""
        return [
            Waiting(place.task.hex(), self._task_store.to_review(place))
            for place in self._task_store.waiting()
            if place.task.hex().startswith(task)
        ]

    def review(self, task: str, *, release: bool) -> Sequence[Waiting]:
        """Let the results for one task go to its owner, or withhold them. Returns them."""
        found = self.waiting(task)
        if not task or len({one.task for one in found}) != 1:
            raise InvalidArgument("name one task whose results wait: lepton task review lists them")
        for place in self._task_store.waiting():
            if place.task.hex() == found[0].task:
                (self._task_store.release if release else self._task_store.withhold)(place)
        return found

    async def list(self) -> list[Task]:
        """The newest tasks of all members."""
        tasks = await self._session.client.read("tasks")
        return await run_in_thread(lambda: [self._with_error(one) for one in tasks])

    def _with_error(self, task: dict[str, Any]) -> Task:
        """Add why an own task did not succeed. The ledger does not know of failed items."""
        end = None if task["state"] == "active" else self.end(task["id"])
        return cast(Task, {**task, "error": None if end is None else end["error"]})

    async def _require_machine(self, org: str, needs: Any) -> None:
        """Refuse with the reason of each provider if no machine is large enough for one item."""
        own = (await self._session.client.status())["machines"]
        lent = await self._session.client.read("resources")
        places = {org: own} | {one["org"]: one["total"] for one in lent["offers"] if one["org"] != org}
        wanted = {"cpu": needs.cpu, "memory_mb": needs.memory_mb, "gpu": needs.gpu}
        if not any(all(place[name] >= count for name, count in wanted.items()) for place in places.values()):
            have = "; ".join(f"{one} has {_machine(place)}" for one, place in places.items())
            raise InvalidArgument(f"nobody can run this: an item needs {_machine(wanted)}, and {have}")


def _machine(amount: dict[str, int]) -> str:
    gpus = f" and {counted(amount['gpu'], 'GPU')}" if amount["gpu"] else ""
    return f"{counted(amount['cpu'], 'core')}, {amount['memory_mb']} MB of memory{gpus}"
