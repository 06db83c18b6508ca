"""Compares two versions of a table by their values in a plan's columns, whatever the order of their rows."""

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from node.analytics.data.cohorts import cohort_mask
from node.analytics.data.reading import SiteRows
from node.analytics.spec.plan import Plan


@dataclass(frozen=True, slots=True)
class Difference:
    """How many rows differ: those that only one version has, on the side that has more. An edited row counts once."""

    rows: int
    columns: Mapping[str, int]
    """Among the values of each column, without the missing ones."""
    cohorts: Mapping[str, int]


def compare_versions(plan: Plan, first: SiteRows, second: SiteRows) -> Difference:
    """The difference between the rows that the owner did not drop."""
    frames, kept = (first.frame, second.frame), np.concatenate([first.kept, second.kept])
    is_first = np.arange(len(kept)) < first.frame.rows

    def differing(ids: NDArray[np.intp], among: NDArray[np.bool_]) -> int:
        surplus = np.bincount(ids[among], np.where(is_first[among], 1, -1))
        return int(max(surplus[surplus > 0].sum(), -surplus[surplus < 0].sum()))

    columns, row_ids = {}, np.zeros(len(kept), np.intp)
    for name in plan.columns:
        values = np.concatenate([(frame.numbers if name in frame.numbers else frame.codes)[name] for frame in frames])
        ids = np.unique(values, return_inverse=True)[1]
        columns[name] = differing(ids, kept & np.concatenate([frame.present(name) for frame in frames]))
        row_ids = np.unique(row_ids * len(kept) + ids, return_inverse=True)[1]
    cohorts = {
        name: differing(row_ids, kept & np.concatenate([cohort_mask(plan, name, frame) for frame in frames]))
        for name in plan.cohorts
    }
    return Difference(differing(row_ids, kept), columns, cohorts)
