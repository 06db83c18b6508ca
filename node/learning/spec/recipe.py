"""The recipe: a training job's declaration of its columns, model and hyperparameters.

Nothing is inferred from the data. Recipes come from other members, so every field is bounded and unknown fields are
rejected.
"""

import hashlib
import itertools
import json
from pathlib import PurePosixPath
from typing import Annotated, Any, Final, Literal, Self

from pydantic import (
    Field,
    StringConstraints,
    ValidationInfo,
    field_validator,
    model_validator,
)
from pydantic_core import PydanticKnownError

from node.base.limits import GROUP_IDS
from node.learning.spec.columns import Boolean, Categorical, Column, Label, Numeric, Survival
from node.learning.spec.families import INITIAL_ARRAYS as INITIAL_ARRAYS
from node.learning.spec.families import TABULAR, Family, family_of_kind
from node.learning.spec.fields import Number, Shapes, StrictModel, Text
from node.learning.spec.recipe_checks import check_recipe
from node.learning.spec.trees import Trees
from node.ml.accounting import DEFAULT_DELTA, cost_of
from node.ml.metrics import C_INDEX
from node.ml.selection import LOSS, METRIC_NAME
from node.programs.bundle import PATH_PATTERN, SOURCE_BYTES_MAX, conflicting_path
from node.programs.extra_files import CODE_SUFFIXES

RECIPE_BYTES_MAX: Final = 48 * 1024
"""Limit on a recipe, not counting a source that is kept off the ledger."""
COLUMNS_MAX: Final = 512
DEVICE_VARIABLE: Final = "LEPTON_DEVICE"
"""Environment variable for the worker's device: auto, cpu, cuda or mps."""
THREADS_VARIABLE: Final = "LEPTON_THREADS"
"""Environment variable for the worker's number of CPU threads."""
FILES_VARIABLE: Final = "LEPTON_FILES"
"""Environment variable for the folder with a program's extra files. A process without it refuses to run programs."""
SECRET_SEEDS_VARIABLE: Final = "LEPTON_SECRET_SEEDS"
"""Environment variable that is not empty while a task runs a model's program on a member's data set."""
SOURCE_CHARACTERS_MAX: Final = 24 * 1024
"""Limit on a source that is stored on the ledger, which accepts recipes of up to 32 KiB."""
EXTRA_FILES_MAX: Final = 64
SHARED_FILE_BYTES_MAX: Final = 64 << 30
PARAMETERS_MAX: Final = 2**28
"""Limit on a model's float32 values (1 GiB). Earlier protocol versions have a lower one: see `size`."""
StartVersion = Literal[1, 2, 3]
PLAIN_PYTORCH_VERSION: Final = 3
"""The `Start` version from which programs train as in plain PyTorch."""
STEPS_SINCE: Final = 4
"""The first protocol version in which every member's daemon knows `steps_per_round`."""
UNUSED_TRAINING: Final = {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 1.0}
"""The `training` of a program with its own loop. It has no effect, but earlier releases require it."""


Setting = bool | int | Number | Annotated[str, StringConstraints(max_length=1024)]
FileName = Annotated[str, StringConstraints(pattern=PATH_PATTERN)]
Sha256 = Annotated[str, StringConstraints(pattern="^[0-9a-f]{64}$")]


class Logistic(StrictModel):
    """Logistic regression, initialized to zero."""

    kind: Literal["logistic"]

    def shapes(self, inputs: int, outputs: int) -> Shapes:
        """The model's tensors for these numbers of features and outputs."""
        return _linear_layers(inputs, outputs)


class Perceptron(StrictModel):
    """A multilayer perceptron with ReLU hidden layers of the given widths."""

    added = ("bins", "bins_limit")
    kind: Literal["mlp"]
    hidden: tuple[Annotated[int, Field(ge=1, le=16_384)], ...] = Field(min_length=1, max_length=8)
    """The width of each hidden layer, such as `[64, 32]`."""
    bins: int = Field(default=0, ge=0, le=256, multiple_of=2)
    """Number of bins in the piecewise-linear encoding of each numeric column (Gorishniy et al. 2022); 0 for none."""
    bins_limit: int = Field(default=3, ge=1, le=100)
    """The bins cover this many standard deviations on each side of the mean."""

    def shapes(self, inputs: int, outputs: int) -> Shapes:
        """The model's tensors for these numbers of features, including bins, and outputs."""
        return _linear_layers(inputs, *self.hidden, outputs)


