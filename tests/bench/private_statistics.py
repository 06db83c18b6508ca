"""The accuracy of one paper's statistics in a private study of four sites, with ε = 4 and δ = 10⁻⁵.

Each simulated study draws new rows, and asks five queries through the product's procedures, mechanism and reports.
An error is the difference from the exact result on the pooled rows, so it includes bias. It is divided by that result's
sampling standard error. Coverage is of the population's value, except that a count's interval is for the pooled rows.
An estimate that a report withholds counts as not covered.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from multiprocessing import get_context
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray
from scipy.special import expit, ndtr, ndtri

from node.analytics.private.simulation import simulate
from node.analytics.reports.build import build_report
from node.analytics.spec.descriptive import Count, Histogram, Table1
from node.analytics.spec.formula.models import glm_query
from node.analytics.spec.plan import parse_plan
from node.analytics.spec.query import Analysis
from node.analytics.spec.survival import KaplanMeier
from node.analytics.sums.frame import Frame
from node.base.machine import usable_cores
from tests.bench.metrics import Metric
from tests.bench.progress import progress

STUDIES: Final = 80
SITES: Final = ("a", "b", "c", "d")
SHARES: Final = {"count": 0.01, "means": 0.37, "histogram": 0.02, "curves": 0.10, "logistic": 0.50}
CUTS: Final = tuple(range(35, 80, 5))
TIMES: Final = (12.0, 24.0, 36.0, 48.0)
NORMAL: Final = {"age": (55, 13, [0, 120]), "sbp": (130, 18, [0, 300]), "sodium": (140, 3, [100, 200])}
"""The mean, SD and public range."""
LOG_NORMAL: Final = {"bmi": (27, 0.18, [10, 100]), "income": (35_000, 0.7, [0, 1e6]), "crp": (2, 1.0, [0, 500])}
"""The median, the SD of the logarithm, and the public range."""
BINARY: Final = {"male": 0.5, "smoker": 0.2, "diabetes": 0.05, "stroke": 0.02}
LOG_ODDS: Final = {
    "age": 0.03,
    "sbp": -0.01,
    "sodium": 0.0,
    "bmi": 0.04,
    "income": -5e-6,
    "male": 0.4,
    "smoker": 0.5,
    "diabetes": 0.6,
}
INTERCEPT: Final = -2.7
HAZARDS: Final = (1 / 40, 1 / 55)
PLAN: Final = parse_plan(
    {
        "disclosure": "private",
        "epsilon": 4.0,
        "columns": {
            **{name: {"kind": "numeric", "range": each[2]} for name, each in (NORMAL | LOG_NORMAL).items()},
            "age": {"kind": "numeric", "range": NORMAL["age"][2], "cuts": CUTS},
            "months": {"kind": "numeric", "range": [0, 240], "time_grid": list(range(3, 61, 3))},
            **{name: {"kind": "categorical", "levels": ["0", "1"]} for name in (*BINARY, "arm", "died", "disease")},
        },
        "cohorts": {"all": {}},
    }
)

Rows = Mapping[str, NDArray[Any]]


class Outcome(NamedTuple):
    """One estimate in one study. `error` is in sampling standard errors, and NaN if the estimate is withheld."""

    kind: str
    name: str
    error: float
    is_covered: bool


def private_metrics(rows: int) -> tuple[str, str]:
    """The names of the metrics for studies of this size."""
    return f"private_error_over_se_{rows}", f"private_coverage_{rows}"


def measure_private(rows: int, studies: int = STUDIES) -> list[Metric]:
    """Simulate the studies on all cores."""
    with ProcessPoolExecutor(usable_cores(), get_context("spawn")) as pool:
        outcomes = []
        for done, study in enumerate(pool.map(partial(run_study, rows), range(studies)), 1):
            outcomes += study
            if done % 25 == 0:
                progress(f"study {done} of {studies}")
    return summarize(rows, outcomes)


def summarize(rows: int, outcomes: Sequence[Outcome]) -> list[Metric]:
    """Each metric is that of the worst kind of query."""
    errors, coverage, withheld = {}, {}, {}
    for kind in SHARES:
        own = np.array([(each.error, each.is_covered) for each in outcomes if each.kind == kind])
        errors[kind], coverage[kind] = math.sqrt(np.nanmean(own[:, 0] ** 2)), float(own[:, 1].mean())
        withheld[f"{kind}_withheld_share"] = float(np.isnan(own[:, 0]).mean())
    error_name, coverage_name = private_metrics(rows)
    return [
        Metric(error_name, max(errors.values()), errors),
        Metric(coverage_name, min(coverage.values()), coverage | withheld),
    ]


def run_study(size: int, seed: int, kinds: tuple[str, ...] = tuple(SHARES)) -> list[Outcome]:
    """The outcomes of one study."""
    random = np.random.default_rng([size, seed])
    rows = _draw(size, random)
    whole = Frame(
        size,
        {name: each for name, each in rows.items() if each.dtype != bool},
        {name: each.astype(np.int16) for name, each in rows.items() if each.dtype == bool},
    )
    tables = [whole.take(part) for part in np.split(np.arange(size), [size * tenths // 10 for tenths in (4, 7, 9)])]
    formula = f"disease ~ {' + '.join(LOG_ODDS)}"
    queries = {
        "count": (Count(where=("age >= 65",)), _count),
        "means": (Table1(variables=(*NORMAL, *LOG_NORMAL, *BINARY), by="arm"), _means),
        "histogram": (Histogram(column="age"), _histogram),
        "curves": (KaplanMeier(time="months", event="died", by="arm", at=TIMES), _curves),
        "logistic": (glm_query(formula, PLAN, family="binomial"), _logistic),
    }
    outcomes = []
    for kind in kinds:
        query, compare = queries[kind]
        analysis = Analysis(PLAN, query.model_copy(update={"cost": int(SHARES[kind] * PLAN.limit)}), SITES)
        shown = build_report(simulate(analysis, tables, random.standard_normal), analysis).json
        for name, value, limits, exact, se, truth in compare(shown, rows):
            error = math.nan if value is None else (value - exact) / se
            outcomes.append(
                Outcome(kind, name, error, value is not None and limits["ci_low"] <= truth <= limits["ci_high"])
            )
    return outcomes


def _draw(size: int, random: np.random.Generator) -> Rows:
    """The covariates' normal scores have a correlation of 0.3. The arm has 40% of the rows, and affects survival."""
    common = random.standard_normal(size)

    def score() -> NDArray[np.float64]:
        return math.sqrt(0.3) * common + math.sqrt(0.7) * random.standard_normal(size)

    rows: dict[str, NDArray[Any]] = {name: mean + sd * score() for name, (mean, sd, _) in NORMAL.items()}
    rows |= {name: median * np.exp(sd * score()) for name, (median, sd, _) in LOG_NORMAL.items()}
    rows |= {name: score() > -ndtri(share) for name, share in BINARY.items()}
    rows["arm"] = random.random(size) < 0.4
    rows["disease"] = random.random(size) < expit(INTERCEPT + sum(b * rows[name] for name, b in LOG_ODDS.items()))
    death = random.exponential(1 / np.array(HAZARDS)[rows["arm"].astype(int)])
    censoring = random.exponential(100, size)
    return rows | {"months": np.minimum(death, censoring), "died": death <= censoring}


