"""The backend of training scripts: networks whose own process runs through the whole job."""

import json
from collections.abc import Callable, Mapping
from dataclasses import asdict, replace
from functools import lru_cache
from pathlib import Path
from typing import Final, cast

import numpy as np

from node.base.buffers.views import Buffer
from node.base.messages import Message, has_code, is_detail, is_warning
from node.base.ml.ports import LOCAL_BYTES_MAX, LearnerError
from node.base.sandbox.bundle import files_in
from node.learning.backends.interface import Contribution, DryRun, LocalJob, Model, Source, Step, Summary
from node.learning.backends.networks import NetworkBackend, NetworkData
from node.learning.data.examples import read_rows
from node.learning.data.rows import Rows
from node.learning.data.streaming import StreamedRows
from node.learning.program.loader import config_of, variables_of
from node.learning.script.environment import ScriptError
from node.learning.script.export.run import public_files
from node.learning.script.program import ScriptProgram, site, stop
from node.learning.script.scoring_findings import scoring_findings
from node.learning.spec.class_lists import class_findings
from node.learning.spec.families import Feature
from node.learning.spec.modelfile import open_model
from node.learning.spec.models import Program
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.spec.privacy import GRADIENTS_CLIPPED_CODE
from node.learning.spec.recipe import Recipe
from node.learning.spec.settings import PLAIN_PYTORCH_VERSION, StartVersion
from node.learning.spec.sums import Values
from node.learning.training.model import load


class ScriptBackend(NetworkBackend):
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
        # A program with its own `train` could otherwise pass for a script, and skip the private loop.
        if not isinstance(script := variables_of(recipe).get("script"), ScriptProgram) or not site.is_private:
            raise ScriptError("The job has [privacy], but its program runs no training script. Draft the job again.")
        script.check_private()

    def summarize(
        self, recipe_json: bytes, source: Source, read: Callable[[], Rows | StreamedRows], *, finds_codes: bool
    ) -> Summary:
        summary, body = super().summarize(recipe_json, source, read, finds_codes=finds_codes)
        classes = class_findings(site.class_difference, may_stop=not site.is_private)
        return {**summary, "notes": [*summary["notes"], *site.sums.notes, *site.notes, *classes]}, body

    def with_start(self, recipe: Recipe, version: StartVersion = PLAIN_PYTORCH_VERSION) -> tuple[Recipe, bytes]:
        recipe, start = super().with_start(recipe, version)
        # A dry run then trains in this memory. A private one needs the initial model twice.
        return recipe, start if recipe.privacy is not None or not start else cast("bytes", bytearray(start))

    def dry_run(self, job: LocalJob, test: Rows, max_update: float | None, published_rows: int) -> DryRun:
        run = super().dry_run(job, test, max_update, published_rows)
        shown = [note for note in site.warnings if _is_shown(note) and note not in site.sums.notes]
        on_model = (*site.notes, *class_findings(site.class_difference))
        return replace(run, notes=(*site.sums.notes, *on_model, *run.notes, *shown))

    def contribute(self, data: NetworkData, state: bytes, step: Step) -> Contribution:
        contribution = super().contribute(data, state, step)
        if len(site.local) > LOCAL_BYTES_MAX:
            raise ScriptError(
                f"The tensors that stay at this member take {len(site.local) >> 20} MiB, but at most "
                f"{LOCAL_BYTES_MAX >> 20} MiB are allowed. Remove frozen layers from `exclude`: they are never sent."
            )
        return replace(contribution, local=site.local, kept=site.kept, warnings=site.warnings)

    def ends_with_best(self) -> bool:
        return site.end_with == "best"

    def finish(
        self, recipe: Recipe, final: Model | None, *, checks: bool = False, best_round: int | None = None
    ) -> list[str]:
        """End the script's loop, and wait for the rest of the script."""
        script, warnings = variables_of(recipe)["script"], []
        site.best_round = best_round
        try:
            if checks:
                warnings = script.finish_and_check(final and load(*final), recipe.selected_metric)
                if recipe.time_limit is not None and recipe.time_limit.steps_min is not None:
                    warnings += script.check_time_limit(recipe.time_limit.steps_min)
            else:
                script.finish(final and load(*final))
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
        model = load(preprocessing, parameters)
        script = variables_of(preprocessing.recipe)["script"]
        if target is Feature.FOLDER:
            return json.dumps(asdict(script.export_folder(model, _public_contents(preprocessing.recipe)))).encode()
        state: bytes | None = script.state_dict(model)
        return state or b""


def _public_contents(recipe: Recipe) -> list[bytes]:
    """The code, settings and files that all participants have."""
    assert isinstance(recipe.model, Program), "a script is a program"
    texts = [*files_in(recipe.model.source).values(), json.dumps(recipe.model.config)]
    return [*(text.encode() for text in texts), *public_files(config_of(recipe)["files"].values())]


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
