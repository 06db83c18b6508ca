"""Verifies a lender's outcome of an item by running the item again, and records what that has verified.

Rules:

- An item is verified if it succeeded here with the same value, and with the same files except for unverified ones.
- A rerun that fails here verifies nothing, and blames nobody.
- A difference is the lender's fault only if this member reproduces its own outcome in a new process.
- A file is unverified if it differs, and either the task exempts it or this member doesn't reproduce it.
"""

import asyncio
import json
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any

from node.base.types import Digest, OrgId
from node.base.work import FILES_MAX, WorkError
from node.engine.tasks.documents import Outcome, same
from node.engine.tasks.inputs import InputStore
from node.engine.tasks.items import Tally, with_earlier
from node.engine.tasks.runner import PoolSpec, RangeRunner
from node.engine.tasks.store import TaskStore
from node.ledger.contracts.tasks import Task

SHOWN_CHARACTERS_MAX = 200
NAME_CHARACTERS_MAX = 60
"""A fault is cut to the length of a reason, which must leave room for its advice."""
REPEATS_MIN = 2
REPEATS_MAX = 30
REPEATS_S = 10.0
"""How long to rerun an item before blaming its runner. A random item with few values can repeat by chance."""
TIMESTAMP_S = 2.0
"""The least time between the starts of two runs, so that a timestamp changes. ZIP archives count in two seconds."""
VERIFIED = "verified"
UNVERIFIED_FILES = "unverified-files"


@dataclass(frozen=True, slots=True)
class Sample:
    """A runner's outcome of an item."""

    id: Digest
    task: Task
    runner: OrgId
    item: int
    outcome: Outcome


@dataclass(frozen=True, slots=True)
class Check:
    """What running an item again has shown."""

    item_ms: int = 0
    """0 if this machine cannot run the item."""
    has_succeeded: bool = False
    """Whether the item succeeded here, so that there was something to compare."""
    fault: str | None = None
    """Why the runner's outcome is wrong. It may quote values."""


class SpotChecker:
    """Checks items for the owner of tasks."""

    def __init__(self, org: OrgId, inputs: InputStore, task_store: TaskStore, runner: RangeRunner) -> None:
        self._org = org
        self._inputs = inputs
        self._task_store = task_store
        self._runner = runner
        self._recording = asyncio.Lock()
        self.disputes: dict[asyncio.Task[Any], Digest] = {}
        """The callers whose check has found a difference that takes more runs to explain, with their tasks."""

    async def check(self, sample: Sample, pool: PoolSpec) -> Check:
        """Run an item again and compare. Raises `NotPermitted`, `OSError`."""
        try:
            (local,) = await self._runner.rerun(sample.id, sample.task, sample.item, pool)
            item_ms = max(1, round(local.seconds * 1000))
            if local.failure is not None:
                return Check(item_ms)
            return Check(item_ms, has_succeeded=True, fault=await self._compare(sample, local, pool))
        except WorkError:
            return Check()

    async def _compare(self, sample: Sample, local: Outcome, pool: PoolSpec) -> str | None:
        """Returns the runner's fault, or else records what is verified."""
        inputs = await self._inputs.get(sample.id, sample.task)
        why = await asyncio.to_thread(self._value_difference, sample, local, inputs.tolerance)
        if why is not None:
            is_fault = await self._reproduces_value(sample, local, inputs.tolerance, pool)
            return f"item {sample.item} {why}" if is_fault else None
        differing = _differing_files(local, sample.outcome)
        suspect = {name for name in differing if not any(fnmatchcase(name, one) for one in inputs.unverified_files)}
        if suspect and (wrong := await self._reproduced_files(sample, local, suspect, pool)):
            return (
                f"item {sample.item} wrote the file {min(wrong)[:NAME_CHARACTERS_MAX]} differently at {sample.runner} "
                f"than at {self._org}. If it may differ, such as by a timestamp, list it under `unverified_files` in "
                "the task file"
            )
        async with self._recording:
            await asyncio.to_thread(self._record, sample, differing)
        return None

    def _value_difference(self, sample: Sample, local: Outcome, tolerance: float) -> str | None:
        """How the runner's value or failure differs from a success here; None if it doesn't. Blocking."""
        remote = sample.outcome
        if remote.failure is not None:
            return f"failed at {sample.runner} ({remote.failure[:SHOWN_CHARACTERS_MAX]}) but succeeded at {self._org}"
        if same(local.value, remote.value, tolerance):
            return None
        return f"returned {_truncated(remote.value)} at {sample.runner} but {_truncated(local.value)} at {self._org}"

    async def _reproduces_value(self, sample: Sample, local: Outcome, tolerance: float, pool: PoolSpec) -> bool:
        """If it doesn't, the task is marked as unreproducible."""
        self._dispute(sample)
        repeated = await self._repeat(sample, pool, _repeats(local))
        values = [one.value for one in repeated if one.failure is None]
        if await asyncio.to_thread(lambda: all(same(local.value, value, tolerance) for value in values)):
            if len(values) == len(repeated):
                return True
            if sample.outcome.failure is not None:
                # The item is flaky here too, which confirms the runner's failure. No value is in doubt.
                return False
        await asyncio.to_thread(self._task_store.mark_unreproducible, sample.id)
        return False

    async def _reproduced_files(self, sample: Sample, local: Outcome, names: set[str], pool: PoolSpec) -> set[str]:
        """Those of these files that this member writes alike, or never, in every run of the item."""
        names = names.difference(await asyncio.to_thread(_unverified_files, self._task_store, sample.id))
        if not names:
            return names
        self._dispute(sample)
        await asyncio.sleep(max(0, TIMESTAMP_S - local.seconds))
        # One run shows a timestamp. Only blaming the runner needs more.
        for repeats in (1, _repeats(local)):
            for repeated in await self._repeat(sample, pool, repeats):
                names -= _differing_files(local, repeated)
                if repeated.files.keys() != local.files.keys():
                    # The names vary too, so the runner may honestly have others.
                    names.intersection_update(local.files)
            if not names:
                break
        return names

    def _dispute(self, sample: Sample) -> None:
        """The dispute lasts until the caller ends, because that has yet to store the finding."""
        caller = asyncio.current_task()
        assert caller is not None, "a coroutine runs in a task"
        if caller not in self.disputes:
            self.disputes[caller] = sample.id
            caller.add_done_callback(self.disputes.pop)

    async def _repeat(self, sample: Sample, pool: PoolSpec, repeats: int) -> Sequence[Outcome]:
        # A new process shows randomness drawn at import, and several runs in it show state kept between items.
        return await self._runner.rerun(sample.id, sample.task, sample.item, pool, repeats=repeats)

    def _record(self, sample: Sample, unverified: Collection[str]) -> None:
        """Record a verified item, and its files that were not compared. Blocking."""
        store, results = self._task_store, self._task_store.results(sample.id)
        if unverified:
            names = list(dict.fromkeys([*_unverified_files(store, sample.id), *sorted(unverified)]))
            store.cipher.write(results / UNVERIFIED_FILES, json.dumps(names[:FILES_MAX]).encode())
        store.cipher.write(results / VERIFIED / sample.runner / str(sample.item), b"")


