"""The worker process for one job. It reads requests from stdin, replies on stdout and caches the data.

A `LearnerError` becomes an error reply. Any other exception ends the process with a traceback on stderr; the daemon
reports it and starts a new worker on the next request.

What depends on the kind of model is in its `Backend`. This module must not import torch, which trees and scripts
don't need.
"""

import json
import os
import secrets
import sys
import traceback
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import asdict, dataclass, replace
from functools import lru_cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, assert_never

from node.base.collector import permanent_imports
from node.base.gpu_probe import hide_failing_gpus
from node.base.messages import Message
from node.base.ml.metrics import Evaluation
from node.base.ml.ports import DeviceError, LearnerError
from node.base.read_hints import layout_warnings
from node.base.sandbox.crashes import crash_in
from node.base.sandbox.framing import Room
from node.base.sandbox.serving import Answer, connect, exceeded_limit_mib, limit_disk, limit_memory
from node.base.sandbox.source import program_folder
from node.learning.backends import backend_for, backend_named
from node.learning.backends.interface import Backend, Contribution, Source, Step
from node.learning.backends.scoring_only import ScoringOnly
from node.learning.data.code_scan import ErrorWithCodes, naming_all_codes
from node.learning.data.rows import PARTITION_VARIABLE, Rows
from node.learning.data.streaming import StreamedRows
from node.learning.evaluation import outputs
from node.learning.evaluation.dry_run import TRIAL, try_job
from node.learning.evaluation.finetuning import finetune
from node.learning.evaluation.predict import predict
from node.learning.evaluation.reports import MODEL_COMPARISON, MODEL_REPORT
from node.learning.evaluation.row_scores import row_scores
from node.learning.evaluation.scoring import report_on
from node.learning.program.errors import ProgramError
from node.learning.spec.families import TABULAR, TREES, Feature
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import Preprocessing, read_preprocessing
from node.learning.spec.recipe import DEVICE_VARIABLE, Recipe
from node.learning.spec.statistics import OWN_COUNTS_NOTE
from node.learning.spec.variables import EVALUATION_VARIABLE, ROUNDS_VARIABLE, WORKERS_VARIABLE
from node.learning.worker.compare_request import serve_comparison
from node.learning.worker.launch import BACKEND_VARIABLE, MEMORY_ADVICE
from node.learning.worker.messages import (
    JSON_BYTES_MAX,
    RANKS_LINE,
    AnyRequest,
    CompareRequest,
    ContributeRequest,
    DevicesRequest,
    EvaluateRequest,
    EvaluationMessage,
    ExportRequest,
    FinetuneRequest,
    FinishRequest,
    LoadRequest,
    PredictRequest,
    ReportRequest,
    Request,
    ScoresRequest,
    StartRequest,
    StatisticsRequest,
    SummandRequest,
    TrainRequest,
    TryRequest,
    parse_request,
)

if TYPE_CHECKING:
    from node.base.buffers.storage import Readable
    from node.learning.training.parallel import Rank
    from node.learning.worker.ranks import Ranks

REQUESTS_WAITING_MAX: Final = 1
SECRET_BYTES: Final = 32

_Reply = tuple[dict[str, Any], Sequence[bytes]]
_Version = tuple[Source, int, int]
"""A source, with its file's size and modification time."""


@dataclass(frozen=True, slots=True)
class _Loaded:
    """The result of `Backend.load`, with the cache key that it was built for."""

    key: tuple[bytes, _Version]
    preprocessing: Preprocessing
    data: Any


