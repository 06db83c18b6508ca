"""A task's state and progress, as the command line and the dashboard show them."""

from collections.abc import Mapping
from typing import Final

from node.edge.rpc.compute_shapes import Task, TaskProgress

STATES: Final[Mapping[str, str]] = {"active": "running", "done": "ended", "stopped": "stopped"}
"""The ledger's `done` only means that every item has run. Whether they failed is never published."""


def task_states(task: Task) -> list[str]:
    """The state that all members see, followed by what only this member knows."""
    states = [STATES.get(task["state"], task["state"])]
    if task["state"] == "done" and task["error"]:
        states.append("failed")
    if task["is_purged"]:
        states.append("purged")
    return states


def task_progress(task: Task) -> TaskProgress:
    """The finished items: those of the result if this member has it, and otherwise those on the ledger."""
    if task["collected"] is not None:
        return task["collected"]
    return {"finished": task["accepted"], "total": task["items"], "runners": task["runners"]}
