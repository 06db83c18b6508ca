"""FedAvg's next model file, computed in place from one chunk of the sum at a time."""

from collections.abc import Callable
from dataclasses import dataclass

from node.core.averaging.fedavg import Application
from node.core.averaging.sum import Chunk
from node.core.averaging.sum.reduction import Sums
from node.engine.training.algorithms.drafts import Draft
from node.engine.training.algorithms.interface import State


@dataclass(frozen=True, slots=True)
class ModelAdvance:
    """Implements `Advance`."""

    sums: Sums
    application: Application
    """Writes to the `draft`, after the header."""
    draft: Draft
    header_bytes: int
    describe: Callable[[], State]
    """Returns the new state with its header, which can depend on the whole sum."""

    def add(self, chunk: Chunk) -> None:
        for start, sums in self.sums.blocks([chunk]):
            stop = start + sums.size
            self.application.add(start, sums)
            if self.application.is_final(start, stop):
                self.draft.filled(self.header_bytes + 4 * start, self.header_bytes + 4 * stop)

    def finish(self) -> State:
        self.application.finish()
        state = self.describe()
        self.draft.content[: self.header_bytes] = state.header
        return state
