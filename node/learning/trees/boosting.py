"""The public half of boosting: every member turns the same state and the same sum into the same next state.

See docs/internals/trees.md. The daemon runs this module, so it imports neither pyarrow nor PyTorch.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Final, Literal

import numpy as np
from numpy.typing import NDArray

from node.base.ml.ports import LearnerError
from node.learning.spec.forest import Feature, Forest, Tree
from node.learning.spec.forest_codec import FOREST_BYTES_MAX, SET_MEMBERS_MAX, TREES_MAX, decode_trees, encode_tree
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.trees import edges
from node.learning.trees.features import features_of
from node.learning.trees.layout import CATEGORIES_MAX, Layout
from node.learning.trees.objectives import (
    REGRESSION,
    child_weight_of,
    class_weights_of,
    exponents_of,
    objective_of,
    outputs_of,
    reported_loss,
    settings_of,
)
from node.learning.trees.preparation import advance_preparation
from node.learning.trees.splits import (
    SPLIT,
    Scoring,
    Splits,
    best_splits,
    leaf_values,
    levels_of,
    node_bounds,
    node_sums,
    tree_of,
)
from node.learning.trees.state import LABELS_SUM, WEIGHTS_SUM, State, decode_state, encode_state
from node.learning.trees.words import INTEGER_WORDS, REAL_WORDS, Integers, Total, require_possible

GAIN_MIN: Final = 1e-6
"""XGBoost's least gain of a split. A mean squared error or mean weight below 1 scales it, so that tiny ones work."""
SMALL_WEIGHT: Final = 0.25
LEAVES_MIN: Final = 32
"""Sample weights with a mean below `SMALL_WEIGHT` must suffice for this many leaves, or for a full tree."""


@dataclass(frozen=True, slots=True)
class Progress:
    """How far a job is. Rounds are this job's boosting rounds, without inherited ones."""

    stage: Literal["binning", "boosting"]
    rounds: int
    """The number of finished boosting rounds."""
    best_round: int | None
    """The round with the lowest validation loss so far, if there are validation rows."""
    training_loss: tuple[float, ...]
    """The pooled loss after 0, 1, 2, ... rounds. That of the latest round arrives with the next sum."""
    validation_loss: tuple[float, ...]


def sums_max(recipe: Recipe) -> int:
    """Return the most sums that a job takes. The last one has only the losses of the last trees."""
    settings = settings_of(recipe)
    trees, depth = settings.n_estimators, settings.max_depth
    return edges.SUMS_MAX + (trees + depth - 1 if settings.pipeline else trees * depth) + 1


def length_bound(recipe: Recipe) -> int:
    """Return the most words in a sum, whichever categories the members add."""
    return Layout.of(recipe).length


