"""Relates value labels to their codes: the event of an outcome, and data that has one where the other is expected."""

import re
from collections.abc import Collection, Mapping

import pyarrow as pa

from node.base.messages import SENTENCE, Message
from node.tables.matching import fold, name_words
from node.tables.typed import typed

PLACE_WORDS = frozenset({"state", "county", "city", "region", "country", "district", "province", "zip", "postcode"})
PLACE_WORDS |= {"hospital", "clinic", "centre", "center", "site"}
"""Members are expected to have different values in a column with such a name."""
_CODE = re.compile(r"-?[0-9]{1,3}(\.0+)?")
_NO_ANSWER = re.compile(
    r"(do ?n.?t|do not|does ?n.?t) know|dk|na|refus(ed|al)( to answer)?|declined( to answer)?|no (answer|response|data)"
    r"|missing( data| values?)?|unknown|inapplicable|does not apply|prefer not to (say|answer)"
    r"|not (answered|applicable|ascertained|asked|assessed|available|known|measured|recorded|reported|stated|sure)"
)


def is_nonresponse(label: str) -> bool:
    """Whether an English label only says that there is no value, as "(-1) Refused" does and "Missing teeth" doesn't."""
    text = re.sub(r"^[\W\d]+|\W+$", "", label.casefold()).replace("n/a", "na")
    return all(_NO_ANSWER.fullmatch(part.strip()) for part in re.split(r"[/,;]| or ", text))


def truth_value(label: str) -> bool | None:
    """What a yes or no label says, even with its code or a remark, as in "0. Yes" and "No, never". None for others."""
    words = re.match(r"[\W\d]*([^\W\d]+)\s*($|[,;:(]|- )", label)
    value: bool | None = typed("boolean", pa.array([words[1] if words else ""]))[0][0].as_py()
    return value


def with_event_last(levels: tuple[str, ...], labels: Mapping[float | str, str]) -> tuple[str, ...]:
    """Swap two levels if the file codes the first as 1 and the second as 0, unless the first negates the second."""
    if len(levels) != 2 or not labels:
        return levels
    first, second = levels
    is_flag = fold(labels.get(1, "")) == fold(first) and fold(labels.get(0, "")) == fold(second)
    return (second, first) if is_flag and not _negates(first, second) else levels


def _negates(text: str, other: str) -> bool:
    return any(name_words(text) == [word, *name_words(other)] for word in ("no", "not", "non"))


def why_coded_differently(column: str, declared: Collection[str], rows: Mapping[str, int], *, is_labelled: bool) -> str:
    """Why values that match no declared category are probably other names for them, if they are. Quotes no value.

    `rows` has the number of rows with each value, and `is_labelled` says that these are value labels.
    """
    # One value on each side is probably the member's own name or number.
    if not declared or not rows or len(declared) == len(rows) == 1:
        return ""
    ours, theirs = _kind(rows), _kind(dict.fromkeys(declared, 1))
    if {ours, theirs} == {"numeric codes", "words"}:
        return Message.of(
            "you have {ours} where {theirs} are expected",
            ours=Message(ours, name=SENTENCE),
            theirs=Message(theirs, name=SENTENCE),
        )
    if {True, False} <= set(map(truth_value, declared)):
        answers = sum(count for text, count in rows.items() if truth_value(text) is not None)
        if 2 * answers > sum(rows.values()):
            return Message.of("you spell yes and no differently")
    if is_labelled and ours == theirs == "words" and not PLACE_WORDS & set(name_words(column)):
        return Message.of("your value labels may be in another language") if len(declared) > 1 else ""
    return ""


def _kind(rows: Mapping[str, int]) -> str:
    codes = sum(count for text, count in rows.items() if _CODE.fullmatch(text))
    words = sum(count for text, count in rows.items() if any(map(str.isalpha, text)))
    total = sum(rows.values())
    return "numeric codes" if 2 * codes > total else "words" if 2 * words > total else ""
