"""Formats the weighted means of a secure job that pools its validation scores."""

from collections.abc import Mapping, Sequence
from typing import Any

from node.app.text.member_lists import some_of
from node.base.messages import Message
from node.base.ml.metrics import REPORTED_ROWS_MIN
from node.cli.basics import print_table, print_text
from node.learning.spec.job import JobSpec


def print_pooled(job: Mapping[str, Any]) -> None:
    """Print the weighted means of the first, the selected and the last model."""
    metric = JobSpec.from_json(job["recipe"]).selection.name
    entries = [entry for entry in job["figures"] if entry.get("pooled_scores")]
    if not entries:
        print_text(_why_none(job, metric))
        return
    selected = [entry for entry in entries if entry["training_round"] == job["model_round"]]
    shown = {entry["training_round"]: entry["pooled_scores"] for entry in (entries[0], *selected, entries[-1])}
    columns = [f"round {number}{' (result)' if number == job['model_round'] else ''}" for number in shown]
    rows = [(name, *(_precise(one["means"].get(name)) for one in shown.values())) for name in job["pooled_metrics"]]
    rows.append(("examples", *(f"{one['examples'].get(metric, 0):,}" for one in shown.values())))
    rows.append(("members", *(str(len(one["members"])) for one in shown.values())))
    print_table("weighted means on held-out rows", ["", *columns], rows)
    lines = [
        "Each member's score is weighted by its examples. "
        "For AUC, F1 or a class-weighted loss, that isn't the value on the pooled rows."
    ]
    lines += filter(None, (membership_change(job["figures"], entry) for entry in entries))
    print_text("\n".join(lines))


def membership_change(figures: Sequence[Mapping[str, Any]], entry: Mapping[str, Any]) -> str:
    """A note if this model was scored by other members or on other examples than the one before it."""
    number, scores = entry["training_round"], entry.get("pooled_scores")
    earlier = [one["pooled_scores"] for one in figures if one["training_round"] < number and one.get("pooled_scores")]
    if not scores or not earlier:
        return ""
    if earlier[-1]["members"] == scores["members"]:
        return _count_change(number, earlier[-1]["examples"], scores["examples"])
    before, now = earlier[-1]["members"], scores["members"]
    changes = {"without": [org for org in before if org not in now], "with": [org for org in now if org not in before]}
    change = " and ".join(f"{word} {some_of(orgs)}" for word, orgs in changes.items() if orgs)
    return f"From round {number}, the means are {change}, so they are not compared directly with earlier ones."


def _count_change(number: int, before: Mapping[str, int], now: Mapping[str, int]) -> str:
    name = next((name for name in now if before.get(name, now[name]) != now[name]), None)
    if name is None:
        return ""
    return Message.finding(
        "examples-differ",
        "from round {round}, {metric} is scored on {now:,} examples instead of {before:,}, because it is undefined at "
        "a member for some models. Those scores may not be comparable.",
        round=number,
        metric=name,
        now=now[name],
        before=before[name],
    )


def _why_none(job: Mapping[str, Any], metric: str) -> str:
    published = next((entry for entry in job["figures"] if entry["together"] is not None), None)
    if published is None:
        return f"No weighted mean is known. It needs {REPORTED_ROWS_MIN} validation examples in total."
    return (
        f"The model of round {published['training_round']} has a weighted mean {metric} of about "
        f"{published['together']:.3g}. Only the job's participants have the exact scores."
    )


def _precise(value: float | None) -> str:
    return "" if value is None else f"{value:.5g}"
