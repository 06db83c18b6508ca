"""The sentences that describe an evaluation, in its review and its protections. The dashboard translates them."""

from collections.abc import Mapping
from typing import Any, Final

from node.base.messages import Message
from node.base.ml.metrics import REPORTED_ROWS_MIN
from node.learning.spec.job import JobSpec

ALL_EXAMPLES: Final = "The model is scored on all labelled examples in your data. Nothing is trained."
OWN_SPLIT: Final = "The model's code decides which of your examples it scores. Nothing is trained."
LEAVES: Final = "Your number of examples and your scores ({metrics}), but no rows, predictions or model updates."
MASKED: Final = (
    "Your own score is masked: the participants and {proposer} see only the weighted mean of {count} members, unless "
    "all the others collude or cannot compute a metric."
)
VISIBLE: Final = "Your own score will be visible to {readers}, because masks need at least 3 participants."
STAYS: Final = "Your score stays at this member."
COUNTS: Final = "All members permanently see your number of examples, but no score."
NO_MINIMUM: Final = "Your score is sent even if it rests on fewer than {minimum} examples."
TRAINED_HERE: Final = (
    "The model was also trained at {trainers}. Their scores are too optimistic, unless they give it data that it has "
    "not seen."
)
UNTIL: Final = "One pass over your data, once all participants have approved."
WAITS: Final = "Not tolerated. The evaluation waits while a participant is offline, and fails if one leaves."
RISK: Final = "Scores are exact, so a model that was built for the purpose can reveal information about a person."
RISK_PROGRAM: Final = "A dishonest program could hide a few values from your rows in its scores."
RISK_RATIO: Final = "A pooled score such as Dice or F1 does not hide your own if you have all the positive cases."
MEANS: Final = "Each is the mean of the members' scores, weighted by their examples, and not that of pooled rows."
RATIOS: Final = "A metric that `evaluate` returns as (numerator, denominator) is that of the pooled rows, though."
UNDEFINED: Final = "An undefined metric needs both classes, or is not among those that the model's code returns."
IMPRECISE: Final = "A score that rests on fewer than {minimum} examples is imprecise."


def text_values(job: Mapping[str, Any]) -> dict[str, object]:
    """The values of the sentences' fields."""
    evaluation = job["evaluation"]
    return {
        "metrics": ", ".join(evaluation["metrics"]),
        "proposer": job["proposer"],
        "count": len(job["participants"]),
        "readers": ", ".join(sorted({*job["participants"], job["proposer"]})),
        "trainers": ", ".join(evaluation["trainers"]),
        "minimum": REPORTED_ROWS_MIN,
    }


def examples(spec: JobSpec) -> str:
    """Which examples are scored."""
    return OWN_SPLIT if spec.family.owns_loop else ALL_EXAMPLES


def visibility(job: Mapping[str, Any]) -> str:
    """Who can see a participant's own score."""
    if job["aggregation"]["secure"]:
        return MASKED
    return STAYS if job["participants"] == [job["proposer"]] else VISIBLE


def caveats(job: Mapping[str, Any]) -> list[str]:
    """What can make the scores misleading."""
    return [TRAINED_HERE] if job["evaluation"]["trainers"] else []


def score_notes(job: Mapping[str, Any]) -> list[str]:
    """What to know about the scores of an evaluation that has them."""
    scores = job["evaluation"]["mean_scores"].values()
    settings = JobSpec.from_json(job["recipe"]).evaluation
    sentences = []
    if len(job["participants"]) > 1:
        sentences.append(MEANS)
        if settings is not None and settings.sums_ratios:
            sentences.append(RATIOS)
    if any(score["mean"] is None for score in scores):
        sentences.append(UNDEFINED)
    if any(0 < score["examples"] < REPORTED_ROWS_MIN for score in scores):
        sentences.append(IMPRECISE)
    return [Message.of(sentence, **text_values(job)) for sentence in (*sentences, *caveats(job))]
