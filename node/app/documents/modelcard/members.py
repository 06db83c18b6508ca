"""A card's sections on the members: their contributions, incidents, data and reported metrics."""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Any, Final

from node.app.documents.modelcard.charts import COLOURS, GREY, Series, axis, line_chart, participation_chart
from node.app.documents.modelcard.markup import (
    Html,
    badge,
    digest,
    join,
    note,
    quoted,
    rounds_text,
    section,
    table,
    tag,
)
from node.app.documents.modelcard.terms import counted
from node.base.ml.selection import selection_of
from node.base.types import ZERO_DIGEST, OrgId
from node.ledger.audit.job_record import DataUse, JobRecord
from node.ledger.contracts.training import TrainingRound
from node.ledger.contracts.training.model_selection import discarded_before

METRIC_TITLES: Final = {
    "auc": "AUC",
    "accuracy": "Accuracy",
    "f1": "F1",
    "log_loss": "Log loss",
    "calibration_error": "Calibration error",
    "r_squared": "R²",
    "mean_error": "Mean absolute error",
    "c_index": "C-index",
    "loss": "Loss",
}
OVERALL: Final = "Mean, weighted by rows"


def contributions_section(record: JobRecord) -> Html:
    """Each member's weight and rounds, and everything that the job's records hold against it."""
    trained, result, weights = record.trained, record.result.training_round, record.job.weights
    orgs = record.proposed.terms.participants
    contributed = {str(org): [each.training_round for each in trained if org in each.candidates] for org in orgs}
    rows = [
        (
            org,
            "equal" if record.protection.aggregation.is_robust else f"{weight / sum(weights):.1%}",
            f"{len(numbers):,}",
            f"{len(trained) - len(numbers):,}",
            f"{sum(number <= result for number in numbers):,}",
        )
        for (org, numbers), weight in zip(contributed.items(), weights, strict=True)
    ]
    incidents = list(_incidents(record))
    return section(
        "Contributions",
        "proven",
        table(("Member", "Weight", "Rounds contributed", "Rounds missed", "Updates in this model"), rows, numeric=True),
        note(
            f"A robust rule ignores {counted(record)} counts. "
            if record.protection.aggregation.is_robust
            else f"Weights follow the declared {counted(record)} counts, up to the cap. The others share an absent "
            "member's weight. ",
            f"This model contains the updates up to round {result:,}.",
        ),
        participation_chart(contributed, len(trained)) if trained else "",
        tag("h3", "Recorded misbehaviour and incidents"),
        table(("Member", "Kind", "Record"), incidents) if incidents else tag("p", "None."),
        note(
            "This covers the job's own records. Only robust jobs detect false sums, and no job detects bad data. "
            "Faults in consensus are not part of a job."
        ),
    )


def data_section(record: JobRecord) -> Html:
    """What each member declared about its data, and the grants that the ledger checked."""
    declared = [(approval.org, f"{approval.rows:,}", digest(approval.data)) for approval in record.job.approvals]
    parts = [
        table(("Member", f"{counted(record).capitalize()}s", "Data fingerprint"), declared),
        note(
            f"Each member signed its {counted(record)} count and fingerprint when it approved the job. A fingerprint "
            "is a salted hash of a file, or the Merkle root of a registered data set. The ledger does not check them "
            "against the rows."
        ),
    ]
    if not record.uses:
        return section(
            "Data", "declared", *parts, note("No member named a registered data set, so no grant was checked.")
        )
    uses = [(use.org, join(quoted(use.used.data), f", version {use.used.version}"), _grant(use)) for use in record.uses]
    is_reused = len({use.used.data for use in record.uses}) < len(record.uses)
    return section(
        "Data",
        "declared",
        *parts,
        tag("h3", "Registered data sets and grants ", badge("proven")),
        table(("Member", "Data set", "Right to use it"), uses),
        note("The ledger checked each grant at approval, and again when each round opened."),
        note("A data set was used repeatedly, so its rows may be counted more than once.") if is_reused else "",
    )


