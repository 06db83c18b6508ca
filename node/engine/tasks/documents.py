"""The two documents that travel between a task's owner and its runners, as JSON: inputs and results.

Both come from peers, so they are validated before anything uses them: value by value, stopping at the first error.
"""

import json
import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Annotated, Any

from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    SkipValidation,
    StringConstraints,
    ValidationError,
    model_validator,
)

from node.base.errors import ExplainedError, describe_errors
from node.base.jsonreader import DENSE_BYTES_MAX, JsonArray, JsonReader
from node.base.work import FILES_MAX, ItemResult, WorkProgram, plain_file_name
from node.ledger.contracts.tasks.types import ITEMS_MAX

DOCUMENT_BYTES_MAX = 128 << 20
"""Of inputs or results."""
INPUT_FILE_BYTES_MAX = 256 << 20
INPUT_FILES_BYTES_MAX = 2 << 30
"""Of all files that one item reads."""
INPUT_FILES_MAX = 10_000
FAILURE_CHARACTERS_MAX = 1_000
TOLERANCE = 1e-6
"""Numbers of two results that differ by a smaller part of their size are the same."""


def _at_most(count_max: int) -> Callable[[Any], Any]:
    """pydantic checks a length last, when it has already built an error for each invalid entry."""

    def check(value: Any) -> Any:
        if isinstance(value, dict | list) and len(value) > count_max:
            raise ValueError(f"it has more than {count_max} entries")
        return value

    return check


FileName = Annotated[str, AfterValidator(plain_file_name)]
Sha256 = Annotated[str, StringConstraints(pattern="^[0-9a-f]{64}$")]
Files = Annotated[dict[FileName, Sha256], BeforeValidator(_at_most(FILES_MAX))]
InputFiles = Annotated[dict[FileName, Sha256], BeforeValidator(_at_most(INPUT_FILES_MAX))]


class DocumentError(ExplainedError):
    """A document from a peer cannot be used."""


class _Model(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid")


class Inputs(_Model):
    """What a task's runners need."""

    name: Annotated[str, StringConstraints(max_length=100)]
    """The program's, for people."""
    source: Annotated[str, StringConstraints(max_length=1 << 20)]
    items: SkipValidation[Sequence[Any]] | None = None
    """None: the numbers from 0 on. `read_inputs` leaves them unparsed until they are used."""
    config: dict[str, Any] = {}
    files: InputFiles = {}
    """By the name that the program uses: the SHA-256."""
    parts: Annotated[list[FileName], BeforeValidator(_at_most(INPUT_FILES_MAX))] = []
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

    def size_of(self, start: int, count: int) -> int:
        """How many bytes of the document these items take."""
        return self.items.size_of(start, count) if isinstance(self.items, JsonArray) else 0


class Outcome(_Model):
    """What became of one item."""

    seconds: Annotated[float, Field(ge=0, allow_inf_nan=False)]
    value: Any = None
    failure: Annotated[str, StringConstraints(max_length=FAILURE_CHARACTERS_MAX)] | None = None
    files: Files = {}

    @model_validator(mode="before")
    @classmethod
    def _few_keys(cls, value: Any) -> Any:
        return _at_most(len(cls.model_fields))(value)


class Results(_Model):
    """The outcomes of a range, in order."""

    items: list[Outcome]


def read_inputs(content: bytes, count_max: int = ITEMS_MAX) -> Inputs:
    """The inputs of a task with at most so many items. Raises `DocumentError`."""
    reader, fields = JsonReader(content), dict[str, Any]()
    with _explained():
        for key in _keys(reader, *Inputs.model_fields):
            is_long = key == "items" and reader.is_at_array()
            fields[key] = reader.array(count_max, lambda item: item) if is_long else reader.value()
            if isinstance(fields[key], list | dict) and key not in ("config", "files", "parts"):
                raise DocumentError(f"{key}: it has the wrong type")
        if not isinstance(fields.get("items"), JsonArray | None):
            raise DocumentError("items: it is not a list")
        return Inputs.model_validate(fields)


def results_bytes_max(count: int) -> int:
    """The largest size of the results of so many items."""
    return min(DOCUMENT_BYTES_MAX, count * DENSE_BYTES_MAX)


def read_results(content: bytes, count: int) -> JsonArray[Outcome]:
    """The outcomes of so many items. Raises `DocumentError`."""
    if len(content) > results_bytes_max(count):
        raise DocumentError(f"it has {len(content)} bytes, and {results_bytes_max(count)} are allowed")
    reader = JsonReader(content)
    with _explained():
        lists = [reader.array(count, Outcome.model_validate) for _ in _keys(reader, "items")]
    if not lists or len(lists[0]) != count:
        raise DocumentError(f"it has {sum(map(len, lists))} results for {count} items")
    return lists[0]


def write_collected(runner: str, outcomes: JsonArray[Outcome]) -> bytes:
    """The outcomes of a range as the task's owner stores them."""
    return b'{"items":%s,"runner":%s}' % (outcomes.text, json.dumps(runner).encode())


def read_collected(content: bytes) -> tuple[str, JsonArray[Outcome]]:
    """The runner and the outcomes that `write_collected` stored. Raises `DocumentError`."""
    reader = JsonReader(content)
    with _explained():
        fields = {
            key: reader.array(ITEMS_MAX, Outcome.model_validate) if key == "items" else reader.value()
            for key in _keys(reader, "items", "runner")
        }
    return str(fields["runner"]), fields["items"]


def _keys(reader: JsonReader, *known: str) -> Iterator[str]:
    for key in reader.keys():  # noqa: SIM118 not a dict
        if key not in known:
            raise DocumentError(f"it has the unknown key {key[:40]!r}")
        yield key


@contextmanager
def _explained() -> Iterator[None]:
    try:
        yield
    except ValidationError as error:
        raise DocumentError(describe_errors(error)[:FAILURE_CHARACTERS_MAX]) from None
    except ValueError as error:
        raise DocumentError(f"its JSON cannot be used: {error}") from None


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
