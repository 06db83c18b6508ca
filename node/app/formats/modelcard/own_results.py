"""A card's optional section with one member's results on its own rows, which nothing proves.

Whoever has a card can replace these results. They hold only numbers, so they cannot add a claim or markup to the page.
"""

from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from node.app.formats.modelcard.charts import GREY, SQUARE, Series, axis, line_chart
from node.app.formats.modelcard.markup import Html, note, section, table, tag
from node.app.formats.modelcard.members import METRIC_TITLES, metric_text, metric_title
from node.base.errors import describe_errors
from node.ledger.audit.job_record import JobRecord

POINTS_MAX: Final = 256
JSON_BYTES_MAX: Final = 64 << 10
SELECTED: Final = "selected"
"""The key of the job's selection metric, if it is a program's own."""


ModelKind = Literal["local", "federated", "fine_tuned"]
_MODELS: Final[dict[ModelKind, str]] = {
    "local": "Local-only",
    "federated": "Federated (this model)",
    "fine_tuned": "Fine-tuned",
}
_Share = Annotated[float, Field(ge=0, le=1)]
_Curve = Annotated[tuple[tuple[_Share, _Share], ...], Field(max_length=POINTS_MAX)]


class OwnResults(BaseModel):
    """One member's evaluation of a job's result."""

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True, allow_inf_nan=False)

    org: str
    """A participant of the job."""
    rows: int = Field(ge=0, le=10**12)
    metrics: dict[ModelKind, dict[str, Annotated[float, Field(ge=-1e300, le=1e300)]]]
    """Each model's metrics, by a key of `METRIC_TITLES` or `SELECTED`."""
    roc: _Curve = ()
    """The federated model's false positive and true positive rates."""
    calibration: _Curve = ()
    """The federated model's mean predicted probability and observed frequency, for each bin."""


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
    models = {title: own.metrics[kind] for kind, title in _MODELS.items() if kind in own.metrics}
    rows = [
        (title, *(metric_text(metrics.get(name)) for metrics in models.values()))
        for name, title in {SELECTED: metric_title(recipe), **METRIC_TITLES}.items()
        if any(name in metrics for metrics in models.values())
    ]
    plots = [
        line_chart(
            title,
            axis(x_label, 0, 1),
            axis(y_label, 0, 1),
            [Series(diagonal, [(0, 0), (1, 1)], GREY, "1.2", is_dashed=True), Series("This model", points)],
            width=SQUARE,
        )
        for title, x_label, y_label, diagonal, points in (
            ("ROC curve", "False positive rate", "True positive rate", "Chance", own.roc),
            ("Calibration", "Predicted probability", "Observed frequency", "Perfectly calibrated", own.calibration),
        )
        if points
    ]
    is_private = record.protection.privacy_cost is not None
    return section(
        "One member's own results",
        "unverified",
        tag(
            "p",
            f"The author of this card says that {own.org} measured these results on {own.rows:,} of its own rows. They "
            "are not on the ledger. Anyone could have changed them, and verification does not check them.",
        ),
        table(("Metric", *models), rows, numeric=True),
        tag("div", *plots, class_="pair") if plots else "",
        note("These results have no noise, and are not covered by the job's ε.") if is_private else "",
    )
