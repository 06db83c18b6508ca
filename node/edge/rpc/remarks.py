"""What an approver sends along with a call. Like the actor, it stays at this member."""

import json
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import astuple, dataclass
from typing import Any, Final

from node.base.findings.acceptance import ACCEPTED

COMMENT_CHARACTERS_MAX: Final = 1_000
_KEY: Final = "lepton-remarks-bin"
_ACCEPTED_KEY: Final = "lepton-accepted-bin"


@dataclass(frozen=True, slots=True)
class Remarks:
    """Both fields may be empty."""

    comment: str = ""
    confirms: str = ""
    """The id of the first approval that the call repeats. The call fails if it would approve anything else."""


_NONE: Final = Remarks()
REMARKS: ContextVar[Remarks] = ContextVar("remarks", default=_NONE)


@contextmanager
def remarking(remarks: Remarks) -> Iterator[None]:
    """Send `remarks` with the calls in this block."""
    token = REMARKS.set(remarks)
    try:
        yield
    finally:
        REMARKS.reset(token)


def remarks_metadata() -> tuple[tuple[str, bytes], ...]:
    """The gRPC metadata for the current remarks and acceptances."""
    values: dict[str, object] = {}
    if REMARKS.get() != _NONE:
        values[_KEY] = astuple(REMARKS.get())
    if ACCEPTED.get():
        values[_ACCEPTED_KEY] = sorted(ACCEPTED.get())
    return tuple((key, json.dumps(value, ensure_ascii=False).encode()) for key, value in values.items())


def read_remarks(metadata: Iterable[tuple[str, Any]]) -> Remarks:
    """The remarks of a call."""
    return next((Remarks(*json.loads(value)) for key, value in metadata if key == _KEY), _NONE)


def read_accepted(metadata: Iterable[tuple[str, Any]]) -> list[str]:
    """The findings that the caller accepts."""
    return next((json.loads(value) for key, value in metadata if key == _ACCEPTED_KEY), [])
