"""The state of a query, and its file: the totals so far, or the outcome."""

import json
import re
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Any, Final, TypeAlias

import numpy as np

from node.analytics.errors import AnalyticsError
from node.analytics.sums.procedure import Result, Size, Totals
from node.base.crypto import digest

FAILED: Final = "failed"
"""Stands for the rule if the statistics have no answer, such as a fit that doesn't converge."""
INCONSISTENT: Final = "inconsistent-sums"
"""Stands for the rule if honest sites cannot have produced the totals."""
OUTCOME_BYTES_MAX: Final = 4 << 20
ROUNDS_MAX: Final = 10_000
_TRANSCRIPT_TAG: Final = b"lepton query transcript 1\n"
_OUTCOME_TAG: Final = b"lepton query outcome 1\n"
_SALT_LINE: Final = re.compile(rb"\Asalt [0-9a-f]{64}\n")
_DAMAGED: Final = "The query's state is damaged, or from a newer version of Lepton. Run the query again."
_SIZES: Final = struct.Struct("<III")


@dataclass(frozen=True, slots=True, eq=False)
class Transcript:
    """The totals of a running query's rounds. Start with an empty one, and add totals with `extended`."""

    totals: tuple[Totals, ...] = ()
    file: bytes = _TRANSCRIPT_TAG
    """The encoding, which is kept so that a sum doesn't encode all earlier totals again."""

    def extended(self, *totals: Totals) -> Transcript:
        """The transcript after more sums."""
        added = b"".join(map(_encode_totals, totals))
        return Transcript(self.totals + totals, self.file + added)


@dataclass(frozen=True, slots=True)
class Answered:
    """A query's result."""

    result: Result


@dataclass(frozen=True, slots=True)
class Withheld:
    """Why a query has no result."""

    rule: str
    """The value of a `Rule`, or `FAILED` or `INCONSISTENT`."""
    message: str


Outcome: TypeAlias = Answered | Withheld
State: TypeAlias = Transcript | Outcome


def encode_state(state: State) -> bytes:
    """The state's only encoding. Raises `ValueError` if a result has a number that isn't finite."""
    if isinstance(state, Transcript):
        return state.file
    body = {"result": state.result} if isinstance(state, Answered) else {"rule": state.rule, "message": state.message}
    return _OUTCOME_TAG + json.dumps(body, allow_nan=False, separators=(",", ":")).encode()


def decode_state(file: bytes, known: Transcript | None = None) -> State:
    """Invert `encode_state`. Raises `AnalyticsError` for any other bytes.

    If the file begins with the `known` transcript, only the rest is decoded.
    """
    if known is None or not file.startswith(known.file):
        known = Transcript()
    try:
        state = _decode_transcript(file, known) if file.startswith(_TRANSCRIPT_TAG) else _decode_outcome(file)
        if encode_state(state) == file:
            return state
    except ValueError, struct.error, RecursionError:
        pass
    raise AnalyticsError(_DAMAGED)


def first_totals(file: bytes, count: int) -> tuple[Totals, ...]:
    """Decode at most `count` totals of a state's file. An outcome has none. Raises `AnalyticsError`."""
    if not file.startswith(_TRANSCRIPT_TAG):
        return ()
    try:
        return tuple(islice(_decode_totals(file, len(_TRANSCRIPT_TAG)), count))
    except (ValueError, struct.error) as error:
        raise AnalyticsError(_DAMAGED) from error


def salt_line(*secrets: bytes) -> bytes:
    """The first line of a state whose digest is published. It doesn't reveal the secrets."""
    return f"salt {digest('lepton/query-salt', *secrets).hex()}\n".encode()


def without_salt(file: bytes) -> bytes:
    """The rest of a file that begins with a `salt_line`."""
    return _SALT_LINE.sub(b"", file)


def read_outcome(file: bytes) -> Outcome:
    """Parse a query's last state. Raises `AnalyticsError`."""
    state = decode_state(without_salt(file))
    if isinstance(state, Transcript):
        raise AnalyticsError("The query has not finished.")
    return state


def transcript_bytes(size: Size) -> int:
    """An upper bound on what one round adds to a transcript's file."""
    return len(_TRANSCRIPT_TAG) + _SIZES.size + 8 * (size.counts + size.reals) + size.flags


def _encode_totals(totals: Totals) -> bytes:
    arrays = totals.counts.astype("<i8"), totals.reals.astype("<f8"), totals.flags.astype("u1")
    return _SIZES.pack(*map(len, arrays)) + b"".join(array.tobytes() for array in arrays)


def _decode_transcript(file: bytes, known: Transcript) -> Transcript:
    added = islice(_decode_totals(file, len(known.file)), ROUNDS_MAX + 1)
    transcript = known.extended(*added)
    if len(transcript.totals) > ROUNDS_MAX:
        raise ValueError("too many rounds")
    return transcript


def _decode_totals(file: bytes, at: int) -> Iterator[Totals]:
    while at < len(file):
        sizes, arrays = _SIZES.unpack_from(file, at), []
        at += _SIZES.size
        for size, dtype in zip(sizes, ("<i8", "<f8", "u1"), strict=True):
            arrays.append(np.frombuffer(file, dtype, size, at))
            at += arrays[-1].nbytes
        counts, reals, flags = arrays
        if (counts < 0).any() or not np.isfinite(reals).all():
            raise ValueError("invalid totals")
        yield Totals(counts.astype(np.int64), reals.astype(np.float64), flags.astype(np.bool_))


def _decode_outcome(file: bytes) -> Outcome:
    body: Any = json.loads(file.removeprefix(_OUTCOME_TAG)) if len(file) <= OUTCOME_BYTES_MAX else None
    match body:
        case {"result": dict(result)}:
            return Answered(result)
        case {"rule": str(rule), "message": str(message)}:
            return Withheld(rule, message)
    raise ValueError("invalid outcome")
