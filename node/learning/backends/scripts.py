"""The backend of training scripts: networks whose own process runs through the whole job.

The script trains and evaluates the model. This process only moves its tensors, so it must not import torch.
"""

import json
import os
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass, replace
from functools import lru_cache, partial
from pathlib import Path
from typing import Final, NoReturn, cast

import numpy as np

from node.base.buffers.views import Buffer
from node.base.messages import Message, has_code, is_detail, is_warning
from node.base.ml.metrics import Evaluation
from node.base.ml.ports import LOCAL_BYTES_MAX, LearnerError
from node.base.ml.selection import LOSS
from node.base.sandbox.bundle import files_in
from node.learning.backends.interface import (
    Backend,
    Contribution,
    DryRun,
    LocalJob,
    Model,
    Source,
    Step,
    Summary,
    one_process_note,
)
from node.learning.backends.scaling import local_scaling
from node.learning.backends.trial_rounds import measure_rounds, trial_model
from node.learning.data.examples import read_rows
from node.learning.data.features import require_enough_examples
from node.learning.data.holdout import split_holdout
from node.learning.data.program_rows import NO_SCRIPT
from node.learning.data.rows import Rows
from node.learning.data.streaming import StreamedRows
from node.learning.program.catalog import needs_secret_seeds
from node.learning.program.loader import config_of, variables_of, wrap_program_errors
from node.learning.program.start_recipe import with_start
from node.learning.program.stored_tensors import finite_start, plain_buffers, stored_arrays
from node.learning.script.devices import describe_device
from node.learning.script.environment import ScriptError
from node.learning.script.export.report import may_have_weights
from node.learning.script.export.text import FILE_BYTES_MAX
from node.learning.script.program import ScriptProgram, site, stop
from node.learning.script.scoring_findings import scoring_findings
from node.learning.script.state import State, decode_state, encode_buffers
from node.learning.spec.class_lists import class_findings
from node.learning.spec.families import Feature
from node.learning.spec.modelfile import finite_parameters, open_model
from node.learning.spec.models import Program
from node.learning.spec.preprocessing import Preprocessing, named_pooled_layers, read_preprocessing
from node.learning.spec.privacy import GRADIENTS_CLIPPED_CODE, delta_warnings
from node.learning.spec.recipe import Recipe, canonical_json
from node.learning.spec.settings import PLAIN_PYTORCH_VERSION, StartVersion
from node.learning.spec.size import require_size
from node.learning.spec.sums import Values
from node.learning.spec.variables import WORKERS_VARIABLE
from node.learning.training.program_scores import program_scores, with_scores
from node.learning.training.round_terms import NoisyRound, scheduled_round


@dataclass(frozen=True, slots=True)
class ScriptData:
    """All that a worker knows about its script's data."""

    preprocessing: Preprocessing
    examples: int
    """The number of those that it trains on."""
    held_out: Rows | None = None


