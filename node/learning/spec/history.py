"""A recipe's history features: lags and rolling summaries, which `data.history` computes from a member's own rows."""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, Final, Literal, Self

from pydantic import Field, model_validator

from node.learning.spec.columns import Boolean, Categorical, Column, Label, Numeric
from node.learning.spec.fields import StrictModel, Text
from node.learning.spec.spans import Span, kind_of, length_of

SERIES_SINCE: Final = 6
"""The protocol version from which all members can read the `SERIES_FIELDS`."""
SERIES_FIELDS: Final = ("group", "time", "horizon", "history")
INPUTS_MAX: Final = 512
"""Limit on a recipe's columns and history features together."""
SPANS_MAX: Final = 64
NAME_LENGTH_MAX: Final = 128

Summary = Literal["last", "lag", "mean", "std", "min", "max", "drift"]
Spans = Annotated[tuple[Span, ...], Field(max_length=SPANS_MAX)]
Sources = Mapping[str, Column | Label]
"""A recipe's columns and label, by name."""


@dataclass(frozen=True, slots=True)
class Derived:
    """One history feature."""

    source: str
    summary: Summary
    spans: tuple[Span, ...]

    @property
    def name(self) -> str:
        """The name of the model's input, such as `count_mean_7d`."""
        return "_".join([self.source, self.summary, *map(str, self.spans)])

    def is_relative_to(self, anchor: "Derived | None") -> bool:
        """Whether the `Recipe.anchor` is subtracted from this feature."""
        return anchor is not None and anchor.source == self.source and self.summary in ("lag", "mean", "min", "max")

    def column(self, sources: Sources) -> Column:
        """Declare the feature as an input. It has the categories or the transform of its source."""
        source = sources[self.source]
        if isinstance(source, Categorical):
            return Categorical(kind="categorical", name=self.name, categories=source.categories)
        if not isinstance(source, Numeric):
            source = Numeric(kind="numeric", name=source.name, range=(0, 1))
        changes = {"name": self.name, "missing": (), "indicate_missing": True, "range": self._range(source)}
        return source.model_copy(update=changes)

    def _range(self, source: Numeric) -> tuple[float, float] | None:
        """A private job scales the feature by this range."""
        if source.range is None or self.summary not in ("std", "drift"):
            return source.range
        half = (source.range[1] - source.range[0]) / 2
        return (0, half) if self.summary == "std" else (-half, half)


class Features(StrictModel):
    """Lags and rolling summaries of some columns, within each group.

    A window ends at the row's time or, with a `horizon`, that much earlier. It skips missing values.
    """

    added = ("last", "lags", "mean", "std", "min", "max", "drift")
    columns: tuple[Text, ...] = Field(min_length=1, max_length=INPUTS_MAX)
    """Inputs or, with a `horizon`, the label. A categorical column can have only `last` and `lags`."""
    last: bool = False
    """Whether to add the last known value, however old it is."""
    lags: Spans = ()
    """The value this long before the row's time, or missing if the log has a gap there. At least the `horizon`."""
    mean: Spans = ()
    """The windows of rolling means."""
    std: Spans = ()
    """The windows of rolling sample standard deviations."""
    min: Spans = ()
    """The windows of rolling minimums."""
    max: Spans = ()
    """The windows of rolling maximums."""
    drift: tuple[tuple[Span, Span], ...] = Field(default=(), max_length=SPANS_MAX)
    """Pairs of windows, such as `[[10, 400]]`: the mean over the short one minus the mean over the long one."""

    @model_validator(mode="after")
    def _check(self) -> Self:
        if not self.summaries:
            raise ValueError(f"needs at least one of {', '.join(self.added)}")
        if any(length_of(short) >= length_of(long) for short, long in self.drift):
            raise ValueError("drift: the shorter window of each pair must come first")
        return self

    @property
    def summaries(self) -> list[tuple[Summary, tuple[Span, ...]]]:
        """What is computed for each column, in the order of the model's inputs."""
        spans: dict[Summary, Spans] = {
            "lag": self.lags,
            "mean": self.mean,
            "std": self.std,
            "min": self.min,
            "max": self.max,
        }
        summaries: list[tuple[Summary, tuple[Span, ...]]] = [("last", ())] if self.last else []
        summaries += [(summary, (span,)) for summary in spans for span in spans[summary]]
        summaries += [("drift", pair) for pair in self.drift]
        return summaries


