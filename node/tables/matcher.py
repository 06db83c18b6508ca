"""Decides whether a cell equals a category or a missing code, by the rule in docs/internals/tables.md#matching.

`Matcher` is for columns of categories, and `find_codes` for columns of numbers. Row counts are on the ledger, so an
approval keeps the rule that it was given under: any change here needs a new `Legacy` variant.
"""

import re
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Sequence
from decimal import Decimal
from typing import Any, Final, Literal

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from node.base.messages import Message
from node.base.spellings import FALSE_TEXTS, TRUE_TEXTS
from node.tables.matching import category_patterns, fold, literal, padded
from node.tables.read_as import parse_number
from node.tables.typed import as_text, typed

Legacy = Literal["job", "study", "option"] | None
"""One of the three rules of `matching=0.4`: that of job files, of study files, or of `--missing`."""


NO_CODE: Final = -1
EXACT_INTEGER_MAX: Final = float(1 << 53)
"""Above this, float64 cannot represent every integer."""

_TRUTHS: Final = dict.fromkeys(FALSE_TEXTS, False) | dict.fromkeys(TRUE_TEXTS, True)
_YES_NO_CATEGORIES_MAX: Final = 3
"""Among more categories, Y and N are probably just letters."""
_WORD_LETTERS_MIN: Final = 4
_NUMBER_CHARACTERS_MAX: Final = 100
_POINT_ZERO: Final = re.compile(r"(-?[0-9]+)\.0+")
_NUMBER: Final = re.compile(r"[+-]?([0-9]+\.?[0-9]*|\.[0-9]+|[1-9](\.[0-9]+)?[eE][+-][0-9]{1,3})")
"""R writes 100000 as 1e+05. Without the sign, 1E5 is a code."""
_SEPARATORS: Final = ",.' "
_ALIKE_SHOWN_MAX: Final = 8
_GROUPED: Final = re.compile(rf"[1-9][0-9]{{0,2}}([{_SEPARATORS}])[0-9]{{3}}(\1[0-9]{{3}})*")
"""A whole number with thousands separators. `_NUMBER` takes precedence for 1.234."""


class Matcher:
    """Matches the cells of one categorical column. It remembers what it has seen of that column."""

    def __init__(
        self,
        categories: Sequence[str],
        missing: Sequence[str] = (),
        *,
        added: Sequence[str] = (),
        legacy: Legacy = None,
    ) -> None:
        """`added` are the categories that members added to a model's open column."""
        self._declared = tuple(dict.fromkeys([*categories, *missing]))
        self._exact, self._missing, self._legacy = frozenset(self._declared), frozenset(missing), legacy
        self._folded = _by_key(self._declared, fold)
        self._added = {fold(name): name for name in added}
        self._whole: dict[str, str] = {}
        self._numbers: dict[Decimal | None, str] = {}
        self._truths = _true_false_aliases(categories)
        if legacy is None:
            self._whole = _by_key(self._declared, without_point_zero)
            # Members were trained without knowing the added categories, so the declared ones take precedence.
            for names in ([*categories, *added], categories):
                self._numbers |= _by_number(names, missing)
                self._truths |= _yes_no_aliases(names)
        elif legacy == "study":
            self._levels, self._codes = _by_key(categories, _study_key), {_study_key(code): code for code in missing}
            self._exact = frozenset(categories)
            self._truths = _yes_no_aliases(categories) if len(categories) == 2 else {}
        self._seen: dict[Decimal | None, str] = {}
        self._forms: dict[str, set[str]] = {}
        """How the column spells each category, by steps 1 to 3."""
        self._zeros_matter = self._has_two = False
        self.depends_on_other_cells = False
        """Whether a cell has failed to match only because of another value in the column."""

    def observe(self, texts: Iterable[str]) -> None:
        """Take note of values that the column has. They can rule out a match of other values."""
        texts = list(texts)
        for text in texts:
            if name := self._same(text):
                self._forms.setdefault(name, set()).add(text)
        for text in map(without_point_zero, texts) if self._numbers or self._truths else ():
            self._has_two |= text == "2" and text not in self._missing
            if (number := _number(text)) in self._numbers and self._numbers[number] not in self._missing:
                self._zeros_matter |= self._seen.setdefault(number, text) != text

    def spellings(self, texts: Sequence[str]) -> list[str]:
        """For each of a column's distinct `cell_texts`, its category or code, or else the name of a new category."""
        if self._legacy == "study":
            return list(map(self._study_spelling, texts))
        self.observe(texts)
        return list(map(self.spelling, texts))

    def spelling(self, text: str) -> str:
        """One of `spellings`. It depends on no other cell, unless `observe` or `spellings` has been called."""
        return self._same(text) or self._equivalent(without_point_zero(text))

    def is_respelled(self, text: str, name: str) -> bool:
        """Whether a text has this spelling only as another way to write a number, or yes or no, or beside another
        spelling of the same kind, as `Aa` and `AA` do. That merits a note.
        """
        is_category = name not in self._missing and self._same(name) is not None
        is_boolean = {fold(name), fold(without_point_zero(text))} in ({"true", "1"}, {"false", "0"})
        is_guessed = self._same(text) is None or (len(forms := self._forms.get(name, ())) > 1 and text in forms)
        return self._legacy is None and is_category and not is_boolean and is_guessed

    def patterns(self) -> tuple[list[tuple[str, str]], list[tuple[str, str]]]:
        """The rule for a single raw cell, for use outside Python, as (RE2 pattern, category or code).

        The first list is for the declared spellings, and the second for all others. The first match counts.
        """
        added = list(self._added.values())
        aliases: dict[str, list[str]] = {}
        for text, name in self._truths.items():
            if known := self._same(name):
                aliases.setdefault(known, []).extend(_text_patterns(text))
        return list(zip(category_patterns(self._declared), self._declared, strict=True)), [
            *((pattern, name) for name in self._declared for pattern in _text_patterns(name)[1:]),
            *(("|".join(_text_patterns(name)), name) for name in added),
            *(("|".join(_text_patterns(text)), name) for text, name in self._whole.items() if text != name),
            *((_number_pattern(number), name) for number, name in self._numbers.items() if number is not None),
            *(("|".join(patterns), name) for name, patterns in aliases.items()),
        ]

    def _same(self, text: str) -> str | None:
        if text in self._exact:
            return text
        short = without_point_zero(text)
        name = self._folded.get(fold(text)) or (short if short in self._exact else None)
        return name or self._added.get(fold(short)) or self._whole.get(short)

    def _equivalent(self, text: str) -> str:
        name = self._numbers.get(_number(text)) if self._numbers else None
        if name is not None and (name in self._missing or not self._zeros_matter):
            return name
        truth = self._truths.get(fold(text))
        # In a column of 1 and 2, the 1 may mean either.
        if truth is not None and not (self._has_two and fold(text).isdigit()):
            return truth
        self.depends_on_other_cells |= name is not None or truth is not None
        return text

    def _study_spelling(self, text: str) -> str:
        if text in self._exact:
            return text
        key = _study_key(text)
        return self._codes.get(key) or self._levels.get(key) or self._truths.get(text.lower(), text)


