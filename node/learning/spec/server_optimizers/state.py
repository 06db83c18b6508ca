"""The state of a job's server optimizer, and its file.

The file has the number of steps so far as uint64, and then one float32 vector of the model's length for each of the
optimizer's slots, all little-endian.
"""

import hashlib
from collections.abc import Callable
from typing import Final

import numpy as np

from node.base.ml.ports import LearnerError
from node.base.types import Digest
from node.learning.spec.server_optimizers.interface import Float64s, optimizer_of
from node.ledger.contracts.training.aggregation import OptimizerTerm

_COUNT_BYTES: Final = 8
_STEPS_MAX: Final = 1 << 40
_SMALLEST_NORMAL: Final = 2.0**-126


class OptimizerState:
    """Starts at zero. All methods may raise `LearnerError`."""

    def __init__(self, term: OptimizerTerm, values: int, allocate: Callable[[int], memoryview] | None = None) -> None:
        """`values` is the length of the model's flat vector. `allocate` makes room for the file."""
        self._optimizer = optimizer_of(term)
        size = _COUNT_BYTES + 4 * self._optimizer.slots * values
        if allocate is None:
            # The system allocates the pages only when they are written.
            content = np.zeros(size, np.uint8)
        else:
            content = np.frombuffer(allocate(size), np.uint8)
            content[:] = 0
        self.file = content.data
        self._count = content[:_COUNT_BYTES].view("<u8")
        self._slots = content[_COUNT_BYTES:].view("<f4").reshape(self._optimizer.slots, values)

    @property
    def digest(self) -> Digest:
        """The SHA-256 of `file`."""
        return Digest(hashlib.sha256(self.file).digest())

    def load(self, file: bytes | memoryview) -> None:
        """Continue from a file, which is untrusted."""
        self.check(file)
        # NumPy releases the GIL while it copies.
        np.frombuffer(self.file, np.uint8)[:] = np.frombuffer(file, np.uint8)

    def check(self, file: bytes | memoryview) -> None:
        """Raise `LearnerError` unless `load` accepts this file. It is not copied."""
        if len(file) != len(self.file):
            raise LearnerError(f"The server optimizer's state has {len(file)} bytes instead of {len(self.file)}.")
        slots = np.frombuffer(memoryview(file)[_COUNT_BYTES:], "<f4")
        # NaN propagates to both, and they need no mask of the state's size.
        extremes = [slots.min(initial=0), slots.max(initial=0)]
        if int.from_bytes(file[:_COUNT_BYTES], "little") > _STEPS_MAX or not np.isfinite(extremes).all():
            raise LearnerError("The server optimizer's state has values that are out of range.")

    def next_step(self) -> Callable[[slice, Float64s], Float64s]:
        """Begin a round. Call the result once for each block of the model, with its position and average change."""
        self._count += 1
        return self._step

    def _step(self, at: slice, change: Float64s) -> Float64s:
        state = self._slots[:, at].astype(np.float64)
        with np.errstate(all="ignore"):
            step = self._optimizer.step(change, state, int(self._count[0]))
            # Some native libraries make the CPU flush subnormal numbers to zero, so none are stored.
            state[np.abs(state) < _SMALLEST_NORMAL] = 0
            self._slots[:, at] = state
        if not (np.isfinite(step).all() and np.isfinite(self._slots[:, at]).all()):
            raise LearnerError("The server optimizer produced values that are not finite; lower server_learning_rate.")
        return step
