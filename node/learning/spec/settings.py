"""The tables of a recipe that say how its model starts, trains and is validated."""

from typing import Annotated, Final, Literal, Self

from pydantic import (
    Field,
    StringConstraints,
    model_validator,
)

from node.base.ml.accounting import DEFAULT_DELTA, cost_of
from node.base.ml.selection import METRIC_NAME
from node.learning.spec.fields import Number, Sha256, StrictModel, Text

PARAMETERS_MAX: Final = 2**32
"""Limit on a model's float32 values (16 GiB)."""
StartVersion = Literal[1, 2, 3, 4]
PLAIN_PYTORCH_VERSION: Final = 3
"""The `Start` version from which programs train as in plain PyTorch."""
BATCHNORM_PROGRESS_VERSION: Final = 4
CHANGES_SINCE: Final = 8
"""The protocol version from which a continuation may have `Start.schedule_rounds`, and a program's may have changes."""
DATA_OFFSET_SETTING: Final = "lepton_data_offset"
"""The entry of a script's configuration that has `Start.data_offset`."""
SCRIPT_PRIVACY: Final = ("steps_per_round", "learning_rate_decay")
"""The settings that a private script has in `[privacy]`, because it has no `[recipe.training]`."""
LEARNING_RATE_MAX: Final = 100
UNUSED_TRAINING: Final = {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 1.0}
"""The `training` of a program with its own loop. It has no effect, but a recipe requires it."""


class Start(StrictModel):
    """A reference to the file of initial parameters that the proposer distributes."""

    sha256: Sha256
    """SHA-256 of the file."""
    values: int = Field(ge=1, le=PARAMETERS_MAX)
    """Number of float32 values in the file."""
    frozen: Sha256 | None = None
    """Digest of the frozen tensors, which must be identical at every participant."""
    version: StartVersion = 1
    """How a program is trained. Members that don't support the version cannot approve the job.

    Version 1 averages BatchNorm statistics, discards unsaved state and reads all examples into memory. Version 2 pools
    the statistics, rejects programs that depend on unsaved state, and reads examples lazily. Version 3 follows plain
    PyTorch in training mode, units, 16-bit parameters and `DataLoader` settings.
    Version 4 moves pooled BatchNorm statistics at the speed of plain PyTorch.
    """
    rounds: int = Field(default=0, ge=0, lt=2**31)
    """Rounds completed in earlier jobs."""
    schedule_rounds: int | None = Field(default=None, ge=0, lt=2**31)
    """The rounds of the learning-rate schedule that are over. With 0, it starts again. Default: `rounds`."""
    steps: int | None = Field(default=None, ge=0, lt=2**53)
    """The batches to skip with `steps_per_round`, once that or `batch_rows` has changed. Default: those of `rounds`."""

    added = ("frozen", "version", "rounds", "schedule_rounds", "steps")

    @property
    def rounds_before(self) -> int:
        """What is added to the job's round numbers for its schedule and its program."""
        return self.rounds if self.schedule_rounds is None else self.schedule_rounds

    @property
    def data_offset(self) -> int:
        """The rounds by which the position in the data is ahead of a schedule that has started again."""
        return max(0, self.rounds - self.rounds_before)

    def steps_before(self, steps_per_round: int) -> int:
        """The position in the data at which the job starts."""
        if self.steps is not None:
            return self.steps
        return (self.rounds_before + self.data_offset) * steps_per_round


