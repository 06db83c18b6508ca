"""Averages each person's gradients, so that a private job can bound that person's influence."""

from collections.abc import Iterable, Iterator

import numpy as np
import torch

from node.learning.data.arrays import Floats, Indices


class PersonGroups:
    """An order of the rows in which each person's are consecutive."""

    def __init__(self, persons: Indices, weights: Floats | None = None) -> None:
        """`persons` has an integer for each row, equal for the rows of one person. Means omit rows of weight 0."""
        order = np.argsort(persons, kind="stable")
        sizes = np.unique(persons, return_counts=True)[1]
        self.count = len(sizes)
        self.order = torch.from_numpy(order)
        self._ranks = np.repeat(np.arange(self.count), sizes)
        """The person at each position of `order`, numbered from 0."""
        is_counted = np.ones(len(order)) if weights is None else weights[order] > 0
        counted_rows = np.bincount(self._ranks, is_counted)
        self.trained = int(np.count_nonzero(counted_rows))
        """The number of persons who have a row with a positive weight."""
        self._sizes = np.maximum(counted_rows, 1.0)
        self._ends = np.cumsum(sizes)

    def means(self, chunks: Iterable[torch.Tensor]) -> Iterator[torch.Tensor]:
        """Turn consecutive chunks of gradients, in `order` and of shape (rows, values), into persons' mean gradients.

        A person may span any number of chunks, and only its partial sum is kept. The chunks are overwritten.
        """
        start, partial = 0, None
        for gradients in chunks:
            stop, device = start + len(gradients), gradients.device
            ranks = self._ranks[start:stop]
            first, last = int(ranks[0]), int(ranks[-1])
            # Dividing first keeps every sum within the largest row's norm, so it cannot overflow.
            gradients /= torch.from_numpy(self._sizes[ranks]).to(device)[:, None]
            sums = gradients.new_zeros(last - first + 1, gradients.shape[1])
            sums.index_add_(0, torch.from_numpy(ranks - first).to(device), gradients)
            if partial is not None:
                sums[0] += partial
            start, partial = stop, None if self._ends[last] == stop else sums[-1].clone()
            yield sums if partial is None else sums[:-1]
