"""Proposes the trials of a search: random search at first, and samples around the best results in a follow-up.

Members must agree on the trials, whatever their platform and library versions. So this uses only `Random.random`, whose
sequence Python guarantees, and correctly rounded arithmetic: `Decimal` for logarithms, not the C library.
Changing what it proposes makes members of different versions disagree about numbered items.
"""

import json
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from decimal import Context, Decimal
from itertools import product
from random import Random
from typing import Any, Final

from node.app.tasks.builtin.inputs import InputError

BEST_SHARE: Final = 0.1
"""A follow-up samples around this share of the earlier trials."""
EXPLORE_SHARE: Final = 0.2
"""The share of a follow-up's trials, and of their choices from lists, that ignore the earlier results."""
REPEATS_MAX: Final = 200
"""After this many repeats in a row, the space is nearly exhausted, and the rest is enumerated."""
_DECIMAL: Final = Context(prec=28)

Settings = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Choice:
    """One of a list of values."""

    values: Sequence[Any]

    def __contains__(self, value: Any) -> bool:
        return value in self.values

    def sample(self, random: Random) -> Any:
        """Any of the values."""
        return self.values[int(random.random() * len(self.values))]

    def near(self, value: Any, _radius: float, random: Random) -> Any:
        """Mostly the same value, since a list has no order."""
        return self.sample(random) if random.random() < EXPLORE_SHARE else value


@dataclass(frozen=True, slots=True)
class Interval:
    """A number between two bounds, inclusive; an integer if both are."""

    least: float
    most: float
    log: bool

    def __contains__(self, value: Any) -> bool:
        return isinstance(value, int | float) and self.least <= value <= self.most

    @property
    def values(self) -> Sequence[float]:
        """The values to enumerate once sampling is exhausted."""
        return range(int(self.least), int(self.most) + 1) if self._is_integer else (self.least, self.most)

    def sample(self, random: Random) -> float:
        """Uniform, or log-uniform."""
        return self._at(random.random())

    def near(self, value: float, radius: float, random: Random) -> float:
        """Triangular around the value and reflected at the bounds. `radius` is a share of the interval, below 1."""
        low, high = self._bounds()
        center = (self._scaled(value) - low) / (high - low) if high > low else 0.0
        share = abs(center + radius * (random.random() - random.random()))
        return self._at(min(share, 2 - share))

    @property
    def _is_integer(self) -> bool:
        return isinstance(self.least, int) and isinstance(self.most, int)

    def _bounds(self) -> tuple[float, float]:
        margin = 0.5 if self._is_integer else 0
        return self._scaled(self.least - margin), self._scaled(self.most + margin)

    def _scaled(self, value: float) -> float:
        return float(Decimal(value).ln(_DECIMAL)) if self.log else value

    def _at(self, share: float) -> float:
        low, high = self._bounds()
        scaled = low + share * (high - low)
        value = float(Decimal(scaled).exp(_DECIMAL)) if self.log else scaled
        return min(max(round(value) if self._is_integer else value, self.least), self.most)


def propose(ranges: Mapping[str, Any], earlier: Sequence[Mapping[str, Any]]) -> Iterator[Settings]:
    """Trials that differ from each other and from the `earlier` ones, until none is left. Raises `InputError`."""
    space = {field: _dimension(field, ranges[field]) for field in sorted(ranges)}
    seen = {key_of(trial["settings"]) for trial in earlier}
    random, best = Random(len(seen)), _best(space, earlier)
    radius, repeats = 1 / math.sqrt(len(seen) + 3), 0
    while repeats < REPEATS_MAX:
        if best and random.random() >= EXPLORE_SHARE:
            center = Choice(best).sample(random)
            settings = {field: dimension.near(center[field], radius, random) for field, dimension in space.items()}
        else:
            settings = {field: dimension.sample(random) for field, dimension in space.items()}
        repeats += 1
        if key_of(settings) not in seen:
            seen.add(key_of(settings))
            repeats = 0
            yield settings
    for values in product(*(dimension.values for dimension in space.values())):
        settings = dict(zip(space, values, strict=True))
        if key_of(settings) not in seen:
            seen.add(key_of(settings))
            yield settings


def key_of(settings: Mapping[str, Any]) -> str:
    """A canonical key for comparing settings."""
    return json.dumps(settings, sort_keys=True)


def _best(space: Mapping[str, Choice | Interval], earlier: Sequence[Mapping[str, Any]]) -> list[Settings]:
    """The settings of the best earlier trials that lie in the space."""
    usable = [
        trial
        for trial in earlier
        if trial["score"] is not None
        and all(field in trial["settings"] and trial["settings"][field] in space[field] for field in space)
    ]
    usable.sort(key=lambda trial: (-trial["score"], key_of(trial["settings"])))
    return [trial["settings"] for trial in usable[: math.ceil(len(usable) * BEST_SHARE)]]


def _dimension(field: str, described: Any) -> Choice | Interval:
    match described:
        case [_, *_]:
            return Choice(described)
        case {"least": int() | float() as least, "most": int() | float() as most}:
            log = bool(described.get("log", False))
            if least > most:
                raise InputError(f"search: {field} has `least` = {least}, which is above `most` = {most}: swap them.")
            if log and least <= 0:
                raise InputError(f"search: {field} has `log = true`, so `least` must be above 0, not {least}.")
            return Interval(least, most, log)
    raise InputError(
        f"search: {field} must be a list of values or a range such as {{ least = 1, most = 9, log = false }}."
    )