def cell_texts(cells: Any, legacy: Legacy = None) -> list[str | None]:
    """The texts that `Matcher` compares, for the output of `plain`. A stored number has its shortest form."""
    texts: list[str | None] = as_text(cells).to_pylist()
    if legacy == "study":
        return texts
    if pa.types.is_decimal(cells.type):
        return [text and _decimal_text(Decimal(text)) for text in texts]
    if pa.types.is_floating(cells.type):
        return [None if number is None else _float_text(number) for number in cells.to_pylist()]
    return texts


def id_key(text: str) -> Decimal | str:
    """What all spellings of an id have in common."""
    number = _number(without_point_zero(folded := fold(text)))
    return folded if number is None else number


def match_ids(ids: Sequence[str], texts: Sequence[str]) -> tuple[list[tuple[str, str]], list[str]]:
    """Match each id on its own, as if it were the only category, with a column's distinct `cell_texts`.

    Returns each (id, text) that matches, and the texts that don't only because the column spells an id in two ways.
    """
    candidates: dict[Decimal | str, list[str]] = {id_key(id_): [] for id_ in ids}
    for text in texts:
        candidates.get(id_key(text), []).append(text)
    pairs = [
        (id_, text)
        for id_ in ids
        if (similar := candidates[id_key(id_)])
        for text, spelling in zip(similar, Matcher([id_]).spellings(similar), strict=True)
        if spelling == id_
    ]
    matched = {text for _, text in pairs}
    return pairs, [text for similar in candidates.values() for text in similar if text not in matched]


