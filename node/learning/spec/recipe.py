"""What a training job declares of its data, its model and its training; nothing is guessed from the rows.

Responsible for the recipe's form and its one canonical JSON. Rows are read by `table`, scaled by `preparation`.
A recipe comes from another member: everything in it is bounded, and a field that is not known is refused.
"""

import hashlib
import json
from typing import Annotated, Any, ClassVar, Final, Literal, Self

from pydantic import (
    AfterValidator,
    BaseModel,
    ConfigDict,
    Field,
    SerializerFunctionWrapHandler,
    StringConstraints,
    ValidationError,
    model_serializer,
    model_validator,
)

from node.base.errors import describe_errors
from node.base.ports import LearnerError

RECIPE_BYTES_MAX: Final = 48 * 1024
COLUMNS_MAX: Final = 512
CATEGORIES_MAX: Final = 1024
CLASSES_MIN: Final = 2
DEVICE_VARIABLE: Final = "LEPTON_DEVICE"
"""The environment variable that tells a learning process what to train on: auto, cpu, cuda or mps."""
THREADS_VARIABLE: Final = "LEPTON_THREADS"
"""How many cores it may use for one model."""
FILES_VARIABLE: Final = "LEPTON_FILES"
"""The environment variable that names the folder with a program's further files. Where it is not set, no program runs:
the process was not made for one."""
SOURCE_CHARACTERS_MAX: Final = 24 * 1024
"""Of a program: the ledger takes recipes of 32 KiB."""
PARAMETERS_MAX: Final = 2**26
"""float32 values in one model: 256 MiB."""
VALUE_MAX: Final = 1e30
"""The largest magnitude of a number in a numeric column: its square still sums up in float64 without overflow."""


def _without_line_breaks(text: str) -> str:
    if any(not char.isprintable() for char in text):
        raise ValueError("must not hold control characters")
    return text


Text = Annotated[str, StringConstraints(min_length=1, max_length=128), AfterValidator(_without_line_breaks)]
Number = Annotated[float, Field(ge=-VALUE_MAX, le=VALUE_MAX, allow_inf_nan=False)]
Setting = bool | int | Number | Annotated[str, StringConstraints(max_length=1024)]
FileName = Annotated[str, StringConstraints(pattern="^[A-Za-z0-9_][A-Za-z0-9_.-]{0,99}$")]
Sha256 = Annotated[str, StringConstraints(pattern="^[0-9a-f]{64}$")]


class StrictModel(BaseModel):
    """A part of a recipe: immutable, strict in its types, without unknown fields."""

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True, allow_inf_nan=False)
    added: ClassVar[tuple[str, ...]] = ()
    """Fields that recipes did not always have. Models are named by their recipe's bytes, so these are written only
    where they say something."""

    @model_serializer(mode="wrap")
    def _write(self, write: SerializerFunctionWrapHandler) -> dict[str, Any]:
        written: dict[str, Any] = write(self)
        for name in self.added:
            if getattr(self, name) == type(self).model_fields[name].default:
                del written[name]
        return written


class Numeric(StrictModel):
    """A column of numbers, standardised with the members' common mean and standard deviation."""

    added = ("range",)
    kind: Literal["numeric"]
    name: Text
    unit: Text | None = None
    missing: tuple[Number | Text, ...] = Field(default=(), max_length=16)
    """Values that stand for a gap, besides an empty cell; a text such as "?" may be declared too."""
    transform: Literal["none", "signed_log"] = "none"
    """`signed_log`: sign(x) * log(1 + |x|) before scaling, for amounts that span orders of magnitude."""
    indicate_missing: bool = True
    """Whether the model is told that a value is missing, by a feature of its own."""
    range: tuple[Number, Number] | None = None
    """The least and the greatest value that make sense. A column of which most lies outside is in another unit."""

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.range is not None and self.range[0] >= self.range[1]:
            raise ValueError("range: the least value comes first")
        return self


class Categorical(StrictModel):
    """A column of names out of a declared list, one feature each."""

    kind: Literal["categorical"]
    name: Text
    categories: tuple[Text, ...] = Field(min_length=1, max_length=CATEGORIES_MAX)
    missing: tuple[Text, ...] = Field(default=(), max_length=16)
    unknown: Literal["count", "refuse"] = "count"
    """A category that is not declared: counted, reported and given no feature; or the data is refused."""
    indicate_missing: bool = True

    @model_validator(mode="after")
    def _check(self) -> Self:
        if len(set(self.categories)) != len(self.categories):
            raise ValueError("categories: each must be named once")
        if set(self.categories) & set(self.missing):
            raise ValueError("missing: a category cannot stand for a gap as well")
        return self


