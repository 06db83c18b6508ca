"""The recipe: a training job's declaration of its columns, model and hyperparameters.

Nothing is inferred from the data. Recipes come from other members, so every field is bounded and unknown fields are
rejected.
"""

import json
from typing import Any, Final, Self

from pydantic import Field, ValidationInfo, field_validator, model_validator
from pydantic_core import PydanticKnownError

from node.base.limits import GROUP_IDS
from node.base.messages import Message
from node.base.ml.metrics import BUILT_IN_METRICS, C_INDEX
from node.base.ml.selection import LOSS
from node.learning.spec.columns import CLASSES_MIN, Boolean, Categorical, Column, Label, Numeric, Survival
from node.learning.spec.evaluation import EvaluationSettings
from node.learning.spec.families import INITIAL_ARRAYS as INITIAL_ARRAYS
from node.learning.spec.families import TABULAR, Family, Feature, family_of_kind
from node.learning.spec.fields import StrictModel, Text
from node.learning.spec.history import INPUTS_MAX, SCALED_RANGE, SERIES_FIELDS, Derived, History, Naive, Sources
from node.learning.spec.models import Logistic, Model, Perceptron, Program
from node.learning.spec.privacy_rules import check_privacy
from node.learning.spec.settings import (
    PLAIN_PYTORCH_VERSION,
    UNUSED_TRAINING,
    Latest,
    Metric,
    Privacy,
    Start,
    StartVersion,
    Training,
)
from node.learning.spec.spans import Span
from node.learning.spec.sums import Sum
from node.learning.spec.time_limit import TimeLimit, check_time_limit
from node.learning.spec.trees import Trees, check_constraints

RECIPE_BYTES_MAX: Final = 80 * 1024
"""Limit on a recipe without an off-ledger source: the ledger's 32 KiB, and the defaults that a model file adds."""
COLUMNS_MAX: Final = INPUTS_MAX
DEVICE_VARIABLE: Final = "LEPTON_DEVICE"
"""Environment variable for the worker's device: auto, cpu, cuda or mps."""
THREADS_VARIABLE: Final = "LEPTON_THREADS"
"""Environment variable for the worker's number of CPU threads."""
FILES_VARIABLE: Final = "LEPTON_FILES"
"""Environment variable for the folder with a program's extra files. A process without it refuses to run programs."""
SECRET_SEEDS_VARIABLE: Final = "LEPTON_SECRET_SEEDS"
"""Environment variable that is not empty while a task runs a model's program on a member's data set."""
WITHOUT_LABEL: Final = Message.note("remove-label", "remove `label` from the job and define loss(model, batch)")
"""The advice for a program whose examples or outputs do not fit the job's label."""
SURVIVAL_NOT_PRIVATE: Final = (
    "a survival job cannot be differentially private, because the Cox loss compares rows with each other, so clipping "
    "per-row gradients does not bound one row's influence"
)
_NO_TRAINING: Final = Training.model_validate(UNUSED_TRAINING)


