"""The backend of training scripts: networks whose own process runs through the whole job."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Final

import numpy as np

from node.learning.backends.interface import Contribution, Model, Step
from node.learning.backends.networks import NetworkBackend, NetworkData
from node.learning.data.examples import read_rows
from node.learning.data.rows import Rows
from node.learning.program.loader import variables_of
from node.learning.script.environment import ScriptError
from node.learning.script.program import site
from node.learning.spec.families import Feature
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.training.model import load
from node.ml.ports import LOCAL_BYTES_MAX, LearnerError


class ScriptBackend(NetworkBackend):
    """Passes a script the tensors that stay at this member, and ends its loop."""

    def resume(self, first_round: int | None, local: bytes | None, training_round: int | None) -> None:
        site.model_round = None if training_round is None else training_round - 1
        if first_round is not None:
            site.first_round = first_round
        if local is not None:
            site.local = local

    def restore(self, kept: bytes) -> None:
        site.kept = kept

    def contribute(self, data: NetworkData, state: bytes, step: Step) -> Contribution:
        contribution = super().contribute(data, state, step)
        if len(site.local) > LOCAL_BYTES_MAX:
            raise ScriptError(
                f"The tensors that stay at this member take {len(site.local) >> 20} MiB, but at most "
                f"{LOCAL_BYTES_MAX >> 20} MiB are allowed. Remove frozen layers from `exclude`: they are never sent."
            )
        return replace(contribution, local=site.local, kept=site.kept, warnings=site.warnings)

    def finish(self, recipe: Recipe, final: Model | None) -> None:
        """End the script's loop, and wait for the rest of the script."""
        try:
            variables_of(recipe)["script"].finish(final and load(*final))
        except ScriptError as error:
            if final is not None:
                # The job is done, so its status will not show this.
                print(f"lepton: {error}")
            raise
        print("lepton: the script has ended")

    def rows_to_score(self, rows: Rows, note: Callable[[str], None]) -> Rows:
        if rows.examples is None:
            return rows
        if (own := rows.examples.own_split()) is None or not own.any():
            raise LearnerError("The job evaluates nothing. Pass `evaluate` to lepton.rounds, and keep held_out = true.")
        note("the script evaluates only the part of this data that it uses for validation")
        return rows.part(np.flatnonzero(own))

    def export(self, target: Feature, file: bytes, sample: Path | None) -> bytes:
        """Return the state dict of the script's model, or b"" if that needs a `sample`."""
        preprocessing_json, parameters = open_model(file)
        preprocessing = read_preprocessing(preprocessing_json)
        if sample is not None:
            read_rows(preprocessing.recipe, sample, labelled=False)
        model = load(preprocessing, parameters)
        state: bytes | None = variables_of(preprocessing.recipe)["script"].state_dict(model)
        return state or b""


BACKEND: Final = ScriptBackend()