def _linear_layers(*widths: int) -> Shapes:
    return tuple(
        (f"layers.{index}.{name}", shape)
        for index, (inputs, outputs) in enumerate(itertools.pairwise(widths))
        for name, shape in (("bias", (outputs,)), ("weight", (outputs, inputs)))
    )


class Program(StrictModel):
    """A custom model: a Python file or folder whose `build_model` returns a `torch.nn.Module`.

    The recipe contains the source or its digest, so participants approve and retain exactly the code that they run.
    """

    added = ("source", "sha256", "shared")
    kind: Literal["program"]
    source: str = Field(default="", max_length=SOURCE_BYTES_MAX)
    """One file, or a folder packed by `node.programs.bundle`."""
    sha256: Sha256 | None = None
    """Set for a folder or a large file. The ledger's recipe then omits `source`; workers and model files have it."""
    config: dict[Text, Setting | tuple[Setting, ...]] = Field(default={}, max_length=64)
    """Settings passed to the program's functions."""
    files: dict[FileName, Sha256] = Field(default={}, max_length=EXTRA_FILES_MAX)
    """SHA-256 of each extra file, such as pretrained weights, by relative path."""
    shared: dict[FileName, Annotated[int, Field(ge=0, le=SHARED_FILE_BYTES_MAX)]] = {}
    """The size of each extra file that the proposer distributes. Participants supply their own copies of the others."""

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.sha256 is None and not 1 <= len(self.source) <= SOURCE_CHARACTERS_MAX:
            raise ValueError(f"source: must have 1 to {SOURCE_CHARACTERS_MAX} characters; use `file` for more")
        if self.source and self.sha256 not in (None, hashlib.sha256(self.source.encode()).hexdigest()):
            raise ValueError("source: does not match sha256")
        if not self.shared.keys() <= self.files.keys():
            raise ValueError("shared: may list only names from `files`")
        if (name := conflicting_path(self.files)) is not None:
            raise ValueError(f"files: the name {name} is used twice")
        if code := [name for name in self.shared if name.lower().endswith(CODE_SUFFIXES)]:
            raise ValueError(f"files: {code[0]} is code, which belongs in the program's folder where it is reviewed")
        return self

    @property
    def file_names(self) -> list[str]:
        """The keys of `config["files"]`: the extra files, and the folders that contain them."""
        folders = {str(folder) for name in self.files for folder in PurePosixPath(name).parents[:-1]}
        return [*self.files, *sorted(folders)]

    @property
    def family(self) -> Family:
        """Whether it is a plain program, or wraps a Flower app or a training script."""
        return family_of_kind(self.kind, self.config)

    @property
    def digest(self) -> str:
        """SHA-256 of the source. Operators allow a program by this digest."""
        return self.sha256 or hashlib.sha256(self.source.encode()).hexdigest()


Model = Annotated[Logistic | Perceptron | Trees | Program, Field(discriminator="kind")]


class Start(StrictModel):
    """A reference to the file of initial parameters that the proposer distributes."""

    sha256: Sha256
    """SHA-256 of the file."""
    values: int = Field(ge=1, le=PARAMETERS_MAX)
    """Number of float32 values in the file. More than 67,108,864 need protocol version 3."""
    frozen: Sha256 | None = None
    """Digest of the frozen tensors, which must be identical at every participant."""
    version: StartVersion = 1
    """How a program is trained. Members that don't support the version cannot approve the job.

    Version 1 averages BatchNorm statistics, discards unsaved state and reads all examples into memory. Version 2 pools
    the statistics, rejects programs that depend on unsaved state, and reads examples lazily. Version 3 needs protocol
    version 3, and follows plain PyTorch in training mode, units, 16-bit parameters and `DataLoader` settings.
    """
    rounds: int = Field(default=0, ge=0, lt=2**31)
    """Rounds completed in earlier jobs. Learning rate schedules resume from this round."""

    added = ("frozen", "version", "rounds")


