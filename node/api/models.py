"""Trained models: inspection, prediction, evaluation, fine-tuning and export."""

import builtins
import hashlib
import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from datetime import date
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.api.accepting import takes_accept
from node.api.arguments import is_model_file as is_model_file
from node.api.datasets.local_data import find_data, find_model_input, is_data_set
from node.api.datasets.memory_tables import table_in_memory
from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.api.shapes import Job, ModelVersion
from node.api.training import model_exports as exports
from node.api.training.approved_rows import approved_rows
from node.api.training.export_data import ModelExport
from node.api.training.model_arguments import reading_hints as reading_hints
from node.api.training.model_code import require_allowed, require_runnable
from node.api.training.model_exports import XGBOOST_SUFFIX as XGBOOST_SUFFIX
from node.api.training.model_files import (
    check_output,
    copy_model,
    read_model_file,
    reject_missing_model,
    require_training,
    why_absent,
)
from node.api.training.model_notes import checked_notes
from node.api.training.predictions import Predictions as Predictions
from node.app.folder.settings import Folder
from node.app.jobs.stored_model import require_intact, require_job_model
from node.app.tasks.allowlist import local_learner
from node.base.atomic_files import PRIVATE, atomic_write
from node.base.buffers.views import Buffer
from node.base.extras import optional_imports
from node.base.read_hints import code_hints, names_encoding
from node.base.types import Digest
from node.learning.evaluation.reports import JobSplit, ModelComparison, ModelReport, VersionComparison
from node.learning.spec.coefficients import Equation, equations_of
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import family_of_model, open_model

with optional_imports("numpy"):
    from node.learning.spec.forest_codec import decode_forest
    from node.learning.trees.summary import ForestSummary, summarize

if TYPE_CHECKING:
    import pyarrow


FLOAT32_BYTES = 4


@dataclass(frozen=True, slots=True)
class Model:
    """A model file's metadata."""

    path: Path
    digest: str
    """The SHA-256 of the file."""
    parameters: int
    """The number of parameters, or for trees, of nodes."""
    preparation: dict[str, Any]
    """The preprocessing: the input columns and how they are scaled."""
    version: ModelVersion | None
    """The training round's metrics and contributors; None if the model was opened by path."""
    trees: ForestSummary | None = None
    """For gradient-boosted trees, their number, depth, best round and feature importances."""
    coefficients: tuple[Equation, ...] = ()
    """For a linear model, its coefficients in the units of the columns."""


