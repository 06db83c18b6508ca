"""What a script can ask about its job before its loop begins. This module must not import torch."""

import os
import sys
from typing import Any, Final, overload

from node.base.messages import Message, is_detail
from node.base.ml.ports import LearnerError
from node.learning.spec.variables import EVALUATION_VARIABLE, ROUNDS_VARIABLE, SIMULATION_VARIABLE

DATA_VARIABLE: Final = "LEPTON_SCRIPT_DATA"
"""The approved data's path. It is set only for a script that Lepton runs."""
WRAPPED_VARIABLE: Final = "LEPTON_SCRIPT_WRAPPED"
"""A drafted parameter's name. If removing `DataParallel` would lose it, that stays."""
MODULES_OF_LAST_ROUND: Final = Message.finding(
    "kept-modules-of-last-round",
    "the modules in `keep` have the state of the last round that a member trained, even if the best model is from an "
    "earlier one. To store a module with each round's model, make it a part of the model, and list it in `exclude`.",
)

_NO_DEFAULT: Final = object()


class ScriptError(LearnerError):
    """A training script failed, or does something that Lepton cannot federate."""


def in_job() -> bool:
    """Whether Lepton runs this script: in a job, or to draft, check or approve one."""
    return DATA_VARIABLE in os.environ


def log_finding(finding: str) -> None:
    """Write a round's finding to the job's log, unless it is a detail, or a simulation reports it itself."""
    if not is_detail(finding) and SIMULATION_VARIABLE not in os.environ:
        print(f"lepton: {finding}", file=sys.stderr, flush=True)


def is_evaluation() -> bool:
    """Return whether the script runs only to score a finished model, so that all its data can be validation data.

    That is so in `lepton job evaluate`, in `lepton model evaluate --data`, and when a model file is simulated. The
    script's loop is then never entered, and `lepton.rounds` accepts `examples=0`.
    """
    return in_job() and EVALUATION_VARIABLE in os.environ


@overload
def data_path() -> str: ...
@overload
def data_path[T](default: T) -> str | T: ...
def data_path(default: Any = _NO_DEFAULT) -> Any:
    """Return the path of the file or folder that this member approved for the job. It is read-only.

    Args:
        default: The result outside Lepton. If it is a `Path`, so is the result inside.

    Raises:
        ScriptError: Lepton does not run the script, and there is no default.
    """
    if not in_job():
        if default is _NO_DEFAULT:
            raise ScriptError(
                "lepton.data_path() has no path, because Lepton does not run this script. Give it a default, such as "
                'lepton.data_path(default="data/"), or run: lepton simulate SCRIPT --data PATH'
            )
        return default
    path = os.environ[DATA_VARIABLE]
    return type(default)(path) if isinstance(default, os.PathLike) else path  # type: ignore[call-arg]


def total_rounds(default: int) -> int:
    """Return the job's number of rounds, such as for the length of a learning-rate schedule.

    After `lepton job continue --resume-schedule`, it includes the earlier job's rounds.

    Args:
        default: The result outside Lepton, and while the job is drafted.
    """
    return int(os.environ.get(ROUNDS_VARIABLE, default)) if in_job() else default