class Training(StrictModel):
    """Hyperparameters for local training in each round."""

    epochs: int | None = Field(default=None, ge=1, le=1000)
    """Passes over the member's rows per training round. Required, unless `steps_per_round` is set."""
    steps_per_round: int | None = Field(default=None, ge=1, le=100_000)
    """Optimizer steps per training round, instead of `epochs`. Each round continues where the previous one stopped.

    In a private job, every step uses all rows, as an epoch does. Needs protocol version 4.
    """
    batch_rows: int | None = Field(ge=1, le=1_000_000)
    """Batch size. Values below 5 are raised to 5, except with `load_data`.

    For full-batch training, write `null` in JSON, or omit it in TOML.
    """
    optimiser: Literal["sgd", "adam"]
    """`adam` is AdamW, so a job file may also spell it `adamw`; the recipe on the ledger says `adam`."""
    learning_rate: float = Field(gt=0, le=100)
    """The learning rate before decay."""
    learning_rate_decay: float = Field(default=1.0, gt=0, le=1)
    """Round r = 1, 2, ... uses `learning_rate * learning_rate_decay ** r`.

    After `lepton job continue`, r continues from the round of the starting model.
    """
    momentum: float = Field(default=0.0, ge=0, lt=1)
    """SGD momentum. The velocity is reset every round."""
    weight_decay: float = Field(default=0.0, ge=0, le=100)
    """Applies to weights but not biases: an L2 penalty with `sgd`, decoupled (AdamW) with `adam`."""
    positive_weight: float = Field(default=1.0, gt=0, le=10_000)
    """Loss weight of positive rows relative to negative ones. Only for 0/1 labels."""
    class_weights: dict[Text, Annotated[float, Field(gt=0, le=10_000)]] = {}
    """Loss weight of each class, such as `{"rare": 5}`. Unlisted classes have weight 1."""
    proximal_mu: float = Field(default=0.0, ge=0, le=1000)
    """FedProx (Li et al., 2020): adds `proximal_mu * (parameters - base model)` to the gradient."""

    added = ("class_weights", "proximal_mu", "epochs", "steps_per_round")

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.momentum and self.optimiser != "sgd":
            raise ValueError("momentum: requires optimiser = 'sgd'")
        if self.epochs is None and self.steps_per_round is None:
            raise ValueError("epochs: required, unless steps_per_round is set")
        if self.epochs is not None and self.steps_per_round is not None:
            raise ValueError("steps_per_round: replaces epochs; remove one of them")
        return self


_NO_TRAINING: Final = Training.model_validate(UNUSED_TRAINING)


class PrivacySettings(StrictModel):
    """The differential privacy guarantee for each row or person, over the whole job."""

    added = ("unit",)
    epsilon: float = Field(gt=0, le=1000)
    """The ε of differential privacy for each row or person, over all rounds of the job.

    Needs a `range` for every numeric column, and excludes `patience`, `held_out.latest`, open columns and a survival
    label.
    """
    delta: float = Field(default=DEFAULT_DELTA, gt=0, lt=1)
    """The δ of that guarantee."""
    max_grad_norm: float = Field(default=1.0, ge=1e-6, le=1e6)
    """Each example's gradient, or with `unit` each person's mean gradient, is clipped to this L2 norm."""
    unit: Text | None = None
    """The column that identifies a person, such as `patient_id`. ε then covers all of a person's rows at a member.

    A program with `load_data` sets `"group_ids"`, and defines that function. By default, ε covers one row. Needs
    protocol version 3.
    """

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
    """The metric that selects the best model, and the only one that members publish."""

    name: Annotated[str, StringConstraints(pattern=METRIC_NAME)]
    """`loss`, a built-in metric of the label, or a name that the program's `evaluate` returns."""
    direction: Literal["maximize", "minimize"]
    """Whether higher or lower values are better. The wrong direction for `loss` or a built-in metric is an error."""
    range: tuple[Number, Number] | None = None
    """With a range, the metric is published in 50 equal steps, and a score outside it as the nearest end.

    Without one, it is published in steps of 2%. Whatever the range, a member on 0.4.0 or later publishes nothing finer
    than the default grid: steps of 0.02 for a metric from 0 to 1, and otherwise of 2% of its value.
    """

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.range is not None and self.range[0] >= self.range[1]:
            raise ValueError("range: the minimum must come first and be less than the maximum")
        return self


