"""Words the notes and remedies for cells that a column does not allow. They may end up in logs."""

import json
import shlex
from collections.abc import Collection, Mapping, Sequence
from typing import Final

import numpy as np
import pyarrow as pa

from node.base.messages import Message
from node.tables import is_customary_code, typed
from node.tables.matcher import differing_in_zeros
from node.tables.read_as import parse_number
from node.tables.value_labels import is_nonresponse, why_coded_differently

SHOWN_ROWS_MIN: Final = 5
"""Errors quote an unknown category only if it has this many rows. A rarer value could identify a person."""
NOTABLE_SHARE_MIN: Final = 0.1
"""If fewer of the rows lack a label or a known category, that is ordinary, and only a detail."""
_SHOWN_CLASSES_MAX: Final = 20
_EXAMPLES_MAX: Final = 3
_EXAMPLE_CHARACTERS_MAX: Final = 40


def rows_have(count: int | np.integer) -> str:
    """The start of a note about this many rows."""
    return Message.of("1 row has") if count == 1 else Message.of("{count:,} rows have", count=count)


def is_notable(count: int, total: int) -> bool:
    """Whether this many of the rows deserve a note without `--verbose`."""
    return count >= NOTABLE_SHARE_MIN * total


def unknown_categories(column: str, count: int, total: int, description: str) -> str:
    """The finding that `count` of `total` rows have categories that a model doesn't use."""
    code = "categories-unknown" if is_notable(count, total) else "categories-rare"
    return Message.finding(code, "column {column}: {description}", column=column, description=description)


def examples_of(rows: Mapping[str, int], categories: Sequence[str] = ()) -> str:
    """The end of a note about values, given their `rows`: the most common, and how they differ from `categories`."""
    common = sorted((text for text in rows if rows[text] >= SHOWN_ROWS_MIN), key=lambda text: (-rows[text], text))
    quoted = ", ".join(repr(text[:_EXAMPLE_CHARACTERS_MAX]) for text in common[:_EXAMPLES_MAX])
    examples = Message.of(", such as {quoted}", quoted=quoted) if quoted else ""
    if differing_in_zeros(rows, categories):
        examples += Message.of(
            " (some differ from a category only in leading zeros or trailing zeros, which spreadsheets remove)"
        )
    return examples


def codes_among(invalid: Collection[str], valid: Collection[str]) -> list[str]:
    """Return the invalid values that look like missing codes. Neither 7 after 6, nor -1 beside only 1, does."""
    numbers = {text: number for text in (*valid, *invalid) if (number := parse_number(text)) is not None}
    real = {number for text, number in numbers.items() if text in valid or not is_customary_code(number)}
    if set(numbers.values()) == {-1, 1}:
        real.add(-1)
    for number in sorted(numbers.values()):
        if number > 0 and number - 1 in real:
            real.add(number)
    return sorted(text for text in invalid if (numbers[text] not in real if text in numbers else is_nonresponse(text)))


def missing_options(column: str, codes: Sequence[str] = (), rows: Mapping[str, int] | None = None) -> str:
    """Return `--missing` for each code, with a placeholder unless all have enough `rows` to be quoted."""
    shown = _quotable(codes, rows or {})
    options: list[str] = [Message.remedy("missing", f"{column}={code}") for code in shown]
    if not shown or len(shown) < len(codes):
        options.append(Message.of("--missing {pair}", pair=shlex.quote(f"{column}=CODE")))
    return Message(" ").join(options)


def advice_on_codes(column: str, codes: Sequence[str] = (), rows: Mapping[str, int] | None = None) -> str:
    """Say how to exclude the rows whose label is a missing code."""
    return Message.of(
        ". If the value is a missing code, exclude its rows with {missing}",
        missing=missing_options(column, codes, rows),
    )


def advice_on_classes(label: str, classes: Sequence[str], unlisted: Mapping[str, int], used: Collection[str]) -> str:
    """Say what to do, given the row counts of the values that the job lacks, and the `classes` that are `used`."""
    codes = codes_among(unlisted, used)
    others = {name: rows for name, rows in unlisted.items() if name not in codes}
    if recoding := _advice_on_recoding(label, classes, others, used):
        exclusion = Message.of(
            ". Also exclude the rows with a missing code: {missing}", missing=missing_options(label, codes, unlisted)
        )
        return recoding + (exclusion if codes else "")
    advice = advice_on_codes(label, codes, unlisted)
    if others:
        return advice + _advice_on_additions(label, classes, others)
    return advice + (Message.of(". If it is a class, the job must list it") if len(classes) > 2 else "")


def _quotable(codes: Sequence[str], rows: Mapping[str, int]) -> list[str]:
    return [code for code in codes if rows[code] >= SHOWN_ROWS_MIN and code.isprintable()][:_SHOWN_CLASSES_MAX]


def _advice_on_recoding(label: str, classes: Sequence[str], others: Mapping[str, int], used: Collection[str]) -> str:
    """Empty unless the values are other names for the classes. As further classes, they would tell members apart."""
    truths = typed("boolean", pa.array([*classes, *others], pa.string()))[0].to_pylist()
    is_signed = len(classes) == 2 and {*others, *used} == {"-1", "1"}
    is_coded = not used and why_coded_differently(label, classes, others, is_labelled=False)
    if not others or not (None not in truths or is_signed or is_coded):
        return ""
    return Message.of(
        ". Your column probably has other names for these classes. Recode it with {lepton data convert}, or in the "
        "query of a snapshot"
    )


def _advice_on_additions(label: str, classes: Sequence[str], unlisted: Mapping[str, int]) -> str:
    common = sorted(name for name, rows in unlisted.items() if rows >= SHOWN_ROWS_MIN and name.isprintable())
    if not common or len(common) > _SHOWN_CLASSES_MAX:
        return Message.of(
            ". Correct or remove such rows, or ask the proposer to add their labels to the label's `categories`"
        )
    if not typed("boolean", pa.array([*classes, *common], pa.string()))[0].null_count:
        return Message.of(". Recode it with {lepton data convert}, or in the query of a snapshot")
    name, added, listed = (json.dumps(value, ensure_ascii=False) for value in (label, common, [*classes, *common]))
    line = f': label = {{ kind = "categorical", name = {name}, categories = {listed} }}'
    rare = Message.of(
        ". Remove the rows of other labels, which have fewer than {count} rows each", count=SHOWN_ROWS_MIN
    )
    return (
        Message.of(
            ". Map other spellings with {lepton data convert}, or ask the proposer to add {labels} to the job",
            labels=added[1:-1],
        )
        + (line if len(classes) <= _SHOWN_CLASSES_MAX else "'s label `categories`")
        + (rare if len(common) < len(unlisted) else "")
    )
