"""The protocol version that a plan needs."""

from node.analytics.spec.compatibility import EXCLUSIVE_SINCE, NEWER_SINCE, VERSION_4_SINCE, newer_part
from node.analytics.spec.conditions import deduplicating
from node.analytics.spec.expressions.factors import FACTOR_FUNCTIONS
from node.analytics.spec.expressions.syntax import parse_expression
from node.analytics.spec.plan import Plan


def why_too_new(plan: Plan, protocol: int) -> str:
    """Why some members of a network with this protocol version may be unable to read the plan, if they may."""
    conditions = (text for cohort in plan.cohorts.values() for text in cohort.where)
    if protocol < VERSION_4_SINCE and (newer := deduplicating(conditions)):
        return f"{newer[0]} needs protocol version {VERSION_4_SINCE}. Run `lepton network upgrade`. Or remove it"
    if protocol < EXCLUSIVE_SINCE and (plan.print_small_counts or not plan.exclusive):
        line = "print_small_counts = true" if plan.print_small_counts else "exclusive = false"
        return (
            f"`{line}` needs protocol version {EXCLUSIVE_SINCE}, but the network has {protocol}. "
            "Run `lepton network upgrade`. Or remove that line"
        )
    if protocol < EXCLUSIVE_SINCE and plan.declared_factors:
        return (
            f"columns.{plan.declared_factors[0]}: `r_class` needs protocol version {EXCLUSIVE_SINCE}. "
            "Run `lepton network upgrade`. Or remove that line, and write factor(x) in formulas"
        )
    derived = [own.expression for own in plan.columns.values() if own.expression and protocol < EXCLUSIVE_SINCE]
    if text := next((text for text in derived if parse_expression(text).calls(*FACTOR_FUNCTIONS)), None):
        return f"{text} needs protocol version {EXCLUSIVE_SINCE}. Run `lepton network upgrade`. Or use factor()"
    if protocol >= NEWER_SINCE or (part := newer_part(plan)) is None:
        return ""
    table, _, key = part.rpartition(".")
    fill = ', and fill in the empty cells with lepton data convert (type = "checkbox")' if key == "checkbox" else ""
    return (
        f"{table and f'{table}: '}`{key}` needs protocol version {NEWER_SINCE}, but the network has {protocol}. "
        f"Run `lepton network upgrade`. Or remove that line{fill}"
    )
