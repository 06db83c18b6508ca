"""Finds and counts the rows of a site that repeat an id."""

import numpy as np
from numpy.typing import NDArray

from node.analytics.spec.base_query import BaseQuery
from node.analytics.spec.regression import Regression
from node.analytics.sums.frame import Frame, IdCounts


def first_rows(ids: NDArray[np.float64], among: NDArray[np.bool_], *, from_last: bool) -> NDArray[np.bool_]:
    """R's `!duplicated(ids)` in the rows `among`, except that no row without an id passes."""
    rows = np.flatnonzero(among & ~np.isnan(ids))
    if from_last:
        rows = rows[::-1]
    _, firsts = np.unique(ids[rows], return_index=True)
    mask = np.zeros(len(ids), np.bool_)
    mask[rows[firsts]] = True
    return mask


def count_ids(ids: NDArray[np.float64], query: BaseQuery, selected: Frame) -> IdCounts:
    """`ids` has an entry for each of the query's `selected` rows."""
    has_id = ~np.isnan(ids)
    _, firsts, persons = np.unique(ids[has_id], return_index=True, return_inverse=True)
    repeated = unclustered = len(persons) - len(firsts)
    if isinstance(query, Regression) and (name := query.cluster) is not None:
        clusters = (selected.numbers[name] if name in selected.numbers else selected.codes[name])[has_id]
        unclustered = int(np.count_nonzero(clusters != clusters[firsts][persons]))
    return IdCounts(missing=len(ids) - len(persons), repeated=repeated, unclustered=unclustered)
