"""Finds numeric columns that lie far from where a job or a model expects them, as another unit puts them.

A single odd value is a matter for scaling; here it is whole columns, of which a model would learn or predict nonsense.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from statistics import median
from typing import Final

import numpy as np

from node.base.types import OrgId
from node.learning.data.table import Floats, Rows, as_written, transformed
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Numeric, Recipe
from node.learning.spec.statistics import SPREAD_MIN, Moments, read_blob

ROWS_MIN: Final = 10
"""Fewer rows may well be alike, and far from the usual."""
SHIFT_MAX: Final = 3.0
"""How many times the usual spread most values may lie away from the usual mean. Members of the shipped scenarios lie
at most 1.4 away from each other."""
RATIO_MAX: Final = 16.0
"""Beyond it the spread is another one; the shipped scenarios' members differ by 2 at most."""
NOTES_MAX: Final = 10
"""A member that tells nonsense of hundreds of columns must not fill everybody's screen with it."""


def outside_recipe(recipe: Recipe, rows: Rows) -> dict[str, str]:
    """By column, in words: most values are outside the range that the recipe states."""
    found = {}
    for column in recipe.numeric:
        own = rows.numeric.get(column.name, rows.labels)
        if column.range is not None and own is not None:
            values = _present(own)
            least, most = transformed(column, np.array(column.range))
            if 2 * np.count_nonzero((values < least) | (values > most)) > len(values):
                found[column.name] = _words(
                    column, values, _span(*(f"{end:.15g}" for end in column.range)), "the job expects"
                )
    return found


def outside_model(plan: Preprocessing, rows: Rows) -> dict[str, str]:
    """As `outside_recipe`, and also columns that are far from what the model was trained on."""
    found = outside_recipe(plan.recipe, rows)
    for column in plan.recipe.columns:
        if isinstance(column, Numeric) and column.name not in found:
            values, usual = _present(rows.numeric[column.name]), plan.numeric[column.name]
            if len(values) >= ROWS_MIN and differs(
                float(np.median(values)), float(np.std(values)), usual.mean, usual.scale
            ):
                ends = usual.mean - 2 * usual.scale, usual.mean + 2 * usual.scale
                known = _span(*(_short(column, end) for end in ends))
                found[column.name] = _words(column, values, known, "the model was trained on about")
    return found


def unlike_others(recipe: Recipe, blobs: Mapping[OrgId, bytes]) -> list[str]:
    """Whose columns lie far from most other members', from what they told each other before training."""
    told = {}
    for org, blob in sorted(blobs.items()):
        # Whose statistics cannot be read is told elsewhere.
        with suppress(ValueError):
            told[org] = read_blob(recipe, blob).numeric
    notes = []
    for column in recipe.numeric:
        # A spread of 0 says that a member withholds where its values lie.
        here = {org: numeric[column.name] for org, numeric in told.items() if column.name in numeric}
        notes += _far_apart(column, {org: own for org, own in here.items() if own.spread})
    if len(notes) > NOTES_MAX:
        notes[NOTES_MAX:] = [f"{len(notes) - NOTES_MAX} more columns lie as far apart"]
    return notes


def _far_apart(column: Numeric, here: Mapping[OrgId, Moments]) -> list[str]:
    """One note, or none, on a column of which the members' values lie `here`."""
    odd = [org for org in here if _differs_from_most(here[org], [here[other] for other in here if other != org])]
    if not odd:
        return []
    lie = [f"about {_short(column, here[org].mean)} at {org}" for org in odd]
    if rest := [own.mean for org, own in here.items() if org not in odd]:
        lie.append(f"about {_short(column, median(rest))} at the others")
    return [f"column {column.name}: the values lie {', '.join(lie)}; is one of them in another unit?"]


def _differs_from_most(own: Moments, others: Sequence[Moments]) -> bool:
    return 2 * sum(differs(own.mean, own.spread, other.mean, other.spread) for other in others) > len(others)


def differs(mean: float, spread: float, usual_mean: float, usual_spread: float) -> bool:
    """Whether values lie so far from the usual ones, or so much closer together, that they are of another unit."""
    least, most = sorted((spread, usual_spread))
    shift = abs(mean - usual_mean) / max(most, SPREAD_MIN)
    # Values that are all the same are a choice of rows, as patients of one age, and say nothing of a unit by that.
    return shift > SHIFT_MAX or (shift > 1 and 0 < least < most / RATIO_MAX)


def _present(values: Floats) -> Floats:
    return values[~np.isnan(values)]


def _words(column: Numeric, values: Floats, expected: str, who: str) -> str:
    most = _span(*(_short(column, end) for end in np.quantile(values, (0.1, 0.9)).tolist()))
    return f"most values are {most}, and {who} {expected}" + (f" {column.unit}" if column.unit else "")


def _span(least: str, most: str) -> str:
    return least if least == most else f"{least} to {most}"


def _short(column: Numeric, value: float) -> str:
    """A value as the file has it, with two digits that count, as 7400 and not 7.4e+03."""
    # Members and model files may state any mean, also of logarithms.
    with np.errstate(over="ignore"):
        written = as_written(column, np.array([value]))[0]
    return f"{float(f'{written:.2g}'):.15g}"