class Training(StrictModel):
    """Hyperparameters for local training in each round."""

    epochs: int | None = Field(default=None, ge=1, le=1000)
    """Passes over the member's rows per training round. Required, unless `steps_per_round` is set."""
    steps_per_round: int | None = Field(default=None, ge=1, le=100_000)
    """Optimizer steps per training round, instead of `epochs`. Each round continues where the previous one stopped.

    In a private job, every step uses all rows, as an epoch does.
    """
    batch_rows: int | None = Field(ge=1, le=1_000_000)
    """Batch size. Values below 5 are raised to 5, except with `load_data`.

    For full-batch training, write `null` in JSON, or omit it in TOML.
    """
    optimiser: Literal["sgd", "adam"]
    """`adam` is AdamW, so a job file may also spell it `adamw`; the recipe on the ledger says `adam`."""
    learning_rate: float = Field(gt=0, le=LEARNING_RATE_MAX)
    """The learning rate before decay."""
    learning_rate_max: float | None = Field(default=None, gt=0, le=LEARNING_RATE_MAX)
    """Lets a private job raise `learning_rate` up to this when it starts, if its published counts promise little noise.

    No effect without `[privacy]`. See docs/internals/differential-privacy.md#the-table-model.
    """
    learning_rate_decay: float = Field(default=1.0, gt=0, le=1)
    """Round r = 1, 2, ... uses `learning_rate * learning_rate_decay ** r`.

    After `lepton job continue`, r starts again at 1, unless you pass `--resume-schedule`.
    """
    momentum: float = Field(default=0.0, ge=0, lt=1)
    """SGD momentum. The velocity is reset every round."""
    weight_decay: float = Field(default=0.0, ge=0, le=100)
    """Applies to weights but not biases: an L2 penalty with `sgd`, decoupled (AdamW) with `adam`."""
    positive_weight: float = Field(default=1.0, gt=0, le=10_000)
    """Loss weight of positive rows relative to negative ones. Only for 0/1 labels.

    A private job applies it like `class_weights`, if each row has one label.
    """
    class_weights: dict[Text, Annotated[float, Field(gt=0, le=10_000)]] = {}
    """Loss weight of each class, such as `{"rare": 5}`. Unlisted classes have weight 1.

    A private job divides them by the largest and applies them after clipping, even if the program has its own `loss`.
    """
    proximal_mu: float = Field(default=0.0, ge=0, le=1000)
    """FedProx (Li et al., 2020): adds `proximal_mu * (parameters - base model)` to the gradient."""

    added = ("class_weights", "proximal_mu", "epochs", "steps_per_round", "learning_rate_max")

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.momentum and self.optimiser != "sgd":
            raise ValueError("momentum: requires optimiser = 'sgd'")
        if self.epochs is None and self.steps_per_round is None:
            raise ValueError("epochs: required, unless steps_per_round is set")
        if self.epochs is not None and self.steps_per_round is not None:
            raise ValueError("steps_per_round: replaces epochs; remove one of them")
        return self


class PrivacySettings(StrictModel):
    """The differential privacy guarantee for each row or person, over the whole job."""

    added = ("unit", *SCRIPT_PRIVACY)
    epsilon: float = Field(gt=0, le=1000)
    """The ε of differential privacy for each row or person, over all rounds of the job.

    Needs a `range` for every numeric column, and excludes `patience`, `held_out.latest`, open columns and a survival
    label.
    """
    delta: float = Field(default=DEFAULT_DELTA, gt=0, lt=1)
    """The δ of that guarantee."""
    max_grad_norm: float = Field(default=1.0, ge=1e-6, le=1e6)
    """Each example's gradient, or with `unit` each person's mean gradient, is clipped to this L2 norm.

    With `unit` and class or sample weights, each row is clipped and weighted before a person's rows are averaged.
    """
    unit: Text | None = None
    """The column that identifies a person, such as `patient_id`. ε then covers all of a person's rows at a member.

    A program with `load_data` sets `"group_ids"`, and defines that function. By default, ε covers one row.
    """
    steps_per_round: int = Field(default=1, ge=1, le=1000)
    """Only for a training script: the noisy steps in each round. Every step uses all examples."""
    learning_rate_decay: float = Field(default=1.0, gt=0, le=1)
    """Only for a training script: round r = 1, 2, ... uses its optimizer's rate times `learning_rate_decay ** r`."""

    @model_validator(mode="after")
    def _check(self) -> Self:
        if not self.cost:
            raise ValueError(f"epsilon: {self.epsilon:g} is too small to account for; use a larger epsilon or delta")
        return self

    @property
    def cost(self) -> int:
        """What the job charges to each participant's privacy budget: μ² in millionths."""
        return cost_of(self.epsilon, self.delta)


class Privacy(PrivacySettings):
    """A job file's privacy settings, as the recipe has them."""

    rounds: int = Field(ge=1, le=100_000)
    """The job's number of rounds, over which the guarantee is spread."""


class Latest(StrictModel):
    """A temporal split that holds out the most recent rows."""

    latest: Text
    """The date, time or numeric column that orders the rows."""


class Metric(StrictModel):
    """The metric that selects the best model, and the only one that reaches the ledger."""

    name: Annotated[str, StringConstraints(pattern=METRIC_NAME)]
    """`loss`, a built-in metric of the label, or a name that the program's `evaluate` returns."""
    direction: Literal["maximize", "minimize"]
    """Whether higher or lower values are better. The wrong direction for `loss` or a built-in metric is an error."""
    range: tuple[Number, Number] | None = None
    """With a range, the metric is published in 50 equal steps, and a score outside it as the nearest end.

    Without one, it is published in steps of 2%. Whatever the range, a member publishes nothing finer
    than the default grid: steps of 0.02 for a metric from 0 to 1, and otherwise of 2% of its value.
    """

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.range is not None and self.range[0] >= self.range[1]:
            raise ValueError("range: the minimum must come first and be less than the maximum")
        return self
