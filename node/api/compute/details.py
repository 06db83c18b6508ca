"""Adds to the ledger's record of a task what only this member knows."""

from collections.abc import Mapping
from typing import Any

from node.base.messages import recognize
from node.base.types import Digest
from node.edge.rpc.compute_shapes import LedgerTask, Task, TaskProgress
from node.engine.tasks import TaskStore
from node.engine.tasks.reasons import TASK_REFUSALS
from node.engine.tasks.summary import explained


def with_details(store: TaskStore, task: LedgerTask) -> Task:
    """The task with its error, the counts of its result, and why its owner rejected a member's result. Blocking."""
    id_ = Digest(bytes.fromhex(task["id"]))
    end = None if task["state"] == "active" else store.end(id_)
    left_out = store.with_faults(id_, task["left_out"])
    return {
        **task,
        "why": explained(task["why"]),
        "left_out": {org: recognize(why, TASK_REFUSALS) for org, why in left_out.items()},
        "error": None if end is None else end["error"],
        "collected": None if end is None else _progress_of(end),
        "is_purged": store.is_purged(id_),
    }


def _progress_of(end: Mapping[str, Any]) -> TaskProgress:
    """Failed items count as finished, so the numbers don't reveal whether an item has failed."""
    return {"finished": end["items"]["done"] + end["failed"], "total": end["items"]["all"], "runners": end["runners"]}