class Worker:
    """Handles requests, and caches the training data between rounds."""

    def __init__(self, reply: Answer, ranks: "Ranks | None" = None, rank: "Rank | None" = None) -> None:
        """With several workers, rank 0 gets the other `ranks`, and each of those gets its `rank`."""
        self._reply = reply
        self._ranks = ranks
        self._rank = rank
        self._rows: tuple[tuple[Recipe, _Version], Rows | StreamedRows] | None = None
        """The raw rows, cached from the job's approval until its first round."""
        self._loaded: _Loaded | None = None
        self._layout_warnings: tuple[str, ...] = ()

    def serve(self, header: Mapping[str, Any], parts: list[bytes]) -> None:
        """Handle one request."""
        request, backend = parse_request(header), backend_for(JobSpec.within(parts[0]))
        if request.partition is not None:
            os.environ[PARTITION_VARIABLE] = request.partition
        if request.total_rounds is not None:
            os.environ[ROUNDS_VARIABLE] = str(request.total_rounds)
        training_round = request.training_round if isinstance(request, TrainRequest) else None
        local = parts.pop(1) if request.has_local else None
        backend.resume(request.first_round, request.origin, local, training_round)
        if request.has_kept:
            backend.restore(parts.pop(1))
        try:
            if backend.use_totals(parts[0]):
                self._rows = self._loaded = None
            if isinstance(request, TrainRequest) and self._rank is not None:
                # Rank 0 reads a reply only if this rank fails.
                self._train_as(backend, request, self._load(backend, request, parts[0]), parts[1], self._rank)
                return
            fields, body = self._handle(backend, request, parts)
            self._reply({"kind": "done", **fields}, body)
        except ErrorWithCodes as error:
            self._reply({"kind": "error", "reason": error.reason, "codes": error.codes}, [])
        except LearnerError as error:
            cause = error.__cause__
            if isinstance(error, ProgramError) and cause is not None:
                traceback.print_exception(cause)
            crash = None if (folder := program_folder()) is None else crash_in(error, folder)
            fields = {"reason": str(error), "is_device_error": isinstance(error, DeviceError), "crash": crash}
            self._reply({"kind": "error", **fields}, [])

    def _handle(self, backend: Backend[Any], request: AnyRequest, parts: Sequence[bytes]) -> _Reply:
        if JobSpec.within(parts[0]).is_evaluation:
            backend = ScoringOnly(backend)
        match request:
            case StatisticsRequest():
                return self._summarize(backend, request, parts[0])
            case SummandRequest():
                self._read(backend, JobSpec.parse(parts[0]).recipe, _source(request))
                return {}, [backend.summand(parts[1])]
            case LoadRequest():
                self._load_on_all_ranks(backend, request, parts[0])
                return {"ends_with_best": backend.ends_with_best(), "warnings": list(self._layout_warnings)}, []
            case TrainRequest():
                return self._train(backend, request, parts[0], parts[1])
            case ContributeRequest():
                data = self._load(backend, request, parts[0]).data
                result = backend.contribute(data, parts[1], Step(evaluates=request.evaluates))
                return {"metrics": result.evaluation and asdict(result.evaluation)}, [result.values]
            case EvaluateRequest():
                return {"metrics": _evaluate(backend, self._load(backend, request, parts[0]), parts[1])}, []
            case FinishRequest():
                preprocessing = self._load(backend, request, parts[0]).preprocessing
                final, best = (preprocessing, parts[1]), request.best_round
                warnings = backend.finish(preprocessing.recipe, final, checks=request.checks, best_round=best)
                return {"warnings": warnings}, []
            case DevicesRequest():
                return _list_devices()
            case StartRequest():
                return {}, [backend.build_start(JobSpec.parse(parts[0]).recipe, request.version)]
            case TryRequest():
                return self._dry_run(backend, request, parts[0])
            case PredictRequest():
                return _predict(request, parts[1])
            case ReportRequest():
                return _report(request, parts[1])
            case CompareRequest():
                return serve_comparison(request, parts)
            case ScoresRequest():
                scores = row_scores(parts[1], _source(request).path, request.split, read_as=request.read_as or ())
                return {"notes": scores.notes}, [scores.labels, scores.predictions]
            case FinetuneRequest():
                return self._finetune(request, parts[1])
            case ExportRequest():
                sample = None if request.data is None else Path(request.data)
                return {}, [backend.export(Feature[request.target], parts[1], sample)]
            case _:
                assert_never(request)

    def _progress(self, line: object) -> None:
        self._reply({"kind": "progress", "line": str(line)}, [])

    def _summarize(self, backend: Backend[Any], request: StatisticsRequest, recipe_json: bytes) -> _Reply:
        recipe, source = JobSpec.parse(recipe_json).recipe, _source(request)

        def read() -> Rows | StreamedRows:
            # Only an approval's errors may quote rare values: they go to the owner, not to the log.
            with naming_all_codes(recipe, source.path, source.read_as) if request.finds_codes else nullcontext():
                return self._read(backend, recipe, source)

        summary, body = backend.summarize(recipe_json, source, read, finds_codes=request.finds_codes)
        notes = [*summary["notes"], *(() if self._ranks is None else self._ranks.describe(recipe))]
        return {**summary, "notes": notes, "device": backend.describe_device(recipe)}, body

    def _train(self, backend: Backend[Any], request: TrainRequest, preprocessing_json: bytes, base: bytes) -> _Reply:
        loaded = self._load_on_all_ranks(backend, request, preprocessing_json)
        metrics = _evaluate(backend, loaded, base)
        # All ranks must draw the same batches, so they share this one's secret.
        request = request.model_copy(update={"secret": secrets.token_hex(SECRET_BYTES)})
        train_as = partial(self._train_as, backend, request, loaded, base)
        result = (
            train_as(None) if self._ranks is None else self._ranks.train(request, [preprocessing_json, base], train_as)
        )
        fields = {
            "loss": result.loss,
            "metrics": metrics,
            "notes": [*result.notes, *(() if self._ranks is None else self._ranks.take_notes())],
            "warnings": [*result.warnings, *_undefined_warnings(loaded.preprocessing.recipe, metrics)],
            "batchnorm_progress": list(result.batchnorm_progress),
            "device": backend.describe_device(loaded.preprocessing.recipe),
        }
        if result.kept:
            return fields, [result.values, result.local, result.kept]
        return fields, [result.values, result.local] if result.local else [result.values]

    def _train_as(
        self, backend: Backend[Any], request: TrainRequest, loaded: _Loaded, base: bytes, rank: "Rank | None"
    ) -> Contribution:
        if rank is not None:
            self._progress(RANKS_LINE)
        step = Step(request.training_round, request.org, self._progress, request.secret, rank)
        return backend.contribute(loaded.data, base, step)

    def _dry_run(self, backend: Backend[Any], request: TryRequest, recipe: bytes) -> _Reply:
        source = _source(request)
        trial = try_job(
            recipe, source.path, request.rounds, self._progress, request.max_update, source.read_as, request.exponent
        )
        warnings = backend.finish(JobSpec.parse(recipe).recipe, None, checks=True)
        # That note is for those who review another member's program.
        notes = [note for note in trial.notes if note != OWN_COUNTS_NOTE]
        return {"notes": [*notes, *warnings]}, [TRIAL.dump_json(replace(trial, notes=()))]

    def _finetune(self, request: FinetuneRequest, model: bytes) -> _Reply:
        source = _source(request)
        comparison, file = finetune(model, source.path, request.split, request.search, self._progress, source.read_as)
        body = MODEL_COMPARISON.dump_json(replace(comparison, notes=()))
        return {"notes": comparison.notes}, [body, open_model(file)[1]]

    def _load_on_all_ranks(self, backend: Backend[Any], request: Request, preprocessing_json: bytes) -> _Loaded:
        with nullcontext() if self._ranks is None else self._ranks.loading(request, preprocessing_json):
            return self._load(backend, request, preprocessing_json)

    def _load(self, backend: Backend[Any], request: Request, preprocessing_json: bytes) -> _Loaded:
        """Return the prepared data, reloading it only if the file or the preprocessing changed."""
        source = _source(request)
        key = (preprocessing_json, _version_of(source))
        if self._loaded is None or self._loaded.key != key:
            self._loaded = None  # free the old data first
            preprocessing = read_preprocessing(preprocessing_json)

            def take_rows() -> Rows | StreamedRows:
                rows, self._rows = self._read(backend, preprocessing.recipe, source), None
                return rows

            self._loaded = _Loaded(key, preprocessing, backend.load(preprocessing, source, take_rows))
        return self._loaded

    def _read(self, backend: Backend[Any], recipe: Recipe, source: Source) -> Rows | StreamedRows:
        """Read the rows unless they are cached: a program's `load_data` may take minutes."""
        key = (recipe, _version_of(source))
        if self._rows is None or self._rows[0] != key:
            self._rows = None  # free the old rows first
            self._rows = (key, backend.read(recipe, source))
        rows = self._rows[1]
        self._layout_warnings = layout_warnings((rows if isinstance(rows, Rows) else rows.resident).reading)
        if self._ranks is not None and isinstance(rows, Rows) and rows.examples is not None and rows.examples.is_stream:
            self._ranks.train_alone(recipe)
        return rows


