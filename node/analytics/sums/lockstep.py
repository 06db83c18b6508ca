"""Changes how procedures use their rounds: side by side, on other rows, or with a long sum in several rounds."""

from collections.abc import Callable, Sequence

import numpy as np
from numpy.typing import ArrayLike, NDArray

from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Size, Steps, Sum, Totals, reals


def together[T](procedures: Sequence[Steps[T]]) -> Steps[list[T]]:
    """Run procedures side by side, with one round for the next sum of each."""
    results: dict[int, T] = {}
    answers: dict[int, Totals | None] = dict.fromkeys(range(len(procedures)))
    while True:
        sums = {}
        for at, answer in answers.items():
            try:
                sums[at] = next(procedures[at]) if answer is None else procedures[at].send(answer)
            except StopIteration as stop:
                results[at] = stop.value
        if not sums:
            return [results[at] for at in sorted(results)]
        totals = yield _joined(list(sums.values()))
        answers = dict(zip(sums, _split(totals, [each.size for each in sums.values()]), strict=True))


def on_rows[T](steps: Steps[T], rows_of: Callable[[Frame], Frame]) -> Steps[T]:
    """Run a procedure on the rows that each site derives from its own."""

    def translated(step: Sum) -> Sum:
        return Sum(step.size, lambda frame: step.local(rows_of(frame)), lambda frame: step.flags(rows_of(frame)))

    try:
        step = next(steps)
        while True:
            step = steps.send((yield translated(step)))
    except StopIteration as stop:
        result: T = stop.value
        return result


def reals_in_pieces(size: int, local: Callable[[Frame], ArrayLike], piece_max: int) -> Steps[NDArray[np.float64]]:
    """Sum real numbers in as many rounds as they need. Every round of a query has the length of its longest."""
    vectors: dict[int, tuple[Frame, NDArray[np.float64]]] = {}

    def piece(start: int, stop: int) -> Callable[[Frame], ArrayLike]:
        def of_site(frame: Frame) -> ArrayLike:
            if id(frame) not in vectors:
                # Keeping the frame keeps its id from being reused.
                vectors[id(frame)] = frame, np.asarray(local(frame), np.float64).ravel()
            _, vector = vectors[id(frame)]
            return vector[start:stop]

        return of_site

    pieces = []
    for start in range(0, size, piece_max):
        stop = min(start + piece_max, size)
        pieces.append((yield from reals(stop - start, piece(start, stop))))
    return np.concatenate(pieces)


def _joined(sums: Sequence[Sum]) -> Sum:
    def local(frame: Frame) -> tuple[ArrayLike, ArrayLike]:
        own_counts, own_reals = zip(*(each.local(frame) for each in sums), strict=True)
        return _flattened(own_counts), _flattened(own_reals)

    size = Size(
        counts=sum(each.size.counts for each in sums),
        reals=sum(each.size.reals for each in sums),
        flags=sum(each.size.flags for each in sums),
    )
    return Sum(size, local, lambda frame: _flattened([each.flags(frame) for each in sums]))


def _flattened(parts: Sequence[ArrayLike]) -> NDArray[np.float64]:
    return np.concatenate([np.asarray(part, np.float64).ravel() for part in parts])


def _split(totals: Totals, sizes: Sequence[Size]) -> list[Totals]:
    own_counts = np.split(totals.counts, np.cumsum([size.counts for size in sizes]))
    own_reals = np.split(totals.reals, np.cumsum([size.reals for size in sizes]))
    own_flags = np.split(totals.flags, np.cumsum([size.flags for size in sizes]))
    return [Totals(own_counts[at], own_reals[at], own_flags[at]) for at in range(len(sizes))]
