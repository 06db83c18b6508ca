"""Decides whether a finished task has succeeded, and warns about what was rejected or not verified."""

from collections.abc import Mapping
from typing import Any

from node.base.messages import Message, recognize
from node.core.tasks.owner import FORBIDDEN
from node.engine.tasks.reasons import TASK_ENDINGS, TASK_REFUSALS

FILES_SHOWN_MAX = 5


def explained(why: str) -> str:
    """The ledger's reason for a stop, for the task's owner."""
    if why == FORBIDDEN:
        # The ledger has one text for both of these causes.
        return Message.of("its owner no longer allows the program, or has stopped the permit for this run")
    return recognize(why, TASK_ENDINGS)


def with_verdict(result: Mapping[str, Any]) -> dict[str, Any]:
    """A task's result with `failed`, `warnings`, and `error`, which is None only after full success."""
    total, failed = result["items"]["all"], len(result["failures"])
    missing = total - result["items"]["done"] - failed
    errors = []
    if result["state"] != "done":
        errors.append(Message.of("the task was stopped: {why}", why=explained(result["why"])))
    elif missing > 0:
        errors.append(Message.of("{count} of {total} items have no result", count=missing, total=total))
    if failed and failed == total:
        errors.append(Message.of("all items failed"))
    elif failed:
        errors.append(Message.of("{count} of {total} items failed", count=failed, total=total))
    if result["combining_failed"]:
        errors.append(Message.of("the results could not be combined"))
    return {**result, "failed": failed, "error": Message("; ").join(errors) or None, "warnings": _warnings(result)}


def _warnings(result: Mapping[str, Any]) -> list[str]:
    warnings = []
    for org in result.get("rejected", ()):
        why = recognize(result["left_out"][org], TASK_REFUSALS)
        warnings.append(Message.of("The results of {org} were rejected: {why}", org=org, why=why))
    if lenders := [org for org, count in result.get("verified", {}).items() if not count]:
        cause = Message.of("the items that were run again failed here, or need more resources than this machine has")
        if result["unreproducible"]:
            cause = Message.of("the program gives a different result on each run")
        warnings.append(
            Message.of("No result of {lenders} was verified: {cause}.", lenders=", ".join(lenders), cause=cause)
        )
    if names := result.get("unverified_files"):
        shown = ", ".join(names[:FILES_SHOWN_MAX]) + (", …" if len(names) > FILES_SHOWN_MAX else "")
        warnings.append(
            Message.of("These files differed when an item was run again, and were not verified: {files}", files=shown)
        )
    return warnings
