"""Describes a job's terms for the commands, the dashboard and MLflow. See `protections` for what they protect."""

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from node.operator import shapes

_NAMES: Final = ("rounds", "minimum", "participants", "deadline_ms", "weight_cap", *shapes.JobOptions.__annotations__)

Translate = Callable[..., str]
"""Translates an English format string, and fills it in from keyword arguments."""


def applicable_terms(job: Mapping[str, Any]) -> dict[str, Any]:
    """The terms in a job's JSON that have an effect, with the values that its proposer wrote. The others are None."""
    terms: dict[str, Any] = {name: job.get(name) for name in _NAMES}
    if boosting := job.get("boosting"):
        # The ledger counts a tree job's sums, each of which is exact and waits for all participants.
        terms |= {"rounds": boosting["rounds_max"], "patience": boosting["patience"]}
        terms |= {"aggregation": {"secure": job["aggregation"]["secure"]}, "deadline_ms": None, "weight_cap": None}
    return terms


def describe_terms(job: Mapping[str, Any], translate: Translate = str.format) -> Iterator[tuple[str, str]]:
    """The topic and text of each term that says how a job's rounds run."""
    terms, is_boosted = applicable_terms(job), bool(job.get("boosting"))
    yield translate("Aggregation"), ", ".join(_aggregation(terms["aggregation"], translate))
    if terms["patience"]:
        yield translate("Early stopping"), _early_stopping(terms["patience"], translate, is_boosted=is_boosted)
    yield translate("Minimum contributors"), str(terms["minimum"])
    if terms["deadline_ms"] is None:
        yield translate("Timeout"), translate("none: the job waits for a missing participant")
    else:
        yield translate("Timeout"), translate("{count} s without progress", count=f"{terms['deadline_ms'] / 1000:g}")
    if terms["weight_cap"] is not None:
        yield translate("Weight cap"), translate("{factor} times an equal share", factor=f"{terms['weight_cap']:g}")


def _aggregation(aggregation: Mapping[str, Any], translate: Translate) -> Iterator[str]:
    if "rule" not in aggregation:
        yield translate("exact sums of histograms, over all participants")
        return
    yield aggregation["rule"]
    yield translate("8-bit updates") if aggregation["bits"] == 8 else translate("full precision")
    if aggregation["momentum"]:
        yield translate("server momentum {value}", value=f"{aggregation['momentum']:g}")
    if aggregation["max_update"]:
        yield f"max_update {aggregation['max_update']:g}"


def _early_stopping(patience: int, translate: Translate, *, is_boosted: bool) -> str:
    if is_boosted and patience == 1:
        return translate("after 1 boosting round without a lower validation loss")
    if is_boosted:
        return translate("after {count} boosting rounds without a lower validation loss", count=f"{patience:,}")
    if patience == 1:
        return translate("after 1 round without improvement")
    return translate("after {count} rounds without improvement", count=f"{patience:,}")
