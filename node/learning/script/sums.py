"""`lepton.sum`, `lepton.load_sums` and `lepton.same`: statistics and checks before a script's loop."""

import hashlib
import json
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import numpy as np
import torch

from node.learning.script.environment import ScriptError, in_job
from node.learning.script.plan import SAME_CALLS, Plan, calls
from node.learning.script.session import channels
from node.learning.script.summand import Summand
from node.learning.spec.recipe import FILES_VARIABLE
from node.learning.spec.sums import NAME_PATTERN, ExportedTotals, Sum, Values, why_not_sums

KEPT_CHARACTERS_MAX: Final = 4096
"""The draft keeps a shorter value of `lepton.same` as JSON, to show a difference, and a longer one as a digest."""
SAME_MAX: Final = 64
_DIGEST_PREFIX: Final = "sha256:"


_loaded: Final[list[ExportedTotals]] = []
"""The last file of `load_sums`."""


def sum[T](name: str, value: T) -> T:
    """Return the sum of `value` over all participants, such as of class counts. Outside a job, return `value`.

    After `lepton.load_sums`, return the exported total there instead.

    Call it before `lepton.rounds`. A job computes each sum once, and stores it in the model. A later sum may use the
    result of an earlier one. Drafting, checking and approving a job get the local value. See docs/script-sums.md.

    Args:
        name: A name for approvers, of up to 64 ASCII letters, digits and `_./-`.
        value: A tensor, a NumPy array, a number or a list of numbers, with the same shape at every member. The result
            has its type, dtype and device, but the total of a tensor subclass is a plain tensor.

    Raises:
        ScriptError: The call differs from the draft's, the value cannot be summed exactly, or the total does not fit
            its dtype.
    """
    if not _is_checked("sum", name):
        return _loaded_total(name, value) if _loaded else value
    plan = Plan.current()
    expected = None if plan is None else next(iter(plan.sums[len(calls.sums) :]), None)
    summand = Summand.of(name, value, expected)
    if (why := why_not_sums([*calls.sums, summand.declared])) is not None:
        raise ScriptError(f"lepton.sum({name!r}): {why}.")
    if plan is not None:
        _require_drafted(summand.declared, expected)
    calls.sums.append(summand.declared)
    calls.values[name] = summand.values
    if plan is not None and name in plan.totals:
        return summand.restore(plan.totals[name])  # type: ignore[no-any-return]
    collects = plan is not None and plan.collects
    # A later value may be undefined only because the earlier sums were local, as the mean of an absent class is.
    if (collects or len(calls.sums) == 1) and (why := summand.declared.why_not_exact(summand.values)) is not None:
        raise ScriptError(f"The value of lepton.sum({name!r}) {why}.")
    if collects:
        return summand.restore(_wait_for_total(name, summand.values))  # type: ignore[no-any-return]
    return value


def load_sums(path: str | os.PathLike[str]) -> dict[str, torch.Tensor]:
    """Read the totals that were exported with a model, and make `lepton.sum` return them outside a job.

    In a job, `lepton.sum` still returns that job's totals. See docs/script-sums.md#use-the-totals-outside-a-job.

    Args:
        path: The file that `lepton model export` wrote beside the state dict, such as `model.sums.json`.

    Returns:
        Each total by its name, as an int64 or float64 tensor. Integers that exceed int64 are float64 too.

    Raises:
        ScriptError: The file cannot be read, or has no totals.
    """
    try:
        totals = ExportedTotals.model_validate_json(Path(path).read_bytes())
    except OSError as error:
        raise ScriptError(f"Cannot read the totals in {path}: {error.strerror}.") from error
    except ValueError as error:
        raise ScriptError(f"{path} has no totals. Name the .sums.json file that the model's export wrote.") from error
    _loaded[:] = [totals]
    return {one.name: _as_tensor(totals.values[one.name]).reshape(one.shape) for one in totals.sums}


def same[T](name: str, value: T) -> T:
    """Return `value`, after checking that it equals the one with which the job was drafted, such as a class list.

    Call it before `lepton.rounds`. The participants receive the draft's value. Outside a job, nothing is checked.

    Args:
        name: A name for the error, of up to 64 ASCII letters, digits and `_./-`.
        value: Strings, numbers, tensors or arrays, also in lists, sets and dicts. The order of a list counts, and that
            of a set or dict does not.

    Raises:
        ScriptError: This member's value differs from the draft's.
    """
    if not _is_checked("same", name):
        return value
    text = _json(_plain(name, value))
    if len(text) > KEPT_CHARACTERS_MAX:
        text = _DIGEST_PREFIX + hashlib.sha256(text.encode()).hexdigest()
    if calls.same.setdefault(name, text) != text:
        raise ScriptError(f"lepton.same({name!r}) was called twice, with different values. Give each its own name.")
    if len(calls.same) > SAME_MAX:
        raise ScriptError(f"A script can check at most {SAME_MAX} values with lepton.same. Put several in one dict.")
    plan = Plan.current()
    if plan is None or plan.same is None:
        return value
    if name not in plan.same:
        raise ScriptError(f"The job's draft has no call of lepton.same({name!r}). {SAME_CALLS}")
    if plan.same[name] != text:
        raise ScriptError(
            f"lepton.same({name!r}): this member's value differs from the draft's{_difference(text, plan.same[name])}. "
            "Make your data match, or ask the proposer to put the value in the script or in a --file."
        )
    return value