def verified_items(task_store: TaskStore, id_: Digest, runner: OrgId) -> int:
    """How many of a runner's items were verified in a task. Blocks, and raises `OSError`."""
    return len(list((task_store.results(id_) / VERIFIED / runner).glob("[0-9]*")))


def verification_summary(task_store: TaskStore, id_: Digest, lenders: Collection[str]) -> dict[str, Any]:
    """The keys of result.json that say what was verified, in a task and those that it retries. Blocking."""
    chain = with_earlier(task_store, id_)
    verified = Counter(dict.fromkeys(lenders, 0))
    for task in chain:
        # A rejected runner's results are not part of the result.
        for org in set(lenders).difference(task_store.faults(task)):
            verified[org] += verified_items(task_store, task, OrgId(org))
    return {
        "unreproducible": any(map(task_store.is_unreproducible, chain)),
        "verified": dict(verified),
        "rejected": sorted(task_store.faults(id_)),
        "unverified_files": sorted({name for task in chain for name in _unverified_files(task_store, task)}),
    }


def lenders_in(tally: Tally, task: Task) -> list[str]:
    """The other members whose values are in a task's result. The owner of a data set is no lender."""
    if task.terms.sources:
        return []
    succeeded = tally.runners - Counter(failure["runner"] for failure in tally.failures)
    return [org for org in succeeded if org != task.owner]


def _unverified_files(task_store: TaskStore, id_: Digest) -> list[str]:
    try:
        names: list[str] = json.loads(task_store.cipher.read(task_store.results(id_) / UNVERIFIED_FILES))
    except FileNotFoundError:
        return []
    return names


def _repeats(local: Outcome) -> int:
    return max(REPEATS_MIN, min(REPEATS_MAX, int(REPEATS_S / max(local.seconds, 0.001))))


def _differing_files(left: Outcome, right: Outcome) -> set[str]:
    """The names of the files that differ, or that only one outcome has."""
    return {name for name, _ in left.files.items() ^ right.files.items()}


def _truncated(value: Any) -> str:
    """A value as JSON, truncated for use in a message."""
    text = json.dumps(value)
    return text if len(text) <= SHOWN_CHARACTERS_MAX else f"{text[:SHOWN_CHARACTERS_MAX]}…"
