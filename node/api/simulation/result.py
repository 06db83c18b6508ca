"""The result of a simulation, and its text and JSON forms."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any

from node.app.text.units import counted
from node.base.messages import is_warning, without_label
from node.base.ml.metrics import BUILT_IN_METRICS, Evaluation, format_metric
from node.base.ml.pooling import pooled_score
from node.learning.evaluation.reports import RULE_TITLES, NaiveComparison, NaiveMetric
from node.learning.metrics.errors import with_error
from node.ledger.contracts.training.scores import counted_reports


@dataclass(frozen=True, slots=True)
class SiteShare:
    """A site's part in the job."""

    rows: int
    """Its training rows."""
    weight: float
    """Its share of the average. Trees and robust rules treat all sites alike."""
    validation_rows: int | None = None
    """The weight of its scores, if the job pools them. Otherwise that is `rows`."""


@dataclass(frozen=True, slots=True)
class Scores:
    """One model's results on the sites' validation rows, unrounded."""

    score: float | None
    """The mean of `scores`, weighted as in `SiteShare`. A robust job trims it, and a pooled one sums ratios."""
    scores: dict[str, float]
    """The job's metric, by site. A site is absent if it has none."""
    metrics: dict[str, dict[str, float]]
    """All metrics, by site and name."""

    @staticmethod
    def of(
        evaluations: Mapping[str, Evaluation], metric: str, sites: Mapping[str, SiteShare], trimmed: int = 0
    ) -> Scores:
        """Combine the sites' evaluations."""
        metrics = {site: _numbers(evaluation) for site, evaluation in evaluations.items()}
        scores = {site: values[metric] for site, values in metrics.items() if metric in values}
        is_pooled = any(site.validation_rows is not None for site in sites.values())
        if is_pooled and _has_ratios(evaluations, metric):
            return Scores(pooled_score(list(evaluations.values()), metric), scores, metrics)
        return Scores(_weighted_mean(scores, sites, trimmed), scores, metrics)


@dataclass(frozen=True, slots=True)
class RoundScores(Scores):
    """The results of the model after a round."""

    round: int
    """0 is the initial model. For trees, it counts boosting rounds."""
    training_loss: dict[str, float]
    """The loss that each site reported while it trained in this round."""


@dataclass(frozen=True, slots=True)
class Baselines:
    """Models that were trained without federation, and evaluated on the same validation rows."""

    local: dict[str, Scores]
    """Each site's local-only model. A site is absent if it cannot train alone."""
    centralized: Scores | None
    """The model of all sites' training rows; only for tables."""