def _loaded_total(name: str, value: Any) -> Any:
    (totals,) = _loaded
    exported = next((one for one in totals.sums if one.name == name), None)
    summand = Summand.of(name, value, exported)
    if summand.declared != exported:
        raise ScriptError(
            f"The file of lepton.load_sums has no total {summand.declared.describe()}. It has "
            f"{', '.join(one.describe() for one in totals.sums)}. Pass lepton.sum the same name, type and shape."
        )
    return summand.restore(totals.values[name])


def _as_tensor(values: Values) -> torch.Tensor:
    if all(isinstance(value, int) and abs(value) < 2**63 for value in values):
        return torch.tensor(values, dtype=torch.int64)
    return torch.tensor([float(value) for value in values], dtype=torch.float64)


def _is_checked(function: str, name: Any) -> bool:
    """Whether Lepton runs this script. Raises `ScriptError` for a call that a job cannot answer."""
    if not isinstance(name, str) or not re.fullmatch(NAME_PATTERN, name):
        raise ScriptError(
            f'lepton.{function} needs a name first, as in lepton.{function}("classes", value), got {name!r:.80}. Use '
            "up to 64 ASCII letters, digits and _./-"
        )
    if not in_job():
        if FILES_VARIABLE in os.environ:
            raise ScriptError(f"lepton.{function} works only in a training script, not in a program or a Flower app.")
        return False
    if calls.is_closed:
        raise ScriptError(f"Call lepton.{function}({name!r}) before lepton.rounds. It cannot run in or after the loop.")
    if channels and channels[0].process_id != os.getpid():
        raise ScriptError(f"Call lepton.{function} in the script's own process, not in one that it starts.")
    return True


def _require_drafted(own: Sum, drafted: Sum | None) -> None:
    if drafted is None:
        raise ScriptError(f"The job declares no sum {own.describe()}. {SAME_CALLS} After an edit, draft the job again.")
    if own.name != drafted.name:
        raise ScriptError(f"The script sums {own.describe()} where the draft has {drafted.describe()}. {SAME_CALLS}")
    if own != drafted:
        raise ScriptError(
            f"The script sums {own.describe()} here, but the draft has {drafted.describe()}. Fix the shape and type in "
            "the script, as with torch.bincount(labels, minlength=10), and draft the job again."
        )


def _wait_for_total(name: str, values: Values) -> Values:
    """Hand the value to the worker, which answers once the plan has the total."""
    if not channels:
        raise ScriptError("Call lepton.sum in the script's own process, not in one that it starts.")
    channels[0].reply({"kind": "done"}, [json.dumps(values).encode()])
    next(channels[0].requests)
    plan = Plan.current()
    assert plan is not None, "it asked for the value"
    return plan.totals[name]


def _plain(name: str, value: Any) -> Any:
    """The value as JSON data that is equal if the values are."""
    if isinstance(value, torch.Tensor | np.ndarray | np.generic) or hasattr(value, "to_list"):
        value = value.tolist()
    match value:
        case float() if value.is_integer():
            return int(value)
        case None | bool() | int() | float() | str():
            return value
        case Mapping():
            return sorted(([_plain(name, key), _plain(name, entry)] for key, entry in value.items()), key=_json)
        case set() | frozenset():
            return sorted((_plain(name, entry) for entry in value), key=_json)
        case list() | tuple() | range():
            return [_plain(name, entry) for entry in value]
    raise ScriptError(
        f"lepton.same({name!r}) cannot compare a {type(value).__name__}. Convert it to strings and numbers, in lists "
        "or dicts."
    )


def _json(value: Any) -> str:
    return json.dumps(value, separators=(",", ":"))


def _difference(own_text: str, drafted_text: str) -> str:
    """Where two values differ, as the end of a sentence. Empty if only a digest is known."""
    if own_text.startswith(_DIGEST_PREFIX) or drafted_text.startswith(_DIGEST_PREFIX):
        return ""
    own, drafted = json.loads(own_text), json.loads(drafted_text)
    if not isinstance(own, list) or not isinstance(drafted, list):
        return f": it is {own!r:.80} here, but {drafted!r:.80} in the draft"
    for index, (here, there) in enumerate(zip(own, drafted, strict=False)):
        if _json(here) != _json(there):
            return f": item {index} is {here!r:.80} here, but {there!r:.80} in the draft"
    return f": its length is {len(own)} here, but {len(drafted)} in the draft"
