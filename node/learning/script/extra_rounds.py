"""Rounds that a check trains in a new process, because a job with one member and no clock never has them."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from node.base.messages import Message
from node.learning.script.environment import ScriptError
from node.learning.script.process import ScriptProcess
from node.learning.script.ranks import ScriptRanks


def probe_warnings(process: ScriptProcess | ScriptRanks) -> list[str]:
    """Train two rounds with a shift of the model between them."""
    print("lepton: training two more rounds in a new process, to test that the script keeps the global model")
    # The shifted model can make the script fail for reasons that no job would meet.
    with suppress(ScriptError):
        warnings: list[str] = process.call({"do": "probe"})[0]["warnings"]
        return warnings
    return []


def time_limit_warnings(send: Callable[[Mapping[str, Any]], None], first_round: int, steps_min: int) -> list[str]:
    """Train the job's first round as the slowest member would: it ends after `steps_min` steps."""
    print("lepton: training a short round in a new process, to test that the script allows for the time limit")
    request = {
        "do": "train",
        "round": first_round,
        "first_round": first_round,
        "is_alone": True,
        "is_trial": True,
        "allows_strays": True,
        "secret_seeds": False,
        "time_limit": {"seconds": 0, "steps_min": steps_min},
        "tests_limit": True,
    }
    try:
        send(request)
    except ScriptError as error:
        template = "the script fails if the time limit ends a round after step {steps}, as at a slow member. {error}"
        return [Message.finding("fails-at-time-limit", template, steps=steps_min, error=error)]
    return []
