"""The two documents that travel between a task's owner and its runners, as JSON: inputs and results.

Both come from peers, so they are checked before anything uses them.
"""

import math
from contextlib import suppress
from typing import Annotated, Any, TypeVar

from pydantic import AfterValidator, BaseModel, ConfigDict, Field, StringConstraints, ValidationError

from node.base.documents import read_json
from node.base.errors import ExplainedError, faults_in_words
from node.base.work import FILES_MAX, ItemResult, WorkProgram, plain_file_name

DOCUMENT_BYTES_MAX = 128 << 20
"""Of inputs or results."""
INPUT_FILE_BYTES_MAX = 256 << 20
INPUT_FILES_BYTES_MAX = 2 << 30
"""Of all files that one item reads."""
INPUT_FILES_MAX = 10_000
FAILURE_CHARACTERS_MAX = 1_000
TOLERANCE = 1e-6
"""Numbers of two results that differ by a smaller part of their size are the same."""

FileName = Annotated[str, AfterValidator(plain_file_name)]
Sha256 = Annotated[str, StringConstraints(pattern="^[0-9a-f]{64}$")]
Files = Annotated[dict[FileName, Sha256], Field(max_length=FILES_MAX)]
InputFiles = Annotated[dict[FileName, Sha256], Field(max_length=INPUT_FILES_MAX)]


T = TypeVar("T", bound=BaseModel)


class DocumentError(ExplainedError):
    """A document from a peer cannot be used."""


class _Model(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid")


class Inputs(_Model):
    """What a task's runners need."""

    name: Annotated[str, StringConstraints(max_length=100)]
    """The program's, for people."""
    source: Annotated[str, StringConstraints(max_length=1 << 20)]
    items: list[Any] | None = None
    """None: the numbers from 0 on."""
    config: dict[str, Any] = {}
    files: InputFiles = {}
    """By the name that the program uses: the SHA-256."""
    parts: list[FileName] = []
    """If there are any, item i alone gets the i-th of these files, beside those that all get."""
    tolerance: Annotated[float, Field(ge=0, le=1)] = TOLERANCE

    @property
    def program(self) -> WorkProgram:
        """The program, ready to run."""
        return WorkProgram(self.name, self.source)

    def files_of(self, start: int, count: int) -> dict[str, str]:
        """What these items need."""
        others = {*self.parts[:start], *self.parts[start + count :]}
        return {name: digest for name, digest in self.files.items() if name not in others}

    def item(self, number: int) -> Any:
        """The value of an item."""
        return number if self.items is None else self.items[number]


class Outcome(_Model):
    """What became of one item."""

    seconds: Annotated[float, Field(ge=0, allow_inf_nan=False)]
    value: Any = None
    failure: Annotated[str, StringConstraints(max_length=FAILURE_CHARACTERS_MAX)] | None = None
    files: Files = {}


class Results(_Model):
    """The outcomes of a range, in order."""

    items: list[Outcome]


class Collected(Results):
    """The outcomes of a range as the task's owner keeps them."""

    runner: str


def read_inputs(content: bytes) -> Inputs:
    """Raises `DocumentError`."""
    return _read(Inputs, content)


def read_results(content: bytes, count: int) -> Results:
    """The results of so many items. Raises `DocumentError`."""
    found = _read(Results, content)
    if len(found.items) != count:
        raise DocumentError(f"it has {len(found.items)} results for {count} items")
    return found


def _read(form: type[T], content: bytes) -> T:
    try:
        return form.model_validate(read_json(content))
    except ValidationError as error:
        raise DocumentError(faults_in_words(error)) from error
    except ValueError as error:
        raise DocumentError(f"it is no JSON: {error}") from error


def outcome(result: ItemResult, files: dict[str, str]) -> Outcome:
    """An engine's result in the form that travels; `files` are the digests of those that it wrote."""
    failure = None if result.failure is None else result.failure[:FAILURE_CHARACTERS_MAX]
    return Outcome(seconds=round(result.seconds, 3), value=result.value, failure=failure, files=files)


def same(one: Any, other: Any, tolerance: float) -> bool:
    """Whether two JSON values are equal but for rounding."""
    if isinstance(one, list) and isinstance(other, list):
        return len(one) == len(other) and all(same(*pair, tolerance) for pair in zip(one, other, strict=True))
    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(same(value, other[key], tolerance) for key, value in one.items())
    if type(one) in (int, float) and type(other) in (int, float):
        # Whole numbers may be larger than any float.
        with suppress(OverflowError):
            return math.isclose(one, other, rel_tol=tolerance, abs_tol=tolerance)
    return type(one) is type(other) and bool(one == other)