class Recipe(StrictModel):
    """A job's data schema, model and training settings."""

    added = (
        *("held_out", "start", "weight", "privacy", "label", "metric", "reproducible", "standardize_targets"),
        *("evaluation", "fold_groups", "time_limit", *SERIES_FIELDS),
    )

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
    time_limit: TimeLimit | None = None
    """Limits the training time of each round; off by default. Not for trees or private jobs."""
    seed: int = Field(ge=0, lt=2**53)
    """Seeds the initial parameters and, except in a custom program, the order of rows.

    For a Flower app, it is 0 by default, and matters only with `reproducible`. A training script sets its own seeds.
    """
    reproducible: bool = False
    """Whether the seeds of a custom program or Flower app are derived from `seed` rather than secret.

    Any noise that the program adds then gives no differential privacy. No effect with `[privacy]`.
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

    Trees use them as they are. Other models cap them at ten times the mean. A private job doesn't, but only weights of
    at most 1 keep their effect on a clipped gradient.
    """
    group: Text | None = None
    """The column that says which machine, sensor or person a row belongs to."""
    fold_groups: bool = False
    """Whether ids in `group` match as categories do, ignoring case and spacing. The default from protocol version 8."""
    time: Text | None = None
    """The column of dates, or the counter, that orders a group's rows."""
    horizon: Span | None = None
    """How far ahead the model forecasts, such as "24h", or a number if `time` is a counter. Requires `history`.

    Each input that isn't known in advance then has the value of the group's latest row that is at least this old.
    """
    history: History | None = None
    """The time step, lags and rolling summaries. Requires `time`."""
    held_out: bool | Text | Latest = False
    """Whether each participant holds out a fifth of its rows to evaluate every round's model.

    `true` holds out the latest period with a `horizon` or with `time` alone, and otherwise each `group` as a whole.
    A column name, such as a patient id, keeps rows with the same value on the same side of the split; the column need
    not be a feature. `{ latest = "day" }` holds out the latest fifth by that column.
    """
    metric: Metric | None = None
    """The metric that selects the best model. Requires `held_out`.

    Defaults to AUC for classification, R² for regression, the C-index for survival, and the loss without a label.
    """
    privacy: Privacy | None = None
    """Set from the job file's `[privacy]` table."""
    evaluation: EvaluationSettings | None = None
    """Written by `lepton job evaluate`. The job then only scores the model in `start`, and trains nothing."""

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
        """Raise `ValueError` for the first rule between fields that the recipe breaks."""
        _check_family(self)
        _check_tree_weights(self)
        _check_columns(self)
        _check_relative(self)
        _check_series(self)
        if isinstance(self.model, Trees):
            check_constraints(self.model, self.inputs, self.label_name, self.classes)
        _check_open(self)
        _check_survival(self)
        _check_metric(self)
        check_privacy(self)
        check_time_limit(self)
        _check_evaluation(self)
        return self

    @property
    def family(self) -> Family:
        """The family of the model."""
        return self.model.family if isinstance(self.model, Program) else family_of_kind(self.model.kind)

    @property
    def sums(self) -> tuple[Sum, ...]:
        """The sums that a training script declares."""
        return self.model.sums if isinstance(self.model, Program) else ()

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
        if self.metric is not None:
            return self.metric.name
        if isinstance(self.label, Survival):
            return C_INDEX
        return LOSS if self.label is None else None

    @property
    def label_metrics(self) -> tuple[str, ...]:
        """The built-in metrics of a job with this kind of label."""
        if isinstance(self.label, Survival):
            return (C_INDEX,)
        regression = ("r_squared", "mean_error")
        return tuple(name for name in BUILT_IN_METRICS if (name not in regression) == self.is_classification)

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
        if not self.follows_pytorch:
            return 2
        return PLAIN_PYTORCH_VERSION if self.start is None else self.start.version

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
    def series_fields(self) -> tuple[str, ...]:
        """The names of those `SERIES_FIELDS` that are set."""
        return tuple(name for name in SERIES_FIELDS if getattr(self, name) is not None)

    @property
    def series_columns(self) -> tuple[str, ...]:
        """The `group` and the `time`, if they are set."""
        return tuple(filter(None, (self.group, self.time)))

    @property
    def sources(self) -> Sources:
        """The declared columns and the label, by name."""
        label = Boolean(kind="boolean", name=self.label) if isinstance(self.label, str) else self.label
        return {column.name: column for column in (*self.columns, label) if column is not None}

    @property
    def derived(self) -> tuple[Derived, ...]:
        """The history features."""
        return () if self.history is None else tuple(self.history.derived(self.label_name))

    @property
    def anchor(self) -> Derived | None:
        """The feature to which a forecast adds its output: the naive rule's value, or the last known label."""
        return None if self.history is None else self.history.anchor(self.label_name)

    @property
    def naive(self) -> Naive | None:
        """The rule that the forecast corrects."""
        return None if self.history is None else self.history.naive

    @property
    def last_step(self) -> int | None:
        """The number of steps to the horizon, if the model forecasts each of them."""
        if self.history is None or self.horizon is None or not self.history.every_step:
            return None
        return self.history.steps_to(self.horizon)

    @property
    def inputs(self) -> tuple[Column, ...]:
        """What the model sees: the declared columns, and then the history features."""
        if self.history is None:
            return self.columns
        return (*self.columns, *self.history.inputs(self.sources, self.label_name, self.horizon))

    @property
    def known(self) -> frozenset[str]:
        """The names of the columns that are known in advance."""
        declared = () if self.history is None else self.history.known
        return frozenset((*declared, *self.series_columns))

    @property
    def measured(self) -> tuple[Column, ...]:
        """The declared columns that a `horizon` lags."""
        return () if self.horizon is None else tuple(own for own in self.columns if own.name not in self.known)

    @property
    def lags_label(self) -> bool:
        """Whether predictions need the label's earlier values."""
        return any(feature.source == self.label_name for feature in self.derived)

    @property
    def numeric(self) -> tuple[Numeric, ...]:
        """The columns that are standardized, including the label if it is numeric."""
        label = [self.label] if isinstance(self.label, Numeric) else []
        if self.naive is not None:
            label = [one.model_copy(update={"range": SCALED_RANGE}) for one in label]
        return (*(column for column in self.inputs if isinstance(column, Numeric)), *label)

    @property
    def declared_numeric(self) -> tuple[Numeric, ...]:
        """`numeric` without the history features."""
        return tuple(column for column in (*self.columns, self.label) if isinstance(column, Numeric))

    @property
    def checkboxes(self) -> tuple[str, ...]:
        """The names of the checkbox columns."""
        return tuple(column.name for column in self.columns if isinstance(column, Boolean) and column.checkbox)

    @property
    def discrete(self) -> tuple[Categorical | Boolean, ...]:
        """The input columns that have categories."""
        return tuple(column for column in self.inputs if isinstance(column, Categorical | Boolean))

    @property
    def constraints(self) -> dict[str, int]:
        """The direction, 1 or -1, of each column that has a monotone constraint."""
        directions = self.model.monotone_constraints if isinstance(self.model, Trees) else {}
        return {name: direction for name, direction in directions.items() if direction}

    @property
    def bins(self) -> int:
        """Number of bins that the model adds for each numeric input."""
        return self.model.bins if isinstance(self.model, Logistic | Perceptron) else 0

    @property
    def bin_features(self) -> int:
        """Number of features that encode those bins: one per bin in an MLP, and one per edge in a linear model."""
        if self.bins and isinstance(self.model, Logistic):
            return self.bins + 1
        return self.bins