def find_codes(
    cells: Any, numbers: NDArray[np.float64], codes: Sequence[float | str], stored: Any, legacy: Legacy = None
) -> NDArray[np.int32]:
    """For each cell of a numeric column, the index of the missing code that it equals, or `NO_CODE`.

    `cells` is the output of `plain`, `numbers` has their values, and `stored` is their Arrow type in the file.
    """
    found = np.full(len(cells), NO_CODE, np.int32)
    key = str if legacy == "option" else fold
    words: dict[str, int] = {}
    for index, code in enumerate(codes):
        if (number := parse_number(str(code).strip())) is None:
            words[key(str(code))] = index
            continue
        for form in stored_forms(number, stored, legacy):
            at = np.flatnonzero(numbers == form)
            if legacy is None and isinstance(code, str) and form == number and _may_differ(number, stored):
                at = at[[Decimal(text) == Decimal(code) for text in as_text(cells.take(at)).to_pylist()]]
            found[at] = index
    if legacy in ("job", "study") and pa.types.is_boolean(cells.type):
        return found
    if words and len(at := np.flatnonzero(typed("number", cells)[1])):
        encoded = pc.fill_null(as_text(cells.take(at)), "").dictionary_encode()
        indices = np.array([words.get(key(text), NO_CODE) for text in encoded.dictionary.to_pylist()], np.int32)
        found[at] = np.maximum(found[at], indices[encoded.indices.to_numpy()])
    return found


def stored_forms(code: float, stored: Any, legacy: Legacy = None) -> set[float]:
    """The values that a numeric code may have in a column of this Arrow type."""
    with np.errstate(over="ignore"):
        single, half = float(np.float32(code)), float(np.float16(code))
    # A float32 -99.9 is recognizable in any column. But 99999999 becomes 100000000, which may well be a real amount.
    is_recognizable = not single.is_integer() or (abs(code) > EXACT_INTEGER_MAX and not pa.types.is_integer(stored))
    forms = {code, single} if legacy == "job" or (is_recognizable and legacy != "study") else {code}
    if legacy is None and stored in (pa.float32(), pa.float16()):
        # The second form is that of `widened`.
        forms |= {single, float(str(np.float32(single)))} if stored == pa.float32() else {half}
    return set(filter(np.isfinite, forms))


def merged_spellings(counts: Counter[str], markers: Collection[str] = ()) -> Counter[str]:
    """Add up the rows of each category under its most frequent spelling, for a column that has no declared ones yet.

    1.0 is written as 1, unless the column has codes: words other than `markers`, both 4.1 and 4.10, or 4.0 and 4.00.
    Case counts if the column has symbols that differ only in it, such as the genotypes `AA` and `Aa`.
    """
    values = list({without_point_zero(text) for text in counts if text not in markers})
    padded_forms = Counter(short for text in counts if (short := without_point_zero(text)) != text)
    shorten = without_point_zero if _by_number(values, ()) and max(padded_forms.values(), default=0) < 2 else str
    repeats = Counter(map(fold, set(map(shorten, counts))))
    key = fold if all(_is_word(text) for text in counts if repeats[fold(text)] > 1 and text not in markers) else str
    names: dict[str, str] = {}
    merged: Counter[str] = Counter()
    for text, rows in counts.most_common():
        merged[names.setdefault(key(shorten(text)), shorten(text))] += rows
    return merged


def merged_truths(counts: Counter[str], markers: Collection[str] = ()) -> Counter[str]:
    """Make `no` and `yes` of a column that spells them in several ways, if `Matcher` then accepts those spellings."""
    names = {
        text: ("no", "yes")[_TRUTHS[fold(text)]] for text in counts if text not in markers and fold(text) in _TRUTHS
    }
    others = [text for text in counts if text not in names and text not in markers]
    if len(names) <= 2 or not _yes_no_aliases([*set(names.values()), *others]):
        return counts
    merged: Counter[str] = Counter()
    for text, rows in counts.items():
        merged[names.get(text, text)] += rows
    return merged


def case_remarks(categories: Collection[str]) -> list[str]:
    """A remark if a draft keeps categories apart that differ only in case or spacing."""
    repeats = Counter(map(fold, categories))
    alike = sorted((name for name in categories if repeats[fold(name)] > 1), key=fold)
    shown = ", ".join(map(repr, alike[:_ALIKE_SHOWN_MAX]))
    advice = Message.of("if they mean the same, list only one spelling of each")
    return (
        [
            Message.of(
                "{values} are kept apart, but differ only in case or spacing; {advice}", values=shown, advice=advice
            )
        ]
        if alike
        else []
    )


def _is_word(text: str) -> bool:
    """Whether a text is written as words are, so that its case means nothing."""
    has_usual_case = text in (text.lower(), text.upper(), text.title(), text.capitalize())
    return has_usual_case and (fold(text) in _TRUTHS or sum(map(str.isalpha, text)) >= _WORD_LETTERS_MIN)


def differing_in_zeros(texts: Iterable[str], categories: Iterable[str]) -> bool:
    """Whether one of these unmatched texts is the same number as a category, as 1067 is for 01067."""
    numbers = set(map(_number, categories)) - {None}
    return bool(numbers) and not numbers.isdisjoint(map(_number, texts))