class Boolean(StrictModel):
    """A column of yes and no: true, false, 1 or 0."""

    kind: Literal["boolean"]
    name: Text
    indicate_missing: bool = True


Column = Annotated[Numeric | Categorical | Boolean, Field(discriminator="kind")]


class Logistic(StrictModel):
    """Logistic regression: one weight per feature and a bias, all zero at the start."""

    kind: Literal["logistic"]


class Perceptron(StrictModel):
    """A multi-layer perceptron with rectified hidden layers of the given widths."""

    kind: Literal["mlp"]
    hidden: tuple[Annotated[int, Field(ge=1, le=16_384)], ...] = Field(min_length=1, max_length=8)


class Program(StrictModel):
    """A model of the proposer's own: a Python file whose `build_model` gives a `torch.nn.Module`.

    The source stands in the recipe, so that the participants approve, and keep, what they run.
    """

    kind: Literal["program"]
    source: str = Field(min_length=1, max_length=SOURCE_CHARACTERS_MAX)
    config: dict[Text, Setting | tuple[Setting, ...]] = Field(default={}, max_length=64)
    """What the program's functions are told."""
    files: dict[FileName, Sha256] = Field(default={}, max_length=16)
    """Further inputs, as pretrained weights, by name and SHA-256. Each member has them in a folder of its own."""

    @property
    def digest(self) -> str:
        """The SHA-256 of the source, by which people allow it."""
        return hashlib.sha256(self.source.encode()).hexdigest()


Model = Annotated[Logistic | Perceptron | Program, Field(discriminator="kind")]


class Start(StrictModel):
    """The parameters that training begins with, in a file that the proposer gives to the participants."""

    sha256: Sha256
    values: int = Field(ge=1, le=PARAMETERS_MAX)
    """How many float32 values it has."""
    frozen: Sha256 | None = None
    """Of the tensors that are not trained, which every participant must have alike."""
    version: Literal[1, 2] = 1
    """The rules for a program's state. With 2, BatchNorm statistics are pooled and unsaved state is rejected; with 1,
    they are averaged and it is discarded. Members that lack version 2 cannot approve such a job."""
    rounds: int = Field(default=0, ge=0, lt=2**31)
    """Training rounds that led to these parameters in earlier jobs; schedules continue from there."""

    added = ("frozen", "version", "rounds")


class Training(StrictModel):
    """How a member trains between two averagings."""

    epochs: int = Field(ge=1, le=1000)
    """Passes over the member's rows per training round."""
    batch_rows: int | None = Field(ge=1, le=1_000_000)
    """Rows per step, though never under five; null takes all rows at once."""
    optimiser: Literal["sgd", "adam"]
    learning_rate: float = Field(gt=0, le=100)
    learning_rate_decay: float = Field(default=1.0, gt=0, le=1)
    """The rate of training round r is learning_rate * learning_rate_decay ** r."""
    momentum: float = Field(default=0.0, ge=0, lt=1)
    """Of `sgd`; it starts anew in every training round."""
    weight_decay: float = Field(default=0.0, ge=0, le=100)
    """Pulls weights, not biases, towards zero: an L2 penalty with `sgd`, decoupled with `adam`."""
    positive_weight: float = Field(default=1.0, gt=0, le=10_000)
    """How much a positive row counts against a negative one."""
    class_weights: dict[Text, Annotated[float, Field(gt=0, le=10_000)]] = {}
    """How much a row of each class counts; 1 for those that are not named."""

    added = ("class_weights",)

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.momentum and self.optimiser != "sgd":
            raise ValueError("momentum: belongs to the optimiser sgd only")
        return self


class Latest(StrictModel):
    """Holds out the latest rows, for data in which the future is to be told from the past."""

    latest: Text
    """The column of days, times or numbers by which the rows are in order."""


Label = Annotated[Numeric | Categorical, Field(discriminator="kind")]


