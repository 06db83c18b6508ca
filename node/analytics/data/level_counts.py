"""Counts the values of a column that is being drafted, and recognizes pairs such as no and yes."""

from collections import Counter
from collections.abc import Collection
from typing import Any

import pyarrow.compute as pc

from node.analytics.data.values import is_marker
from node.analytics.spec.plan_columns import LEVELS_MAX
from node.tables import fold
from node.tables.matcher import cell_texts, merged_spellings, merged_truths

_PAIRS = (("0", "1"), ("FALSE", "TRUE"), ("no", "yes"), ("female", "male"), ("alive", "dead"))
"""Knowing one of these levels implies the other, so listing both reveals nothing."""


def count_levels(cells: Any) -> tuple[Counter[str], Counter[str]]:
    """The rows of each value, and of each missing-value marker. Both are empty if there are too many values."""
    if pc.count_distinct(cells[: 4 * LEVELS_MAX]).as_py() > LEVELS_MAX:
        return Counter(), Counter()
    values = pc.value_counts(cells.drop_null())
    if len(values) > LEVELS_MAX:
        return Counter(), Counter()
    texts = [text or "" for text in cell_texts(values.field("values"))]
    counts = Counter(dict(zip(texts, values.field("counts").to_pylist(), strict=True)))
    marker_texts = list(filter(is_marker, texts))
    counts = merged_truths(merged_spellings(counts, marker_texts), marker_texts)
    markers = Counter({text: rows for text, rows in counts.items() if is_marker(text)})
    if "-" in markers and "+" in counts:
        del markers["-"]
    return counts - markers, markers


def known_pair(counts: Collection[str]) -> tuple[str, ...]:
    """Both levels of a well-known pair, if the column has no others."""
    keys = {fold(text) for text in counts}
    for pair in _PAIRS:
        if keys and keys <= set(map(fold, pair)):
            return _in_case_of(next(iter(counts)), pair)
    return ()


def _in_case_of(sample: str, pair: tuple[str, ...]) -> tuple[str, ...]:
    if pair[0].isupper():
        return pair  # R reads True and true as logical values, and prints them in capitals.
    if sample.isupper():
        return tuple(level.upper() for level in pair)
    if sample.istitle():
        return tuple(level.title() for level in pair)
    return pair
