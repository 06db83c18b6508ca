"""Reads what the items of a task have printed, and why they failed. Functions block, and raise `OSError`."""

from collections.abc import Callable, Iterable, Iterator
from itertools import groupby, islice
from operator import attrgetter
from typing import NamedTuple

from node.base.types import Digest, OrgId
from node.engine.tasks.documents import Outcome
from node.engine.tasks.items import attempts, lineage_of, with_earlier
from node.engine.tasks.store import COMBINE, TaskStore

ITEMS_SHOWN_MAX = 20


class Logged(NamedTuple):
    """One run of an item."""

    item: int
    runner: OrgId
    outcome: Outcome


def read_logs(task_store: TaskStore, org: OrgId, task: Digest, item: int | None) -> list[Logged]:
    """The runs of one item, oldest first. Without `item`, those of the first items that have had a failure.

    Of another member's task, only what `TaskStore.keep_log` has stored is known.
    """
    kept = {id_: _kept_logs(task_store, id_) for id_ in with_earlier(task_store, task)}
    if item is not None:
        chosen = {item}
    else:
        failed = {number for logs in kept.values() for number, outcome in logs.items() if outcome.failure is not None}
        chosen = set(sorted(failed.union(_failed_items(task_store, task)))[:ITEMS_SHOWN_MAX])
    runs = []
    for id_, logs in kept.items():
        runs += [Logged(number, org, outcome) for number, outcome in logs.items() if number in chosen]
        # An item of a range that was stored can also be among the runner's remains.
        distinct = {one[:3]: one for one in attempts(task_store, id_) if one.item in chosen}
        # The results have only a redacted copy of a kept log.
        runs += [Logged(one.item, one.runner, one.outcome) for one in distinct.values() if one.item not in logs]
    return sorted(runs, key=attrgetter("item"))


def _kept_logs(task_store: TaskStore, task: Digest) -> dict[int, Outcome]:
    """By the items' numbers in the first task."""
    logs, lineage = task_store.logs(task), lineage_of(task_store, task)
    if lineage is None:
        return logs
    return {item if item == COMBINE else lineage.numbers[item]: outcome for item, outcome in logs.items()}


def _failed_items(task_store: TaskStore, task: Digest) -> list[int]:
    """The first items that have only failed or, if there are none, that have failed and then succeeded."""
    for needs in (all, any):
        if items := list(islice(_items_where(task_store, task, needs), ITEMS_SHOWN_MAX)):
            return items
    return []


def _items_where(task_store: TaskStore, task: Digest, needs: Callable[[Iterable[bool]], bool]) -> Iterator[int]:
    for item, runs in groupby(attempts(task_store, task), key=attrgetter("item")):
        if needs(one.outcome.failure is not None for one in runs):
            yield item
