"""What the learning process may answer: the fields of each answer, and how many bytes may follow.

The process may run other people's programs, so its answers are checked as a peer's messages are: what does not have
this form is refused before its body is read.
"""

from collections.abc import Sequence
from functools import cache
from typing import Annotated, Any, Final, Literal, Self, TypeVar

from pydantic import Field, TypeAdapter, ValidationError, model_validator

from node.base.errors import describe_errors
from node.base.metrics import Evaluation
from node.learning.spec.preprocessing import PREPROCESSING_BYTES_MAX
from node.learning.spec.recipe import PARAMETERS_MAX, StrictModel
from node.learning.spec.statistics import BLOB_BYTES_MAX
from node.programs.framing import BODY_BYTES_MAX, FrameError

ROWS_MAX: Final = 2**53
JSON_BYTES_MAX: Final = 1 << 28
FAULT_CHARACTERS_MAX: Final = 300
"""The faults name fields, and an unknown field has any name that the process likes."""


class ProgressAnswer(StrictModel):
    """A step is done; any number of these come before the last answer."""

    kind: Literal["progress"]
    parts: tuple[()]
    line: str


class FailedAnswer(StrictModel):
    """The request cannot be carried out."""

    kind: Literal["error"]
    parts: tuple[()]
    reason: str


class StatisticsAnswer(StrictModel):
    """The answer to `statistics`. Its part: the blob of statistics."""

    kind: Literal["done"]
    parts: tuple[Annotated[int, Field(ge=0, le=BLOB_BYTES_MAX)]]
    rows: int = Field(ge=0, le=ROWS_MAX)
    notes: tuple[str, ...]
    reading: tuple[str, ...]
    outside: dict[str, str]


class StartAnswer(StrictModel):
    """The answer to `start`. Its part: the file of a program's first parameters."""

    kind: Literal["done"]
    parts: tuple[Annotated[int, Field(ge=0, le=4 * PARAMETERS_MAX + PREPROCESSING_BYTES_MAX)]]


class PrepareAnswer(StrictModel):
    """The answer to `prepare`. Its parts: the preparation and the first parameters."""

    kind: Literal["done"]
    parts: tuple[Annotated[int, Field(ge=0, le=PREPROCESSING_BYTES_MAX)], int]
    length: int = Field(ge=1, le=PARAMETERS_MAX)
    notes: tuple[str, ...]

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.parts[1] != 4 * self.length:
            raise ValueError(f"{self.length} parameters do not have {self.parts[1]} bytes")
        return self


Share = Annotated[float, Field(ge=0, le=1)]
Count = Annotated[int, Field(ge=0, le=ROWS_MAX)]


class EvaluationMessage(StrictModel):
    """The fields of an `Evaluation`."""

    auc: Share | None
    accuracy: Share | None
    positives: Count
    negatives: Count | None
    r_squared: Annotated[float, Field(le=1)] | None
    mean_error: Annotated[float, Field(ge=0)] | None
    f1: Share | None
    log_loss: Annotated[float, Field(ge=0)] | None
    calibration_error: Share | None
    fewest: Count | None

    @property
    def evaluation(self) -> Evaluation:
        """The same for the daemon."""
        return Evaluation(**self.model_dump())


class TrainAnswer(StrictModel):
    """The answer to `train`. Its part: the new parameters."""

    kind: Literal["done"]
    parts: tuple[Annotated[int, Field(ge=0, le=4 * PARAMETERS_MAX)]]
    loss: float
    judged: EvaluationMessage | None = None


class LoadAnswer(StrictModel):
    """The answer to `load`."""

    kind: Literal["done"]
    parts: tuple[()]


class JudgeAnswer(StrictModel):
    """The answer to `judge`."""

    kind: Literal["done"]
    parts: tuple[()]
    judged: EvaluationMessage | None


class JsonAnswer(StrictModel):
    """The answer to a request of a command. Its part: JSON."""

    kind: Literal["done"]
    parts: tuple[Annotated[int, Field(ge=0, le=JSON_BYTES_MAX)]]
    notes: tuple[str, ...] = ()


class ExportAnswer(StrictModel):
    """The answer to `export`. Its part: an ONNX file."""

    kind: Literal["done"]
    parts: tuple[Annotated[int, Field(ge=0, le=BODY_BYTES_MAX)]]


Done = TypeVar(
    "Done", ExportAnswer, StatisticsAnswer, StartAnswer, PrepareAnswer, LoadAnswer, TrainAnswer, JudgeAnswer, JsonAnswer
)


def read_answer(header: bytes, body_length: int, done: type[Done]) -> ProgressAnswer | FailedAnswer | Done:
    """The answer in a frame's header, where `done` would be the last one. Raises `FrameError`."""
    try:
        answer: ProgressAnswer | FailedAnswer | Done = _reader(done).validate_json(header)
    except ValidationError as error:
        raise FrameError(describe_errors(error)[:FAULT_CHARACTERS_MAX]) from error
    parts: Sequence[int] = answer.parts
    if sum(parts) != body_length:
        raise FrameError("the parts do not fill the body")
    return answer


@cache
def _reader(done: type[StrictModel]) -> TypeAdapter[Any]:
    shape: Any = Annotated[ProgressAnswer | FailedAnswer | done, Field(discriminator="kind")]
    return TypeAdapter(shape)
