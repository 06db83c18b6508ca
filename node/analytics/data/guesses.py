"""What a study reads otherwise than R's `read.csv` would, and how its author and each owner learn of it.

docs/internals/tables.md#what-a-study-assumes lists every such reading.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping
from typing import Any

import numpy as np
import pyarrow.compute as pc
from numpy.typing import NDArray

from node.analytics.data.choices import remedy
from node.analytics.spec.conditions import as_number
from node.analytics.spec.level_texts import as_r_value
from node.analytics.spec.names import listed, option
from node.analytics.spec.plan import CategoricalColumn
from node.base.messages import Message
from node.tables import find_missing_codes
from node.tables.matcher import Matcher, cell_texts


def describe_merges(column: CategoricalColumn, cells: Any) -> str:
    """Which values become one level although R keeps them apart, if any do. It may name rare values."""
    texts = sorted(filter(None, cell_texts(pc.unique(cells))))
    spellings = defaultdict[str, list[str]](list)
    for text, name in zip(texts, Matcher(column.levels, column.missing).spellings(texts), strict=True):
        spellings[name].append(text)
    return Message("; ").join(
        Message.of("{values} are read as one level, {level!r}", values=listed(spellings[level]), level=level)
        for level in column.levels
        if len(set(map(as_r_value, spellings[level]))) > 1
    )


def may_be_value(code: float, others: NDArray[np.float64]) -> bool:
    """Whether a code could be the column's tail: its ratio to the largest value is at most that value's to the median.

    A follow-up of 999 days passes, and an age of 999 doesn't.
    """
    sizes = np.abs(others[others * np.sign(code) > 0])
    return bool(len(sizes) and abs(code) / sizes.max() <= sizes.max() / np.median(sizes))


def describe_undecided(name: str, code: str) -> str:
    """The draft's note on a code that it leaves to the owners."""
    missing = option("--missing", name, code)
    real = option("--real", name, code)
    return Message.of(
        "{code} may be a value or a missing code, so approve with {real} or {missing}",
        code=code,
        real=real,
        missing=missing,
    )


def declared_code_findings(
    coded: Mapping[str, Mapping[str, int]], numbers: Mapping[str, NDArray[np.float64]]
) -> list[str]:
    """For an owner, given its rows with each number that only the plan calls missing, and its numeric columns."""
    findings = [
        _describe_code_among_values(name, code)
        for name, rows in coded.items()
        for code in rows
        if name in numbers and _is_among_values(name, float(code), rows[code], numbers[name])
    ]
    values = [f"{name} = {code} (n = {count:,})" for name, rows in coded.items() for code, count in rows.items()]
    if values:
        finding = Message.finding(
            "numbers-read-as-missing",
            "the study reads these numbers as missing: {values}",
            values=", ".join(values),
        )
        findings.append(finding)
    return findings


def unconfirmed_numbers(coded: Mapping[str, int], confirmed: Collection[str]) -> dict[str, int]:
    """Those of a column's missing codes that are numbers, and that the owner has not named itself."""
    own = {None, *map(as_number, confirmed)}
    return {code: rows for code, rows in coded.items() if rows and as_number(code) not in own}


def _is_among_values(name: str, code: float, rows: int, numbers: NDArray[np.float64]) -> bool:
    if not ((numbers < code).any() and (numbers > code).any()):
        return False
    suspected = find_missing_codes(name, np.append(numbers, np.full(rows, code)))
    return all(other.value != code for other in suspected)


def _describe_code_among_values(name: str, code: str) -> str:
    return Message.finding(
        "code-among-values",
        "{column}: the study reads {value} as missing, but you have both smaller and larger values. If it means "
        "missing here too, pass {missing}. If not, have it removed from the column's `missing` in the study file",
        column=name,
        value=code,
        missing=remedy("missing", name, code),
    )
