"""Interprets single values: the spellings of a level, the order of levels, missing-value markers and resolutions."""

import re
import unicodedata
from collections import Counter
from collections.abc import Iterable, Sequence
from decimal import Decimal

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from node.analytics.spec.conditions import as_number
from node.tables import fold, is_na, typed

RESOLUTIONS = (0.01, 0.0001)
"""What a draft chooses from. Integers get 0.01 too, because another site may record decimals."""
GRID_TOLERANCE = 1e-12
"""The relative error of a value on a grid. It allows for arithmetic such as 0.1 + 0.2."""
GRID_STEPS_MAX = 2.0**52
DIGIT_LEVELS_MAX = 6
"""A column of single digits with more values is a count."""

_NUMBER_CHARACTERS_MAX = 100


def spelling_key(text: str) -> str:
    """Equal for the spellings of one value, such as 1 and 1.0, or True and TRUE."""
    if len(text) > _NUMBER_CHARACTERS_MAX or as_number(text) is None:
        return fold(text)
    # Unlike a float, a ratio keeps all the digits of a long code.
    return str(Decimal(text).as_integer_ratio())


def match_levels(levels: Sequence[str], texts: Sequence[str]) -> list[int | None]:
    """The index of each text's level. If two levels are spellings of one value, only an exact match counts."""
    keys = [spelling_key(level) for level in levels]
    repeats = Counter(keys)
    by_key = {key: index for index, key in enumerate(keys) if repeats[key] == 1}
    exact = {level: index for index, level in enumerate(levels)}
    truths = truth_values(levels)
    by_truth = {truth: index for index, truth in enumerate(truths)} if truths in ([False, True], [True, False]) else {}
    return [
        exact.get(text, by_key.get(spelling_key(text), by_truth.get(truth)))
        for text, truth in zip(texts, truth_values(texts), strict=True)
    ]


def merged_spellings(counts: Counter[str]) -> Counter[str]:
    """Add up the rows of each value under its most frequent spelling. 1.0 is written as 1."""
    spellings: dict[str, str] = {}
    merged: Counter[str] = Counter()
    for text, rows in counts.most_common():
        short = re.sub(r"^(-?[0-9]+)\.0+$", r"\1", text)
        merged[spellings.setdefault(spelling_key(text), short)] += rows
    return merged


def truth_values(texts: Sequence[str]) -> list[bool | None]:
    """True for texts such as yes, TRUE and 1; None for those that are not boolean."""
    truths: list[bool | None] = typed("boolean", pa.array(texts, pa.string()))[0].to_pylist()
    return truths


def in_r_order(levels: Iterable[str]) -> tuple[str, ...]:
    """Sort as R's `factor` does in an English locale: numbers by value, and text ignoring case and accents first."""
    levels = list(levels)
    if all(as_number(level) is not None for level in levels):
        return tuple(sorted(levels, key=float))
    return tuple(sorted(levels, key=_collation_key))


def _collation_key(text: str) -> tuple[list[tuple[bool, str]], str, str]:
    decomposed = unicodedata.normalize("NFKD", text.casefold())
    letters = [(letter.isalnum(), letter) for letter in decomposed if not unicodedata.combining(letter)]
    return letters, decomposed, text.swapcase()


def number_text(number: float) -> str:
    """The shortest text of a number, without a decimal point if it is whole."""
    return repr(float(number) + 0.0).removesuffix(".0")


def off_grid(numbers: NDArray[np.float64], resolution: float) -> NDArray[np.bool_]:
    """Which values are not multiples of the resolution, or too large to count in its steps. NaN is on the grid."""
    with np.errstate(over="ignore", invalid="ignore"):
        steps = np.abs(numbers / resolution)
        is_off: NDArray[np.bool_] = np.abs(steps - np.rint(steps)) > np.minimum(GRID_TOLERANCE * steps, 0.01)
    return is_off | (steps >= GRID_STEPS_MAX)


def resolution_of(numbers: NDArray[np.float64]) -> float | None:
    """The coarsest of `RESOLUTIONS` that fits, if any."""
    return next((resolution for resolution in RESOLUTIONS if not off_grid(numbers, resolution).any()), None)


def is_marker(text: str) -> bool:
    """Whether a text marks a missing value even among categories. "None" is a usual level, and ND is North Dakota."""
    return text in ("NA", "NaN", "nan") or (is_na(text) and not text.isalpha())
