"""Decides how each variable is read, from all of its values, and converts its chunks accordingly."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from node.tables.matching import fold
from node.tables.missing_codes import is_customary_code
from node.tables.readstat.dates import DateFormat, as_iso_text, is_in_range
from node.tables.readstat.parser import Variable
from node.tables.typed import typed, widened
from node.tables.value_labels import is_nonresponse, truth_value

_EXACT_INTEGER_MAX = float(1 << 53)
_EXACT_FLOAT32_MAX = float(1 << 24)
_UNLABELLED_MAX = 1_000
"""How many distinct values without a label are remembered."""
_IBM_ZERO = 16.0**-65
"""What some programs make of a zero in a SAS transport file: 5.4e-79."""


@dataclass(slots=True)
class Column:
    """A variable, and what its values have shown so far."""

    variable: Variable
    date: DateFormat | None
    missing_codes: Collection[str] = ()
    """What the user declared as missing: codes or labels."""
    applied_codes: set[str] = field(default_factory=set)
    """Those of them that `cleaned` has found."""
    removed_labels: dict[str, str] = field(default_factory=dict)
    """The labels of the cells that were declared as missing by their code only, by code."""
    has_values: bool = False
    is_whole: bool = True
    has_invalid_dates: bool = False
    is_rounded: bool = False
    """Whether some values are too large for their storage type to tell neighbouring integers apart."""
    used_labels: dict[float | str, str] = field(default_factory=dict)
    label_characters: int = 0
    """The length of all cells' labels together."""
    unlabelled: set[float | str] = field(default_factory=set)
    """Some values without a label, if the variable has labels."""
    is_labelled: bool = False
    """Whether labels replace the codes. See `choose_labels`."""
    hidden_labels: dict[str, str] = field(default_factory=dict)
    """The labels of the codes that are read as codes because a job, study or schema lists them."""

    def cleaned(self, values: Any) -> Any:
        """The stored values without rounding artifacts, and without the declared codes that `converted` would hide."""
        if self.variable.storage == "float" and self.date is None:
            values = widened(values.cast(pa.float32()))
        if self.variable.storage == "double":
            values = pc.if_else(pc.equal(values, _IBM_ZERO), 0.0, values)
        if self.missing_codes and (self.variable.value_labels or self.date):
            declared = set(map(_key, self.missing_codes))
            labels = self.variable.value_labels
            codes = [
                code
                for code in pc.unique(values).drop_null().to_pylist()
                if _is_listed(code, self.missing_codes) or (code in labels and _key(labels[code]) in declared)
            ]
            found = {_key(name) for code in codes for name in (code, labels.get(code, code))}
            self.applied_codes.update(code for code in self.missing_codes if _key(code) in found)
            self.note_removed(codes)
            values = pc.if_else(pc.is_in(values, pa.array(codes, values.type)), None, values)
        return values

    def note_removed(self, codes: Iterable[float | str]) -> None:
        """Add to `removed_labels` those of these codes that belong there."""
        declared, wanted = set(map(_key, self.missing_codes)), set(codes)
        self.removed_labels |= {
            _spelled(code): label
            for code, label in self.variable.value_labels.items()
            if code in wanted and _is_listed(code, self.missing_codes) and _key(label) not in declared
        }

    def update(self, values: Any) -> None:
        """Take note of the next `cleaned` values."""
        values = values.drop_null()
        if not len(values):
            return
        self.has_values = True
        if self.variable.storage == "float":
            self.is_rounded |= pc.max(pc.abs(values)).as_py() >= _EXACT_FLOAT32_MAX
        if self.date is not None:
            self.has_invalid_dates |= not is_in_range(values, self.date)
        elif self.is_whole and self.variable.storage != "string":
            is_whole = pc.and_(pc.equal(values, pc.floor(values)), pc.less_equal(pc.abs(values), _EXACT_INTEGER_MAX))
            self.is_whole = pc.all(is_whole).as_py()
        if labels := self.variable.value_labels:
            distinct, counts = pc.value_counts(values).flatten()
            has_label = pc.is_in(distinct, pa.array(list(labels), values.type))
            used = dict(zip(distinct.filter(has_label).to_pylist(), counts.filter(has_label).to_pylist(), strict=True))
            self.used_labels |= {code: labels[code] for code in used}
            self.label_characters += sum(len(labels[code]) * count for code, count in used.items())
            others = distinct.filter(pc.invert(has_label))
            self.unlabelled.update(others[: max(0, _UNLABELLED_MAX - len(self.unlabelled))].to_pylist())

    @property
    def meaningful_labels(self) -> Mapping[float | str, str]:
        """The labels in use, except those that only repeat their code, in the order of their codes."""
        return {code: label for code, label in sorted(self.used_labels.items()) if _key(code) != _key(label)}

    @property
    def nonresponses(self) -> dict[float, str]:
        """The numeric codes in use whose labels say that there is no value."""
        labels = self.meaningful_labels.items()
        return {code: label for code, label in labels if not isinstance(code, str) and is_nonresponse(label)}

    def choose_labels(self, categories: Collection[str], *, is_number: bool) -> None:
        """Decide between codes and labels, given what a job, study or schema expects of this column.

        Members must agree even if their rows differ, so an expectation comes before the rule for a file on its own.
        """
        labels = self.meaningful_labels
        if self.date is not None or not labels:
            return
        known = set(map(_key, categories))
        by_label = sum(_key(label) in known for label in labels.values())
        listed = [code for code in labels if _key(code) in known]
        # Beside labels, a code such as 99 is probably listed as missing.
        by_code = sum(not (by_label and not isinstance(code, str) and is_customary_code(code)) for code in listed)
        # A measurement has few labels, such as 999 = "Refused", or the ends of a scale.
        is_categorical = self._are_missing_codes(self.unlabelled) and 2 * len(labels) > len(self.used_labels)
        are_booleans = _are("boolean", labels.values())
        if by_label != by_code:
            self.is_labelled = by_label > by_code
        elif is_number and (are_booleans or is_categorical) and (truths := _truth_values(labels)):
            # With 1 = "Yes" and 2 = "No", or 0 = "0. Yes", the labels are the values.
            self.is_labelled = any(code != truth for code, truth in truths.items())
            if self.is_labelled and not are_booleans:
                self.used_labels |= {code: "yes" if truth else "no" for code, truth in truths.items()}
        elif is_number:
            # So they are with 1 = "0" and 2 = "5".
            self.is_labelled = is_categorical and _are("number", labels.values())
        else:
            self.is_labelled = is_categorical or self.variable.storage == "string"
        spellings = {code: _spelled(code) for code in listed}
        if self.is_labelled:
            # A listed code keeps its spelling, so that `missing = [99]` also applies where 99 has a label.
            taken = set(map(_key, labels.values()))
            spellings = {code: text for code, text in spellings.items() if by_label and _key(code) not in taken}
            self.used_labels |= spellings
        self.hidden_labels = {text: labels[code] for code, text in spellings.items()}

    def _are_missing_codes(self, unlabelled: Collection[float | str]) -> bool:
        """Whether all values without a label are missing codes beside the categories, as 9 is beside 1 and 2."""
        answers = self.used_labels.keys() - self.nonresponses.keys()
        return all(
            not isinstance(code, str)
            and is_customary_code(code)
            and len(answers) > 1
            and not answers & {code - 1, code + 1}
            for code in unlabelled
        )

    def converted(self, values: Any) -> Any:
        """The cells for `cleaned` values."""
        if not self.has_values:
            return pa.nulls(len(values), pa.string())
        if self.date is not None:
            return as_iso_text(values, self.date)
        cells = values.cast(pa.int64()) if self.is_whole and self.variable.storage != "string" else values
        if not self.is_labelled:
            return cells
        positions = pc.index_in(values, pa.array(list(self.used_labels), values.type))
        return pc.coalesce(pa.array(list(self.used_labels.values())).take(positions), cells.cast(pa.string()))


