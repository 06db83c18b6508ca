"""A tree job's rows in its worker: their histograms, and metrics on the held-out ones."""

from dataclasses import asdict
from typing import Any

import numpy as np
from numpy.typing import NDArray

from node.learning.metrics.formulas import evaluate, evaluate_classes, evaluate_numbers
from node.learning.spec.columns import Numeric
from node.learning.spec.forest import Forest
from node.learning.spec.forest_codec import forest_of
from node.learning.spec.preprocessing import Preprocessing
from node.learning.trees.objectives import objective_of
from node.learning.trees.prediction import margins, predictions
from node.learning.trees.site import Site
from node.learning.trees.table import Table


class TreeRows:
    """Methods raise `LearnerError`. Metrics are the fields of an `Evaluation`, or None without held-out rows."""

    def __init__(self, preprocessing: Preprocessing, table: Table) -> None:
        self._preprocessing = preprocessing
        self._table = table
        self._site = Site(preprocessing, self._table)

    def histograms(self, state: bytes) -> bytes:
        """The contribution to the next sum, as little-endian int32."""
        return self._site.contribute(state).astype("<i4", copy=False).tobytes()

    def metrics_so_far(self, state: bytes) -> dict[str, Any] | None:
        """The metrics of a state's finished trees, from cached margins."""
        if not self._holds_out:
            return None
        link = Forest(objective_of(self._preprocessing.recipe), (), (), ())
        return self._metrics(predictions(link, self._site.held_out_outputs(state)))

    def metrics_of(self, parameters: bytes) -> dict[str, Any] | None:
        """The metrics of an encoded forest."""
        if not self._holds_out:
            return None
        # Only the final model is evaluated, so free the bins before the file is read again.
        self._site = Site(self._preprocessing, self._table)
        forest, first = forest_of(self._preprocessing, parameters), self._table.training
        outputs = np.empty((self._table.count - first, len(forest.base)))
        for rows, matrix in self._table.blocks(forest.features):
            if rows.start >= first:
                outputs[rows.start - first : rows.stop - first] = predictions(forest, margins(forest, matrix))
        return self._metrics(outputs)

    @property
    def _holds_out(self) -> bool:
        return self._table.training < self._table.count

    def _metrics(self, outputs: NDArray[np.float64]) -> dict[str, Any]:
        recipe, labels = self._preprocessing.recipe, self._table.labels[self._table.training :]
        if isinstance(recipe.label, Numeric):
            return asdict(evaluate_numbers(labels, outputs[:, 0]))
        if not recipe.classes:
            return asdict(evaluate(labels, outputs[:, 0]))
        return asdict(evaluate_classes(labels, outputs if outputs.shape[1] > 1 else np.hstack([1 - outputs, outputs])))