class Boosting:
    """A job's state machine. Its methods raise `LearnerError`. Only `initial` uses `start`."""

    def __init__(self, preprocessing: Preprocessing, start: Forest | None = None) -> None:
        self._recipe, self._start = preprocessing.recipe, start
        self._settings = settings_of(self._recipe)
        self._objective, self._outputs = objective_of(self._recipe), outputs_of(self._recipe)
        self._candidates = features_of(preprocessing)
        self._layout = Layout.of(self._recipe, self._candidates)
        constraints = self._recipe.constraints
        self._directions = tuple(constraints.get(feature.column, 0) for feature in self._candidates)
        self.length = self._layout.length
        """The most words in a sum."""

    def initial(self) -> bytes:
        """Return the state before the first sum."""
        buckets = tuple(edges.all_keys()[: feature.categories is None] for feature in self._candidates)
        if (start := self._start) is None:
            return encode_state(State(self._candidates, buckets=buckets))
        self._check_start(start)
        trees = b"".join(map(encode_tree, start.trees))
        state = State(start.features, buckets=buckets, base=start.base, inherited=start.rounds)
        return encode_state(
            replace(state, trees=trees, settled_bytes=len(trees), set_members=_set_members(start.trees))
        )

    def length_after(self, state: bytes) -> int:
        """Return the number of words in the sum after `state`."""
        current = decode_state(state)
        reals, integers = 2, sum(map(edges.counts_in, current.buckets))
        if current.sums == WEIGHTS_SUM:
            categories = [len(feature.categories or ()) for feature in current.features]
            reals, integers = 1, integers + 1 + sum(categories) + sum(filter(self._layout.is_contested, categories))
        elif current.sums == LABELS_SUM:
            reals += max(1, len(class_weights_of(self._recipe)))
        elif current.growing:
            first, sizes = (current.inherited + current.rounds) * self._outputs, current.sizes
            for tree, splits in enumerate(current.growing, first):
                integers += 2 * (len(splits) + 1) * sum(sizes[at] for at in self._layout.sample(current.usable, tree))
        return REAL_WORDS * reals + INTEGER_WORDS * integers

    def advance(self, state: bytes, total: NDArray[np.integer]) -> bytes | Forest:
        """Return the next state, or the model if the job is done. `total` is the untrusted sum of all words.

        Any words beyond `length_after` must be zero.
        """
        current, words = decode_state(state), Total(total)
        if current.sums > LABELS_SUM:
            current = self._read_losses(current, words)
        if self._is_done(current):
            return self._forest(current)
        current = self._grow(current, words) if current.edges else advance_preparation(self._layout, current, words)
        words.require_end()
        return encode_state(replace(self._plan(current) if current.edges else current, sums=current.sums + 1))

    def progress(self, state: bytes) -> Progress:
        """Return what a state says about the job's progress."""
        current = decode_state(state)
        stage: Final = "boosting" if current.edges else "binning"
        return Progress(stage, current.rounds, _best_round(current), current.training_loss, current.validation_loss)

    def forest(self, state: bytes) -> Forest:
        """Return the model if the job ended at this state. It lacks the latest round if that has no loss yet."""
        return self._forest(decode_state(state))

    def _check_start(self, start: Forest) -> None:
        def kinds(features: tuple[Feature, ...]) -> list[object]:
            return [(feature.column, feature.part, feature.categories is None) for feature in features]

        matches = (start.objective, len(start.base)) == (self._objective, self._outputs)
        if not matches or kinds(start.features) != kinds(self._candidates):
            raise LearnerError("The start model has another label or other columns. Continue it with its own recipe.")
        for feature, bins in zip(start.features, self._layout.bins, strict=True):
            if len(feature.categories or ()) > bins:
                raise LearnerError(
                    f"The start model has more categories of {feature.column} than the recipe, or over "
                    f"{CATEGORIES_MAX}. Train a new model instead."
                )

    def _read_losses(self, state: State, total: Total) -> State:
        sums = total.reals(2)
        require_possible(min(sums) >= 0 and (state.weights[1] > 0 or not sums[1]), "a loss is negative or has no rows")
        if len(state.training_loss) > state.rounds:
            return state
        losses = [reported_loss(self._objective, *pair) for pair in zip(sums, state.weights, strict=True) if pair[1]]
        return replace(
            state,
            training_loss=(*state.training_loss, losses[0]),
            validation_loss=(*state.validation_loss, *losses[1:]),
        )

    def _is_done(self, state: State) -> bool:
        patience, best = self._settings.early_stopping_rounds, _best_round(state)
        is_stalled = patience is not None and best is not None and state.rounds - best >= patience
        # A start forest may be full already, but the model needs its loss.
        is_full = bool(state.training_loss) and self._is_full(state)
        return is_stalled or is_full or state.rounds == self._settings.n_estimators

    def _is_full(self, state: State) -> bool:
        """Whether the forest has reached half of a model file's limit. One round adds less than the other half."""
        trees = (state.inherited + state.rounds) * self._outputs
        return max(len(state.trees) / FOREST_BYTES_MAX, trees / TREES_MAX, state.set_members / SET_MEMBERS_MAX) >= 0.5

    def _grow(self, state: State, total: Total) -> State:
        """Add a level to every growing tree, and finish those that reach the last one."""
        scale = min(1.0, state.training_loss[-1]) if self._objective == REGRESSION else 1.0
        exponents = state.exponents[0], state.exponents[1]
        gain_min = GAIN_MIN * scale * scale * min(1.0, state.mean_weight)
        scoring = Scoring(self._settings, child_weight_of(self._recipe), gain_min, exponents, self._directions)
        grown = self._add_levels(scoring, state, total)
        finished = [(splits, sums) for splits, sums in grown if levels_of(splits) == self._settings.max_depth]
        trees = [tree_of(scoring, splits, sums, state.features, state.edges) for splits, sums in finished]
        return replace(
            state,
            growing=tuple(splits for splits, _ in grown[len(finished) :]),
            latest=tuple(splits for splits, _ in finished),
            latest_values=tuple(
                leaf_values(scoring, sums, node_bounds(scoring, splits, sums)[-1]) for splits, sums in finished
            ),
            trees=b"".join([state.trees, *map(encode_tree, trees)]),
            set_members=state.set_members + _set_members(trees),
            settled_bytes=len(state.trees),
            rounds=state.rounds + bool(finished),
        )

    def _add_levels(self, scoring: Scoring, state: State, total: Total) -> list[tuple[Splits, Integers]]:
        """Return each growing tree with one more level, and the sums of the nodes below that."""
        grown, roots, all_sizes = [], [], state.sizes
        for index, splits in enumerate(state.growing):
            features = self._layout.sample(state.usable, (state.inherited + state.rounds) * self._outputs + index)
            sizes = [all_sizes[at] for at in features]
            histograms = total.integers(2 * (len(splits) + 1) * sum(sizes)).reshape(2, len(splits) + 1, -1)
            sums = node_sums(splits, histograms, sizes)
            roots.append(sums.sum(axis=1))
            require_possible((roots[-1] == roots[index % self._outputs]).all(), "two trees have different totals")
            is_categorical = [state.features[at].categories is not None for at in features]
            bounds = node_bounds(scoring, splits, sums)[-1]
            level, children = best_splits(scoring, histograms, sums, bounds, features, sizes, is_categorical)
            grown.append((np.concatenate([splits, level]), children))
        if not state.trees:
            _require_weight(scoring, max(float(scoring.cover(root)) for root in roots), state.mean_weight)
        return grown

    def _plan(self, state: State) -> State:
        """Start the next round's trees if it is time, and set the scale of the next sum."""
        started = state.rounds + len(state.growing) // self._outputs
        starts = started < self._settings.n_estimators and (self._settings.pipeline or not state.growing)
        step = max((float(np.abs(values).max()) for values in state.latest_values), default=0.0)
        return replace(
            state,
            growing=state.growing + (np.zeros(0, SPLIT),) * (self._outputs if starts else 0),
            exponents=exponents_of(self._objective, state.weights[0], state.training_loss[-1], step),
        )

    def _forest(self, state: State) -> Forest:
        best = _best_round(state)
        if best is None or self._settings.early_stopping_rounds is None:
            best = len(state.training_loss) - 1
        trees = decode_trees(state.trees)[: (state.inherited + best) * self._outputs]
        losses = state.training_loss, state.validation_loss
        return Forest(self._objective, state.features, state.base, trees, *losses, state.inherited)


