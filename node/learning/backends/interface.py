"""`Backend`: all that depends on the kind of model, wherever a member's rows are read.

`spec.families` says what a family supports, and an `Algorithm` combines the members' contributions in the daemon. A
backend does the rest: in a job's worker, it turns rows into contributions, and in commands, it applies, trains and
exports models. This module must not import torch.
"""

import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar

import numpy as np
from numpy.typing import NDArray

from node.base.buffers.views import Buffer
from node.base.ml.metrics import Evaluation
from node.base.ml.ports import LearnerError
from node.base.ml.precision import TensorPrecision
from node.base.ml.selection import LOSS
from node.learning.data.additions import notes_on_unseen
from node.learning.data.examples import read_rows
from node.learning.data.rows import Rows
from node.learning.data.streaming import StreamedRows
from node.learning.data.summary import summarize
from node.learning.metrics.labelled import LabelledOutputs
from node.learning.spec.families import Feature
from node.learning.spec.first_range import USUAL_EXPONENT
from node.learning.spec.job import JobSpec
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.spec.settings import PLAIN_PYTORCH_VERSION, StartVersion
from node.learning.spec.trained_statistics import TrainedStatistics

if TYPE_CHECKING:
    from node.learning.training.parallel import Rank


Model = tuple[Preprocessing, Buffer]
"""A preprocessing and its parameters."""
Split = tuple[Rows, Rows | None]
"""A member's training rows, and its validation rows if it has any."""
Summary = tuple[dict[str, Any], list[bytes]]
"""See `data.summary.summarize`."""


@dataclass(frozen=True, slots=True)
class Source:
    """A member's data for a job."""

    path: Path
    split_key: bytes
    """The secret that determines which rows are held out."""
    read_as: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Step:
    """The circumstances of a contribution. The arguments of `training.model.train` have the details."""

    training_round: int = 0
    org: str = ""
    progress: Callable[[str], None] = lambda _line: None
    secret: str | None = None
    """Fresh for each attempt, and the same on all ranks."""
    rank: "Rank | None" = None
    evaluates: bool = False
    """Whether an exact algorithm asks for the metrics of its state."""


@dataclass(frozen=True, slots=True)
class Contribution:
    """A member's result of one round."""

    values: bytes
    """For FedAvg, the new parameters. For an exact algorithm, the little-endian int32 to sum."""
    loss: float | None = None
    evaluation: Evaluation | None = None
    """Set only if the step `evaluates`."""
    warnings: tuple[str, ...] = ()
    local: bytes = b""
    """Tensors that stay at this member. `Backend.resume` gets them back."""
    notes: tuple[str, ...] = ()
    """For the job's log."""
    batchnorm_progress: tuple[float, ...] = ()
    """See `Trained`."""
    kept: bytes = b""
    """The state of a script's `keep`. `Backend.restore` gets the latest."""


@dataclass(frozen=True, slots=True)
class LocalJob:
    """A job that runs in this process, without aggregation."""

    recipe: Recipe
    start: bytes
    """From `Backend.with_start`."""
    splits: Sequence[Split]
    """One split without validation rows, unless the backend `stops_early`."""
    rounds: int
    is_protected: bool = False
    """Whether small groups are suppressed as in a job. A baseline shares nothing, and uses all rows as they are."""
    progress: Callable[[int], None] = lambda _round: None
    """Called with the number of finished rounds."""
    exponent: int = USUAL_EXPONENT
    """That of the job's terms, for a dry run's warning of clipping."""


@dataclass(frozen=True, slots=True)
class Boosted:
    """The trees of a dry run."""

    rounds: int
    """The boosting rounds that ran before the limit or early stopping."""
    kept_rounds: int
    """The boosting rounds in the model."""
    importances: Mapping[str, float]
    """Each feature's share of the gain, in descending order."""