class ScriptBackend(Backend[ScriptData]):
    """Passes a script the tensors that stay at this member, and ends its loop."""

    trains_in_place = True

    def resume(self, first_round: int | None, origin: str, local: bytes | None, training_round: int | None) -> None:
        site.model_round = None if training_round is None else training_round - 1
        if first_round is not None:
            site.first_round = first_round
            site.origin = origin
        if local is not None:
            site.local = local

    def restore(self, kept: bytes) -> None:
        site.kept = kept

    def use_totals(self, document: bytes) -> bool:
        totals = _totals_in(document)
        if totals == site.sums.totals:
            return False
        site.sums.totals = totals
        site.sums.stop()
        stop()
        return True

    def summand(self, totals: bytes) -> bytes:
        assert site.launch is not None, "the data is read first"
        # The script that waits in its loop has used local values, and holds memory.
        stop()
        return site.sums.collect(site.launch, totals)

    def check(self, recipe: Recipe, rows: Rows | StreamedRows) -> None:
        if recipe.privacy is None:
            return
        # The program's own `load_data` could have started the script without the job's privacy, or not at all.
        if not site.is_private:
            raise ScriptError(NO_SCRIPT)
        _script_of(recipe).check_private()

    def summarize(
        self, recipe_json: bytes, source: Source, read: Callable[[], Rows | StreamedRows], *, finds_codes: bool
    ) -> Summary:
        describe_device()  # fail before the data is loaded
        summary, body = super().summarize(recipe_json, source, read, finds_codes=finds_codes)
        classes = class_findings(site.class_difference, may_stop=not site.is_private)
        return {**summary, "notes": [*summary["notes"], *site.sums.notes, *site.notes, *classes, *_rank_notes()]}, body

    def load(self, preprocessing: Preprocessing, source: Source, read: Callable[[], Rows | StreamedRows]) -> ScriptData:
        rows = read()
        assert isinstance(rows, Rows), "`read` streams nothing"
        training, held_out = split_holdout(preprocessing.recipe, rows, source.path, source.split_key)
        return _data_of(preprocessing, training, held_out)

    def contribute(self, data: ScriptData, state: bytes, step: Step) -> Contribution:
        secret_seeds = step.secret is not None and needs_secret_seeds(data.preprocessing.recipe)
        parameters, loss = _train(data, state, step.training_round, secret_seeds=secret_seeds)
        if len(site.local) > LOCAL_BYTES_MAX:
            raise ScriptError(
                f"The tensors that stay at this member take {len(site.local) >> 20} MiB, but at most "
                f"{LOCAL_BYTES_MAX >> 20} MiB are allowed. Remove frozen layers from `exclude`: they are never sent."
            )
        progress = _batchnorm_progress(data.preprocessing) or ()
        return Contribution(
            parameters, loss, warnings=site.warnings, local=site.local, batchnorm_progress=progress, kept=site.kept
        )

    def evaluate(self, data: ScriptData, parameters: bytes) -> Evaluation | None:
        if data.held_out is None or not data.held_out.count:
            return None
        is_shared = data.preprocessing.recipe.privacy is None
        return self.score((data.preprocessing, parameters), data.held_out, is_shared=is_shared)[0]

    def describe_device(self, recipe: Recipe) -> str:
        return describe_device()

    def predict(self, model: Model, rows: Rows, note: Callable[[str], None]) -> NoReturn:
        _script_of(model[0].recipe).predict()

    def outputs(self, model: Model, rows: Rows) -> NoReturn:
        _script_of(model[0].recipe).predict()

    def score(self, model: Model, rows: Rows, *, is_shared: bool = False) -> tuple[Evaluation, None]:
        if not rows.count:
            return Evaluation(None, None, 0, None), None
        recipe = model[0].recipe
        script = _script_of(recipe)
        secret_seeds = is_shared and needs_secret_seeds(recipe)
        scores = program_scores(recipe, partial(script.evaluate, _state_of(model), secret_seeds=secret_seeds))
        if recipe.selected_metric == LOSS and LOSS not in scores:
            script.loss()
        return with_scores(recipe, Evaluation(None, None, rows.count, None), scores, site.has_finite_outputs), None

    def build_start(self, recipe: Recipe, version: StartVersion) -> bytes:
        script = _script_of(recipe)
        with wrap_program_errors("build_model"):
            state = script.build_model(config_of(recipe))
        require_size(sum(values.size for values in state.values()))
        plain = script.layout.instance_variances if version >= PLAIN_PYTORCH_VERSION else ()
        parameters = {name: state[name] for name in script.layout.parameters}
        return finite_start(parameters | encode_buffers(state, script.layout, plain), None)

    def with_start(self, recipe: Recipe, version: StartVersion = PLAIN_PYTORCH_VERSION) -> tuple[Recipe, bytes]:
        if recipe.start is not None:
            return recipe, b""
        start = self.build_start(recipe, version)
        recipe = with_start(recipe, start, version)
        # A dry run then trains in this memory. A private one needs the initial model twice.
        return recipe, start if recipe.privacy is not None else cast("bytes", bytearray(start))

    def fit_local(self, job: LocalJob) -> NoReturn:
        raise LearnerError("A training script has its own loop. To train it on your data alone, run it with Python.")

    def dry_run(self, job: LocalJob, test: Rows, max_update: float | None, published_rows: int) -> DryRun:
        ((rows, _),) = job.splits
        scaling = local_scaling(job.recipe, [rows], is_protected=True)
        preprocessing, initial = trial_model(job, scaling, published_rows)
        train = partial(_train_rounds, _data_of(preprocessing, rows), initial, job.rounds)

        def evaluate(parameters: bytes) -> Evaluation:
            return self.score((preprocessing, parameters), test)[0]

        run = measure_rounds(job, preprocessing, initial, train(), evaluate, max_update)
        if job.recipe.privacy is not None:
            ((noiseless, _),) = deque(train(add_noise=False), 1)
            run = replace(run, without_noise=evaluate(noiseless))
        on_terms = (*run.notes, *delta_warnings(canonical_json(job.recipe.model_dump()), published_rows))
        shown = [note for note in site.warnings if _is_shown(note) and note not in site.sums.notes]
        on_model = (*site.notes, *class_findings(site.class_difference))
        return replace(run, notes=(*site.sums.notes, *on_model, *on_terms, *shown))

    def ends_with_best(self) -> bool:
        return site.end_with == "best"

    def finish(
        self, recipe: Recipe, final: Model | None, *, checks: bool = False, best_round: int | None = None
    ) -> list[str]:
        """End the script's loop, and wait for the rest of the script."""
        script, warnings = _script_of(recipe), []
        site.best_round = best_round
        try:
            if checks:
                warnings = script.finish_and_check(None if final is None else _state_of(final), recipe.selected_metric)
                if recipe.time_limit is not None and recipe.time_limit.steps_min is not None:
                    warnings += script.check_time_limit(recipe.time_limit.steps_min)
            else:
                script.finish(None if final is None else _state_of(final))
        except ScriptError as error:
            if final is not None:
                # The job is done, so its status will not show this.
                print(f"lepton: {error}")
            raise
        print("lepton: the script has ended")
        return warnings

    def rows_to_score(self, recipe: Recipe, rows: Rows, note: Callable[[str], None]) -> Rows:
        if rows.examples is None:
            return rows
        if (own := rows.examples.own_split()) is None or not own.any():
            raise LearnerError("The job evaluates nothing. Pass `evaluate` to lepton.rounds, and keep held_out = true.")
        assert isinstance(recipe.model, Program), "a script is a program"
        for finding in scoring_findings(recipe.model.source):
            note(finding)
        # A script that knows of evaluations may validate on its training examples too.
        knows_evaluations = "is_evaluation" in recipe.model.source
        if not own.all() and not knows_evaluations:
            template = "the script evaluates only the part of this data that it uses for validation"
            note(Message.finding("validation-part-scored", template))
        return rows.part(np.flatnonzero(own))

    def export(self, target: Feature, file: Buffer, sample: Path | None) -> bytes:
        """Return the state dict of the script's model, or b"" if that needs a `sample`.

        A folder is saved in the working directory, and the result is its `SavedModel` as JSON.
        """
        preprocessing_json, parameters = open_model(file)
        preprocessing = read_preprocessing(preprocessing_json)
        if sample is not None:
            read_rows(preprocessing.recipe, sample, labelled=False)
        model = _state_of((preprocessing, parameters))
        script = _script_of(preprocessing.recipe)
        if target is Feature.FOLDER:
            return json.dumps(asdict(script.export_folder(model, _public_contents(preprocessing.recipe)))).encode()
        return script.state_dict(model) or b""


