"""A model's published score: the mean of the members' metrics, weighted by their rows.

A robust job trims its `faulty` highest and lowest metrics, and no member counts for more rows than the one with the
(`faulty` + 1)-th most, so false reports and false row counts stay within the range of honest ones.
"""

from collections.abc import Mapping

from node.base.ml.selection import Selection, exact_values
from node.base.types import OrgId


def published_score(
    steps: Mapping[OrgId, int], rows: Mapping[OrgId, int], faulty: int, selection: Selection
) -> float | None:
    """The score of a model for which members reported these steps; None if there are too few reports."""
    counted = counted_reports(steps, rows, faulty)
    total = sum(weight for _, weight in counted)
    return sum(selection.value_of(one) * weight for one, weight in counted) / total if total else None


def compare(new: Mapping[OrgId, int], old: Mapping[OrgId, int], rows: Mapping[OrgId, int], faulty: int) -> int:
    """1 if the new model has the better score, 0 in a tie, and otherwise -1. Integer arithmetic only.

    Only members that evaluated both models count, so that a model cannot win because a member with hard data was
    absent. If they are too few, the new model wins, as in a job without metrics. Otherwise a malicious member could
    keep an untrained model as the result by withholding its reports.
    """
    common = sorted(new.keys() & old.keys())
    sides = [counted_reports({org: steps[org] for org in common}, rows, faulty) for steps in (new, old)]
    if not sides[0]:
        return 1
    values = exact_values({steps for side in sides for steps, _ in side})
    new_sum, old_sum = (sum(values[steps] * weight for steps, weight in side) for side in sides)
    new_rows, old_rows = (sum(weight for _, weight in side) for side in sides)
    difference = new_sum * old_rows - old_sum * new_rows
    return (difference > 0) - (difference < 0)


def counted_reports[Name: str, Score: (int, float)](
    steps: Mapping[Name, Score], rows: Mapping[Name, int], faulty: int
) -> list[tuple[Score, int]]:
    """The steps and weight of each report that counts."""
    if not faulty:
        return [(one, rows[org]) for org, one in steps.items()]
    if len(steps) <= 2 * faulty:
        return []
    rows_max = sorted(rows.values())[-faulty - 1]
    return sorted((one, min(rows[org], rows_max)) for org, one in steps.items())[faulty:-faulty]
