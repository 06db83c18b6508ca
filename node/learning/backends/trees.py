"""The backend of gradient-boosted trees. It must not import torch."""

import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.base.buffers.views import Buffer
from node.base.ml.metrics import Evaluation
from node.base.ml.ports import LearnerError
from node.learning.backends.interface import Backend, Boosted, Contribution, DryRun, LocalJob, Model, Source, Step
from node.learning.backends.scaling import local_scaling
from node.learning.backends.tree_tuning import TreeTuner
from node.learning.data.anchors import clipped, offsets_of, restored
from node.learning.data.rows import Rows
from node.learning.data.streaming import StreamedRows, read_or_stream
from node.learning.export.xgboost_json import write_xgboost
from node.learning.metrics.formulas import evaluate, evaluate_classes, evaluate_numbers
from node.learning.spec.columns import Numeric
from node.learning.spec.families import Feature
from node.learning.spec.forest import Forest
from node.learning.spec.forest_codec import decode_forest, encode_forest, forest_of
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import Preprocessing, prepare, read_preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.spec.trees import Trees
from node.learning.trees.boosting import length_bound
from node.learning.trees.importance import importances
from node.learning.trees.local import train_locally
from node.learning.trees.matrix import notes_on_rare
from node.learning.trees.objectives import objective_of
from node.learning.trees.outputs import forest_outputs
from node.learning.trees.prediction import margins, predictions
from node.learning.trees.site import Site
from node.learning.trees.table import Table, open_table, table_of


class TreeRows:
    """A tree job's rows in its worker. Methods raise `LearnerError`. Without held-out rows, metrics are None."""

    def __init__(self, preprocessing: Preprocessing, table: Table) -> None:
        self._preprocessing = preprocessing
        self._table = table
        self._site = Site(preprocessing, self._table)

    def histograms(self, state: bytes) -> bytes:
        """The contribution to the next sum, as little-endian int32."""
        return self._site.contribute(state).astype("<i4", copy=False).tobytes()

    def metrics_so_far(self, state: bytes) -> Evaluation | None:
        """The metrics of a state's finished trees, from cached margins."""
        if not self._holds_out:
            return None
        link = Forest(objective_of(self._preprocessing.recipe), (), (), ())
        return self._metrics(predictions(link, self._site.held_out_outputs(state)))

    def metrics_of(self, parameters: bytes) -> Evaluation | None:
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
        if self._table.anchors is not None:
            outputs[:, 0] += offsets_of(self._table.anchors[first:], forest.base[0])
        return self._metrics(outputs)

    @property
    def _holds_out(self) -> bool:
        return self._table.training < self._table.count

    def _metrics(self, outputs: NDArray[np.float64]) -> Evaluation:
        recipe, labels = self._preprocessing.recipe, self._table.labels[self._table.training :]
        if (rows := self._table.held_out) is not None and rows.labels is not None:
            return evaluate_numbers(rows.labels, restored(self._preprocessing, rows, outputs[:, 0]))
        if isinstance(recipe.label, Numeric):
            return evaluate_numbers(labels, clipped(recipe, outputs[:, 0]))
        if not recipe.classes:
            return evaluate(labels, outputs[:, 0])
        return evaluate_classes(labels, outputs if outputs.shape[1] > 1 else np.hstack([1 - outputs, outputs]))


class TreeBackend(Backend[TreeRows]):
    """Contributes histograms, for an exact sum."""

    stops_early = True
    tuner = TreeTuner

    def read(self, recipe: Recipe, source: Source) -> Rows | StreamedRows:
        return read_or_stream(recipe, source.path, source.split_key, source.read_as)

    def load(self, preprocessing: Preprocessing, source: Source, read: Callable[[], Rows | StreamedRows]) -> TreeRows:
        return TreeRows(preprocessing, open_table(preprocessing.recipe, source.path, source.split_key, read()))

    def contribute(self, data: TreeRows, state: bytes, step: Step) -> Contribution:
        return Contribution(data.histograms(state), evaluation=data.metrics_so_far(state) if step.evaluates else None)

    def evaluate(self, data: TreeRows, parameters: bytes) -> Evaluation | None:
        return data.metrics_of(parameters)

    def predict(self, model: Model, rows: Rows, note: Callable[[str], None]) -> NDArray[np.float64]:
        preprocessing, parameters = model
        outputs = forest_outputs(preprocessing.recipe, decode_forest(parameters), rows)
        if preprocessing.recipe.naive is None:
            return clipped(preprocessing.recipe, outputs)
        return restored(preprocessing, rows, outputs)

    def notes_on_categories(self, model: Model, rows: Rows) -> list[str]:
        return notes_on_rare(model[0].recipe, decode_forest(model[1]).features, rows)

    def export(self, target: Feature, file: Buffer, sample: Path | None) -> bytes:
        if target is Feature.XGBOOST:
            return write_xgboost(file)
        # Imported here, because onnx is an optional dependency.
        from node.learning.export import onnx_trees, onnxfile

        preprocessing_json, parameters = open_model(file)
        preprocessing = read_preprocessing(preprocessing_json)
        forest = forest_of(preprocessing, parameters)
        return onnxfile.write_onnx(
            preprocessing, lambda graph: onnx_trees.forest_outputs(graph, preprocessing, forest), is_standardized=False
        )

    def own_rounds(self, recipe: Recipe) -> int:
        assert isinstance(recipe.model, Trees), "only trees have this backend"
        return recipe.model.n_estimators

    def fit_local(self, job: LocalJob) -> Model:
        preprocessing, forest = _grow(job)
        return preprocessing, encode_forest(forest)

    def dry_run(self, job: LocalJob, test: Rows, max_update: float | None, published_rows: int) -> DryRun:
        started_s = time.monotonic()
        try:
            preprocessing, forest = _grow(job)
        except LearnerError as error:
            raise LearnerError(
                f"{error} This run used only your rows; a job pools those of all participants."
            ) from error
        elapsed_s, finished = time.monotonic() - started_s, len(forest.training_loss) - 1
        return DryRun(
            model=(preprocessing, encode_forest(forest)),
            trained_on=job.splits[0][0].count,
            round_s=elapsed_s / max(1, finished),
            update_values=length_bound(job.recipe),
            boosted=Boosted(finished, forest.rounds, {entry.feature: entry.share for entry in importances(forest)}),
        )


def _grow(job: LocalJob) -> tuple[Preprocessing, Forest]:
    """Train for at most `job.rounds` boosting rounds, with the arithmetic of a job, which suppresses no rows."""
    if job.recipe.start is not None:
        raise LearnerError("Trees cannot be trained locally from a `start`. Remove it from the recipe.")
    recipe = job.recipe.model_copy(update={"model": job.recipe.model.model_copy(update={"n_estimators": job.rounds})})
    preprocessing = prepare(recipe, local_scaling(recipe, [rows for rows, _ in job.splits]))
    tables = [table_of(recipe, *split) for split in job.splits]
    return preprocessing, train_locally(preprocessing, tables, progress=lambda done: job.progress(done.rounds))


BACKEND: Final = TreeBackend()