def canonical_json(value: Any) -> bytes:
    """Encode as canonical JSON: sorted keys, no whitespace, ASCII only, and floats formatted by `repr`."""
    return json.dumps(value, sort_keys=True, separators=(",", ":"), allow_nan=False).encode("ascii")


def _check_family(recipe: Recipe) -> None:
    family = recipe.family
    if given := sorted(family.inapplicable.keys() & recipe.model_fields_set):
        raise ValueError(f"{given[0]}: {family.inapplicable[given[0]]}")
    if recipe.privacy is not None:
        family.require(Feature.PRIVACY, ValueError, where="privacy")
    if isinstance(recipe.label, Survival):
        family.require(Feature.SURVIVAL, ValueError, where="label")
    if names := ", ".join(column.name for column in recipe.declared_numeric if column.transform != "none"):
        family.require(Feature.TRANSFORM, ValueError, where="transform", columns=names)
    if recipe.metric is not None and recipe.metric.name != LOSS:
        family.require(Feature.METRIC, ValueError, where="metric", metric=recipe.metric.name)


def _check_evaluation(recipe: Recipe) -> None:
    if recipe.evaluation is None:
        return
    if recipe.start is None or recipe.held_out is not True or recipe.privacy or recipe.weight:
        raise ValueError("evaluation: needs `start` and held_out = true, and excludes `privacy` and `weight`")
    if recipe.family.runs_program and not recipe.start.rounds:
        # A job that begins at round 0 may compute statistics for its program.
        raise ValueError("evaluation: `start` must be a trained model")


def _check_tree_weights(recipe: Recipe) -> None:
    if not isinstance(recipe.model, Trees):
        return
    if unknown := sorted(set(recipe.model.class_weights) - set(recipe.classes)):
        advice = "; for a 0/1 label, use scale_pos_weight" if isinstance(recipe.label, str) else ""
        raise ValueError(f"model: class_weights lists {unknown[0]}, which is not a class of the label{advice}")
    if not isinstance(recipe.label, str) and recipe.model.scale_pos_weight != 1:
        advice = "for classes, use class_weights" if recipe.classes else "to weight rows, set `weight` in [recipe]"
        raise ValueError(f"model: scale_pos_weight requires a 0/1 label; {advice}")


