"""Decides whether a finished task has succeeded, and warns about what was rejected or not verified."""

from collections.abc import Mapping
from typing import Any

from node.core.tasks.owner import FORBIDDEN

FILES_SHOWN_MAX = 5


def explained(why: str) -> str:
    """The ledger's reason for a stop, for the task's owner. The ledger has one text for both of these causes."""
    return f"{why}, or has stopped the permit for this run" if why == FORBIDDEN else why


def with_verdict(result: Mapping[str, Any]) -> dict[str, Any]:
    """A task's result with `failed`, `warnings`, and `error`, which is None only after full success."""
    total, failed = result["items"]["all"], len(result["failures"])
    missing = total - result["items"]["done"] - failed
    errors = []
    if result["state"] != "done":
        errors.append(f"the task was stopped: {explained(result['why'])}")
    elif missing > 0:
        errors.append(f"{missing} of {total} items have no result")
    if failed:
        errors.append("all items failed" if failed == total else f"{failed} of {total} items failed")
    if result["combining_failed"]:
        errors.append("the results could not be combined")
    return {**result, "failed": failed, "error": "; ".join(errors) or None, "warnings": _warnings(result)}


def _warnings(result: Mapping[str, Any]) -> list[str]:
    warnings = [f"The results of {org} were rejected: {result['left_out'][org]}" for org in result.get("rejected", ())]
    if lenders := [org for org, count in result.get("verified", {}).items() if not count]:
        cause = "the items that were run again failed here, or need more resources than this machine has"
        if result["unreproducible"]:
            cause = "the program gives a different result on each run"
        warnings.append(f"No result of {', '.join(lenders)} was verified: {cause}.")
    if names := result.get("unverified_files"):
        shown = ", ".join(names[:FILES_SHOWN_MAX]) + (", …" if len(names) > FILES_SHOWN_MAX else "")
        warnings.append(f"These files differed when an item was run again, and were not verified: {shown}")
    return warnings
