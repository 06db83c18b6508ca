"""Describes a job's terms for the commands, the dashboard and MLflow. See `protections` for what they protect."""

import math
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Any, Final

from node.app.text.member_lists import LISTED_MAX
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.edge.rpc import shapes
from node.learning.spec.history_text import series_settings
from node.learning.spec.job import JobSpec
from node.learning.spec.privacy import count_heading
from node.learning.spec.site_arguments import describe_declared
from node.learning.spec.time_limit import TimeLimit
from node.ledger.contracts.training.weights import WEIGHT_SUM_MAX, stated_shares, weight_error

_NAMES: Final = ("rounds", "minimum", "participants", "deadline_ms", "weight_cap", *shapes.JobOptions.__annotations__)
WEIGHT_ERROR_MAX: Final = 0.01
"""Fine weights avoid a larger difference between a weight and its stated share."""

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


def describe_terms(job: Mapping[str, Any], translate: Translate = Message.of) -> Iterator[tuple[str, str]]:
    """The topic and text of each term that says how a job's rounds run."""
    if evaluation := job.get("evaluation"):
        yield translate("Evaluated model"), f"SHA-256 {evaluation['model']}"
        if evaluation["job"] is not None:
            yield translate("Trained by job"), evaluation["job"][:16]
        yield translate("Metrics"), ", ".join(evaluation["metrics"])
        return
    terms, is_boosted = applicable_terms(job), bool(job.get("boosting"))
    yield translate("Aggregation"), Message(", ").join(_aggregation(terms["aggregation"], translate))
    if optimizer := terms["server_optimizer"]:
        yield translate("Server optimizer"), Message(", ").join(_optimizer(optimizer, translate))
    if terms["patience"]:
        yield translate("Early stopping"), _early_stopping(terms["patience"], translate, is_boosted=is_boosted)
    if terms["pooled_metrics"]:
        yield translate("Pooled validation"), ", ".join(terms["pooled_metrics"])
    yield translate("Minimum contributors"), str(terms["minimum"])
    if terms["deadline_ms"] is None:
        yield translate("Timeout"), translate("none: the job waits for a missing participant")
    else:
        yield translate("Timeout"), translate("{count} s without progress", count=f"{terms['deadline_ms'] / 1000:g}")
    if (limit := JobSpec.from_json(job.get("recipe")).time_limit) is not None:
        yield translate("Time limit"), _time_limit(limit, terms["minimum"], translate)
    if terms["weight_cap"] is not None:
        yield translate("Weights"), describe_weights(job, translate)


def _time_limit(limit: TimeLimit, minimum: int, translate: Translate) -> str:
    seconds = f"{limit.seconds:g}"
    if limit.steps_min is None:
        return translate(
            "{seconds} s for each round, which then closes without late members once {count} have finished",
            seconds=seconds,
            count=str(minimum),
        )
    return translate(
        "{seconds} s for each round, but no member stops before step {count}",
        seconds=seconds,
        count=str(limit.steps_min),
    )


def describe_weights(job: Mapping[str, Any], translate: Translate = Message.of) -> str:
    """How the participants' updates are weighted, and once all have approved, each one's share."""
    orgs, rows, cap = job["participants"], job.get("rows", {}), job["weight_cap"]
    if job.get("boosting"):
        return translate("in proportion to rows")
    if job["aggregation"]["rule"] != "fedavg" or cap == 1:
        return translate("equal")
    if cap >= len(orgs):
        rule = translate("in proportion to rows")
    else:
        rule = translate("in proportion to rows, but at most {factor} times an equal share", factor=f"{cap:g}")
    if not job.get("weights"):
        return rule
    orgs, weights = sharing_members(job), job["weights"]
    shares = {org: weights[org] / sum(weights[one] for one in orgs) for org in orgs}
    by_rows = {org: rows[org] / sum(rows[one] for one in orgs) for org in orgs}
    if len(orgs) > LISTED_MAX:
        text: str = Message(rule, ": ", _span(shares.values(), translate))
        listed = _span(by_rows.values(), translate)
    else:
        text = Message(rule, ": ", ", ".join(f"{org} {share:.0%}" for org, share in shares.items()))
        listed = ", ".join(f"{share:.0%}" for share in by_rows.values())
    if any(abs(shares[org] - by_rows[org]) >= 0.01 for org in orgs) or len(orgs) > LISTED_MAX:
        text = translate("{weights} (shares of the rows: {shares})", weights=text, shares=listed)
    return _with_rounding_note(text, job, translate)