class History(StrictModel):
    """Features that each member computes from the earlier rows of a row's group. See docs/time-series.md.

    A span is a duration such as "24h" (ms, s, min, h, d or w), calendar months such as "3mo" or "1y", or a number if
    the time column is a counter. All spans of a recipe are of one of these three kinds.
    """

    added = ("known", "features", "relative")
    step: Span
    """The usual span between two rows of a group. A lag accepts a row that is up to half a step early or late."""
    known: tuple[Text, ...] = Field(default=(), max_length=INPUTS_MAX)
    """The inputs that are known in advance, such as holidays, and that a `horizon` therefore doesn't lag."""
    features: tuple[Features, ...] = Field(default=(), max_length=INPUTS_MAX)
    """The lags and rolling summaries."""
    relative: bool = False
    """Whether the model forecasts the change from the label's last known value, so that it can follow a drift.

    The label's lags, means, minimums and maximums are then differences from that value too. Needs a numeric label
    with `last = true`. Not for programs or private jobs.
    """

    def derived(self) -> Iterator[Derived]:
        """Yield the features in the order of the model's inputs."""
        for features in self.features:
            for column in features.columns:
                yield from (Derived(column, summary, spans) for summary, spans in features.summaries)

    def check(self, sources: Sources, label: str, horizon: Span | None, known: Collection[str]) -> None:
        """Raise `ValueError` unless the features can be computed, and use nothing from the future."""
        inputs = sources.keys() - {label}
        count = len(inputs) + sum(len(own.columns) * len(own.summaries) for own in self.features)
        if count > INPUTS_MAX:
            raise ValueError(f"history: the model would have {count:,} inputs; at most {INPUTS_MAX} are allowed")
        if unknown := sorted(set(self.known) - inputs):
            raise ValueError(f"history: known lists {unknown[0]}, which is not an input column")
        if horizon is not None:
            self._check_spans("horizon", [horizon])
        for feature in self.derived():
            self._check_spans(f"history: {feature.name}", feature.spans)
            _check_source(feature, sources)
            if feature.source not in known:
                _check_past(feature, label, horizon)
        for name, uses in Counter([*sources, *(feature.name for feature in self.derived())]).items():
            if uses > 1:
                raise ValueError(f"history: {name} is listed twice, or is also a column's name; remove one of them")

    def _check_spans(self, where: str, spans: Sequence[Span]) -> None:
        for span in spans:
            if kind_of(span) != kind_of(self.step):
                raise ValueError(
                    f"{where}: {span} does not fit the step {self.step}; use only durations (ms to w), only calendar "
                    "months (mo, y), or only numbers"
                )
            if length_of(span) < length_of(self.step):
                raise ValueError(f"{where}: {span} must be at least the step, {self.step}")


def _check_source(feature: Derived, sources: Sources) -> None:
    source = sources.get(feature.source)
    if source is None:
        raise ValueError(f"history: {feature.source} is neither an input nor the label; add it to the recipe's columns")
    if not isinstance(source, Numeric | Boolean | Categorical):
        raise ValueError(f"history: {source.name} is a {source.kind} column, which cannot have features; remove it")
    if isinstance(source, Categorical) and (source.open or feature.summary not in ("last", "lag")):
        raise ValueError(
            f"history: {source.name} is categorical, so it can have only `last` and `lags`, and only if it is not open"
        )
    if len(feature.name) > NAME_LENGTH_MAX:
        raise ValueError(f"history: the name {feature.name} has over {NAME_LENGTH_MAX} characters; rename the column")


def _check_past(feature: Derived, label: str, horizon: Span | None) -> None:
    if horizon is None and feature.source == label:
        raise ValueError(
            f"history: features of the label {label} need a `horizon`, which says how old the latest known label is; "
            "set one, or remove them"
        )
    if horizon is not None and feature.summary == "lag" and length_of(feature.spans[0]) < length_of(horizon):
        advice = "" if feature.source == label else f", or add {feature.source} to `known` if it is known in advance"
        raise ValueError(
            f"history: {feature.name} is not known yet when the forecast is made; use a lag of at least the horizon, "
            f"{horizon}{advice}"
        )