def without_point_zero(text: str) -> str:
    """pandas writes 12 as 12.0 in columns with missing values."""
    return match[1] if (match := _POINT_ZERO.fullmatch(text)) else text


def _by_key[Key: Hashable](names: Sequence[str], key: Callable[[str], Key]) -> dict[Key, str]:
    """The names by key, without those that share theirs."""
    keys = list(map(key, names))
    repeats = Counter(keys)
    return {own: name for own, name in zip(keys, names, strict=True) if repeats[own] == 1}


def _number(text: str) -> Decimal | None:
    """Unlike a float, it keeps all the digits of a long code."""
    if len(text) > _NUMBER_CHARACTERS_MAX:
        return None
    if _NUMBER.fullmatch(text):
        return Decimal(text)
    return Decimal(text.replace(grouped[1], "")) if (grouped := _GROUPED.fullmatch(text)) else None


def _by_number(categories: Sequence[str], missing: Sequence[str]) -> dict[Decimal | None, str]:
    """The categories and codes by value. Empty unless the categories are distinct numbers."""
    numbers = set(map(_number, categories))
    if not numbers or None in numbers or len(numbers) < len(categories):
        return {}
    codes = [code for code in dict.fromkeys(missing) if _number(code) is not None and code not in categories]
    return _by_key([*categories, *codes], _number)


def _yes_no_aliases(categories: Sequence[str]) -> dict[str, str]:
    """The category for each folded spelling of yes and no. Empty unless there is exactly one of each."""
    names = _by_key(categories, lambda name: _TRUTHS.get(fold(name)))
    has_numbers = any(_number(name) is not None for name in categories)
    if not {False, True} <= names.keys() or len(categories) > (2 if has_numbers else _YES_NO_CATEGORIES_MAX):
        return {}
    return {text: names[truth] for text, truth in _TRUTHS.items()}


def _true_false_aliases(categories: Sequence[str]) -> dict[str, str]:
    """0 and 1 for false and true or the reverse, even if only one is listed. Some databases have no boolean type."""
    spellings = {fold(text): text for text in categories}
    words, digits = ("false", "true"), ("0", "1")
    if spellings.keys() & words and not any(map(str.isdigit, spellings)):
        return {digit: spellings.get(word, word) for digit, word in zip(digits, words, strict=True)}
    return dict(zip(words, digits, strict=True)) if spellings and spellings.keys() <= set(digits) else {}


def _may_differ(number: float, stored: Any) -> bool:
    """Whether cells with this value as float64 may be different long keys."""
    return abs(number) >= EXACT_INTEGER_MAX and not pa.types.is_floating(stored)


def _study_key(text: str) -> Decimal | str:
    is_number = len(text) <= _NUMBER_CHARACTERS_MAX and parse_number(text) is not None
    return Decimal(text) if is_number and not re.search("[eE][+-]?[0-9]{4}", text) else fold(text)


def _float_text(number: float) -> str:
    if not np.isfinite(number):
        return str(number)
    # A float32 0.1 arrives as 0.10000000149011612.
    is_single = not number.is_integer() and float(np.float32(number)) == number
    return np.format_float_positional(np.float32(number) if is_single else number + 0.0, trim="-")


def _decimal_text(number: Decimal) -> str:
    text = f"{number:f}"
    return text.rstrip("0").removesuffix(".") if "." in text else text


def _text_patterns(text: str) -> list[str]:
    """The pattern of a text and, for a whole number, also that of its forms such as 12.0."""
    return category_patterns([text]) + ([padded(rf"{text}\.0+")] if re.fullmatch("-?[0-9]+", text) else [])


def _number_pattern(number: Decimal) -> str:
    """The pattern of all texts for which `_number` returns this value."""
    if not number:
        return padded(r"[+-]?(?:0+\.?0*|\.0+)")
    whole, _, fraction = _decimal_text(number.copy_abs()).partition(".")
    fixed = "0*" + whole.lstrip("0") + (rf"\.{fraction}0*" if fraction else r"(?:\.0*)?")
    digits, power = (whole + fraction).strip("0"), number.adjusted()
    mantissa = digits[0] + (rf"\.{digits[1:]}0*" if digits[1:] else r"(?:\.0+)?")
    exponent = "[+-]0+" if not power else rf"\{power:+}"[:2] + f"0*{abs(power)}"
    groups = f"{int(whole):,}".split(",") if number > 0 and not fraction else []
    grouped = [literal(mark.join(groups)) for mark in _SEPARATORS if len(groups) > (2 if mark == "." else 1)]
    return padded("|".join([("-" if number < 0 else r"\+?") + f"(?:{fixed}|{mantissa}[eE]{exponent})", *grouped]))