def _script_of(recipe: Recipe) -> ScriptProgram:
    """Only this class is called, so a program's own `train` cannot pass for a script and skip the private loop."""
    script = variables_of(recipe).get("script")
    if type(script) is not ScriptProgram:
        raise ScriptError(NO_SCRIPT)
    return script


def _state_of(model: Model) -> State:
    return decode_state(model[0], stored_arrays(*model), _script_of(model[0].recipe).layout)


def _data_of(preprocessing: Preprocessing, training: Rows, held_out: Rows | None = None) -> ScriptData:
    if preprocessing.recipe.privacy is None:
        require_enough_examples(training.count)
    return ScriptData(preprocessing, training.count, held_out)


def _train(
    data: ScriptData, base: bytes, training_round: int, *, secret_seeds: bool = False, add_noise: bool = True
) -> tuple[bytes, float | None]:
    """Return the new parameters and the script's loss. A `bytearray` has been given up, and is trained in place."""
    preprocessing = data.preprocessing
    recipe = preprocessing.recipe
    script = _script_of(recipe)
    parameters = base if isinstance(cast("object", base), bytearray) else cast("bytes", bytearray(base))
    stored = stored_arrays(preprocessing, parameters)
    state = decode_state(preprocessing, stored, script.layout)
    config = config_of(recipe) | {"round": scheduled_round(recipe, training_round)}
    if recipe.privacy is not None:
        steps = recipe.privacy.steps_per_round
        config["noisy_round"] = NoisyRound.of(recipe, training_round, steps, data.examples, add_noise=add_noise)
    with wrap_program_errors("train"):
        # The private loop seeds itself.
        loss = script.train(state, config, secret_seeds=secret_seeds and recipe.privacy is None)
    # Buffers get no noise, so a private job keeps those of its base.
    if recipe.privacy is None:
        for name, values in encode_buffers(state, script.layout, plain_buffers(preprocessing)).items():
            stored[name][...] = values
    finite_parameters(preprocessing, parameters, f"After round {training_round}, the model")
    return parameters, loss


