"""Condenses the catalog for a screen: one table for each name of a data set, and one row for members that agree."""

from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from node.api.shapes import Catalog, CatalogColumn, CatalogEntry

VARIABLES_SHOWN_MAX: Final = 600
"""More than one data set can have."""
LEVELS_SHOWN_MAX: Final = 12


@dataclass(frozen=True, slots=True)
class Variable:
    """A column that several members describe alike."""

    column: CatalogColumn
    owners: tuple[str, ...]
    others: tuple[str, ...]
    """The other owners in its group."""

    @property
    def values(self) -> str:
        """The first levels, or the range."""
        levels, least, most = self.column["levels"], self.column["least"], self.column["most"]
        if len(levels) > LEVELS_SHOWN_MAX:
            return f"{', '.join(levels[:LEVELS_SHOWN_MAX])}, … ({len(levels):,})"
        if levels:
            return ", ".join(levels)
        return ", ".join(f"{sign} {bound}" for sign, bound in (("≥", least), ("≤", most)) if bound is not None)

    def members(self, translate: Callable[..., str] = str.format) -> str:
        """Who has it, by naming the smaller of the two sides."""
        if not self.others and len(self.owners) > 1:
            return translate("all {count}", count=len(self.owners))
        if 0 < 2 * len(self.others) < len(self.owners):
            return translate("all but {names}", names=", ".join(self.others))
        return ", ".join(self.owners)


@dataclass(frozen=True, slots=True)
class Group:
    """The data sets that have one name."""

    name: str
    data_sets: Sequence[CatalogEntry]
    variables: Sequence[Variable]


@dataclass(frozen=True, slots=True)
class Overview:
    """What fits on a screen, with the groups of the most members first."""

    groups: Sequence[Group]
    hidden: int
    """The number of further variables."""


def overview(catalog: Catalog) -> Overview:
    """At most `VARIABLES_SHOWN_MAX` variables."""
    by_name = defaultdict[str, list[CatalogEntry]](list)
    for entry in catalog["data_sets"]:
        by_name[entry["name"]].append(entry)
    groups = []
    total = 0
    for name in sorted(by_name, key=lambda name: (-len(by_name[name]), name)):
        variables = _variables(by_name[name])
        if total < VARIABLES_SHOWN_MAX:
            groups.append(Group(name, by_name[name], variables[: VARIABLES_SHOWN_MAX - total]))
        total += len(variables)
    return Overview(groups, max(0, total - VARIABLES_SHOWN_MAX))


def _variables(data_sets: Sequence[CatalogEntry]) -> list[Variable]:
    """The names that most members have come first, and otherwise keep the tables' order."""
    by_name: dict[str, dict[str, tuple[CatalogColumn, list[str]]]] = defaultdict(dict)
    for entry in data_sets:
        for column in entry["columns"]:
            _, owners = by_name[column["name"]].setdefault(repr(column), (column, []))
            owners.append(entry["owner"])
    ordered = sorted(by_name.values(), key=lambda forms: -sum(len(owners) for _, owners in forms.values()))
    everyone = {entry["owner"] for entry in data_sets}
    return [
        Variable(column, tuple(owners), tuple(sorted(everyone.difference(owners))))
        for forms in ordered
        for column, owners in forms.values()
    ]
