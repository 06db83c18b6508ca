"""Relates value labels to their codes: the order of levels, and data that has one where the other is expected."""

import re
from collections.abc import Collection, Iterable, Mapping

from node.tables.matching import fold, name_words
from node.tables.read_as import parse_number

PLACE_WORDS = frozenset({"state", "county", "city", "region", "country", "district", "province", "zip", "postcode"})
PLACE_WORDS |= {"hospital", "clinic", "centre", "center", "site"}
"""Members are expected to have different values in a column with such a name."""
_CODE = re.compile(r"-?[0-9]{1,3}(\.0+)?")
_NO_ANSWER = re.compile(
    r"(do ?n.?t|do not|does ?n.?t) know|dk|na|refus(ed|al)( to answer)?|declined( to answer)?|no (answer|response|data)"
    r"|missing( data| values?)?|unknown|inapplicable|prefer not to (say|answer)"
    r"|not (answered|applicable|ascertained|asked|assessed|available|known|measured|recorded|reported|stated|sure)"
)


def is_nonresponse(label: str) -> bool:
    """Whether an English label only says that there is no value, as "(-1) Refused" does and "Missing teeth" doesn't."""
    text = re.sub(r"^[\W\d]+|\W+$", "", label.casefold()).replace("n/a", "na")
    return all(_NO_ANSWER.fullmatch(part.strip()) for part in re.split(r"[/,;]| or ", text))


def in_code_order(levels: Iterable[str], labels: Mapping[float | str, str]) -> tuple[str, ...]:
    """Sort levels by their codes, as R's `haven::as_factor` does. If the code of one is unknown, keep their order."""
    levels = tuple(levels)
    codes = {fold(label): code for code, label in sorted(labels.items(), reverse=True)}
    are_texts = any(isinstance(code, str) for code in labels)
    # A value without a label is its own code.
    keys = [codes.get(fold(level), level if are_texts else parse_number(level)) for level in levels]
    if not labels or None in keys:
        return levels
    return tuple(level for _, level in sorted(zip(keys, levels, strict=True)))


def why_coded_differently(column: str, declared: Collection[str], rows: Mapping[str, int], *, is_labelled: bool) -> str:
    """Why values that match no declared category are probably other names for them, if they are. Quotes no value.

    `rows` has the number of rows with each value, and `is_labelled` says that these are value labels.
    """
    # One value on each side is probably the member's own name or number.
    if not declared or not rows or len(declared) == len(rows) == 1:
        return ""
    ours, theirs = _kind(rows), _kind(dict.fromkeys(declared, 1))
    if {ours, theirs} == {"numeric codes", "words"}:
        return f"you have {ours} where {theirs} are expected"
    if is_labelled and ours == theirs == "words" and not PLACE_WORDS & set(name_words(column)):
        return "your value labels may be in another language" if len(declared) > 1 else ""
    return ""


def _kind(rows: Mapping[str, int]) -> str:
    codes = sum(count for text, count in rows.items() if _CODE.fullmatch(text))
    words = sum(count for text, count in rows.items() if any(map(str.isalpha, text)))
    total = sum(rows.values())
    return "numeric codes" if 2 * codes > total else "words" if 2 * words > total else ""
