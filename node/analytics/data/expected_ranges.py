"""Finds the columns whose values are mostly outside the plan's `range`, as they are in another unit."""

from node.analytics.spec.plan import NumericColumn, Plan
from node.analytics.sums.frame import Frame
from node.base.messages import Message
from node.tables.plausible_ranges import why_mostly_outside


def range_findings(plan: Plan, frame: Frame) -> list[str]:
    """For the owner only: they quote its values."""
    if plan.disclosure == "guarded" and frame.rows < plan.k:
        return []  # No query uses these rows.
    findings = []
    for name, column in plan.columns.items():
        if not isinstance(column, NumericColumn) or column.range is None or column.date:
            continue
        if reason := why_mostly_outside(frame.numbers[name], column.range, "study"):
            finding = Message.finding(
                "out-of-range",
                "column {column}: {reason}. {advice}",
                column=name,
                reason=reason,
                advice=Message.of(
                    "Check the unit and the thousands separator, and fix the file with {lepton data convert}"
                ),
            )
            findings.append(finding)
    return findings