class Recipe(StrictModel):
    """Everything that a job fixes about learning."""

    added = ("held_out", "start", "weight")

    label: Text | Label
    """What is predicted: the name of a column of 0 and 1; or a whole column, of classes or of numbers."""
    columns: tuple[Column, ...] = Field(max_length=COLUMNS_MAX)
    """None where a program reads the data itself."""
    clip: float = Field(default=10.0, gt=0, le=1000)
    """Standardised numbers are cut off at plus and minus this."""
    model: Model
    training: Training
    seed: int = Field(ge=0, lt=2**53)
    start: Start | None = None
    """Else the first parameters follow from the seed."""
    weight: Text | None = None
    """The column that says how much each row counts; it is no input."""
    held_out: bool | Text | Latest = False
    """Whether each member keeps a fifth of its rows out of training, to judge every round's model by them. Rows that
    have the same value in a column stay together where it is named here, as those of one patient."""

    @model_validator(mode="after")
    def _check(self) -> Self:
        if not self.columns and not isinstance(self.model, Program):
            raise ValueError("columns: name one at least; only a program reads the data itself")
        names = [column.name for column in self.columns]
        repeated = sorted({name for name in names if names.count(name) > 1})
        if repeated:
            raise ValueError(f"columns: {', '.join(repeated)} declared more than once")
        if self.label_name in names:
            raise ValueError(f"columns: the label {self.label_name} cannot be an input as well")
        if self.weight in (*names, self.label_name):
            raise ValueError(f"weight: {self.weight} cannot be an input or the label as well")
        if strangers := sorted(set(self.training.class_weights) - set(self.classes)):
            raise ValueError(f"training: class_weights names {strangers[0]}, which is no class of the label")
        if self.classes and len(self.classes) < CLASSES_MIN:
            raise ValueError(f"label: {CLASSES_MIN} classes at least; a column of 0 and 1 is given by its name alone")
        if not isinstance(self.label, str) and self.training.positive_weight != 1:
            raise ValueError("training: positive_weight belongs to a label of 0 and 1 only")
        return self

    @property
    def label_name(self) -> str:
        """The label's column."""
        return self.label if isinstance(self.label, str) else self.label.name

    @property
    def classes(self) -> tuple[str, ...]:
        """The label's classes; none where it is a column of 0 and 1, or of numbers."""
        return self.label.categories if isinstance(self.label, Categorical) else ()

    @property
    def pools_statistics(self) -> bool:
        """Whether the members pool their BatchNorm statistics rather than average them."""
        return self.start is not None and self.start.version > 1

    @property
    def reads_itself(self) -> bool:
        """Whether a program reads the data, in place of columns."""
        return not self.columns

    @property
    def numeric(self) -> tuple[Numeric, ...]:
        """Every column of numbers, the label too if it is one: all have a common scaling."""
        label = (self.label,) if isinstance(self.label, Numeric) else ()
        return (*(column for column in self.columns if isinstance(column, Numeric)), *label)


def parse_recipe(data: bytes) -> Recipe:
    """The recipe in `data` (JSON of any layout). Raises `LearnerError` naming every field that is wrong."""
    if len(data) > RECIPE_BYTES_MAX:
        raise LearnerError(f"The recipe has {len(data)} bytes; at most {RECIPE_BYTES_MAX} are allowed.")
    try:
        return Recipe.model_validate_json(data)
    except ValidationError as error:
        raise LearnerError(f"The recipe cannot be used: {describe_errors(error)}.") from error


def program_in(document: bytes) -> Program | None:
    """The program of a recipe or a preparation; None if it has none, or cannot be read."""
    try:
        content = json.loads(document)
        model = content.get("recipe", content)["model"]
        return Program.model_validate_json(json.dumps(model)) if model["kind"] == "program" else None
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        return None


def start_in(recipe: bytes) -> Start | None:
    """The recipe's file of first parameters; None if it names none, or cannot be read."""
    try:
        start = json.loads(recipe).get("start")
        return None if start is None else Start.model_validate(start)
    except (ValueError, AttributeError, RecursionError):
        return None


def canonical_json(value: Any) -> bytes:
    """The one JSON form of a document: keys ascending, no spaces, ASCII, floats as `repr` writes them."""
    return json.dumps(value, sort_keys=True, separators=(",", ":"), allow_nan=False).encode("ascii")