class Models:
    """Trained models.

    `3f9a` names the result of the job with that id prefix, and `3f9a/7` its model from round 7. `show`, `predict`,
    `evaluate`, `compare`, `export` and `features` also accept the path of a model file. Methods raise `InvalidArgument`
    if the model can't be found or read. A model's code must be allowed: docs/predictions.md#allow-a-models-code.

    Example::

        predictions = await member.models.predict("3f9a", "patients.csv")
        predictions.write("patients.csv", "predictions.csv")
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    async def show(self, model: Path | str) -> Model:
        """Return a model's digest, size and preprocessing, and its coefficients or the feature importances of trees."""
        path, version = await self._file_of(model)
        content = await run_in_thread(lambda: read_model_file(path))
        preprocessing, parameters = open_model(content)
        trees = None if JobSpec.within(preprocessing).family.has_tensors else summarize(decode_forest(parameters))
        size = len(parameters) // FLOAT32_BYTES if trees is None else trees.nodes
        digest = hashlib.sha256(content).hexdigest()
        coefficients = equations_of(preprocessing, parameters)
        return Model(path, digest, size, json.loads(preprocessing), version, trees, coefficients)

    async def file(self, model: str) -> Path:
        """Return the path of a model's file in the member's folder."""
        return (await self._file_of(model))[0]

    async def download(self, model: str, out: Path | str) -> None:
        """Save a copy of a model's file, with its preprocessing, to a .safetensors file."""
        await run_in_thread(partial(copy_model, (await self._file_of(model))[0], Path(out)))

    @takes_accept
    async def predict(
        self,
        model: Path | str,
        data: Path | str,
        *,
        accept: Sequence[str] = (),
        accept_range: Sequence[str] = (),
        read_as: Sequence[str] = (),
        missing: Sequence[str] = (),
        real: Sequence[str] = (),
        threshold: float | str | None = None,
        future: bool = False,
        interval: float | None = None,
    ) -> Predictions:
        """Predict each row of a file, in order.

        Args:
            model: The model's name or path.
            data: A file with the job's input columns, or a file or folder for a program's `load_data`. A relative path
                that does not exist is looked up in the member's folder, and then as the name of an own data set.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.
            accept_range: Columns whose `out-of-range` finding to accept.
            read_as: Overrides for parsing the table, like the `--read-as` option.
            missing: Codes that mean missing, each as `COLUMN=CODE`. Those of your approval of the job apply too.
            real: Values that only look like missing codes, each as `COLUMN=VALUE`.
            threshold: For two classes, the probability from which the column `LABEL_predicted` has class 1, or the
                second class. `"CLASS=0.2"` names the class. `answers` are probabilities either way.
            future: For a forecast, predict each group's steps after its last label instead, up to the horizon.
            interval: For a forecast of a number, the level of the columns `LABEL_lower` and `LABEL_upper`, such as 0.9.
        """
        # Imported lazily: the daemon and other calls must not load torch.
        from node.api.training.predictor import Predictor, require_predictions

        path, _ = await self._file_of(model)

        def read_allowed_model() -> Buffer:
            content = read_model_file(path)
            require_predictions(model, content)
            require_runnable(self._session, model, content, data)
            return content

        content = await run_in_thread(read_allowed_model)
        hints = await reading_hints(self._session, model, content, data, (*read_as, *code_hints(missing, real)))
        predictor = Predictor(self._session, content, threshold=threshold, future=future, interval=interval)

        def run_prediction(source: Path, record_export: Callable[[Path], None]) -> Predictions:
            result = predictor.predict(source, accept_range, hints)
            result = replace(result, record_export=record_export, encodings=tuple(filter(names_encoding, hints)))
            if is_data_set(self._session, data):
                return replace(result, source=Path(data), data_set=table_in_memory(source))
            return result

        async with find_model_input(self._session, data, model, content) as (source, record_export):
            return await run_in_thread(lambda: run_prediction(source, record_export))

    @takes_accept
    async def score(
        self,
        model: str,
        data_set: str,
        out: Path | str,
        *,
        keep: Sequence[str] = (),
        threshold: float | str | None = None,
        read_as: Sequence[str] = (),
        missing: Sequence[str] = (),
        real: Sequence[str] = (),
        accept: Sequence[str] = (),
    ) -> None:
        """Write the predictions for a data set in the vault to a file, after the columns in `keep`, or else all.

        Unlike `predict`, it also works remotely, for admins. The server then runs the model, and `out` is a .csv file.
        """
        data = self._session.full_name(data_set)
        if not is_data_set(self._session, data):
            raise InvalidArgument(f"the vault has no data set {data}, or a file has that name too")
        predictions = await self.predict(model, data, threshold=threshold, read_as=read_as, missing=missing, real=real)
        for note in await run_in_thread(lambda: predictions.write(data, out, read_as=read_as, keep=keep)):
            self._session.say(note)

    @takes_accept
    async def evaluate(
        self,
        model: Path | str,
        data: Path | str | None = None,
        *,
        accept: Sequence[str] = (),
        accept_range: Sequence[str] = (),
        read_as: Sequence[str] = (),
        missing: Sequence[str] = (),
        real: Sequence[str] = (),
        environment: Path | str = "",
        since: str | float | date | None = None,
        plot: Path | str | None = None,
        interval: float | None = None,
    ) -> ModelReport:
        """Compute a model's metrics with their standard errors, and a classifier's ROC and calibration curves.

        Args:
            model: The model's name or path.
            data: A labelled file or folder, found as in `predict`. Defaults to this member's validation rows in the
                model's job.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.
            accept_range: Columns whose `out-of-range` finding to accept.
            read_as: Overrides for parsing the table, like the `--read-as` option.
            missing: Codes that mean missing, each as `COLUMN=CODE`. Those of your approval of the job apply too.
            real: Values that only look like missing codes, each as `COLUMN=VALUE`.
            environment: The virtual environment for a program: its folder, or its name in node.toml.
            since: Score only the rows of `data` from this time or counter value on. Earlier rows serve as history.
            plot: A .svg file for a plot of predicted and actual values over time.
            interval: For a forecast of a number, the level of the prediction intervals to test. The default is 0.9.
        """
        # Imported lazily: the daemon and other calls must not load torch.
        from node.api.training.model_scoring import ScoringOptions, evaluate_file

        path, version = await self._file_of(model)
        content = await run_in_thread(lambda: read_model_file(path))
        await run_in_thread(lambda: require_runnable(self._session, model, content, data))
        # The job's split brings the approval's own hints.
        named = path if data is None else model
        hints = await reading_hints(
            self._session, named, content, data, (*read_as, *code_hints(missing, real)), labelled=True
        )
        start = None if since is None else str(since)
        out = None if plot is None else Path(plot)
        options = ScoringOptions(hints, accept_range, environment, start, out, interval)
        options.check(content)
        run_evaluation = partial(evaluate_file, self._session, path, content, options)
        # A plot shows single rows, and so does the difference between the scores of two periods.
        if data is not None and (start is not None or out is not None):
            async with find_model_input(self._session, data, model, content) as (source, record_export):
                return await run_in_thread(lambda: run_evaluation(source, None, record_export))
        if data is not None:
            async with find_data(self._session, data, shows_rows=False) as source:
                return await run_in_thread(lambda: run_evaluation(source, None))
        if version is None or read_as or start is not None:
            raise InvalidArgument("specify the labelled rows to evaluate on with --data FILE")
        async with approved_rows(self._session, await self._job_of(str(model)), version, out) as (source, split):
            return await run_in_thread(lambda: run_evaluation(source, split))

    @takes_accept
    async def compare(
        self,
        first: Path | str,
        second: Path | str,
        data: Path | str | None = None,
        *,
        accept: Sequence[str] = (),
        read_as: Sequence[str] = (),
        missing: Sequence[str] = (),
        real: Sequence[str] = (),
        environment: Path | str = "",
    ) -> VersionComparison:
        """Score two models on the same rows, and find out whether this member has trained either on those.

        `data` defaults to the validation rows of the second model's job. The other arguments are as in `evaluate`.
        """
        # Imported lazily: the daemon and other calls must not load torch.
        from node.api.training.comparisons import compare_versions
        from node.api.training.overlaps import ComparedModel

        if data is None and read_as:
            raise InvalidArgument("--read-as needs --data FILE: a job's rows are read as they were approved")

        async def read(model: Path | str) -> ComparedModel:
            path, version = await self._file_of(model)
            return ComparedModel(model, path, await run_in_thread(lambda: read_model_file(path)), version)

        hints = (*read_as, *code_hints(missing, real))
        return await compare_versions(self._session, await read(first), await read(second), data, hints, environment)

    @takes_accept
    async def finetune(
        self,
        model: str,
        out: Path | str | None = None,
        *,
        rounds: int | None = None,
        learning_rate: float | None = None,
        progress: Callable[[str], None] = lambda _line: None,
        missing: Sequence[str] = (),
        real: Sequence[str] = (),
        accept: Sequence[str] = (),
    ) -> ModelComparison:
        """Fine-tune a job's model on this member's approved rows, and compare it with the shared and a local-only one.

        Nothing is sent to other members. The result is not the network's model, and is not differentially private.

        Args:
            model: The model's name. The job must have held out validation rows.
            out: The .safetensors file for the fine-tuned model. If None, it is not saved.
            rounds: The most rounds to train each model. Defaults to twice the job's, and at least 20.
            learning_rate: The learning rate for fine-tuning. By default, it is tuned as for the local-only model.
            progress: Called with a line of text after each round.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.
            missing: Codes that mean missing, each as `COLUMN=CODE`. Those of your approval of the job apply too.
            real: Values that only look like missing codes, each as `COLUMN=VALUE`.
        """
        # Imported lazily: the daemon and other calls must not load torch.
        from node.api.training.tuning_search import check_search, search_for
        from node.learning.evaluation.finetuning import finetune
        from node.learning.worker import one_shot

        check_search(rounds, learning_rate)
        if out is not None:
            await run_in_thread(lambda: check_output(Folder(self._session.folder), Path(out)))
        path, version = await self._file_of(model)
        if version is None:
            raise InvalidArgument("fine-tuning needs a job, such as 3f9a, because a model file names no approved rows")
        job = await self._job_of(model)
        search = search_for(job, model, rounds, learning_rate)
        content = await run_in_thread(lambda: read_model_file(path))
        await run_in_thread(lambda: require_allowed(self._session, model, content))
        hints = await reading_hints(self._session, path, content, None, code_hints(missing, real))

        def run_finetuning(source: Path, split: JobSplit) -> ModelComparison:
            train = finetune
            if family_of_model(content).runs_program:
                train = partial(one_shot.finetune, local_learner(self._session.folder, show_output=True))
            comparison, fine_tuned = train(content, source, split, search, progress, hints)
            comparison = replace(comparison, notes=checked_notes(comparison.notes))
            if out is not None:
                with atomic_write(Path(out), mode=PRIVATE) as file:
                    file.write(fine_tuned)
            return comparison

        async with approved_rows(self._session, job, version) as (source, split):
            return await run_in_thread(lambda: run_finetuning(source, split))

    @takes_accept
    async def export(
        self,
        model: Path | str,
        out: Path | str,
        *,
        data: Path | str | None = None,
        trained_only: bool = False,
        peft: bool = False,
        all_files: bool = False,
        environment: Path | str = "",
        accept: Sequence[str] = (),
    ) -> None:
        """Export a model to ONNX, as a PyTorch state dict or PEFT adapter, for XGBoost, or as its script saves it.

        Args:
            model: The model's name or path.
            out: The output file. A .pt, .pth or .safetensors file gets the state dict, and any other gets ONNX.
                Trees need a .onnx file, or a .json file for XGBoost, whose input is the result of `features`.
                For a training script, a name without a suffix is a new folder for what the script saves.
            data: Sample input for ONNX, required if the program loads its own data. Only its shape is exported.
                For a training script, data that it can load. The default is the approved data.
            trained_only: Leave the frozen tensors out of the state dict. Load it with `strict=False`.
            peft: Write a training script's adapter to the folder `out`, for `PeftModel.from_pretrained`.
            all_files: Add the script's other files to its folder, such as predictions. They may hold your rows.
            environment: The virtual environment for a program: its folder, or its name in node.toml.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.

        Raises:
            InvalidArgument: `out` is the model file itself, the model has no such format, or the `onnx` extra is not
                installed.
        """
        exports.require_export_options(Path(out), trained_only=trained_only, peft=peft, all_files=all_files)
        if Folder(self._session.folder).settings.exists():
            job = None if is_model_file(model) else await self._session.find("job", str(model).partition("/")[0])
            await self._session.require_record("model-export-started", job=job, model=model, to=out)
        path, version = await self._file_of(model)
        if peft or trained_only:
            write = exports.export_peft if peft else exports.export_trained
            await run_in_thread(lambda: write(self._session, path, Path(out)))
            return
        details = None if version is None else await self._job_of(str(model))
        export = ModelExport(self._session, model, path, version, details, data, environment)
        await export.write(Path(out), all_files=all_files)

    @takes_accept
    async def features(
        self,
        model: Path | str,
        data: Path | str,
        out: Path | str | None = None,
        *,
        accept: Sequence[str] = (),
        accept_range: Sequence[str] = (),
        read_as: Sequence[str] = (),
        missing: Sequence[str] = (),
        real: Sequence[str] = (),
        onnx: bool = False,
    ) -> "pyarrow.Table":
        """Convert raw rows to the input of a tree model's XGBoost export. Pass its `to_pandas()` to XGBoost or SHAP.

        Args:
            model: The model's name or path.
            data: A file with the job's input columns, found and checked as in `predict`.
            out: A .parquet file to which the table is also written.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.
            accept_range: Columns whose `out-of-range` finding to accept.
            read_as: Overrides for parsing the table, like the `--read-as` option.
            missing: Codes that mean missing, each as `COLUMN=CODE`. Those of your approval of the job apply too.
            real: Values that only look like missing codes, each as `COLUMN=VALUE`.
            onnx: Return the inputs of the ONNX export instead, for a model with history features.
        """
        # Imported lazily: other calls must not load pyarrow.
        from node.learning.evaluation.feature_table import feature_table, write_feature_table

        if out is not None and Path(out).suffix.lower() != ".parquet":
            raise InvalidArgument(f"--out must be a .parquet file, which keeps the columns' types; got {out}")
        path, _ = await self._file_of(model)
        content = await run_in_thread(lambda: read_model_file(path))
        hints = await reading_hints(self._session, model, content, data, (*read_as, *code_hints(missing, real)))

        def convert(source: Path, record_export: Callable[[Path], None]) -> "pyarrow.Table":
            notes: list[str] = []
            table = feature_table(content, source, notes.append, read_as=hints, for_onnx=onnx)
            for note in checked_notes(notes, accept_range):
                self._session.say(note)
            if out is not None:
                if Path(out).exists() and Path(out).samefile(source):
                    raise InvalidArgument(f"{out} is the data file itself; write the features to another file")
                record_export(Path(out))
                write_feature_table(table, Path(out))
            return table

        async with find_model_input(self._session, data, model, content) as (source, record_export):
            return await run_in_thread(lambda: convert(source, record_export))

    async def restore(self, model: str) -> Path:
        """Download a missing or damaged model from the job's other participants, and return its path."""
        id_, version = await self._find(model)
        return Path(await self._session.client.restore_model(id_, version["training_round"]))

    async def remove(self, model: str) -> Path:
        """Delete one round's model and return its path; see `Member.purge`. Raises `DaemonRefused` if the job runs."""
        id_, version = await self._find(model)
        return Path(await self._session.client.remove_model(id_, version["training_round"]))

    async def list(self, job: str = "") -> builtins.list[ModelVersion]:
        """List a job's recent models, oldest first, or without a job, the result of each recent job, newest first."""
        return await self._session.client.models(await self._session.find("job", job) if job else b"")

    async def _job_of(self, model: str) -> Job:
        return await self._session.client.job(await self._session.find("job", model.partition("/")[0]))

    async def _file_of(self, model: Path | str) -> tuple[Path, ModelVersion | None]:
        if is_model_file(model):
            return Path(model), None
        model = str(model)
        _, version = await self._find(model)
        job = await self._job_of(model)
        if version["path"] is None:
            raise InvalidArgument(await why_absent(self._session, job, version, model))
        path = Path(version["path"])
        await run_in_thread(partial(require_intact, path, version["model"], model))
        await run_in_thread(partial(require_job_model, job, path))
        return path, version

    async def _find(self, model: str) -> tuple[Digest, ModelVersion]:
        job, _, round_ = model.partition("/")
        id_ = await self._session.find("job", job)
        for version in await self.list(id_.hex()):
            if str(version["training_round"]) == round_ if round_ else version["is_result"]:
                return id_, version
        reject_missing_model(require_training(await self._job_of(model)), model)


async def read_model(session: Session, model: Path | str) -> Buffer:
    """The contents of a model file, or of the model with this name. Raises `InvalidArgument`."""
    path, _ = await Models(session)._file_of(model)
    return await run_in_thread(lambda: read_model_file(path))
