"""The worker process for one job. It reads requests from stdin, replies on stdout and caches the data.

A `LearnerError` becomes an error reply. Any other exception ends the process with a traceback on stderr; the daemon
reports it and starts a new worker on the next request.
"""

import contextlib
import json
import math
import os
import sys
import traceback
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

import torch

from node.learning.data.code_scan import ErrorWithCodes, naming_all_codes
from node.learning.data.examples import read_rows
from node.learning.data.features import Features, training_data
from node.learning.data.holdout import split_holdout
from node.learning.data.persons import person_indices, with_unlabelled
from node.learning.data.rows import PARTITION_VARIABLE, Floats, Indices, Rows
from node.learning.data.streaming import StreamedRows, read_or_stream
from node.learning.data.summary import summarize
from node.learning.evaluation import outputs
from node.learning.evaluation.dry_run import TRIAL, try_job
from node.learning.evaluation.finetuning import finetune
from node.learning.evaluation.predict import predict
from node.learning.evaluation.reports import MODEL_COMPARISON, MODEL_REPORT, JobSplit, Search
from node.learning.evaluation.row_scores import row_scores
from node.learning.evaluation.scoring import report_on
from node.learning.evaluation.validation import evaluate_rows
from node.learning.export.state_dict import write_state_dict
from node.learning.program.devices import describe_device, preferred_device, usable_gpus, why_gpu_unused
from node.learning.program.errors import ProgramError
from node.learning.program.seeding import needs_secret_seeds, round_secret
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import Preprocessing, read_preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.training.model import check_private_program, train
from node.learning.training.parallel import Rank, join
from node.learning.training.start_model import build_start_file
from node.learning.trees.table import open_table
from node.learning.worker import scripts
from node.learning.worker.launch import MEMORY_ADVICE, WORKERS_VARIABLE
from node.learning.worker.messages import JSON_BYTES_MAX, RANKS_LINE, EvaluationMessage
from node.learning.worker.ranks import Ranks, use_own_gpu
from node.learning.worker.trees import TreeRows
from node.ml.ports import DeviceError, LearnerError
from node.programs.framing import FrameError
from node.programs.serving import Answer, connect, exceeded_limit_mib, limit_disk, limit_memory

REQUESTS_WAITING_MAX: Final = 1

_FileVersion = tuple[str, int, int, tuple[str, ...]]
"""A file's path, size and modification time, and the hints with which it is read."""


@dataclass(frozen=True, slots=True)
class _Dataset:
    """Preprocessed training data, with the cache key that it was built for."""

    key: tuple[bytes, _FileVersion]
    preprocessing: Preprocessing
    features: Features
    labels: Floats | None
    weights: Floats | None
    held_out: Rows | None
    """The evaluation rows, or None if the recipe holds out none."""
    persons: Indices | None


