"""Which earlier tables conflict with a new one."""

from dataclasses import replace

import pytest

from node.engine.training.algorithms.table_history import LevelOrder, MergeRules

BY_ORDER = MergeRules(False, 5, False, (LevelOrder("g", ("a", "b", "c")),))
BY_COUNTS = replace(BY_ORDER, by_counts=True)


@pytest.mark.parametrize(
    ("earlier", "change", "has_conflict"),
    [
        (BY_ORDER, {}, False),
        (BY_ORDER, {"k": 10, "is_per_site": True}, False),
        (BY_ORDER, {"orders": (LevelOrder("g", ("a", "x", "c")),)}, False),
        (BY_ORDER, {"orders": (LevelOrder("h", ("c", "b", "a")),)}, False),
        (BY_ORDER, {"orders": (LevelOrder("g", ("c", "x", "a")),)}, True),
        (BY_ORDER, {"by_counts": True}, True),
        (BY_COUNTS, {"orders": (LevelOrder("g", ("c", "b", "a")),)}, False),
        (BY_COUNTS, {"k": 10}, True),
        (BY_COUNTS, {"is_per_site": True}, True),
    ],
)
def test_rules_conflict_if_they_can_choose_other_partners(earlier, change, has_conflict):
    later = replace(earlier, **change)

    assert later.conflicts_with(earlier) is has_conflict
    assert earlier.conflicts_with(later) is has_conflict
