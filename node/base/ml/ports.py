"""The interface between the daemon and the process that reads a member's data and trains on it.

A "recipe" is a training job's specification of its columns, model and hyperparameters.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol, Self

from node.base.buffers.views import Buffer
from node.base.errors import ExplainedError
from node.base.ml.metrics import Evaluation
from node.base.types import Digest, OrgId

if TYPE_CHECKING:
    from node.base.buffers.storage import Readable

LOCAL_BYTES_MAX: Final = 256 << 20
"""Limit on the tensors that a training script keeps at a member."""
KEPT_BYTES_MAX: Final = 1 << 30
"""Limit on the state of what it lists in `keep`."""


@dataclass(frozen=True, slots=True)
class Statistics:
    """The statistics that a member shares about its training data, so that all members preprocess it identically."""

    blob: bytes
    """Canonical JSON: the coarse distribution of each numeric column, and the categories. Small groups are
    suppressed."""
    rows: int
    """The number of this member's training rows or, if the job has a privacy unit, of its persons."""
    notes: tuple[str, ...] = ()
    """Local only: warnings that affect the model, such as rows with unknown categories."""
    reading: tuple[str, ...] = ()
    """Local only: notes on how the file was parsed."""
    outside: Mapping[str, str] = field(default_factory=dict)
    """Local only: a message for each column whose values are mostly outside the job's stated range."""
    device: str = ""
    """Local only: describes the device that the job will train on."""
    suspected_codes: str = ""
    """Local only, from `review`: a message about values that probably mean "missing". Empty if there are none."""


@dataclass(frozen=True, slots=True)
class PreparedModel:
    """The preprocessing and initial model, computed from the recipe and all statistics. Identical at every member."""

    preprocessing: bytes
    """Canonical JSON: columns, categories, means, scales, model and layout of its tensors."""
    length: int
    """The number of float32 values in the flat model."""
    initial: Buffer
    """The initial parameters: flat little-endian float32, 4 x `length` bytes."""
    notes: tuple[str, ...] = ()
    """Local only: warnings about members whose statistics are unusable."""


@dataclass(frozen=True, slots=True)
class Trained:
    """The result of a member's local training in one round."""

    parameters: "Readable"
    """Flat little-endian float32, with the same length as the base model. A large model is in a spool."""
    loss: float | None
    """Mean training loss over the last local epoch, without the weight decay term. None if a script reports none."""
    evaluation: Evaluation | None = None
    """The base model's metrics on this member's held-out rows; None if the recipe has no holdout."""
    warnings: tuple[str, ...] = ()
    """Local only: problems that did not fail the round, such as rows that a private job counted as zero."""
    batchnorm_progress: tuple[float, ...] = ()
    """For each pooled layer, the weight of this round's batches in its running statistics. Empty stands for 1."""


@dataclass(frozen=True, slots=True)
class Contributed:
    """A member's contribution to one sum of an exact job."""

    words: bytes
    """Little-endian int32."""
    evaluation: Evaluation | None = None
    """The state's metrics on this member's held-out rows, if they were requested and there are such rows."""


@dataclass(frozen=True, slots=True)
class RowScores:
    """A label and a prediction for each row, as little-endian float64. They never leave the member."""

    labels: bytes
    """0 or 1, or a number in the label's units."""
    predictions: bytes
    """The probability of 1, or a number in the label's units."""
    notes: tuple[str, ...] = ()
    """Warnings for the data's owner."""


class Crash(NamedTuple):
    """Where a program raised an exception."""

    exception: str
    """The name of a built-in class."""
    file: str
    """The path in the program."""
    line: int


class LearnerError(ExplainedError):
    """The recipe, the data, a member's statistics or the learning process cannot be used; the message says why."""

    crash: Crash | None = None

    def with_crash(self, crash: Crash | None) -> Self:
        """This error, as the result of an exception in the job's program."""
        self.crash = crash
        return self


class DeviceError(LearnerError):
    """This member cannot train on the device that its settings name."""


class Learner(Protocol):
    """Trains on this member's rows in a separate process. Every method can raise `LearnerError`."""

    async def statistics(self, job: Digest, recipe: bytes, data: Path) -> Statistics:
        """Validate `data` (CSV or Parquet) against the recipe and compute its statistics."""
        ...

    async def review(self, job: Digest, recipe: bytes, data: Path, read_as: Sequence[str]) -> Statistics:
        """Like `statistics`, for a table that is about to be approved: also look for missing codes.

        It is read with the hints `read_as`. The other methods use those that were stored with the approval.
        """
        ...

    async def summand(self, job: Digest, recipe: bytes, data: Path, totals: bytes) -> bytes:
        """This member's value of a training script's next `lepton.sum`, as an unchecked JSON list.

        `totals` is a JSON object with those of the earlier sums.
        """
        ...

    async def prepare(
        self, job: Digest, recipe: bytes, blobs: Mapping[OrgId, bytes], start: Buffer | None = None
    ) -> PreparedModel:
        """Combine the members' statistics; the same blobs give the same bytes on every machine.

        `start` is the file with the initial parameters, if the recipe names one.
        """
        ...

    async def load(self, job: Digest, preprocessing: bytes, data: Path) -> None:
        """Load `data` if it is not loaded yet, so that `train` and `evaluate` can start immediately."""
        ...

    async def train(
        self,
        job: Digest,
        preprocessing: bytes,
        data: Path,
        training_round: int,
        base: Buffer,
        progress: Callable[[str], None],
    ) -> Trained:
        """Train from `base` for the recipe's local epochs, and call `progress` with a short line at least once per
        epoch.

        Other participants can read these lines, so they must reveal nothing about the rows.
        """
        ...

    async def contribute(
        self, job: Digest, preprocessing: bytes, data: Path, state: bytes, *, evaluates: bool
    ) -> Contributed:
        """Compute the contribution to the next sum of an exact job, from the algorithm's state and the rows."""
        ...

    async def evaluate(self, job: Digest, preprocessing: bytes, data: Path, parameters: Buffer) -> Evaluation | None:
        """Evaluate a model on the held-out rows of `data`; None if the recipe has no holdout."""
        ...

    async def held_out_scores(self, job: Digest, model: Buffer, data: Path, approved_rows: int) -> RowScores:
        """Apply a model file to the held-out rows of `data`. `approved_rows` is the ledger's count of the others."""
        ...

    async def ends_with_best(self, job: Digest, preprocessing: bytes, data: Path) -> bool:
        """Whether a training script's loop should end with the job's best model instead of its last."""
        ...

    async def finish(
        self,
        job: Digest,
        preprocessing: bytes,
        data: Path,
        training_round: int,
        parameters: Buffer,
        best_round: int | None,
    ) -> None:
        """End a training script's loop with this round's model, and wait until the script exits.

        `best_round` is the round of the job's result, if that is another model.
        """
        ...

    def queued_as(self, job: Digest) -> str | None:
        """The ids of the batch jobs for which the job's process waits in a cluster's queue; None if it doesn't."""
        ...

    def worked_s(self, job: Digest) -> float | None:
        """The CPU time that the job's process has used; None if it has none. Blocking."""
        ...

    async def close(self, job: Digest) -> None:
        """Stop the job's process and wait for it."""
        ...
