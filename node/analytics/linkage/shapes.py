"""Counts the shapes of ids, such as AA-9999, so that their owner notices those that are written differently."""

from collections import Counter
from functools import lru_cache
from typing import Final

from node.base.messages import Message
from node.tables.loose_ids import is_invisible

SHOWN_MAX: Final = 5
_SHOWN_CHARACTERS_MAX: Final = 60


class Shapes:
    """The shapes of one column. A shape shows no letter or digit of an id."""

    def __init__(self) -> None:
        self._rows: Counter[str] = Counter()
        self._first_row: dict[str, int] = {}

    def add(self, id_: str, row: int) -> None:
        """Count the id of one row."""
        shape = "".join(map(_symbol, id_))
        self._rows[shape] += 1
        self._first_row.setdefault(shape, row)

    def counts(self) -> str:
        """Such as `AA9999 (140), AA 9999 (20)`."""
        return _listed(self._rows)

    def minority(self) -> str | None:
        """Describes the rows whose shape is unusual, if there are any."""
        unusual = Counter({shape: self._rows[shape] for shape in self._unusual()})
        if not unusual:
            return None
        first_row = min(self._first_row[shape] for shape in unusual)
        return Message.note(
            "linkage-unusual-rows",
            "{count:,} of {rows:,} rows, first in row {row}: {shapes}",
            count=unusual.total(),
            rows=self._rows.total(),
            row=first_row,
            shapes=_listed(unusual),
        )

    def _unusual(self) -> list[str]:
        if not self._rows:
            return []
        ((commonest, rows),) = self._rows.most_common(1)
        if len(self._rows) <= SHOWN_MAX or 2 * rows > self._rows.total():
            return [shape for shape in self._rows if shape != commonest]
        # Names and hexadecimal ids have many shapes, but should still agree in their case and punctuation.
        rows_with: Counter[str] = Counter()
        for shape, count in self._rows.items():
            rows_with.update(dict.fromkeys(shape, count))
        usual = {symbol for symbol, count in rows_with.items() if 2 * count > self._rows.total()}
        return [shape for shape in self._rows if not _has_style(shape, usual)]


def _has_style(shape: str, usual: set[str]) -> bool:
    differences = usual.symmetric_difference(shape) - {"9"}
    if "A" not in shape.upper():
        differences -= {"A", "a"}  # A hexadecimal id may have only digits.
    return not differences


@lru_cache(maxsize=1 << 16)
def _symbol(character: str) -> str:
    if is_invisible(character) or not character.isprintable():
        return "\N{WHITE SQUARE}"
    if character.isdigit():
        return "9"
    if character.islower():
        return "a"
    if character.isalnum():
        return "A"
    return character


def _listed(rows: Counter[str]) -> str:
    shown = rows.most_common(SHOWN_MAX)
    parts = [f"{shape[:_SHOWN_CHARACTERS_MAX]} ({count:,})" for shape, count in shown]
    if others := rows.total() - sum(count for _, count in shown):
        parts.append(f"… ({others:,})")
    return ", ".join(parts)