@dataclass(frozen=True, slots=True)
class Simulation:
    """What `lepton.simulate` returns. Print it for a summary."""

    metric: str
    maximize: bool
    sites: dict[str, SiteShare]
    rounds: tuple[RoundScores, ...] = field(repr=False)
    best: RoundScores
    """The round of the model that a job would select."""
    model: bytes = field(repr=False)
    """That model's file, as a daemon stores it."""
    notes: tuple[str, ...] = field(default=(), repr=False)
    baselines: Baselines | None = field(default=None, repr=False)
    trimmed: int = field(default=0, repr=False)
    """How many scores a mean leaves out at each end: a robust job's `max_byzantine`."""
    stopped_because: str = field(default="", repr=False)
    """Why the job ended after its last round."""
    naive: dict[str, NaiveComparison] = field(default_factory=dict, repr=False)
    """Each site's comparison of the selected model with naive rules, such as the last known value."""
    standard_errors: dict[str, float] = field(default_factory=dict, repr=False)
    """Those of `best.scores`, by site, for an accuracy or a binary AUC. They assume independent rows."""

    @property
    def score(self) -> float | None:
        """The selected model's mean score, which a hyperparameter search optimizes. None without validation rows."""
        return self.best.score

    @property
    def warnings(self) -> tuple[str, ...]:
        """The notes that cast doubt on the result, such as that a site never opened its data."""
        return tuple(without_label(note) for note in self.notes if is_warning(note))

    def to_json(self) -> dict[str, Any]:
        """Everything but the model and the standard errors, as `lepton simulate --json` prints it."""
        fields = {name: value for name, value in asdict(self).items() if name not in ("model", "standard_errors")}
        return {"score": self.score} | fields

    @property
    def standard_error(self) -> float | None:
        """That of `score`. None unless it is an untrimmed mean, and a site's score has one."""
        if self.trimmed or not self.standard_errors:
            return None
        weights = {name: self.sites[name].validation_rows or self.sites[name].rows for name in self.best.scores}
        # The sites' rows are independent, so their variances add up.
        terms = [weights[name] * error for name, error in self.standard_errors.items()]
        return math.hypot(*terms) / sum(weights.values())

    def verdict(self) -> list[str]:
        """Sentences on the selected model's score, and on how it compares with the baselines."""
        subject = f"Simulated {counted(len(self.sites), 'site')}"
        if self.score is None:
            return [f"{subject}. The model has no validation score."]
        lines = [f"{subject}. The federated model scores {self.metric} {with_error(self.score, self.standard_error)}."]
        if losing := sum(bool(naive.verdict) for naive in self.naive.values()):
            lines[0] += f" At {counted(losing, 'site')}, a naive rule does as well or better."
        if self.baselines is None:
            return lines
        others = {"training alone": self._mean(self._local_scores(self.baselines))}
        if self.baselines.centralized is not None:
            others["centralized training"] = self.baselines.centralized.score
        comparisons = [
            f"{self._comparison(self.score, other)} {name} ({shown(other)})"
            for name, other in others.items()
            if other is not None
        ]
        if comparisons:
            lines.append(f"That is {', and '.join(comparisons)}.")
        return lines

    def _comparison(self, score: float, other: float) -> str:
        if shown(score) == shown(other):
            return "equal to"
        if abs(score - other) <= (self.standard_error or 0):
            return "within a standard error of"
        return "better than" if (score > other) == self.maximize else "worse than"

    @staticmethod
    def _local_scores(baselines: Baselines) -> dict[str, float]:
        return {site: scores.scores[site] for site, scores in baselines.local.items() if site in scores.scores}

    def __str__(self) -> str:
        title = f"Result: the model of round {self.best.round}"
        if self.score is None:
            return f"{title}."
        columns: dict[str, list[float | None]] = {"federated": self._column(self.best)}
        if self.baselines is not None:
            local = self.baselines.local
            own = self._local_scores(self.baselines)
            columns["local-only"] = [*map(own.get, self.sites), self._mean(own)]
            everywhere = {site: one.score for site, one in local.items() if one.scores.keys() - {site}}
            if everywhere:
                columns["local-only, at all sites"] = [*map(everywhere.get, self.sites), self._mean(everywhere)]
            if self.baselines.centralized is not None:
                columns["centralized"] = self._column(self.baselines.centralized)
        names = [*self.sites, self._mean_title]
        rows = [[name, *map(shown, values)] for name, *values in zip(names, *columns.values(), strict=True)]
        header = ["site", *columns]
        if self.standard_errors:
            header.insert(2, "standard error")
            errors = [*map(self.standard_errors.get, self.sites), self.standard_error]
            for row, error in zip(rows, errors, strict=True):
                row.insert(2, "-" if error is None else f"{error:.3f}")
        direction = "higher" if self.maximize else "lower"
        heading = f"{title}. Validation {self.metric} ({direction} is better):"
        lines = [heading, table([header, *rows])]
        if absent := [site for site in self.sites if site not in self.best.scores]:
            lines.append(f"Means leave out the sites that have no {self.metric}: {', '.join(absent)}.")
        return "\n".join([*lines, *self._naive_lines()])

    def _naive_lines(self) -> list[str]:
        metrics = dict.fromkeys(naive.metric for naive in self.naive.values())
        tables = [f"Naive baselines, by {metric} on the same rows:\n{self._naive_table(metric)}" for metric in metrics]
        verdicts = [f"{site}: {naive.verdict}" for site, naive in self.naive.items() if naive.verdict]
        advice = {naive.advice for naive in self.naive.values() if naive.advice}
        return [*tables, *verdicts, *advice]

    def _naive_table(self, metric: NaiveMetric) -> str:
        """The scores of the sites that this metric judges."""
        comparisons = {site: naive for site, naive in self.naive.items() if naive.metric == metric}
        rules = [rule for rule in RULE_TITLES if any(rule in naive.rules for naive in comparisons.values())]
        rows = [["site", "rows", "federated", *(RULE_TITLES[rule] for rule in rules)]]
        for site, naive in comparisons.items():
            for name, own in [(site, naive), *((f"{site}, {step}", one) for step, one in naive.steps.items())]:
                scores = [own.model, *(own.rules.get(rule, {}) for rule in rules)]
                rows.append([name, f"{own.rows:,}", *(shown(values.get(metric)) for values in scores)])
        return table(rows)

    @property
    def _mean_title(self) -> str:
        return "trimmed mean" if self.trimmed else "weighted mean"

    def _column(self, scores: Scores) -> list[float | None]:
        return [*map(scores.scores.get, self.sites), scores.score]

    def _mean(self, values: Mapping[str, float | None]) -> float | None:
        """None unless it covers the same sites as the federated mean."""
        known = {site: value for site in self.best.scores if (value := values.get(site)) is not None}
        return _weighted_mean(known, self.sites, self.trimmed) if len(known) == len(self.best.scores) else None


