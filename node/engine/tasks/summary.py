"""Summarizes a finished task: the values for `combine`, the failed items, and whether it succeeded."""

import json
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from node.engine.tasks.documents import Outcome


@dataclass(slots=True)
class Tally:
    """The counts and failures of a task's items."""

    done: int = 0
    failures: list[dict[str, Any]] = field(default_factory=list)
    runners: Counter[str] = field(default_factory=Counter)


def tally_results(ranges: Iterable[tuple[int, str, Iterable[Outcome]]], values: Path) -> Tally:
    """Count the outcomes, and write their values to a JSON file, so that the daemon never holds them all."""
    tally = Tally()
    with values.open("w") as file:
        file.write("[")
        for start, runner, outcomes in ranges:
            for item, outcome in enumerate(outcomes, start):
                tally.runners[runner] += 1
                if outcome.failure is not None:
                    tally.failures.append({"item": item, "runner": runner, "why": outcome.failure})
                    continue
                file.write(("," if tally.done else "") + json.dumps(outcome.value))
                tally.done += 1
        file.write("]")
    return tally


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
