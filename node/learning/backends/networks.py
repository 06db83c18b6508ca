"""The backend of models in PyTorch: logistic regression, MLPs, programs and Flower apps."""

import math
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import numpy as np
import torch

from node.base.buffers.views import Buffer
from node.base.ml.metrics import Evaluation
from node.learning.backends.interface import Backend, Contribution, DryRun, LocalJob, Model, Source, Step, Summary
from node.learning.backends.network_checks import dry_run_network, probability_warnings
from node.learning.backends.network_tuning import NetworkTuner
from node.learning.backends.scaling import initial_model
from node.learning.data.anchors import bounds_of, restored
from node.learning.data.arrays import Floats, Indices
from node.learning.data.features import Features, features_of, labels_of, lazy_features_of, training_data, weights_of
from node.learning.data.holdout import split_holdout
from node.learning.data.persons import person_indices, with_unlabelled
from node.learning.data.rows import Rows
from node.learning.data.scan import describe_examples
from node.learning.data.step_limit import step_limit
from node.learning.data.streaming import StreamedRows
from node.learning.data.streams import SHUFFLED_STREAM
from node.learning.export.state_dict import write_state_dict
from node.learning.metrics.labelled import LabelledOutputs
from node.learning.program.catalog import needs_secret_seeds
from node.learning.program.devices import describe_device, preferred_device
from node.learning.program.errors import ProgramError
from node.learning.program.table_findings import table_findings
from node.learning.spec.families import Feature
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import Preprocessing, read_preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.spec.settings import PLAIN_PYTORCH_VERSION, StartVersion
from node.learning.training.local import train_rounds
from node.learning.training.model import check_private_program, predict_each, train
from node.learning.training.parallel import join
from node.learning.training.start_model import build_start_file, with_start_file
from node.learning.training.validation import evaluate_network, network_outputs


@dataclass(frozen=True, slots=True)
class NetworkData:
    """Preprocessed training data."""

    preprocessing: Preprocessing
    features: Features
    labels: Floats | None
    weights: Floats | None
    held_out: Rows | None
    """The evaluation rows, or None if the recipe holds out none."""
    persons: Indices | None