def _source(request: Request) -> Source:
    assert request.data is not None, "this request has data"
    return Source(Path(request.data), bytes.fromhex(request.split_key), request.read_as or ())


def _version_of(source: Source) -> _Version:
    try:
        stat = source.path.stat()
    except OSError as error:
        raise LearnerError(f"Cannot read {source.path}: {error.strerror}.") from error
    return source, stat.st_size, stat.st_mtime_ns


def _evaluate(backend: Backend[Any], loaded: _Loaded, parameters: bytes) -> dict[str, Any] | None:
    """Return the metrics on the held-out rows as a dict, or None if there are no such rows."""
    # In a private job, other members would see the round fail, which would reveal something about the held-out rows.
    # They can also choose a model that overflows on one row, and the daemon rejects a reply with infinite metrics.
    is_private = loaded.preprocessing.recipe.privacy is not None
    with suppress(Exception) if is_private else nullcontext():
        if (evaluation := backend.evaluate(loaded.data, parameters)) is not None:
            if is_private:
                EvaluationMessage.model_validate_json(json.dumps(asdict(evaluation)))
            return asdict(evaluation)
    return None


def _undefined_warnings(recipe: Recipe, fields: Mapping[str, Any] | None) -> list[str]:
    """Warn if a program's own metric cannot help to select the model. Only this member sees it."""
    if fields is None or not recipe.family.runs_program or recipe.privacy is not None:
        return []
    evaluation = Evaluation(**fields)
    if evaluation.selected is None or evaluation.headline is not None or evaluation.selected in evaluation.ratios:
        return []
    if not evaluation.has_finite_outputs:
        template = "{metric} is undefined, because the model's outputs are not finite. Lower the learning rate."
        return [Message.finding("outputs-not-finite", template, metric=evaluation.selected)]
    template = (
        "{metric} is undefined on this member's validation examples, so they do not help to select the model. If it is "
        "a ratio such as Dice or F1, return it from `evaluate` as (numerator, denominator), and use pooled_metrics."
    )
    return [Message.finding("score-undefined", template, metric=evaluation.selected)]