@dataclass(frozen=True, slots=True)
class SimulatedEvaluation(Simulation):
    """The result for a model file. `sites` counts the scored examples, and `best` has each site's scores."""

    ratios: dict[str, float | None] = field(default_factory=dict, repr=False)
    """The pooled value of each metric that `evaluate` returns as a numerator and a denominator."""

    @property
    def means(self) -> dict[str, float | None]:
        """Each metric's mean over the sites at which it is defined, weighted by their examples. See also `ratios`."""
        by_metric: dict[str, dict[str, float]] = {}
        for site, metrics in self.best.metrics.items():
            for name, value in metrics.items():
                by_metric.setdefault(name, {})[site] = value
        return {name: _weighted_mean(values, self.sites, 0) for name, values in by_metric.items()} | self.ratios

    def to_json(self) -> dict[str, Any]:
        fields = {name: value for name, value in Simulation.to_json(self).items() if name != "ratios"}
        return fields | {"means": self.means}

    def verdict(self) -> list[str]:
        return [f"Evaluated the model at {counted(len(self.sites), 'site')}."]

    def __str__(self) -> str:
        means = self.means
        rows = [["site", "examples", *means]]
        for site, share in self.sites.items():
            rows.append([site, f"{share.rows:,}", *(shown(self.best.metrics[site].get(name)) for name in means)])
        if len(self.sites) > 1:
            total = sum(share.rows for share in self.sites.values())
            rows.append(["weighted mean", f"{total:,}", *map(shown, means.values())])
        return table(rows)


def shown(value: float | None) -> str:
    """A score, or a dash."""
    return "-" if value is None else format_metric(value)


def table(rows: Sequence[Sequence[str]]) -> str:
    """Rows of a name and numbers, in aligned columns."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return "\n".join(
        "  ".join([name.ljust(widths[0]), *map(str.rjust, rest, widths[1:], strict=False)]) for name, *rest in rows
    )


def _weighted_mean(values: Mapping[str, float], sites: Mapping[str, SiteShare], trimmed: int) -> float | None:
    weights = {name: site.validation_rows or site.rows for name, site in sites.items()}
    counted = counted_reports(values, weights, trimmed)
    total = sum(rows for _, rows in counted)
    return sum(value * rows for value, rows in counted) / total if total else None


def _has_ratios(evaluations: Mapping[str, Evaluation], metric: str) -> bool:
    return any(metric in evaluation.ratios for evaluation in evaluations.values())


def _numbers(evaluation: Evaluation) -> dict[str, float]:
    values = {name: evaluation.value_of(name) for name in (*BUILT_IN_METRICS, *evaluation.metrics)}
    return {name: value for name, value in values.items() if value is not None and math.isfinite(value)}