def miscoded_categories(
    hidden_labels: Mapping[str, str], listed: Collection[str], missing: Collection[str]
) -> dict[str, str]:
    """The `hidden_labels` that are categories although their codes are in `missing`. `listed` has both kinds."""
    codes = set(map(_key, missing))
    categories = set(map(_key, listed)) - codes
    return {code: label for code, label in hidden_labels.items() if _key(code) in codes and _key(label) in categories}


def removed_answers(removed_labels: Mapping[str, str], listed: Collection[str], missing: Collection[str]) -> list[str]:
    """The codes in `removed_labels` whose labels are categories, or yes or no. `listed` includes the `missing` ones."""
    categories = set(map(_key, listed)) - set(map(_key, missing))
    return [
        code
        for code, label in removed_labels.items()
        if not is_nonresponse(label) and (_key(label) in categories or truth_value(label) is not None)
    ]


def _truth_values(labels: Mapping[float | str, str]) -> dict[float | str, bool]:
    """What each code means, if the labels say yes and no. Empty for a scale such as "Yes, daily" and "Yes, weekly"."""
    if _are("boolean", labels.values()):
        return dict(zip(labels, typed("boolean", pa.array(list(labels.values())))[0].to_pylist(), strict=True))
    truths = {code: truth for code, label in labels.items() if (truth := truth_value(label)) is not None}
    return truths if len(set(truths.values())) == len(labels) else {}


def _spelled(code: float | str) -> str:
    return str(code).removesuffix(".0")


def _is_listed(code: float | str, codes: Collection[str]) -> bool:
    """In a text variable, 4.1 and 4.10 are different codes."""
    if isinstance(code, str):
        return fold(code) in map(fold, codes)
    return _key(code) in map(_key, codes)


def _key(value: float | str) -> str:
    """Equal for the spellings of a code or label, such as 1 and "1.0"."""
    try:
        return repr(float(value) + 0.0)
    except ValueError:
        return fold(str(value))


def _are(schema_type: str, texts: Iterable[str]) -> bool:
    return not pc.any(typed(schema_type, pa.array(list(texts)))[1]).as_py()
