"""Completes a plan with the levels that the owners' approvals add to its open columns."""

from collections.abc import Collection

from node.analytics.spec.derived import declared_fields, parse_with_derived
from node.analytics.spec.level_texts import in_r_order
from node.analytics.spec.plan import Plan


def with_added_levels(plan: Plan, added: Collection[tuple[str, str]]) -> Plan:
    """`added` has pairs of a column and a level, and may be a peer's. Raises `AnalyticsError`.

    R's order is kept, unless the plan has its own. A column that is not open changes only if it is derived from one.
    """
    fields = plan.model_dump() | {"columns": {name: declared_fields(plan, name) for name in plan.columns}}
    for name in plan.open_columns:
        column = plan.categorical(name)
        new = {level for own, level in added if own == name}.difference(column.levels, column.missing)
        levels = (*column.levels, *in_r_order(sorted(new)))
        fields["columns"][name]["levels"] = in_r_order(levels) if column.levels == in_r_order(column.levels) else levels
    return parse_with_derived(fields)