class Worker:
    """Handles requests, and caches the training data between rounds."""

    def __init__(self, reply: Answer, workers: int = 1, rank: Rank | None = None) -> None:
        """Rank 0 starts the others if there are several `workers`, and they get their `rank`."""
        self._reply = reply
        self._ranks = Ranks(workers)
        self._rank = rank
        self._dataset: _Dataset | None = None
        self._loaded: tuple[tuple[Recipe, _FileVersion], Rows] | None = None
        """The raw rows, cached from the job's approval until its first round."""
        self._validated: tuple[tuple[Recipe, _FileVersion, bytes], Rows | StreamedRows] | None = None
        """The same for a tree job."""
        self._trees: tuple[tuple[bytes, _FileVersion], TreeRows] | None = None

    def serve(self, header: dict[str, Any], parts: list[bytes]) -> None:
        """Handle one request."""
        if "partition" in header:
            os.environ[PARTITION_VARIABLE] = header["partition"]
        scripts.apply_context(header, parts)
        try:
            match header["do"]:
                case "statistics" if _is_trees(parts[0]):
                    with _naming_codes(header, recipe := JobSpec.parse(parts[0]).recipe):
                        validated = self._validate(header, recipe)
                    summary, body = _summarize(header, parts[0], validated)
                    self._reply({**summary, "device": "cpu"}, body)
                case "statistics":
                    preferred_device()  # fail before the data is loaded
                    recipe = JobSpec.parse(parts[0]).recipe
                    with _naming_codes(header, recipe):
                        loaded = self._load(header, recipe)
                    check_private_program(recipe, loaded)
                    summary, body = _summarize(header, parts[0], loaded)
                    notes = [*summary["notes"], *self._ranks.describe(recipe)]
                    self._reply(
                        {**summary, "notes": notes, "device": describe_device(has_own_loop=recipe.has_own_loop)}, body
                    )
                case "devices":
                    devices = {"device": describe_device(), "unused_because": why_gpu_unused(), "gpus": usable_gpus()}
                    self._reply({"kind": "done", **devices}, [])
                case "start":
                    self._reply({"kind": "done"}, [build_start_file(JobSpec.parse(parts[0]).recipe, header["version"])])
                case "load" if _is_trees(parts[0]):
                    self._tree_rows(header, parts[0])
                    self._reply({"kind": "done"}, [])
                case "histograms":
                    rows = self._tree_rows(header, parts[0])
                    words = rows.histograms(parts[1])
                    metrics = rows.metrics_so_far(parts[1]) if header["evaluates"] else None
                    self._reply({"kind": "done", "metrics": metrics}, [words])
                case "evaluate" if _is_trees(parts[0]):
                    self._reply({"kind": "done", "metrics": self._tree_rows(header, parts[0]).metrics_of(parts[1])}, [])
                case "load":
                    self._load_on_all_ranks(header, parts[0])
                    self._reply({"kind": "done"}, [])
                case "train":
                    self._train(header, parts[0], parts[1])
                case "evaluate":
                    dataset = self._dataset_for(header, parts[0])
                    self._reply({"kind": "done", "metrics": _evaluate(dataset, parts[1])}, [])
                case "finish":
                    job = self._dataset_for(header, parts[0]).preprocessing
                    scripts.finish(job.recipe, (job, parts[1]))
                    self._reply({"kind": "done"}, [])
                case "try":
                    self._dry_run(header, parts[0])
                case "predict":
                    self._predict(header, parts[1])
                case "report":
                    self._report(header, parts[1])
                case "scores":
                    self._scores(header, parts[1])
                case "finetune":
                    self._finetune(header, parts[1])
                case "export":
                    self._export(header, parts[1])
                case "state-dict" if header.get("has_local"):
                    sample = Path(header["data"]) if "data" in header else None
                    self._reply({"kind": "done"}, [scripts.write_script_state_dict(parts[1], sample)])
                case "state-dict":
                    self._reply({"kind": "done"}, [write_state_dict(parts[1])])
                case other:
                    raise FrameError(f"unknown request {other}")
        except ErrorWithCodes as error:
            self._reply({"kind": "error", "reason": error.reason, "codes": error.codes}, [])
        except LearnerError as error:
            # The daemon answers an attempt to open a data folder as a file by retrying with a ZIP file.
            cause = error.__cause__
            is_retried = isinstance(cause, IsADirectoryError) and cause.filename == header.get("data")
            if isinstance(error, ProgramError) and cause is not None and not is_retried:
                traceback.print_exception(cause)
            self._reply({"kind": "error", "reason": str(error), "is_device_error": isinstance(error, DeviceError)}, [])

    def _load_on_all_ranks(self, header: dict[str, Any], preprocessing_json: bytes) -> _Dataset:
        with self._ranks.loading(header, preprocessing_json):
            return self._dataset_for(header, preprocessing_json)

    def _train(self, header: dict[str, Any], preprocessing_json: bytes, base: bytes) -> None:
        dataset = self._load_on_all_ranks(header, preprocessing_json)
        if self._rank is not None:
            self._train_as(header, dataset, base, lambda _warning: None, self._rank)
            return
        # All ranks must draw the same batches, so they share this one's secret.
        recipe = dataset.preprocessing.recipe
        header = {**header, "secret": round_secret(recipe)}
        warnings: list[str] = []
        train_as = partial(self._train_as, header, dataset, base, warnings.append)
        metrics = _evaluate(dataset, base)
        parameters, loss = self._ranks.train(header, [preprocessing_json, base], train_as)
        reply = {
            "kind": "done",
            "loss": None if math.isnan(loss) else loss,
            "metrics": metrics,
            "notes": self._ranks.take_notes(),
        }
        self._reply(
            reply | {"warnings": warnings, "device": describe_device(has_own_loop=recipe.has_own_loop)},
            [parameters, *scripts.trained_local(recipe)],
        )

    def _train_as(
        self, header: dict[str, Any], dataset: _Dataset, base: bytes, warn: Callable[[str], None], rank: Rank | None
    ) -> tuple[bytes, float]:
        if rank is not None:
            self._reply({"kind": "progress", "line": RANKS_LINE}, [])
            join(rank)
        return train(
            dataset.preprocessing,
            base,
            dataset.features,
            dataset.labels,
            dataset.weights,
            training_round=header["training_round"],
            stream=header["org"],
            progress=lambda line: self._reply({"kind": "progress", "line": line}, []),
            persons=dataset.persons,
            rank=rank,
            secret=header["secret"],
            is_alone=header.get("partition") == "0/1",
            on_failed_rows=lambda failed: warn(str(failed)),
        )

    def _dry_run(self, header: dict[str, Any], recipe: bytes) -> None:
        def progress(training_round: int) -> None:
            self._reply({"kind": "progress", "line": str(training_round)}, [])

        trial = try_job(
            recipe, Path(header["data"]), header["rounds"], progress, header["max_update"], _read_as(header)
        )
        if (parsed := JobSpec.parse(recipe).recipe).is_script:
            scripts.finish(parsed)
        self._reply({"kind": "done"}, [TRIAL.dump_json(trial)])

    def _predict(self, header: dict[str, Any], model: bytes) -> None:
        notes: list[str] = []
        predictions = predict(
            model, Path(header["data"]), notes.append, accepted=header["accepted"], read_as=header["read_as"]
        )
        body = outputs.encode(predictions)
        if len(body) > JSON_BYTES_MAX:
            raise LearnerError(
                f"The predictions take {len(body) >> 20} MiB, but at most {JSON_BYTES_MAX >> 20} MiB are allowed. "
                "Predict fewer examples at a time, or return a smaller type from predict, such as uint8 for masks."
            )
        self._reply({"kind": "done", "notes": notes}, [body])

    def _report(self, header: dict[str, Any], model: bytes) -> None:
        split = header["split"] and JobSplit(**header["split"])
        report = report_on(model, Path(header["data"]), split, accepted=header["accepted"], read_as=header["read_as"])
        self._reply({"kind": "done"}, [MODEL_REPORT.dump_json(report)])

    def _scores(self, header: dict[str, Any], model: bytes) -> None:
        split = header["split"] and JobSplit(**header["split"])
        scores = row_scores(model, Path(header["data"]), split, read_as=header["read_as"])
        self._reply({"kind": "done", "notes": scores.notes}, [scores.labels, scores.predictions])

    def _finetune(self, header: dict[str, Any], model: bytes) -> None:
        comparison, file = finetune(
            model,
            Path(header["data"]),
            JobSplit(**header["split"]),
            Search(**header["search"]),
            lambda line: self._reply({"kind": "progress", "line": line}, []),
            header["read_as"],
        )
        self._reply({"kind": "done"}, [MODEL_COMPARISON.dump_json(comparison), open_model(file)[1]])

    def _export(self, header: dict[str, Any], model: bytes) -> None:
        # Imported here, because onnx is an optional dependency.
        from node.learning.export.onnxfile import write_onnx

        self._reply({"kind": "done"}, [write_onnx(model, Path(header["data"]) if "data" in header else None)])

    def _dataset_for(self, header: dict[str, Any], preprocessing_json: bytes) -> _Dataset:
        """Return the preprocessed data, reloading it only if the file or the preprocessing changed."""
        key, data = (preprocessing_json, _version_of(header)), Path(header["data"])
        if self._dataset is None or self._dataset.key != key:
            preprocessing = read_preprocessing(preprocessing_json)
            rows, held_out = split_holdout(
                preprocessing.recipe, self._load(header, preprocessing.recipe), data, _split_key(header)
            )
            self._loaded, rows = None, with_unlabelled(preprocessing.recipe, rows)
            self._dataset = _Dataset(
                key, preprocessing, *training_data(preprocessing, rows), held_out, person_indices(rows)
            )
        return self._dataset

    def _tree_rows(self, header: dict[str, Any], preprocessing_json: bytes) -> TreeRows:
        """Like `_dataset_for`, for a tree job."""
        key, data = (preprocessing_json, _version_of(header)), Path(header["data"])
        if self._trees is None or self._trees[0] != key:
            self._trees = None  # free the old rows first
            preprocessing = read_preprocessing(preprocessing_json)
            recipe = preprocessing.recipe
            table = open_table(recipe, data, _split_key(header), self._validate(header, recipe))
            self._validated = None
            self._trees = (key, TreeRows(preprocessing, table))
        return self._trees[1]

    def _validate(self, header: dict[str, Any], recipe: Recipe) -> Rows | StreamedRows:
        """Like `_load`, for a tree job."""
        key, data = (recipe, _version_of(header), _split_key(header)), Path(header["data"])
        if self._validated is None or self._validated[0] != key:
            self._validated = None
            self._validated = (key, read_or_stream(recipe, data, _split_key(header), _read_as(header)))
        return self._validated[1]

    def _load(self, header: dict[str, Any], recipe: Recipe) -> Rows:
        """Read the rows unless they are cached: a program's `load_data` may take minutes."""
        key, data = (recipe, _version_of(header)), Path(header["data"])
        if self._loaded is None or self._loaded[0] != key:
            self._loaded = None  # free the old rows first
            self._loaded = (key, read_rows(recipe, data, labelled=True, read_as=_read_as(header)))
        if (examples := self._loaded[1].examples) is not None and examples.is_stream:
            self._ranks.train_alone(recipe)
        return self._loaded[1]