def _check_columns(recipe: Recipe) -> None:
    if not recipe.columns and not recipe.family.runs_program:
        raise ValueError("columns: at least one is required, unless the model is a program with load_data")
    if recipe.columns and recipe.label is None:
        raise ValueError("label: required, unless the model is a program with load_data")
    names = [column.name for column in recipe.columns]
    repeated = sorted({name for name in names if names.count(name) > 1})
    if repeated:
        raise ValueError(f"columns: {', '.join(repeated)} declared more than once")
    if recipe.label_name in names:
        raise ValueError(f"columns: the label {recipe.label_name} cannot also be an input")
    if recipe.weight in (*names, recipe.label_name):
        raise ValueError(f"weight: {recipe.weight} cannot also be an input or the label")
    if unknown := sorted(set(recipe.training.class_weights) - set(recipe.classes)):
        raise ValueError(f"training: class_weights lists {unknown[0]}, which is not a class of the label")
    if recipe.classes and len(recipe.classes) < CLASSES_MIN:
        raise ValueError(f"label: needs at least {CLASSES_MIN} classes; for a 0/1 label, give only the column name")
    if recipe.standardize_targets and not isinstance(recipe.label, Numeric):
        raise ValueError("standardize_targets: requires a numeric label")
    if not isinstance(recipe.label, str) and recipe.training.positive_weight != 1:
        raise ValueError("training: positive_weight requires a 0/1 label")


def _check_series(recipe: Recipe) -> None:
    if recipe.series_fields and recipe.uses_load_data:
        raise ValueError(f"{recipe.series_fields[0]}: needs `columns`; with load_data, define group_ids(data, config)")
    if recipe.group is not None and recipe.group in (recipe.label_name, recipe.weight, recipe.time):
        raise ValueError(f"group: {recipe.group} cannot also be the label, the weight or the time")
    if recipe.time == recipe.label_name:
        raise ValueError(f"time: {recipe.time} cannot also be the label")
    if recipe.history is None:
        if recipe.horizon is not None:
            raise ValueError('horizon: requires [recipe.history] with the time step, such as step = "1h"')
        return
    if recipe.time is None:
        raise ValueError("history: requires `time`, the column of dates or the counter that orders the rows")
    if recipe.privacy is not None and (recipe.group is None or recipe.group != recipe.unit_column):
        raise ValueError(
            "privacy: with history, one row affects the others of its group, so ε must cover the whole group; set "
            "`unit` in [privacy] and `group` in [recipe] to the same column, or remove `history` and `horizon`"
        )
    recipe.history.check(recipe.sources, recipe.label_name, recipe.horizon, recipe.known)


def _check_relative(recipe: Recipe) -> None:
    if (anchor := recipe.anchor) is None:
        return
    field = "relative" if recipe.naive is None else "naive"
    if not isinstance(recipe.label, Numeric) or recipe.label.transform != "none":
        raise ValueError(f"history: `{field}` needs a numeric label without a transform; remove it")
    if recipe.naive is None and (isinstance(recipe.model, Program) or recipe.privacy is not None):
        raise ValueError("history: `relative` is not for programs or private jobs; remove it")
    if isinstance(recipe.model, Program):
        raise ValueError("history: `naive` is not for programs; remove it")
    if anchor not in recipe.derived:
        raise ValueError(f"history: `relative` needs the feature {anchor.name}; set last = true for the label")
    for name in recipe.constraints.keys() & {anchor.name, Derived(anchor.source, "scale", ()).name}:
        raise ValueError(f"model: monotone_constraints cannot apply to {name}, which enters the forecast directly")


def _check_open(recipe: Recipe) -> None:
    if isinstance(recipe.label, Categorical) and recipe.label.open:
        raise ValueError("label: cannot be open; list all classes in `categories`")
    names = ", ".join(column.name for column in recipe.columns if isinstance(column, Categorical) and column.open)
    if names and recipe.privacy is not None:
        advice = f"list all categories and remove `open = true` from {names}"
        raise ValueError(f"privacy: a private job cannot share the names of categories; {advice}")


def _check_survival(recipe: Recipe) -> None:
    if not isinstance(recipe.label, Survival):
        return
    if recipe.privacy is not None:
        raise ValueError(f"privacy: {SURVIVAL_NOT_PRIVATE}")
    if recipe.uses_load_data:
        raise ValueError(f"label: a survival label needs `columns`; with load_data, {WITHOUT_LABEL}")
    if recipe.label.event in (recipe.label.name, recipe.weight, *(column.name for column in recipe.columns)):
        raise ValueError(f"label: the event {recipe.label.event} cannot also be the time, the weight or an input")


def _check_metric(recipe: Recipe) -> None:
    if recipe.metric is None:
        return
    if not recipe.held_out:
        raise ValueError("metric: requires held_out, because models are evaluated on held-out rows")
    known = [LOSS, *recipe.label_metrics]
    if not recipe.family.runs_program and recipe.metric.name not in known:
        raise ValueError(f"metric: name must be one of {', '.join(known)}, unless a program's evaluate returns it")