_Compared = Iterator[tuple[str, float | None, Mapping[str, Any], float, float, float]]
"""A name, the estimate, its limits, the exact result, its standard error, and the value to cover."""


def _count(shown: Mapping[str, Any], rows: Rows) -> _Compared:
    count = int((rows["age"] >= 65).sum())
    yield "count", shown["rows"], shown, count, math.sqrt(count * (1 - count / len(rows["age"]))), count


def _means(shown: Mapping[str, Any], rows: Rows) -> _Compared:
    for variable in shown["variables"]:
        if (name := variable["name"]) in NORMAL:
            mean, sd = map(float, NORMAL[name][:2])
        elif name in LOG_NORMAL:
            mean = LOG_NORMAL[name][0] * math.exp(LOG_NORMAL[name][1] ** 2 / 2)
            sd = mean * math.sqrt(math.expm1(LOG_NORMAL[name][1] ** 2))
        else:
            mean, sd = BINARY[name], math.sqrt(BINARY[name] * (1 - BINARY[name]))
        for arm, group in enumerate(variable["groups"]):
            values = rows[name][rows["arm"] == arm]
            each = group["proportions"][1] if name in BINARY else group["estimates"]["mean"]
            yield name, each["estimate"], each, values.mean(), sd / math.sqrt(len(values)), mean


def _histogram(shown: Mapping[str, Any], rows: Rows) -> _Compared:
    (mean, sd, _), edges, size = NORMAL["age"], np.array([-np.inf, *CUTS, np.inf]), len(rows["age"])
    shares, truths = np.histogram(rows["age"], edges)[0] / size, np.diff(ndtr((edges - mean) / sd))
    for edge, each, share, truth in zip(edges, shown["groups"][0]["proportions"], shares, truths, strict=False):
        yield f"from {edge}", each["estimate"], each, share, math.sqrt(truth * (1 - truth) / size), truth


def _curves(shown: Mapping[str, Any], rows: Rows) -> _Compared:
    """The exact curve is that of the times without rounding."""
    for each in shown["at"]:
        arm, time = int(each["group"]), each["time"]
        months, died = (rows[name][rows["arm"] == arm] for name in ("months", "died"))
        order = np.argsort(months)
        risk = np.arange(len(order), 0, -1)[(died & (months <= time))[order]]
        exact = float(np.prod(1 - 1 / risk))
        se = exact * math.sqrt((1 / (risk * (risk - 1))).sum())
        yield f"at {time}", each["survival"], each, exact, se, math.exp(-HAZARDS[arm] * time)


def _logistic(shown: Mapping[str, Any], rows: Rows) -> _Compared:
    design = np.column_stack([np.ones(len(rows["age"])), *(rows[name] for name in LOG_ODDS)])
    exact = np.array([INTERCEPT, *LOG_ODDS.values()])
    for _ in range(6):
        p = expit(design @ exact)
        covariance = np.linalg.inv((design.T * (p * (1 - p))) @ design)
        exact += covariance @ (design.T @ (rows["disease"] - p))
    for at, (name, truth) in enumerate(LOG_ODDS.items(), 1):
        each = shown["terms"][at]
        yield name, each["estimate"], each, exact[at], math.sqrt(covariance[at, at]), truth