@dataclass(frozen=True, slots=True)
class DryRun:
    """A model, and a backend's share of the fields of `evaluation.dry_run.Trial`."""

    model: Model
    trained_on: int
    round_s: float
    update_values: int
    update_norm: float = 0.0
    notes: tuple[str, ...] = ()
    without_noise: Evaluation | None = None
    precision: tuple[TensorPrecision, ...] = ()
    values_per_participant: int = 0
    boosted: Boosted | None = None
    statistics: tuple[TrainedStatistics, ...] = ()


@dataclass(frozen=True, slots=True)
class Tuned:
    """A model, and the schedule that trained it."""

    model: Model
    learning_rate: float
    rounds: int


@dataclass(frozen=True)
class Tuner(ABC):
    """Chooses a schedule for `lepton model finetune`, and trains with it. It never receives the validation rows."""

    unchanged: ClassVar[str]
    """Says of a model that it was trained for no rounds."""

    training: Rows
    fitting: Rows
    """The training rows without the tuning rows."""
    tuning: Rows
    rounds_max: int
    progress: Callable[[str], None]

    @abstractmethod
    def rates(self, recipe: Recipe) -> list[float]:
        """The learning rates to try by default."""

    @abstractmethod
    def train(self, title: str, start: Model, rates: Sequence[float]) -> Tuned:
        """Train further from `start`. `title` names the model in progress lines. Raises `LearnerError`."""

    def adapted(self, model: Model) -> Model:
        """Prepare the federated model for training on this member's rows."""
        return model

    def close(self) -> None:
        """Discard what training has left behind, before the models are scored."""