def _best_round(state: State) -> int | None:
    # A continued model may stay as it was, but a new one has at least one round.
    candidates = range(0 if state.inherited else 1, len(state.validation_loss))
    return min(candidates, key=state.validation_loss.__getitem__, default=None)


def _set_members(trees: Iterable[Tree]) -> int:
    return sum(len(categories) for tree in trees for categories in tree.right_categories.values())


def _require_weight(scoring: Scoring, cover: float, mean_weight: float) -> None:
    settings = scoring.settings
    leaves = min(LEAVES_MIN, 1 << settings.max_depth)
    if mean_weight < SMALL_WEIGHT and cover < leaves * max(scoring.child_weight, settings.reg_lambda):
        raise LearnerError(
            f"The sample weights are too small for min_child_weight = {scoring.child_weight:g} and reg_lambda = "
            f"{settings.reg_lambda:g}: their mean is {mean_weight:.3g}, so the Hessians of all training rows sum to "
            f"only {cover:.3g}. Multiply both settings by that mean, or divide every member's weights by it."
        )
    if cover < 2 * scoring.child_weight:
        raise LearnerError(
            f"No split is possible: the Hessians of all training rows sum to {cover:.3g}, but each of two leaves needs "
            f"min_child_weight = {scoring.child_weight:g}. Lower min_child_weight under [recipe.model], or add rows."
        )