def _train_rounds(
    data: ScriptData, parameters: bytes, rounds: int, *, add_noise: bool = True
) -> Iterator[tuple[bytes, tuple[float, ...] | None]]:
    for training_round in range(1, rounds + 1):
        parameters, _ = _train(data, parameters, training_round, add_noise=add_noise)
        yield parameters, _batchnorm_progress(data.preprocessing)


def _batchnorm_progress(preprocessing: Preprocessing) -> tuple[float, ...] | None:
    """That of each pooled layer in the last round. None in a private job, which changes no buffer."""
    if preprocessing.recipe.privacy is not None:
        return None
    return tuple(site.batchnorm_progress.get(name, 1.0) for name in named_pooled_layers(preprocessing))


def _rank_notes() -> list[str]:
    workers = int(os.environ.get(WORKERS_VARIABLE, "1"))
    if workers == 1:
        return []
    if site.why_one_rank is not None:
        return [one_process_note(workers, site.why_one_rank)]
    return [f"the script runs on {workers} ranks, as under torchrun: its batch size applies to each rank"]


def _public_contents(recipe: Recipe) -> list[bytes]:
    """The code, settings and files that all participants have."""
    assert isinstance(recipe.model, Program), "a script is a program"
    texts = [*files_in(recipe.model.source).values(), json.dumps(recipe.model.config)]
    return [*(text.encode() for text in texts), *_public_files(config_of(recipe)["files"].values())]


def _public_files(paths: Iterable[str]) -> Iterator[bytes]:
    """The contents of the job's extra files, except for weights."""
    for path in map(Path, paths):
        for file in path.rglob("*") if path.is_dir() else [path]:
            if file.is_file() and not may_have_weights(file.name) and file.stat().st_size <= FILE_BYTES_MAX:
                yield file.read_bytes()


def _is_shown(note: str) -> bool:
    """Whether a dry run reports this note of its last round."""
    return is_warning(note) or is_detail(note) or has_code(note, GRADIENTS_CLIPPED_CODE)


@lru_cache(maxsize=1)
def _totals_in(document: bytes) -> Mapping[str, Values]:
    """The totals in a preprocessing. A recipe has none."""
    if "sums" not in json.loads(document):
        return {}
    totals = read_preprocessing(document).sums
    return {} if totals is None else totals.values


BACKEND: Final = ScriptBackend()