def metrics_section(record: JobRecord, recipe: Mapping[str, Any]) -> Html:
    """The learning curve, and each member's metric for the result."""
    if record.pooled_metrics:
        return _pooled_section(record, recipe)
    if not record.metrics:
        reason = "No member published a metric. That needs a job with validation rows, and enough of them at a member."
        if record.protection.privacy_cost is not None:
            reason = "A differentially private job publishes no metrics, because they are computed without noise."
        return section("Performance", "declared", tag("p", reason))
    selection, title, result = selection_of(recipe), metric_title(recipe), record.result.training_round
    curves = metric_curves(record, recipe)
    series = [
        Series(name if len(curves) <= len(COLOURS) + 1 else "Members", list(curve.items()), colour, "1.2")
        for (name, curve), colour in zip(curves.items(), _colours(len(curves) - 1), strict=False)
    ]
    values = [value for curve in curves.values() for value in curve.values()]
    chart = line_chart(
        f"Learning curve: {title} on validation rows ({'higher' if selection.maximize else 'lower'} is better)",
        axis("Round", 0, len(record.trained), integers=True),
        axis(title, min(values), max(values)),
        [*series, Series(OVERALL, list(curves[OVERALL].items()))],
        marker=(result, f"This model (round {result:,})"),
    )
    last = max(record.metrics)
    headings = {last: f"Last evaluated (round {last:,})", 0: "Starting model"}
    headings[result] = f"This model (round {result:,})"
    shown = sorted(headings)
    rows = [(name, *(metric_text(curve.get(number)) for number in shown)) for name, curve in curves.items()]
    bounds = selection.bounds
    steps = "in steps of 2%" if bounds is None else f"in 50 steps, clipped to the range {bounds[0]:g} to {bounds[1]:g}"
    return section(
        "Performance",
        "declared",
        chart,
        table((title, *(headings[number] for number in shown)), rows, numeric=True),
        note(
            f"Each member scored the models on its own validation rows and published the result {steps}. "
            "The same scores selected this model, so they are optimistic; they don't replace an independent test set."
        ),
    )


def _pooled_section(record: JobRecord, recipe: Mapping[str, Any]) -> Html:
    names = join(
        "The participants summed these validation metrics under masks: ", quoted(", ".join(record.pooled_metrics)), "."
    )
    if record.selected is None or record.selected.steps is None:
        reason = "This model has no score. That needs 50 validation examples in total."
        return section("Performance", "declared", tag("p", names), tag("p", reason))
    selection = selection_of(recipe)
    # Rounded, because the last bit of a power differs between machines.
    score = metric_text(float(f"{selection.value_of(record.selected.steps):.6g}"))
    bounds = selection.bounds
    steps = "in steps of 2%" if bounds is None else f"in 50 steps, clipped to the range {bounds[0]:g} to {bounds[1]:g}"
    headings = (metric_title(recipe), f"This model (round {record.result.training_round:,})")
    return section(
        "Performance",
        "declared",
        tag("p", names),
        table(headings, [("Mean, weighted by validation examples", score)], numeric=True),
        note(
            f"They selected this model by the exact mean, and published it {steps}. It is optimistic, and doesn't "
            "replace an independent test set. For a metric such as AUC, it is not the value on the pooled rows."
        ),
    )


def clipping_warning(record: JobRecord, recipe: Mapping[str, Any]) -> Html | None:
    """A warning if the result's metric may be worse than published. The proposer chooses the range that clips it."""
    selection, reported = selection_of(recipe), record.metrics.get(record.result.training_round, {})
    orgs = sorted(org for org, steps in reported.items() if not steps)
    if selection.bounds is None or not orgs:
        return None
    return join(
        tag("b", "The metric is clipped. "),
        f"The score from {', '.join(orgs)} is the worst that could be published "
        f"({metric_text(selection.value_of(0))}), so the model's true {metric_title(recipe)} may be much worse.",
    )