def _report(request: ReportRequest, model: bytes) -> _Reply:
    if request.split is None:
        os.environ[EVALUATION_VARIABLE] = "1"
    report = report_on(
        model,
        _source(request).path,
        request.split,
        read_as=request.read_as or (),
        since=request.since,
        with_traces=request.with_traces,
    )
    # Only the header keeps the notes' codes.
    return {"notes": report.notes}, [MODEL_REPORT.dump_json(replace(report, notes=()))]


def _predict(request: PredictRequest, model: bytes) -> _Reply:
    source, notes = _source(request), list[str]()
    predictions = predict(model, source.path, notes.append, read_as=source.read_as, future=request.future)
    body = outputs.encode(predictions)
    if len(body) > JSON_BYTES_MAX:
        raise LearnerError(
            f"The predictions take {len(body) >> 20} MiB, but at most {JSON_BYTES_MAX >> 20} MiB are allowed. "
            "Predict fewer examples at a time, or return a smaller type from predict, such as uint8 for masks."
        )
    return {"notes": notes}, [body]


def _list_devices() -> _Reply:
    from node.learning.program.devices import describe_device, usable_gpus, why_gpu_unused

    return {"device": describe_device(), "unused_because": why_gpu_unused(), "gpus": usable_gpus()}, []


def main() -> None:
    """Serve until stdin closes."""
    backend, ranks = _start_backend(), None
    if backend.splits_batches and (workers := int(os.environ.get(WORKERS_VARIABLE, "1"))) > 1:
        from node.learning.worker.ranks import Ranks

        ranks = Ranks(workers)
    if len(sys.argv) > 1:
        limit_memory(int(sys.argv[1]) << 20)
    limit_disk()
    _serve(lambda reply: Worker(reply, ranks), _room_for_model if backend.trains_in_place else None)


def assist() -> None:
    """Serve rank 0 as another rank. The arguments are the fields of `Rank`."""
    from node.learning.training.parallel import Rank
    from node.learning.worker.ranks import use_own_gpu

    _start_backend()
    rank = Rank(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3])
    use_own_gpu(rank)

    def forward(reply: Answer, header: Mapping[str, Any], parts: Sequence["Readable"]) -> None:
        if header["kind"] != "progress":
            reply(header, parts)
        if header["kind"] == "error":
            # Rank 0 may be waiting in an all-reduce, which only this process's exit interrupts.
            # A normal exit would first wait for the program's threads.
            os._exit(1)

    _serve(lambda reply: Worker(partial(forward, reply), rank=rank))


def _start_backend() -> Backend[Any]:
    """Import the job's libraries before the memory limit applies, and before a program's modules can shadow theirs."""
    name = os.environ.get(BACKEND_VARIABLE, TABULAR.backend)
    if os.environ.get(DEVICE_VARIABLE, "auto") == "auto" and name != TREES.backend:
        hide_failing_gpus()
    with permanent_imports():
        backend = backend_named(name)
    backend.limit_threads()
    return backend


def _room_for_model(header: Mapping[str, Any]) -> bytearray | None:
    """All models arrive in one buffer, which is safe because the daemon waits for each reply."""
    return _model_buffer(header["parts"][-1]) if header["do"] in ("train", "evaluate", "finish") else None


@lru_cache(maxsize=1)
def _model_buffer(size: int) -> bytearray:
    return bytearray(size)


def _serve(create: Callable[[Answer], Worker], room: Room | None = None) -> None:
    requests, reply = connect(REQUESTS_WAITING_MAX, room)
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