class Recipe(StrictModel):
    """A job's data schema, model and training settings."""

    added = ("held_out", "start", "weight", "privacy", "label", "metric", "reproducible", "standardize_targets")

    label: Text | Label | None = None
    """The target: the name of a 0/1 column, a categorical or numeric column, or a time and an event column.

    Optional with `load_data`: the program then defines its own targets and loss.
    """
    columns: tuple[Column, ...] = Field(default=(), max_length=COLUMNS_MAX)
    """The features, in order. Other columns of the data are ignored. Empty if the program has `load_data`.

    A column may be empty at some members, but it is rejected if no member has enough values.
    """
    clip: float = Field(default=10.0, gt=0, le=1000)
    """Standardized values are clipped to [-clip, clip]."""
    model: Model
    """Logistic regression, an MLP, gradient-boosted trees or a custom program, selected by its `kind`."""
    training: Training = Field(default_factory=lambda: _NO_TRAINING, validate_default=True)
    """The hyperparameters of local training. Omit it for trees, a Flower app or a training script."""
    seed: int = Field(ge=0, lt=2**53)
    """Seeds the initial parameters and, except in a custom program, the order of rows.

    For a Flower app, it is 0 by default, and matters only with `reproducible`. A training script sets its own seeds.
    """
    reproducible: bool = False
    """Whether the seeds of a custom program or Flower app are derived from `seed` rather than secret.

    Any noise that the program adds then gives no differential privacy. No effect with `[privacy]`. Participants need
    Lepton 0.4.0 or later.
    """
    standardize_targets: bool = False
    """Whether a custom program gets a numeric label standardized and clipped, and must output such values.

    By default, its targets and outputs are in the label's units. Built-in models and programs always standardize.
    """
    start: Start | None = None
    """The initial parameters. Written by `lepton job propose` for a program, and by `lepton job continue`.

    Without it, they are derived from `seed`.
    """
    weight: Text | None = None
    """The column of sample weights, which is not a feature. Rows with weight 0 are excluded.

    Trees use them as they are. Other models cap them at ten times the mean.
    """
    held_out: bool | Text | Latest = False
    """Whether each participant holds out a fifth of its rows to evaluate every round's model.

    A column name, such as a patient id, keeps rows with the same value on the same side of the split; the column need
    not be a feature. `{ latest = "day" }` holds out the latest fifth by that column.
    """
    metric: Metric | None = None
    """The metric that selects the best model. Requires `held_out`.

    Defaults to AUC for classification, R² for regression, the C-index for survival, and the loss without a label.
    """
    privacy: Privacy | None = None
    """Set from the job file's `[privacy]` table."""

    @field_validator("training")
    @classmethod
    def _require_training(cls, training: Training, info: ValidationInfo) -> Training:
        # An invalid model is not in `info.data`, so the context is its family.
        model = info.data.get("model")
        family = family_of_kind(model.kind) if model is not None else info.context or TABULAR
        if training is _NO_TRAINING and "training" not in family.inapplicable:
            raise PydanticKnownError("missing")
        return training

    @model_validator(mode="after")
    def _check(self) -> Self:
        check_recipe(self)
        return self

    @property
    def family(self) -> Family:
        """The family of the model."""
        return self.model.family if isinstance(self.model, Program) else family_of_kind(self.model.kind)

    @property
    def privacy_unit(self) -> str | None:
        """What identifies a person: a column, or `GROUP_IDS`. None if the job is not private, or protects rows."""
        return None if self.privacy is None else self.privacy.unit

    @property
    def unit_column(self) -> str | None:
        """The `privacy_unit`, if it is a column."""
        return None if self.privacy_unit == GROUP_IDS else self.privacy_unit

    @property
    def inapplicable(self) -> tuple[str, ...]:
        """The fields that this kind of model doesn't have."""
        return tuple(self.family.inapplicable)

    @property
    def label_name(self) -> str:
        """Name of the label column; empty without a label."""
        if self.label is None:
            return ""
        return self.label if isinstance(self.label, str) else self.label.name

    @property
    def classes(self) -> tuple[str, ...]:
        """The label's classes. Empty for a 0/1 or numeric label."""
        return self.label.categories if isinstance(self.label, Categorical) else ()

    @property
    def is_classification(self) -> bool:
        """Whether the label is 0/1 or categorical."""
        return isinstance(self.label, str | Categorical)

    @property
    def selected_metric(self) -> str | None:
        """The name of the selection metric, or None if it is AUC or R² by default."""
        if self.metric is None and isinstance(self.label, Survival):
            return C_INDEX
        return self.metric.name if self.metric is not None else LOSS if self.label is None else None

    @property
    def is_version_1(self) -> bool:
        """Whether the job began with `Start` version 1, whose handling of programs it keeps."""
        return self.start is not None and self.start.version == 1

    @property
    def follows_pytorch(self) -> bool:
        """Whether the model is a program with `Start` version 3. One that isn't proposed yet counts as the latest."""
        return isinstance(self.model, Program) and (self.start is None or self.start.version >= PLAIN_PYTORCH_VERSION)

    @property
    def next_version(self) -> StartVersion:
        """The `Start` version for further training of this job's model, which depends on its units and modes."""
        return PLAIN_PYTORCH_VERSION if self.follows_pytorch else 2

    @property
    def has_raw_targets(self) -> bool:
        """Whether the label is numeric, and the model's targets and outputs are in its units."""
        return isinstance(self.label, Numeric) and self.follows_pytorch and not self.standardize_targets

    @property
    def pools_statistics(self) -> bool:
        """Whether the members pool their BatchNorm statistics rather than average them."""
        return self.start is not None and self.start.version > 1

    @property
    def is_private_with_start(self) -> bool:
        """Whether the job is private, but starts from a model that its guarantee does not cover.

        That includes every program, because `build_model` may load pretrained weights.
        """
        return self.privacy is not None and (self.start is not None or isinstance(self.model, Program))

    @property
    def uses_load_data(self) -> bool:
        """Whether the program loads the data with `load_data` instead of declaring columns."""
        return not self.columns

    @property
    def numeric(self) -> tuple[Numeric, ...]:
        """The columns that are standardized, including the label if it is numeric."""
        label = (self.label,) if isinstance(self.label, Numeric) else ()
        return (*(column for column in self.columns if isinstance(column, Numeric)), *label)

    @property
    def checkboxes(self) -> tuple[str, ...]:
        """The names of the checkbox columns."""
        return tuple(column.name for column in self.columns if isinstance(column, Boolean) and column.checkbox)

    @property
    def discrete(self) -> tuple[Categorical | Boolean, ...]:
        """The input columns that have categories."""
        return tuple(column for column in self.columns if isinstance(column, Categorical | Boolean))

    @property
    def constraints(self) -> dict[str, int]:
        """The direction, 1 or -1, of each column that has a monotone constraint."""
        directions = self.model.monotone_constraints if isinstance(self.model, Trees) else {}
        return {name: direction for name, direction in directions.items() if direction}

    @property
    def bins(self) -> int:
        """Number of bins that the model adds for each numeric input."""
        return self.model.bins if isinstance(self.model, Perceptron) else 0


def canonical_json(value: Any) -> bytes:
    """Encode as canonical JSON: sorted keys, no whitespace, ASCII only, and floats formatted by `repr`."""
    return json.dumps(value, sort_keys=True, separators=(",", ":"), allow_nan=False).encode("ascii")