def _naming_codes(header: dict[str, Any], recipe: Recipe) -> contextlib.AbstractContextManager[None]:
    """Only an approval's errors may quote rare values: they go to the owner, not to the log."""
    if "finds_codes" not in header:
        return contextlib.nullcontext()
    return naming_all_codes(recipe, Path(header["data"]), _read_as(header))


def _summarize(header: dict[str, Any], recipe: bytes, rows: Rows | StreamedRows) -> tuple[dict[str, Any], list[bytes]]:
    return summarize(recipe, Path(header["data"]), _split_key(header), rows, finds_codes="finds_codes" in header)


def _version_of(header: dict[str, Any]) -> _FileVersion:
    data = Path(header["data"])
    try:
        stat = data.stat()
    except OSError as error:
        raise LearnerError(f"Cannot read {data}: {error.strerror}.") from error
    return str(data), stat.st_size, stat.st_mtime_ns, _read_as(header)


def _read_as(header: dict[str, Any]) -> tuple[str, ...]:
    return tuple(header.get("read_as", ()))


def _is_trees(preprocessing_json: bytes) -> bool:
    return JobSpec.within(preprocessing_json).is_trees


def _split_key(header: dict[str, Any]) -> bytes:
    return bytes.fromhex(header.get("split_key", ""))