class Backend[Data](ABC):
    """Computes with one kind of model. `Data` is what a worker keeps between rounds.

    An instance has no state. Methods raise `LearnerError` for input that they cannot use.
    """

    stops_early: ClassVar[bool] = False
    """Whether validation rows decide when training ends, so that a `LocalJob` must set them aside."""
    trains_in_place: bool = False
    """Whether the worker passes it a round's parameters as a `bytearray`, which it may keep and overwrite."""
    splits_batches: ClassVar[bool] = False
    """Whether `contribute` can run on several ranks."""
    tuner: ClassVar[type[Tuner] | None] = None
    """None if the family doesn't support `Feature.FINETUNE`."""

    # In a job's worker.

    def read(self, recipe: Recipe, source: Source) -> Rows | StreamedRows:
        """Read and validate the data. The worker caches the result from `summarize` until `load`."""
        return read_rows(recipe, source.path, labelled=True, read_as=source.read_as)

    def check(self, recipe: Recipe, rows: Rows | StreamedRows) -> None:
        """Reject a model that is unfit for these rows, at approval and in a dry run."""

    def summarize(
        self, recipe_json: bytes, source: Source, read: Callable[[], Rows | StreamedRows], *, finds_codes: bool
    ) -> Summary:
        """Compute the statistics for the other participants, and the notes for the data's owner."""
        rows = read()
        self.check(JobSpec.parse(recipe_json).recipe, rows)
        return summarize(recipe_json, source.path, source.split_key, rows, finds_codes=finds_codes)

    @abstractmethod
    def load(self, preprocessing: Preprocessing, source: Source, read: Callable[[], Rows | StreamedRows]) -> Data:
        """Split the rows, and prepare them for all rounds."""

    @abstractmethod
    def contribute(self, data: Data, state: bytes, step: Step) -> Contribution:
        """Compute this member's contribution to a round. For FedAvg, `state` is the base model's parameters."""

    @abstractmethod
    def evaluate(self, data: Data, parameters: bytes) -> Evaluation | None:
        """The model's metrics on the held-out rows; None if there are none."""

    def resume(self, first_round: int | None, origin: str, local: bytes | None, training_round: int | None) -> None:
        """Receive the job's first round and origin, a `Contribution.local` and the round to train, if there are any."""

    def ends_with_best(self) -> bool:
        """Whether `finish` should get the job's best model instead of its last. The data must be loaded."""
        return False

    def restore(self, kept: bytes) -> None:
        """Receive the latest `Contribution.kept`, in case the program has been restarted."""

    def use_totals(self, document: bytes) -> bool:
        """Receive a request's recipe or preprocessing. Returns whether the data must be read again for its sums."""
        return False

    def summand(self, totals: bytes) -> bytes:
        """This member's value of a script's next sum, after `read`. See `Learner.summand`."""
        raise LearnerError("Only a training script has sums.")

    def finish(
        self, recipe: Recipe, final: Model | None, *, checks: bool = False, best_round: int | None = None
    ) -> list[str]:
        """End a job with its final model, or a dry run with None. See `Learner.finish` for `best_round`.

        With `checks`, returns warnings if the model file alone does not give the model's score.
        """
        return []

    def describe_device(self, recipe: Recipe) -> str:
        """Name the device that trains the model, for the operator."""
        return "cpu"

    def limit_threads(self) -> None:
        """Make this process compute with one thread, as a worker does at first."""

    # Applying a model.

    @abstractmethod
    def predict(self, model: Model, rows: Rows, note: Callable[[str], None]) -> Sequence[Any] | NDArray[Any]:
        """Each row's probability of label 1, class probabilities or value in the label's units, as NumPy values.

        A program may also return None for a row, and without a label, anything. `note` receives warnings.
        """

    def notes_on_categories(self, model: Model, rows: Rows) -> list[str]:
        """Count the rows with a category that the model does not know, and say how it treats them."""
        return notes_on_unseen(model[0], rows)

    def outputs(self, model: Model, rows: Rows) -> LabelledOutputs:
        """Pair the predictions with the labels."""
        assert rows.labels is not None, "a table has a label for each row"
        return LabelledOutputs(rows.labels, np.asarray(self.predict(model, rows, lambda _note: None)))

    def measure(self, recipe: Recipe, outputs: LabelledOutputs) -> Evaluation:
        """The metrics that follow from outputs alone."""
        return outputs.evaluate_with_loss(recipe) if recipe.selected_metric == LOSS else outputs.evaluate(recipe)

    def score(self, model: Model, rows: Rows, *, is_shared: bool = False) -> tuple[Evaluation, LabelledOutputs | None]:
        """All metrics on labelled rows, and the outputs if the job has a label.

        With `is_shared`, others see the metrics, and must be unable to replay any noise that a program adds to them.
        """
        outputs = self.outputs(model, rows)
        return self.measure(model[0].recipe, outputs), outputs

    def rows_to_score(self, recipe: Recipe, rows: Rows, note: Callable[[str], None]) -> Rows:
        """The part of a test file on which the model can be scored."""
        return rows

    def export(self, target: Feature, file: Buffer, sample: Path | None) -> bytes:
        """Convert a model file to one of the family's `exports`. `sample` is data for a program's `load_data`."""
        raise LearnerError("This model cannot be exported.")

    # Training in this process.

    def with_start(self, recipe: Recipe, version: StartVersion = PLAIN_PYTORCH_VERSION) -> tuple[Recipe, bytes]:
        """Return the recipe and a new start file if its model needs one, otherwise the unchanged recipe and b""."""
        return recipe, b""

    def build_start(self, recipe: Recipe, version: StartVersion) -> bytes:
        """The start file for the proposal of a program."""
        raise LearnerError("Only a program has a start file.")

    def own_rounds(self, recipe: Recipe) -> int | None:
        """The number of rounds, if the recipe has it."""
        return None

    @abstractmethod
    def fit_local(self, job: LocalJob) -> Model:
        """Train a model on the job's rows alone."""

    def dry_run(self, job: LocalJob, test: Rows, max_update: float | None, published_rows: int) -> DryRun:
        """Like `fit_local`, but also measure the training and find what would go wrong in a job."""
        started_s = time.monotonic()
        model = self.fit_local(job)
        job.progress(job.rounds)
        return DryRun(model, job.splits[0][0].count, (time.monotonic() - started_s) / job.rounds, model[0].length)


def one_process_note(workers: int, reason: str) -> str:
    """Tells the operator who approves a job that it will not use the member's `workers`."""
    return f"this job trains in one process despite workers = {workers}, because {reason}"
