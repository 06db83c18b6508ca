"""Computes the result of `Models.predict`. The daemon must not import this module, which can load torch."""

import shlex
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from node.api.arguments import is_model_file
from node.api.session import Session
from node.api.training.model_notes import checked_notes
from node.api.training.predictions import Predictions
from node.app.tasks.allowlist import local_learner
from node.base.buffers.views import Buffer
from node.learning.evaluation.predict import column_descriptions, columns_of, interval_columns
from node.learning.evaluation.predict import predict as predict_in_process
from node.learning.evaluation.series.future import future_steps
from node.learning.evaluation.series.intervals import require_intervals
from node.learning.evaluation.thresholds import Threshold
from node.learning.program.errors import NoPredictionsError
from node.learning.script.export.report import why_no_predictions
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import family_of_model, open_model
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.worker import one_shot


def require_predictions(model: Path | str, content: Buffer) -> None:
    """Raise `NoPredictionsError` for a training script's model, before the script could fail on unlabelled rows."""
    if family_of_model(content).is_resident:
        name = f"--model {shlex.quote(str(model))}" if is_model_file(model) else str(model)
        raise NoPredictionsError(why_no_predictions(name))


class Predictor:
    """A model file with the options of a prediction. Creating it checks that they fit the model."""

    def __init__(
        self, session: Session, model: Buffer, *, threshold: float | str | None, future: bool, interval: float | None
    ) -> None:
        self._session = session
        self._model = model
        self._spec = JobSpec.within(open_model(model)[0])
        self._threshold = None if threshold is None else Threshold.parse(self._spec.recipe, threshold)
        self._future = future
        self._interval = interval
        if interval is not None:
            require_intervals(self._spec.recipe, interval)

    def predict(self, source: Path, accept_range: Sequence[str], hints: Sequence[str]) -> Predictions:
        """Predict the rows of a file. Raises `LearnerError` or `FindingError`."""
        model, say, future = self._model, self._session.say, self._future
        notes: list[str] = []
        predict = predict_in_process
        if self._spec.family.runs_program:
            # A custom program runs in a sandboxed subprocess.
            predict = partial(one_shot.predict, local_learner(self._session.folder))
        answers = predict(model, source, notes.append, read_as=hints, future=future)
        for note in checked_notes(notes, accept_range):
            say(note)
        columns = columns_of(answers, model, self._threshold)
        meanings = {name: text for name, text in column_descriptions(model, self._threshold).items() if name in columns}
        if self._interval is not None:
            bounds, texts = interval_columns(model, source, answers, self._interval, say, read_as=hints, future=future)
            columns |= bounds
            meanings |= texts
        steps = None
        if future:
            categories = read_preprocessing(open_model(model)[0]).categories
            steps = future_steps(self._spec.recipe, source, hints, categories)
        return Predictions(answers, columns, meanings, source, self._spec.loads_data, steps=steps)