class NetworkBackend(Backend[NetworkData]):
    """Contributes the parameters after local training, for FedAvg."""

    splits_batches = True
    tuner = NetworkTuner

    def check(self, recipe: Recipe, rows: Rows | StreamedRows) -> None:
        check_private_program(recipe, _in_memory(rows))

    def summarize(
        self, recipe_json: bytes, source: Source, read: Callable[[], Rows | StreamedRows], *, finds_codes: bool
    ) -> Summary:
        preferred_device()  # fail before the data is loaded
        summary, body = super().summarize(recipe_json, source, read, finds_codes=finds_codes)
        return {**summary, "notes": [*summary["notes"], *table_findings(JobSpec.parse(recipe_json).recipe)]}, body

    def load(
        self, preprocessing: Preprocessing, source: Source, read: Callable[[], Rows | StreamedRows]
    ) -> NetworkData:
        rows, held_out = split_holdout(preprocessing.recipe, _in_memory(read()), source.path, source.split_key)
        rows = with_unlabelled(preprocessing.recipe, rows)
        return NetworkData(preprocessing, *training_data(preprocessing, rows), held_out, person_indices(rows))

    def contribute(self, data: NetworkData, state: bytes, step: Step) -> Contribution:
        if step.rank is not None:
            join(step.rank)
        warnings: list[str] = []
        progress: list[float] = []
        limit = step_limit(data.preprocessing.recipe.time_limit)
        parameters, loss = train(
            data.preprocessing,
            state,
            data.features,
            data.labels,
            data.weights,
            training_round=step.training_round,
            stream=step.org,
            progress=step.progress,
            persons=data.persons,
            rank=step.rank,
            limit=limit,
            secret=step.secret if needs_secret_seeds(data.preprocessing.recipe) else None,
            on_batchnorm_progress=progress.extend,
            on_private_round=lambda report: warnings.extend(report.notes),
        )
        return Contribution(
            parameters,
            None if math.isnan(loss) else loss,
            warnings=tuple(warnings),
            batchnorm_progress=tuple(progress),
            notes=() if limit is None else limit.notes,
        )

    def evaluate(self, data: NetworkData, parameters: bytes) -> Evaluation | None:
        if data.held_out is None or not data.held_out.count:
            return None
        is_shared = data.preprocessing.recipe.privacy is None
        return self.score((data.preprocessing, parameters), data.held_out, is_shared=is_shared)[0]

    def describe_device(self, recipe: Recipe) -> str:
        return describe_device(owns_loop=recipe.family.owns_loop)

    def limit_threads(self) -> None:
        torch.set_num_threads(1)

    def predict(self, model: Model, rows: Rows, note: Callable[[str], None]) -> list[Any]:
        preprocessing, parameters = model
        if rows.examples is not None and rows.examples.is_stream and rows.examples.dataset.shuffles:
            raise ProgramError(SHUFFLED_STREAM)
        outputs = list(predict_each(preprocessing, parameters, lazy_features_of(preprocessing, rows)))
        if preprocessing.recipe.anchor is not None or bounds_of(preprocessing.recipe):
            return list(restored(preprocessing, rows, np.array(outputs)))
        if preprocessing.recipe.label is not None:
            if dropped := [index for index, output in enumerate(outputs) if output is None]:
                note(f"{describe_examples(dropped)} no prediction, because collate drops them")
            for line in probability_warnings(preprocessing.recipe, outputs):
                note(line)
        return outputs

    def outputs(self, model: Model, rows: Rows) -> LabelledOutputs:
        return network_outputs(*model, rows)

    def measure(self, recipe: Recipe, outputs: LabelledOutputs) -> Evaluation:
        # The loss is the one that training minimizes, which needs a pass of the model.
        return outputs.evaluate(recipe)

    def score(self, model: Model, rows: Rows, *, is_shared: bool = False) -> tuple[Evaluation, LabelledOutputs | None]:
        return evaluate_network(*model, rows, secret_seeds=is_shared and needs_secret_seeds(model[0].recipe))

    def export(self, target: Feature, file: Buffer, sample: Path | None) -> bytes:
        if target is Feature.STATE_DICT:
            return write_state_dict(file)
        # Imported here, because onnx is an optional dependency.
        from node.learning.export import onnx_networks, onnxfile

        preprocessing_json, parameters = open_model(file)
        preprocessing = read_preprocessing(preprocessing_json)
        return onnxfile.write_onnx(
            preprocessing,
            lambda graph: onnx_networks.network_outputs(graph, preprocessing, parameters, sample),
            is_standardized=True,
        )

    def with_start(self, recipe: Recipe, version: StartVersion = PLAIN_PYTORCH_VERSION) -> tuple[Recipe, bytes]:
        return with_start_file(recipe, version)

    def build_start(self, recipe: Recipe, version: StartVersion) -> bytes:
        return build_start_file(recipe, version, is_proposal=True)

    def fit_local(self, job: LocalJob) -> Model:
        ((rows, _),) = job.splits
        preprocessing, parameters = initial_model(job.recipe, job.start, rows, is_protected=job.is_protected)
        if job.is_protected:
            features, labels, weights = training_data(preprocessing, rows)
        else:
            features, labels = features_of(preprocessing, rows), labels_of(preprocessing, rows)
            weights = weights_of(job.recipe, rows)
        *_, parameters = train_rounds(
            preprocessing,
            bytes(parameters),
            features,
            labels,
            job.rounds,
            weights,
            persons=person_indices(rows),
            secret_seeds=job.is_protected,
        )
        return preprocessing, parameters

    def dry_run(self, job: LocalJob, test: Rows, max_update: float | None, published_rows: int) -> DryRun:
        return dry_run_network(job, test, max_update, published_rows)


def _in_memory(rows: Rows | StreamedRows) -> Rows:
    assert isinstance(rows, Rows), "`read` streams nothing"
    return rows


BACKEND: Final = NetworkBackend()
