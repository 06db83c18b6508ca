"""Decides whether a finished task has succeeded."""

from collections.abc import Mapping
from typing import Any


def with_verdict(result: Mapping[str, Any]) -> dict[str, Any]:
    """A task's result with `failed`, the number of failed items, and `error`, which is None only after full success."""
    total, failed = result["items"]["all"], len(result["failures"])
    missing = total - result["items"]["done"] - failed
    errors = []
    if result["state"] != "done":
        errors.append(f"the task was stopped: {result['why']}")
    elif missing > 0:
        errors.append(f"{missing} of {total} items have no result")
    if failed:
        errors.append("all items failed" if failed == total else f"{failed} of {total} items failed")
    if result["combining_failed"]:
        errors.append("the results could not be combined")
    return {**result, "failed": failed, "error": "; ".join(errors) or None}
