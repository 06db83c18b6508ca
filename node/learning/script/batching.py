"""`lepton.batches`: a fixed number of batches in each round, which continue through the data."""

import operator
import sys
import weakref
from collections.abc import Iterable, Iterator, Sized
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from torch.utils.data import IterableDataset

from node.learning.script import round_limit
from node.learning.script.environment import ScriptError

LOADERS_MAX: Final = 64
"""How many loaders keep their position. The least recently used one counts as new."""
_END: Final = object()


class _Reader:
    """A position in a loader's endless sequence of epochs."""

    def __init__(self, loader: Iterable[Any], position: int) -> None:
        self._epoch = 0
        self._to_skip = position
        self._read = 0
        self._iterator: Iterator[Any] | None = None
        if length := _exact_length(loader):
            self._epoch, self._to_skip = divmod(position, length)

    def next(self, loader: Iterable[Any]) -> Any:
        while True:
            if self._iterator is None:
                _set_epoch(loader, self._epoch)
                self._iterator = iter(loader)
                self._read = 0
            if (batch := next(self._iterator, _END)) is _END:
                self._end_epoch()
                continue
            self._read += 1
            if not self._to_skip:
                return batch
            self._to_skip -= 1

    def _end_epoch(self) -> None:
        if not self._read:
            raise ScriptError(
                f"The training loader has no batches in epoch {self._epoch}. Pass one that can be iterated again, "
                "such as a DataLoader, or an endless generator. With drop_last=True, it needs at least one full batch."
            )
        skipped, self._to_skip = divmod(self._to_skip, self._read)
        self._epoch += 1 + skipped
        self._iterator = None


class _Cursor:
    """A loader's reader, which must be used in the same way in every round."""

    def __init__(self, loader: Iterable[Any], steps: int) -> None:
        if _exact_length(loader) is None and _progress.rounds_begun > 1:
            raise ScriptError(
                f"lepton.batches got a new {type(loader).__name__} in round {_progress.rounds_before + 1}, and cannot "
                "know whether it continues the data or starts again. Create it once, before the loop, and use it in "
                "every round. Put enumerate or tqdm around lepton.batches, not inside it."
            )
        self.owner: object = None
        """The loader, if it cannot be weakly referenced. Otherwise another object could get its id."""
        self._reader = _Reader(loader, _progress.rounds_before * steps)
        self._steps = steps
        self._last_round = _progress.rounds_begun - 1
        self._unread = 0

    def begin(self, steps: int) -> None:
        """Check that the round's number determines the position, because a restart knows nothing else."""
        if not _progress.rounds_begun:
            return
        if self._last_round == _progress.rounds_begun or steps != self._steps:
            raise ScriptError(
                "lepton.batches must go through a loader once in each round, with the same `steps_per_round`, or a "
                "restart would repeat or skip data. For several phases, give each its own loader."
            )
        if unread := self._unread + (_progress.rounds_begun - 1 - self._last_round) * steps:
            note = f"lepton: this round continues with {unread} batches that were left unread; a restart would not"
            print(note, file=sys.stderr, flush=True)
        self._last_round = _progress.rounds_begun
        self._unread = steps

    def next(self, loader: Iterable[Any]) -> Any:
        self._unread -= 1
        return self._reader.next(loader)

    def forget_unread(self) -> None:
        """The time limit has ended the round. The next one continues from here, so that no data is left out."""
        self._unread = 0


@dataclass(slots=True)
class _Progress:
    rounds_before: int = 0
    rounds_begun: int = 0
    """By this process; 0 outside the loop."""
    cursors: dict[int, _Cursor] = field(default_factory=dict)
    """By the loader's id."""


_progress: Final = _Progress()


class RoundBatches[T]:
    """The result of `batches`. Each iteration over it yields the loader's next `len(self)` batches, at most."""

    def __init__(self, loader: Iterable[T], steps: int) -> None:
        self.loader, self._steps = loader, steps

    def __len__(self) -> int:
        return self._steps

    def __iter__(self) -> Iterator[T]:
        cursor = _cursor_of(self.loader, self._steps)
        cursor.begin(self._steps)
        yield from round_limit.limited((cursor.next(self.loader) for _ in range(self._steps)), self._steps)
        cursor.forget_unread()

    def __getattr__(self, name: str) -> Any:
        """Scripts read the loader's attributes, such as `dataset` and `batch_size`."""
        if name.startswith("_") or name == "loader":
            raise AttributeError(name)
        return getattr(self.loader, name)


