"""A card's section on what is inside a tree model: its size, its pooled losses and its feature importances.

The ledger has only the file's digest, so this section is verified against the model file. Without that file, anyone
could replace it. It holds only numbers and the names of the recipe's columns, so it cannot add a claim or markup.
"""

import math
from collections import defaultdict
from collections.abc import Collection
from typing import Annotated, Final

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from node.app.documents.modelcard.charts import GREY, Series, axis, line_chart
from node.app.documents.modelcard.markup import Html, facts, join, note, quoted, section, table, tag
from node.app.documents.modelcard.members import metric_text
from node.base.errors import describe_errors
from node.learning.spec.columns import DatePart
from node.learning.spec.forest import LEAF, Forest

FEATURES_SHOWN_MAX: Final = 30
POINTS_MAX: Final = 200
JSON_BYTES_MAX: Final = 64 << 10
LOSS_MAX: Final = 1e100

_Count = Annotated[int, Field(ge=0, le=2**53)]
_Curve = Annotated[
    tuple[tuple[_Count, Annotated[float, Field(ge=0, le=LOSS_MAX)]], ...], Field(max_length=POINTS_MAX + 3)
]
_Importance = tuple[str, DatePart | None, Annotated[float, Field(ge=0, le=1)], _Count]


class ForestSummary(BaseModel):
    """What a card shows of a model file."""

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True, allow_inf_nan=False)

    is_regression: bool
    trees: _Count
    inherited: _Count
    """The boosting rounds that come from an earlier job."""
    kept: _Count
    """The boosting rounds of this job that are in the model."""
    trained: _Count
    features: _Count
    importances: tuple[_Importance, ...] = Field(max_length=FEATURES_SHOWN_MAX)
    """The column, date part, share of the gain and number of splits of the most important features."""
    training_loss: _Curve
    validation_loss: _Curve


def summarize_forest(forest: Forest) -> ForestSummary:
    """The summary of a model. Its sums are exactly rounded, so that every machine and release computes the same."""
    gains: dict[int, list[float]] = defaultdict(list)
    for tree in forest.trees:
        for feature, gain in zip(tree.feature.tolist(), tree.gain.tolist(), strict=True):
            if feature != LEAF:
                gains[feature].append(gain)
    totals = {feature: math.fsum(values) for feature, values in gains.items()}
    ranked, total = sorted(totals, key=lambda at: (-totals[at], at)), math.fsum(totals.values()) or 1.0
    kept = forest.rounds - forest.inherited
    return ForestSummary(
        is_regression=forest.objective == "reg:squarederror",
        trees=len(forest.trees),
        inherited=forest.inherited,
        kept=kept,
        trained=max(kept, len(forest.training_loss) - 1),
        features=len(forest.features),
        importances=tuple(
            (forest.features[at].column, forest.features[at].part, totals[at] / total, len(gains[at]))
            for at in ranked[:FEATURES_SHOWN_MAX]
        ),
        training_loss=_sampled(forest.training_loss, kept),
        validation_loss=_sampled(forest.validation_loss, kept),
    )


def read_forest_summary(document: bytes, columns: Collection[str]) -> ForestSummary:
    """Parse a summary of a model with these input columns. Raises `ValueError`."""
    if len(document) > JSON_BYTES_MAX:
        raise ValueError(f"it exceeds {JSON_BYTES_MAX} bytes")
    try:
        summary = ForestSummary.model_validate_json(document)
    except ValidationError as error:
        raise ValueError(describe_errors(error)) from error
    if any(column not in columns for column, *_ in summary.importances):
        raise ValueError("it has a feature that is not among the job's columns")
    return summary


def forest_section(summary: ForestSummary | None, *, is_weighted: bool) -> Html:
    """The model's size, learning curve and importances, if the card's author had the file."""
    if summary is None:
        text = "The card's author did not have the model file, so this card shows no losses or feature importances."
        return section("Trees", "model", tag("p", text))
    title = "RMSE" if summary.is_regression else "Log loss"
    if is_weighted:
        title = "Weighted RMSE" if summary.is_regression else "Weighted log loss"
    curves = {"training": summary.training_loss, "validation": summary.validation_loss}
    earlier = f", after {summary.inherited:,} of earlier jobs" if summary.inherited else ""
    rows = [
        ("Trees", f"{summary.trees:,}"),
        ("Boosting rounds", f"The first {summary.kept:,} of the {summary.trained:,} that this job trained{earlier}"),
        *(
            (f"{title} on {rows} rows", metric_text(dict(curve).get(summary.kept)))
            for rows, curve in curves.items()
            if curve
        ),
    ]
    importances = [
        (join(tag("code", quoted(column)), f" ({part})" if part else ""), f"{share:.1%}", f"{splits:,}")
        for column, part, share, splits in summary.importances
    ]
    return section(
        "Trees",
        "model",
        facts(rows),
        _chart(summary, title),
        note(
            "The losses are sums over all members' rows, which nobody could check. ",
            "The validation loss can stop the job and select the trees, so it doesn't replace an independent test set."
            if summary.validation_loss
            else "The job has no validation rows, so nothing here shows how well the model generalizes.",
        ),
        tag("h3", "Feature importances"),
        table(("Feature", "Share of gain", "Splits"), importances, numeric=True) if importances else "",
        note(
            f"These are {len(importances):,} of the {summary.features:,} features. Gain is the reduction of the "
            "training loss by a feature's splits. It does not show that the feature causes the label."
        ),
    )


def _chart(summary: ForestSummary, title: str) -> str:
    series = [
        Series("Training rows", summary.training_loss, GREY, "1.2"),
        Series("Validation rows", summary.validation_loss),
    ]
    points = [point for line in series for point in line.points]
    if not points:
        return ""
    losses = [loss for _, loss in points]
    return line_chart(
        f"Learning curve: {title} on all members' rows (lower is better)",
        axis("Boosting round", 0, max(summary.trained, *(at for at, _ in points)), integers=True),
        axis(title, min(losses), max(losses)),
        [line for line in series if line.points],
        marker=(summary.kept, f"This model (round {summary.kept:,})"),
    )


def _sampled(losses: tuple[float, ...], kept: int) -> tuple[tuple[int, float], ...]:
    """The finite losses at equal intervals, and those of the model's and the last round, with six digits."""
    stride = len(losses) // POINTS_MAX + 1
    numbers = sorted({*range(0, len(losses), stride), kept, len(losses) - 1}.intersection(range(len(losses))))
    return tuple(
        (at, float(f"{losses[at]:.6g}")) for at in numbers if losses[at] == 0 or 1e-100 < losses[at] < LOSS_MAX
    )
