"""Training epochs that follow the program's own order: that of its `DataLoader`, or of its stream."""

import itertools
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any

import numpy as np

from node.learning.data.arrays import Indices
from node.learning.data.dataloader import Draw
from node.learning.data.datasets import Examples, set_training
from node.learning.data.sampling import Batching
from node.learning.data.streams import Stream
from node.learning.program.errors import ProgramError
from node.learning.program.loader import wrap_program_errors


class OwnEpochs:
    """The epochs of one round, which are numbered from 1. The methods raise `ProgramError`."""

    def __init__(self, examples: Examples, batching: Batching, epochs_before: int) -> None:
        """`epochs_before` counts the epochs of earlier rounds, for `set_epoch`."""
        assert examples.loader is not None, "otherwise Lepton shuffles the examples"
        self._examples = examples
        self._loader = examples.loader
        self._sampling = examples.loader.sampling
        rows = self._sampling.batch_rows or batching.rows
        self._batching = replace(batching, rows=rows, drop_last=self._sampling.drop_last)
        self._epochs_before = epochs_before
        self._positions = examples.positions()
        # As in PyTorch, an example that `collate` drops still takes a place in its batch.
        self._allowed = self._positions >= 0
        self._allowed[examples.dropped] = True
        self._drawn_ahead: dict[int, list[Indices]] = {}

    def read(self, number: int) -> Iterator[tuple[Indices, Any]]:
        """Yield each batch of an epoch, with its examples' positions."""
        is_empty = True
        stream = self._examples.dataset
        for batch in self._stream(stream, number) if isinstance(stream, Stream) else self._read(self._draw(number)):
            is_empty = False
            yield batch
        if is_empty:
            raise self._empty_error()

    def draw(self, number: int) -> list[Indices]:
        """Return the positions in each batch of an epoch, without reading them."""
        assert not self._examples.is_stream, "a stream's batches are known only when they are read"
        with wrap_program_errors("the sampler"):
            batches = [self._positions[batch] for batch in self._draw(number)()]
        if not batches:
            raise self._empty_error()
        return batches

    def read_batches(self, batches: Sequence[Indices]) -> Iterator[tuple[Indices, Any]]:
        """Read the batches at these positions with the loader's workers."""
        return self._read(self._replay(batches))

    def read_steps(self, steps: range) -> Iterator[tuple[Indices, Any]]:
        """Like `read`, for these steps in the endless sequence of epochs."""
        if self._examples.is_stream:
            return self._steps_of(self.read, steps)
        return self.read_batches(self.draw_steps(steps))

    def draw_steps(self, steps: range) -> list[Indices]:
        """Like `draw`, for these steps in the endless sequence of epochs."""
        return list(self._steps_of(self.draw, steps))

    def _steps_of[T](self, epoch: Callable[[int], Iterable[T]], steps: range) -> Iterator[T]:
        if not (length := self.count(1)):
            raise self._empty_error()
        before, skipped = divmod(steps.start, length)
        batches = itertools.chain.from_iterable(map(epoch, itertools.count(before + 1)))
        return itertools.islice(batches, skipped, skipped + len(steps))

    def count(self, epochs: int) -> int:
        """The number of batches in the first `epochs` epochs."""
        if isinstance(stream := self._examples.dataset, Stream):
            return epochs * stream.count(self._allowed, self._batching)
        with wrap_program_errors("the sampler"):
            count = self._sampling.count(self._allowed, self._batching)
        if count is not None and not len(self._examples.dropped):
            return epochs * count
        numbers = range(1, epochs + 1)
        self._drawn_ahead |= {number: self.draw(number) for number in numbers if number not in self._drawn_ahead}
        return sum(len(self._drawn_ahead[number]) for number in numbers)

    def _draw(self, number: int) -> Draw:
        if number in self._drawn_ahead:
            return self._replay(self._drawn_ahead[number])
        with wrap_program_errors("set_epoch"):
            self._sampling.set_epoch(self._epochs_before + number - 1)

        def draw() -> Iterator[list[int]]:
            batches = self._sampling.draw(self._allowed, self._batching)
            return filter(None, ([index for index in batch if self._positions[index] >= 0] for batch in batches))

        return draw

    def _replay(self, batches: Sequence[Indices]) -> Draw:
        return lambda: (self._examples.indices[batch].tolist() for batch in batches)

    def _read(self, draw: Draw) -> Iterator[tuple[Indices, Any]]:
        examples = self._examples
        with wrap_program_errors("the data set"):
            set_training(examples.dataset, True)
            loader = self._loader.cached(None, lambda: examples.indexed_loader(self._loader.options))
            for indices, batch in loader.read(draw):
                yield self._positions[indices], batch

    def _stream(self, stream: Stream, number: int) -> Iterator[tuple[Indices, Any]]:
        with wrap_program_errors("the data set"):
            set_training(stream, True)
            self._sampling.set_epoch(self._epochs_before + number - 1)
            allowed = None if self._allowed.all() else self._allowed
            # The workers get their selection when they start.
            loader = self._loader.cached(
                (np.packbits(self._allowed).tobytes(), self._batching),
                lambda: stream.loader(allowed, self._batching, self._examples.combine, self._loader.options),
            )
            for indices, batch in loader:
                positions = self._positions[indices]
                yield positions[positions >= 0], batch

    def _empty_error(self) -> ProgramError:
        count, rows = len(self._examples), self._batching.rows
        if self._batching.drop_last:
            return ProgramError(
                f"An epoch has no batches: drop_last=True discards a batch of fewer than {rows} examples, and there "
                f"are {count} to train on. Lower the batch size, or remove drop_last."
            )
        return ProgramError(
            f"An epoch has no batches: the DataLoader yielded none of the {count} training examples. Its sampler or "
            "stream must start again each time it is iterated."
        )
