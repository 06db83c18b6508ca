"""The job's time limit inside a script's process. `lepton.batches` or a framework's callback applies it.

A round that stops early still counts as a whole one for learning rate schedules, so that all members follow the same
schedule, and reach its end.
"""

import gc
import math
import os
import sys
import warnings
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final
from weakref import WeakKeyDictionary

from torch.optim.lr_scheduler import ChainedScheduler, LRScheduler, ReduceLROnPlateau, SequentialLR

from node.base.messages import Message
from node.learning.data.step_limit import StepLimit
from node.learning.script.process_group import gather_from_ranks
from node.learning.script.torchrun import is_first_rank
from node.learning.spec.variables import SIMULATION_VARIABLE

UNUSED: Final = Message.finding(
    "setting-ignored",
    "the time limit has no effect, because Lepton cannot stop the script's loop. Take its batches from lepton.batches, "
    "or remove steps_min from [recipe.time_limit], so that rounds close without late members.",
)


@dataclass(slots=True)
class _State:
    limit: StepLimit | None = None
    """That of the round in progress."""
    is_used: bool = False
    """Whether anything in this process has applied a limit."""
    has_callback: bool = False
    schedulers: WeakKeyDictionary[LRScheduler, None] | None = None
    """An ordered set."""


_state: Final = _State()


def begin(request: Mapping[str, Any]) -> None:
    """Start the clock of a round. A dry run and a simulation train all steps, unless they test the limit."""
    _state.limit = None
    if (terms := request.get("time_limit")) is None:
        return
    seconds = terms["seconds"]
    is_rehearsal = request.get("is_trial") or SIMULATION_VARIABLE in os.environ
    if is_rehearsal and not request.get("tests_limit"):
        seconds = math.inf
    _state.limit = StepLimit(seconds, terms["steps_min"])
    _state.limit.on_any_rank = lambda is_over: any(gather_from_ranks(is_over))


def end() -> bool:
    """End the round. Returns whether it had a limit that the script has never given Lepton a chance to apply."""
    if _state.limit is not None and is_first_rank():
        for note in _state.limit.notes:
            print(note, file=sys.stderr, flush=True)
    is_unused = _state.limit is not None and not _state.is_used
    _state.limit = None
    _state.has_callback = False
    return is_unused


def has_ended_round() -> bool:
    """Whether the limit has stopped the batches of the round in progress."""
    return _state.limit is not None and bool(_state.limit.notes)


def for_callback() -> StepLimit | None:
    """The round's limit, for a callback that ends the round itself. `limited` then leaves the batches alone."""
    _state.has_callback = _state.is_used = _state.limit is not None
    return _state.limit


def limited[T](batches: Iterable[T], count: int) -> Iterator[T]:
    """Yield these `count` batches, or fewer at the time limit. Schedulers then skip the steps of the others."""
    limit = _state.limit
    if limit is None or _state.has_callback:
        yield from batches
        return
    _state.is_used = True
    positions = {scheduler: scheduler.last_epoch for scheduler in _schedulers()}
    done = 0
    for batch in limit.batches(batches):
        yield batch
        done += 1
    if 0 < done < count:
        _skip_ahead({one: int(one.last_epoch - first) for one, first in positions.items()}, done, count)


def _schedulers() -> list[LRScheduler]:
    """The script's schedulers that count steps. One that it recreates in each round needs no skipping."""
    if _state.schedulers is None:
        # `isinstance` would run the `__class__` property of proxies.
        found = [one for one in gc.get_objects() if issubclass(type(one), LRScheduler)]
        # A `SequentialLR` steps its parts. A `ChainedScheduler` has no position, so its parts stand for it.
        parts = {part for one in found if isinstance(one, SequentialLR) for part in one._schedulers}
        # They come first, in the chain's order, because each changes the rate that the one before it has set.
        chained = [part for one in found if isinstance(one, ChainedScheduler) for part in one._schedulers]
        counting = [one for one in (*chained, *found) if not isinstance(one, ChainedScheduler | ReduceLROnPlateau)]
        kept = [one for one in counting if one not in parts and hasattr(one, "last_epoch")]
        _state.schedulers = WeakKeyDictionary(dict.fromkeys(kept))
    return list(_state.schedulers)


def _skip_ahead(steps: Mapping[LRScheduler, int], done: int, count: int) -> None:
    """Go on stepping each scheduler up to batch `count`, at the rate at which it made its `steps` in `done` batches."""
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", message=r".*`optimizer\.step\(\)`")
        for batch in range(done, count):
            for scheduler, made in steps.items():
                for _ in range(made * (batch + 1) // done - made * batch // done):
                    scheduler.step()