def _with_rounding_note(text: str, job: Mapping[str, Any], translate: Translate) -> str:
    """Only whole weights get a note. A fine one is off only for a member with under 1/100,000 of the rows."""
    weights = [job["weights"][org] for org in job["participants"]]
    shares = stated_shares([job["rows"][org] for org in job["participants"]], round(1000 * job["weight_cap"]))
    error = float(weight_error(weights, shares))
    if not error or sum(weights) > WEIGHT_SUM_MAX:
        return text
    if error <= WEIGHT_ERROR_MAX:
        bound = math.ceil(1000 * error) / 1000
        return translate("{weights}. Rounding changes a weight by up to {error}", weights=text, error=f"{bound:.1%}")
    return translate(
        "{weights}. Rounding changes a weight by up to {error}; a continued job avoids that",
        weights=text,
        error=f"{error:.1%}",
    )


def series_rows(spec: JobSpec) -> list[tuple[str, str]]:
    """A table's rows for the group, the time and the history features, if the recipe is valid and has any."""
    try:
        return list(series_settings(spec.recipe).items())
    except LearnerError:
        return []


def constraint_rows(spec: JobSpec) -> list[tuple[str, str]]:
    """A table's row that says what the monotone constraints guarantee, if the recipe is valid and has any."""
    try:
        recipe = spec.recipe
    except LearnerError:
        return []
    predicted = Message.of("the predicted {label}", label=recipe.label_name)
    if recipe.is_classification:
        value = (recipe.classes or ("1",))[-1]
        predicted = Message.of("the probability that {label} is {value}", label=recipe.label_name, value=value)
    templates = {
        1: "{predicted} never falls with higher {columns}",
        -1: "{predicted} never rises with higher {columns}",
    }
    lines = [
        Message.of(template, predicted=predicted, columns=", ".join(names))
        for direction, template in templates.items()
        if (names := [name for name, own in recipe.constraints.items() if own == direction])
    ]
    return [("monotone constraints", Message("\n").join(lines))] if lines else []


def site_argument_rows(spec: JobSpec) -> list[tuple[str, str]]:
    """A table's row for the arguments that each member may set, if there are any."""
    return [("site arguments", describe_declared(spec.site_arguments))] if spec.site_arguments else []


def site_argument_notes(choices: Sequence[str]) -> list[str]:
    """A note with this member's values, if it has set any."""
    if not choices:
        return []
    return [Message.of("At your site, the script runs with {arguments}.", arguments=" ".join(choices))]


def count_title(job: Mapping[str, Any]) -> str:
    """What the numbers in a job's `rows` count, such as `training rows`."""
    if "evaluation" in job:
        return "scored examples"
    spec = JobSpec.from_json(job["recipe"])
    return count_heading(job.get("privacy_unit"), is_private=spec.claims_privacy, holds_out=spec.holds_out)


def sharing_members(job: Mapping[str, Any]) -> list[str]:
    """The participants among which the weight is shared: while the job runs, only those that still take part."""
    gone = job.get("left_out", ()) if job.get("state") in ("preparing", "training") else ()
    return [org for org in job["participants"] if org not in gone]


def _span(shares: Collection[float], translate: Translate) -> str:
    return translate("{low} to {high} each", low=f"{100 * min(shares):.3g}%", high=f"{100 * max(shares):.3g}%")


def _optimizer(optimizer: Mapping[str, Any], translate: Translate) -> Iterator[str]:
    yield optimizer["name"]
    for name, value in optimizer["settings"].items():
        if value is not False:
            yield name if value is True else f"{name} {value:g}"
    if optimizer["start"]:
        yield translate("continues from an earlier job's state")


def _aggregation(aggregation: Mapping[str, Any], translate: Translate) -> Iterator[str]:
    if "rule" not in aggregation:
        yield translate("exact sums of histograms, over all participants")
        return
    yield aggregation["rule"]
    bits = aggregation["bits"]
    yield translate("{bits}-bit updates", bits=str(bits)) if bits <= 16 else translate("full precision")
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
