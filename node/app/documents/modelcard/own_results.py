"""A card's optional section with one member's results on its own rows, which nothing proves.

Anyone with a card can replace these results. They hold only numbers, so they cannot add a claim or markup to the page.
"""

from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from node.app.documents.modelcard.charts import GREY, SQUARE, Series, axis, line_chart
from node.app.documents.modelcard.markup import Html, note, section, table, tag
from node.app.documents.modelcard.members import METRIC_TITLES, metric_text, metric_title
from node.base.errors import describe_errors
from node.learning.evaluation.reports import ModelComparison, ModelReport
from node.ledger.audit.job_record import JobRecord

POINTS_MAX: Final = 256
JSON_BYTES_MAX: Final = 64 << 10
SELECTED: Final = "selected"
"""The key of the job's selection metric, if it is a program's own."""


_Model = Literal["local_only", "federated", "fine_tuned"]
_Verdict = Literal["better", "worse", "inconclusive", "too_few_rows"]
_Share = Annotated[float, Field(ge=0, le=1)]
_Curve = Annotated[tuple[tuple[_Share, _Share], ...], Field(max_length=POINTS_MAX)]

_MODELS: Final[dict[_Model, str]] = {"local_only": "local-only", "federated": "federated", "fine_tuned": "fine-tuned"}
_VERDICTS: Final[dict[_Verdict, str]] = {
    "better": "The {} model is significantly better than the {} model.",
    "worse": "The {} model is significantly worse than the {} model.",
    "inconclusive": "The {} and {} models do not differ significantly.",
    "too_few_rows": "There are too few rows to compare the {} and {} models.",
}


class OwnResults(BaseModel):
    """One member's evaluation of a job's result."""

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True, allow_inf_nan=False)

    org: str
    """A participant of the job."""
    rows: int = Field(ge=0, le=2**53)
    is_validation: bool
    """Whether the rows are the member's validation rows of the job, rather than a file that it chose."""
    metrics: dict[_Model, dict[str, tuple[float, float | None]]]
    """Each model's metrics with their standard errors, by a key of `METRIC_TITLES` or `SELECTED`."""
    verdicts: tuple[tuple[_Model, _Model, _Verdict], ...] = Field(default=(), max_length=3)
    """How a model compares with a baseline."""
    roc: _Curve = ()
    """The federated model's false positive and true positive rates."""
    calibration: _Curve = ()
    """The federated model's mean predicted probability and observed frequency, for each bin."""


def own_results_of(org: str, results: ModelReport | ModelComparison, *, is_validation: bool) -> OwnResults:
    """The part of an evaluation that goes on a card. Of a program's own metrics, that is only the selection metric."""
    reports: dict[_Model, ModelReport]
    if isinstance(results, ModelComparison):
        reports, differences = results.reports, results.differences
    else:
        reports, differences = {"federated": results}, ()
    federated = reports["federated"]
    return OwnResults(
        org=org,
        rows=federated.rows,
        is_validation=is_validation,
        metrics={
            model: {
                name if name in METRIC_TITLES else SELECTED: (estimate.value, estimate.standard_error)
                for name, estimate in report.metrics.items()
                if name in METRIC_TITLES or name == report.metric
            }
            for model, report in reports.items()
        },
        verdicts=tuple((each.model, each.baseline, each.verdict) for each in differences),
        roc=federated.roc,
        calibration=tuple((each.predicted, each.observed) for each in federated.calibration),
    )


def read_own_results(document: bytes, record: JobRecord) -> OwnResults:
    """Parse the results. Raises `ValueError`."""
    if len(document) > JSON_BYTES_MAX:
        raise ValueError(f"it exceeds {JSON_BYTES_MAX} bytes")
    try:
        own = OwnResults.model_validate_json(document)
    except ValidationError as error:
        raise ValueError(describe_errors(error)) from error
    if own.org not in record.proposed.terms.participants:
        raise ValueError("only a participant of the job can add its results")
    if any(name not in (*METRIC_TITLES, SELECTED) for metrics in own.metrics.values() for name in metrics):
        raise ValueError("it has an unknown metric")
    return own


def own_section(own: OwnResults, record: JobRecord, recipe: Mapping[str, Any]) -> Html:
    """The comparison of models, and the ROC and calibration plots."""
    models = {title.capitalize(): own.metrics[kind] for kind, title in _MODELS.items() if kind in own.metrics}
    rows = [
        (title, *(_estimate(*metrics.get(name, (None, None))) for metrics in models.values()))
        for name, title in {SELECTED: metric_title(recipe), **METRIC_TITLES}.items()
        if any(name in metrics for metrics in models.values())
    ]
    plots = [
        line_chart(
            title,
            axis(x_label, 0, 1),
            axis(y_label, 0, 1),
            [Series(diagonal, [(0, 0), (1, 1)], GREY, "1.2", is_dashed=True), Series("Federated model", points)],
            width=SQUARE,
        )
        for title, x_label, y_label, diagonal, points in (
            ("ROC curve", "False positive rate", "True positive rate", "Chance", own.roc),
            ("Calibration", "Predicted probability", "Observed frequency", "Perfectly calibrated", own.calibration),
        )
        if points
    ]
    verdicts = [
        _VERDICTS[verdict].format(_MODELS[model], _MODELS[baseline]) for model, baseline, verdict in own.verdicts
    ]
    source = "its validation rows" if own.is_validation else "a file that it chose, which may include training rows"
    is_private = record.protection.privacy_cost is not None
    return section(
        "One member's own results",
        "unverified",
        tag(
            "p",
            f"The card's author says that {own.org} measured these results on {source} (n = {own.rows:,}). They are "
            "not on the ledger. Anyone could have replaced them, and verification does not check them.",
        ),
        table(("Metric ± standard error", *models), rows, numeric=True),
        tag("p", f"By {metric_title(recipe)}, at the 5% level: ", " ".join(verdicts)) if verdicts else "",
        tag("div", *plots, class_="pair") if plots else "",
        note("These results have no noise, and are not covered by the job's ε.") if is_private else "",
    )


def _estimate(value: float | None, standard_error: float | None) -> str:
    if value is None or standard_error is None:
        return metric_text(value)
    error = f"{standard_error:.3f}" if 0.001 <= standard_error < 0.01 <= abs(value) else metric_text(standard_error)
    return f"{metric_text(value)} ± {error}"
