"""Describes a job's protections, as its terms on the ledger define them."""

from node.ledger.contracts.training import Aggregation, Rule
from node.operator import shapes


def aggregation_as_json(aggregation: Aggregation) -> shapes.Aggregation:
    """The aggregation terms in the units of a job file."""
    return {
        "secure": aggregation.secure,
        "rule": aggregation.rule.name.lower(),
        "max_byzantine": aggregation.max_byzantine,
        "bits": aggregation.bits,
        "max_update": aggregation.max_update_billionths / 1e9 or None,
        "momentum": aggregation.momentum_millionths / 1e6,
    }


def aggregation_from_json(document: shapes.Aggregation) -> Aggregation:
    """The inverse of `aggregation_as_json`."""
    return Aggregation(
        secure=document["secure"],
        rule=Rule[document["rule"].upper()],
        max_byzantine=document["max_byzantine"],
        bits=document["bits"],
        max_update_billionths=round((document["max_update"] or 0) * 1e9),
        momentum_millionths=round(document["momentum"] * 1e6),
    )