def batches[T](loader: Iterable[T], *, steps_per_round: int) -> RoundBatches[T]:
    """Return the next `steps_per_round` batches of `loader`, continuing where the previous round stopped.

        for epoch in lepton.rounds(model, examples=len(dataset)):
            for inputs, targets in lepton.batches(loader, steps_per_round=100):

    When the loader ends, it starts again, after `set_epoch` is called on its sampler or data set if they have one.
    After a restart, it reads up to the position that an uninterrupted run has in that round. A job's time limit can
    end the batches early: see docs/slow-members.md.

    Args:
        loader: A `DataLoader` or another iterable. Create it once, before the loop.
        steps_per_round: The number of batches. With gradient accumulation, multiply the optimizer steps by its factor.

    Raises:
        ScriptError: An argument is invalid, the loader is empty or exhausted, a stream is new after the first round,
            or a loader is used twice in a round or with another `steps_per_round`.
    """
    if not isinstance(loader, Iterable) and not hasattr(loader, "__getitem__"):
        raise ScriptError(f"lepton.batches needs an iterable, such as a DataLoader, got {type(loader).__name__}.")
    return RoundBatches(loader.loader if isinstance(loader, RoundBatches) else loader, checked_steps(steps_per_round))


def checked_steps(steps_per_round: Any) -> int:
    """Raise `ScriptError` unless the value is a positive integer."""
    with suppress(TypeError):
        if not isinstance(steps_per_round, bool) and (steps := operator.index(steps_per_round)) > 0:
            return steps
    raise ScriptError(f"`steps_per_round` must be a positive integer, not {steps_per_round!r:.80}.")


def batches_from[T](loader: Iterable[T], position: int) -> Iterator[T]:
    """Yield the loader's epochs without end, except for the first `position` batches."""
    reader = _Reader(loader, position)
    while True:
        yield reader.next(loader)


def earlier_rounds() -> int:
    """The rounds before the one in progress, including those of the jobs that this one continues."""
    return _progress.rounds_before


def begin_round(number: int, *, is_first: bool) -> None:
    """Note the round, from 1 in the model's first job. Batches that were read before the loop don't count."""
    if is_first:
        _progress.cursors.clear()
        _progress.rounds_begun = 0
    _progress.rounds_before = number - 1
    _progress.rounds_begun += 1


def end_rounds() -> None:
    """After the loop, loaders continue without checks, and new ones start at their beginning."""
    _progress.rounds_before = _progress.rounds_begun = 0


def _exact_length(loader: Iterable[Any]) -> int | None:
    """None for a stream, whose length is only an estimate, also inside tqdm."""
    inner = getattr(loader, "iterable", loader)
    if isinstance(loader, Sized) and not isinstance(getattr(inner, "dataset", inner), IterableDataset | Iterator):
        with suppress(TypeError, NotImplementedError):
            return len(loader)
    return None


def _cursor_of(loader: Iterable[Any], steps: int) -> _Cursor:
    cursors = _progress.cursors
    if (cursor := cursors.pop(id(loader), None)) is None:
        cursor = _Cursor(loader, steps)
        try:
            weakref.finalize(loader, cursors.pop, id(loader), None)
        except TypeError:
            cursor.owner = loader
    cursors[id(loader)] = cursor
    if len(cursors) > LOADERS_MAX:
        del cursors[next(iter(cursors))]
    return cursor


def _set_epoch(loader: Iterable[Any], epoch: int) -> None:
    batch_sampler = getattr(loader, "batch_sampler", None)
    sampler, inner = (getattr(owner, "sampler", None) for owner in (loader, batch_sampler))
    owners = (loader, getattr(loader, "dataset", None), sampler, batch_sampler, inner)
    for owner in {id(owner): owner for owner in owners}.values():
        if callable(set_epoch := getattr(owner, "set_epoch", None)):
            set_epoch(epoch)
