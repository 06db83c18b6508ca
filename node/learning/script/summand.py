"""Converts the value of a `lepton.sum` to plain numbers, and its total back to the value's type."""

import math
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch

from node.learning.script.environment import ScriptError
from node.learning.spec.sums import DIMENSIONS_MAX, VALUES_MAX, Sum, Values


@dataclass(frozen=True, slots=True)
class Summand:
    """A member's value of one sum. Methods raise `ScriptError`."""

    original: Any
    declared: Sum
    values: Values

    @staticmethod
    def of(name: str, value: Any, expected: Sum | None) -> Summand:
        """`expected` is the draft's declaration, if it is known."""
        is_array = isinstance(value, torch.Tensor | np.ndarray | np.generic)
        if not is_array and not isinstance(value, int | float | list | tuple):
            raise ScriptError(
                f"lepton.sum({name!r}) needs a tensor, a NumPy array, a number or a list of numbers, got "
                f"{type(value).__name__}."
            )
        array = value if is_array else _as_array(name, value)
        shape = tuple(array.shape)
        if not 0 < math.prod(shape) <= VALUES_MAX or len(shape) > DIMENSIONS_MAX:
            raise ScriptError(
                f"lepton.sum({name!r}) needs 1 to {VALUES_MAX:,} values in at most {DIMENSIONS_MAX} dimensions, got "
                f"the shape {list(shape)}. Sum over your own examples first."
            )
        values = array.reshape(-1).tolist()
        if not is_array:
            values = [entry.item() if isinstance(entry, np.generic) else entry for entry in values]
        if wrong := [type(entry).__name__ for entry in values if type(entry) not in (int, float)]:
            raise ScriptError(
                f"lepton.sum({name!r}) needs integers or floats, but the value has a {wrong[0]}. Convert it, and "
                "join several tensors or arrays with stack."
            )
        # A Python sum that starts from 0 stays an integer at a member without any terms.
        is_widened = not is_array and expected is not None and expected.type == "float"
        if is_widened or any(type(entry) is float for entry in values):
            return Summand(value, Sum(name=name, shape=shape, type="float"), list(map(float, values)))
        return Summand(value, Sum(name=name, shape=shape, type="integer"), values)

    def restore(self, total: Values) -> Any:
        """The total with the type, dtype and device of the original."""
        original, shape = self.original, self.declared.shape
        if isinstance(original, torch.Tensor):
            self._require_range(total, (torch.finfo if original.is_floating_point() else torch.iinfo)(original.dtype))
            return torch.tensor(total, dtype=original.dtype, device=original.device).reshape(shape)
        if isinstance(original, np.ndarray | np.generic):
            if original.dtype.kind in "iu":
                self._require_range(total, np.iinfo(original.dtype.name))
            elif original.dtype.kind == "f":
                self._require_range(total, np.finfo(original.dtype.name))
            array = np.array(total, dtype=original.dtype).reshape(shape)
            return array[()] if isinstance(original, np.generic) else array
        nested = np.array(total, dtype=object).reshape(shape).tolist()
        return tuple(nested) if isinstance(original, tuple) else nested

    def _require_range(self, total: Values, limits: Any) -> None:
        number = int if self.declared.type == "integer" else float
        low, high = number(limits.min), number(limits.max)
        if any(value < low or value > high for value in total):
            raise ScriptError(
                f"The total of lepton.sum({self.declared.name!r}) does not fit {self.original.dtype}. Convert the "
                "value to a wider type before the call, such as int64 or float64, and draft the job again."
            )


def _as_array(name: str, value: Any) -> Any:
    """An array of Python objects, in which large integers stay exact."""
    try:
        return np.array(value, dtype=object)
    except (ValueError, TypeError, RuntimeError) as error:
        raise ScriptError(f"lepton.sum({name!r}) cannot read the list. Join its tensors with stack.") from error