def metric_title(recipe: Mapping[str, Any]) -> str:
    """The name of the metric that members publish."""
    name = selection_of(recipe).name
    return METRIC_TITLES.get(name, name)


def metric_text(value: float | None) -> str:
    """A metric with three decimals, or three significant digits if it is very small or large."""
    if value is None:
        return "n/a"
    return f"{value:.3f}" if value == 0 or 0.01 <= abs(value) < 1e5 else f"{value:.3g}"


def metric_curves(record: JobRecord, recipe: Mapping[str, Any]) -> dict[str, dict[int, float]]:
    """Each member's metric by round, followed by `OVERALL`."""
    selection, rows = selection_of(recipe), {approval.org: approval.rows for approval in record.job.approvals}
    curves: dict[str, dict[int, float]] = {name: {} for name in (*rows, OVERALL)}
    for number, reported in record.metrics.items():
        for org, steps in reported.items():
            # Rounded, because the last bit of a power differs between machines.
            curves[org][number] = float(f"{selection.value_of(steps):.6g}")
        total = math.fsum(curves[org][number] * rows[org] for org in reported)
        curves[OVERALL][number] = total / sum(rows[org] for org in reported)
    return curves


def _colours(members: int) -> tuple[str, ...]:
    return COLOURS[:members] if members <= len(COLOURS) else (GREY,) * members


def _incidents(record: JobRecord) -> Iterator[tuple[str, str, str]]:
    for false in record.false_sums:
        yield false.org, tag("b", "Misbehaviour"), f"Signed a false sum in round {false.training_round}"
    rounds: dict[tuple[str, OrgId, str], list[int]] = defaultdict(list)
    for each in record.rounds:
        for incident in _incidents_in(each, is_secure=record.protection.aggregation.secure):
            rounds[incident].append(each.training_round)
        if record.protection.aggregation.secure and (discarded := discarded_before(each)):
            text = f"The average update outgrew its range, so {discarded:,} values were discarded"
            yield "All", "Notice", f"{text} in round {each.training_round - 1}"
    for (kind, org, text), numbers in sorted(rounds.items()):
        yield org, tag("b", kind) if kind == "Misbehaviour" else kind, f"{text} in {rounds_text(numbers)}"
    for left in record.job.left_out:
        yield left.org, "Left or excluded", join("Recorded reason: “", quoted(left.why), "”")


def _incidents_in(record: TrainingRound, *, is_secure: bool) -> Iterator[tuple[str, OrgId, str]]:
    for conflict in record.conflicts:
        yield "Misbehaviour", conflict.org, "Reported two different models"
    reports = [(have.org, have.model) for have in record.haves] + [(each.org, each.model) for each in record.prepared]
    for org, model in reports:
        if record.model is not None and model != record.model:
            text = "Could not compute the model" if model == ZERO_DIGEST else "Reported another model than the quorum"
            yield "Disagreement", org, text
    for org in record.dropped:
        yield "Absence", org, "Dropped out or was late"
    for commitment in record.commitments:
        if commitment.clipped and not is_secure:
            yield "Notice", commitment.org, "Clipped update values that exceeded the scale"


def _grant(use: DataUse) -> str:
    basis, request = use.used.basis, use.request
    if basis is None:
        return "Owner"
    if request is None:
        return join(
            f"Authorization, {'in force' if use.is_authorized else 'since withdrawn or replaced'}: ", digest(basis)
        )
    state = request.state.name.lower()
    parts = [
        "Request for “",
        quoted(request.purpose),
        f"”, {'' if state == 'granted' else 'since '}{state}: ",
        digest(basis),
    ]
    if request.agreement is not None:
        parts += [Html("<br>"), "Under agreement ", digest(request.agreement)]
    return join(*parts)