def _evaluate(dataset: _Dataset, parameters: bytes) -> dict[str, Any] | None:
    """Return the metrics on the held-out rows as a dict, or None if there are no such rows."""
    if dataset.held_out is None or not dataset.held_out.count:
        return None
    recipe = dataset.preprocessing.recipe
    if recipe.privacy is None:
        secret_seeds = needs_secret_seeds(recipe)
        return asdict(evaluate_rows(dataset.preprocessing, parameters, dataset.held_out, secret_seeds=secret_seeds))
    # Other members would see the round fail, which would reveal something about the held-out rows. They can also choose
    # a model that overflows on one row, and the daemon rejects a reply with infinite metrics.
    with suppress(Exception):
        metrics = asdict(evaluate_rows(dataset.preprocessing, parameters, dataset.held_out))
        EvaluationMessage.model_validate_json(json.dumps(metrics))
        return metrics
    return None


def main() -> None:
    """Serve until stdin closes."""
    if len(sys.argv) > 1:
        limit_memory(int(sys.argv[1]) << 20)
    limit_disk()
    _serve(lambda reply: Worker(reply, int(os.environ.get(WORKERS_VARIABLE, "1"))))


def assist() -> None:
    """Serve rank 0 as another rank. The arguments are the fields of `Rank`."""
    rank = Rank(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3])
    use_own_gpu(rank)

    def forward(reply: Answer, header: Mapping[str, Any], parts: Sequence[bytes]) -> None:
        if header["kind"] != "progress":
            reply(header, parts)
        if header["kind"] == "error":
            # Rank 0 may be waiting in an all-reduce, which only this process's exit interrupts.
            # A normal exit would first wait for the program's threads.
            os._exit(1)

    _serve(lambda reply: Worker(partial(forward, reply), rank=rank))


def _serve(create: Callable[[Answer], Worker]) -> None:
    torch.set_num_threads(1)
    requests, reply = connect(REQUESTS_WAITING_MAX)
    worker = create(reply)
    for header, parts in requests:
        try:
            worker.serve(header, parts)
        except (MemoryError, OSError, RuntimeError) as error:
            if (limit_mib := exceeded_limit_mib(error)) is None:
                raise
            reason = f"The training process needs more than {limit_mib} MiB of memory. {MEMORY_ADVICE}"
            reply({"kind": "error", "reason": reason}, [])
        # Don't hold the base model while the daemon averages.
        parts.clear()
