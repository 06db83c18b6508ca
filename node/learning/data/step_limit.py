"""Ends a round's local training at the job's time limit, between two optimizer steps.

The number of steps goes only to this member's log.
"""

import os
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass

from torch.optim.optimizer import register_optimizer_step_post_hook

from node.learning.spec.time_limit import TimeLimit
from node.learning.spec.variables import SIMULATION_VARIABLE


@dataclass(slots=True)
class _LastLoop:
    has_manual_updates: bool = False
    """Whether this process's last loop ended without a step of a PyTorch optimizer. Each batch then counts as one."""


_last_loop = _LastLoop()


class StepLimit:
    """The time limit of one round, which begins when this is created."""

    def __init__(self, seconds: float, steps_min: int, clock: Callable[[], float] = time.monotonic) -> None:
        self._seconds = seconds
        self._steps_min = steps_min
        self._clock = clock
        self._end_s = clock() + seconds
        self.on_any_rank: Callable[[bool], bool] = bool
        """A collective, because ranks that stopped at different steps would wait for each other."""
        self.notes: tuple[str, ...] = ()
        """A line for the job's log, once the limit has ended the training."""

    def is_reached(self, steps: int) -> bool:
        """Whether training must stop after this many optimizer steps. All ranks must ask after each step."""
        if steps < self._steps_min or not self.on_any_rank(self._clock() >= self._end_s):
            return False
        self.notes = (f"lepton: the time limit of {self._seconds:g} s ended this round's training after step {steps}",)
        return True

    def batches[T](self, batches: Iterable[T]) -> Iterator[T]:
        """Yield batches to a user's loop until the limit, but never stop while it accumulates gradients."""
        steps = 0
        has_stepped = False

        def on_step(*_: object) -> None:
            nonlocal has_stepped
            has_stepped = True

        with register_optimizer_step_post_hook(on_step):
            for batch in batches:
                has_stepped = False
                yield batch
                if has_stepped:
                    _last_loop.has_manual_updates = False
                if has_stepped or _last_loop.has_manual_updates:
                    steps += 1
                    if self.is_reached(steps):
                        return
        if not steps:
            _last_loop.has_manual_updates = True


def step_limit(limit: TimeLimit | None) -> StepLimit | None:
    """The limit of a round that begins now. None in a simulation, whose result must not depend on the machine."""
    if limit is None or limit.steps_min is None or SIMULATION_VARIABLE in os.environ:
        return None
    return StepLimit(limit.seconds, limit.steps_min)
