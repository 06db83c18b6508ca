"""The private half of boosting: the words that one member's rows add to a sum.

Each row is rounded by itself, and only integers are added, so the pooled sum doesn't depend on who has which row.
"""

from collections.abc import Iterator

import numpy as np
from numpy.typing import NDArray

from node.learning.data.anchors import offsets_of
from node.learning.spec.forest import Forest
from node.learning.spec.forest_codec import decode_trees
from node.learning.spec.preprocessing import Preprocessing
from node.learning.trees import edges
from node.learning.trees.features import features_of
from node.learning.trees.histograms import Bins, Level, Nodes, Pairs, level_histograms, route
from node.learning.trees.layout import Layout
from node.learning.trees.objectives import class_weights_of, derivatives, objective_of, outputs_of
from node.learning.trees.prediction import margins
from node.learning.trees.preparation import votes_for
from node.learning.trees.splits import Splits, goes_right
from node.learning.trees.state import LABELS_SUM, WEIGHTS_SUM, State, decode_state
from node.learning.trees.table import Table
from node.learning.trees.words import (
    BLOCK_ROWS,
    INTEGER_LIMIT,
    Floats,
    Integers,
    Words,
    encode_integers,
    encode_reals,
    exact_sum,
    require_range,
)


class Site:
    """One member of one job. It caches what it derives from a state, and derives the same again from any other."""

    def __init__(self, preprocessing: Preprocessing, table: Table) -> None:
        self._recipe, self._table = preprocessing.recipe, table
        self._objective, self._outputs = objective_of(self._recipe), outputs_of(self._recipe)
        self._class_weights = np.array(class_weights_of(self._recipe))
        self._layout = Layout.of(self._recipe, features_of(preprocessing))
        self._binning: object = None
        """What `_columns` and `_nodes` were computed for."""
        self._columns: list[Bins] = []
        self._nodes: dict[bytes, Nodes] = {}
        """Each row's node below the given splits."""
        self._model: object = None
        """What `_margins` were computed for."""
        self._margins: Floats = np.empty((self._outputs, table.count))

    def contribute(self, state: bytes) -> Words:
        """Return this member's words for the sum after `state`. Raises `LearnerError`."""
        current = decode_state(state)
        return np.concatenate([*(self._boost(current) if current.edges else self._prepare(current))])

    def held_out_outputs(self, state: bytes) -> Floats:
        """Return the margins of the held-out rows after the state's finished rounds, of shape (rows, outputs)."""
        current = decode_state(state)
        self._update_margins(current)
        return self._margins_of(slice(self._table.training, None), current).T.copy()

    def _prepare(self, state: State) -> Iterator[Words]:
        table = self._table
        if state.sums == WEIGHTS_SUM:
            weights = np.ones(table.training) if table.weights is None else table.weights[: table.training]
            yield encode_reals([exact_sum(weights)])
            yield encode_integers(np.array([np.count_nonzero(weights)]))
        elif state.sums == LABELS_SUM:
            yield encode_reals(self._label_sums())
        else:
            self._update_margins(state)
            yield encode_reals(self._losses(state, None))
        yield from map(encode_integers, self._counts(state))

    def _label_sums(self) -> list[int]:
        training = self._table.training
        every = np.broadcast_to(self._weights(slice(None)), self._table.count)
        weights, labels = every[:training], self._table.labels[:training]
        sums = [exact_sum(weights[labels == label]) for label in range(len(self._class_weights))]
        return [exact_sum(weights), exact_sum(every[training:]), *(sums or [exact_sum(weights * labels)])]

    def _counts(self, state: State) -> list[Integers]:
        """The first sum's counts of categories, each followed by any votes, then the counts of the open buckets."""
        named = [(at, feature.categories) for at, feature in enumerate(state.features) if state.sums == WEIGHTS_SUM]
        categories = {at: np.zeros(len(names), np.int64) for at, names in named if names}
        sizes = enumerate(map(edges.counts_in, state.buckets))
        buckets = {at: np.zeros(size, np.int64) for at, size in sizes if size}
        for at, positions, values in self._table.columns({at: state.features[at] for at in (*categories, *buckets)}):
            if positions.start >= self._table.training:
                continue
            rows = values if self._table.weights is None else values[self._table.weights[positions] > 0]
            if at in categories:
                categories[at] += np.bincount(_category_bins(rows), minlength=len(categories[at]) + 1)[1:]
            if at in buckets:
                buckets[at] += edges.count_rows(state.buckets[at], rows)
        for at, counts in categories.items():
            if self._layout.is_contested(len(counts)):
                categories[at] = np.concatenate([counts, votes_for(counts)])
        return [*categories.values(), *buckets.values()]

    def _boost(self, state: State) -> Iterator[Words]:
        self._update_margins(state)
        self._update_columns(state)
        nodes = self._nodes = {splits.tobytes(): self._nodes_below(splits) for splits in state.growing}
        pairs = np.empty((self._outputs, self._table.training), np.complex128)
        yield encode_reals(self._losses(state, pairs))
        first, sizes = (state.inherited + state.rounds) * self._outputs, state.sizes
        levels = [
            Level(self._layout.sample(state.usable, first + index), nodes[splits.tobytes()], len(splits) + 1)
            for index, splits in enumerate(state.growing)
        ]
        if levels:
            by_output = [
                level_histograms(self._columns, sizes, levels[output :: self._outputs], pairs[output])
                for output in range(self._outputs)
            ]
            yield from (encode_integers(tree) for trees in zip(*by_output, strict=True) for tree in trees)

    def _losses(self, state: State, pairs: Pairs | None) -> list[int]:
        """Return the losses of the training and validation rows, and write the rounded derivatives to `pairs`."""
        table, sums = self._table, [0, 0]
        for part, (first, end) in enumerate([(0, table.training), (table.training, table.count)]):
            for start in range(first, end, BLOCK_ROWS):
                rows = slice(start, min(start + BLOCK_ROWS, end))
                weights = self._weights(rows)
                losses, gradients, hessians = derivatives(
                    self._objective, self._margins_of(rows, state), table.labels[rows]
                )
                sums[part] += exact_sum(losses * weights)
                if pairs is not None and not part:
                    gradients *= np.ldexp(weights, state.exponents[0])
                    hessians *= np.ldexp(weights, state.exponents[1])
                    require_range(max(-gradients.min(), gradients.max(), hessians.max()) < INTEGER_LIMIT)
                    pairs.real[:, rows] = np.rint(gradients, out=gradients)
                    # Every row with a weight counts, so that a node with rows always has a Hessian.
                    pairs.imag[:, rows] = np.maximum(np.rint(hessians, out=hessians), weights > 0, out=hessians)
        return sums

    def _margins_of(self, rows: slice, state: State) -> Floats:
        if self._table.anchors is None or not state.base:
            return self._margins[:, rows]
        return self._margins[:, rows] + offsets_of(self._table.anchors[rows], state.base[0])

    def _weights(self, rows: slice) -> Floats:
        """The rows' weights, or a single one for all."""
        weights = np.ones(1) if self._table.weights is None else self._table.weights[rows]
        if (self._class_weights != 1).any():
            weights = weights * self._class_weights[self._table.labels[rows].astype(np.intp)]
        return weights

    def _update_columns(self, state: State) -> None:
        def bins_of(index: int, values: NDArray[np.float32]) -> NDArray[np.intp]:
            if state.features[index].categories is not None:
                return _category_bins(values)
            return np.where(np.isnan(values), 0, np.searchsorted(state.edges[index], values, "right") + 1)

        binning = state.features, [own.tobytes() for own in state.edges]
        if binning != self._binning:
            self._binning, self._nodes = None, {}
            self._columns = self._table.binned(state.features, state.sizes, bins_of)
            self._binning = binning

    def _update_margins(self, state: State) -> None:
        """Both ways add the same float32 leaves in the same order, so they give the same bits."""
        model, previous = (state.features, state.base, state.trees), self._model
        if model == previous:
            return
        self._model = None
        if previous == (state.features, state.base, state.trees[: state.settled_bytes]):
            self._update_columns(state)
            for own, splits, values in zip(self._margins, state.latest, state.latest_values, strict=True):
                own += values[self._nodes_below(splits)]
        elif state.trees:
            forest = Forest(self._objective, state.features, state.base, decode_trees(state.trees, state.features))
            for positions, matrix in self._table.blocks(state.features):
                self._margins[:, positions] = margins(forest, matrix).T
        else:
            self._margins[:] = np.array(state.base or (0.0,))[:, None]
        self._model = model

    def _nodes_below(self, splits: Splits) -> Nodes:
        if (known := self._nodes.get(splits.tobytes())) is not None:
            return known
        if not len(splits):
            return np.zeros(self._table.count, np.uint16)
        above, level = np.split(splits, [len(splits) // 2])
        children = 2 * np.arange(len(level))[:, None] + goes_right(level)
        return route(self._columns, self._nodes_below(above), level["feature"], children)


def _category_bins(values: NDArray[np.float32]) -> NDArray[np.intp]:
    return np.fmax(values + 1, 0).astype(np.intp)
