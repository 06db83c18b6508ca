"""Small generated studies, and a run of a query that keeps what the participants' daemons see."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from node.analytics.queries.local import run_locally
from node.analytics.queries.registry import computation_for
from node.analytics.reports.build import build_report
from node.analytics.spec.plan import SITE, CategoricalColumn, Cohort, NumericColumn, Plan
from node.analytics.spec.query import Analysis, Query
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Totals
from node.analytics.sums.state import Outcome


@dataclass(frozen=True)
class Run:
    outcome: Outcome
    totals: list[Totals]
    """Of every round but the last."""
    files: list[bytes]
    """The state after each round."""


class Study:
    """Lists of texts are categorical, with "" for a missing value. `sites` is their number, or each row's site."""

    def __init__(
        self,
        columns: Mapping[str, Sequence],
        sites: int | Sequence[int] = 3,
        *,
        resolution: float | None = None,
        cuts: Sequence[float] = (),
        **plan,
    ) -> None:
        declared, numbers, codes = {}, {}, {}
        for name, values in columns.items():
            if isinstance(values[0], str):
                levels = sorted(set(map(str, values)) - {""})
                declared[name] = CategoricalColumn(levels=tuple(levels))
                codes[name] = np.array([levels.index(value) if value else -1 for value in values], np.int16)
            else:
                declared[name] = NumericColumn(resolution=resolution, cuts=tuple(map(float, cuts)))
                numbers[name] = np.array(values, np.float64)
        self.plan = Plan(columns=declared, cohorts={"all": Cohort()}, **plan)
        codes[SITE] = np.array(np.arange(len(values)) % sites if isinstance(sites, int) else sites, np.int16)
        self.frames = [
            Frame(int(own.sum()), {n: v[own] for n, v in numbers.items()}, {n: v[own] for n, v in codes.items()})
            for own in (codes[SITE] == site for site in range(codes[SITE].max() + 1))
        ]

    def analysis(self, query: Query) -> Analysis:
        return Analysis(self.plan, query, tuple(f"s{at}" for at in range(len(self.frames))))

    def result(self, query: Query, *, rules: bool = True) -> dict:
        return run_locally(self.analysis(query), self.frames, rules=rules)

    def report(self, query: Query, *, rules: bool = True):
        return build_report(self.result(query, rules=rules), self.analysis(query))

    def run(self, query: Query, tamper: Callable[[int, np.ndarray], None] | None = None) -> Run:
        return run_federated(self.analysis(query), self.frames, tamper)


def run_federated(
    analysis: Analysis, frames: Sequence[Frame], tamper: Callable[[int, np.ndarray], None] | None = None
) -> Run:
    """Run with fixed secrets. `tamper` is a dishonest owner, who may change each round's total in place."""
    computation = computation_for(analysis)
    state, totals, files = computation.initial(), (), []
    while (outcome := computation.outcome(state)) is None:
        assert len(files) < computation.rounds_max
        total = np.zeros(computation.length, np.int64)
        for at, frame in enumerate(frames):
            words = computation.contribute(state, frame, bytes([at, len(files)]))
            assert -(1 << 21) <= words.min() <= words.max() < 1 << 21
            total += words
        if tamper:
            tamper(len(files), total)
        state = computation.advance(state, total)
        files.append(computation.encode(state))
        totals = getattr(state, "totals", totals)
    return Run(outcome, list(totals), files)


def table_rows(cells: Sequence[Sequence[int]]) -> dict[str, list[str]]:
    """Columns `a` and `b` with this contingency table."""
    pairs = [(f"a{i}", f"b{j}") for i, row in enumerate(cells) for j, count in enumerate(row) for _ in range(count)]
    return {"a": [a for a, _ in pairs], "b": [b for _, b in pairs]}


def trial(rows: int = 240) -> dict[str, list]:
    """Columns with ties, negative and missing values, and a large mean. Only integer arithmetic generates them."""

    def draw(salt: int, limit: int) -> list[int]:
        return [pow(at + salt, 5, 1_000_003) % limit for at in range(100, 100 + rows)]

    return {
        "arm": [("drug", "placebo", "usual")[value] for value in draw(1, 3)],
        "sex": ["FM"[value] for value in draw(1000, 2)],
        "stage": [("I", "II", "II", "III", "III", "III", "")[value] for value in draw(2000, 7)],
        "age": [30.0 + value for value in draw(3000, 50)],
        "change": [np.nan if value % 9 == 0 else (value - 700) / 100 for value in draw(4000, 1000)],
        "cost": [max(value - 40, 0) ** 3 / 4 for value in draw(5000, 100)],
        "stamp": [1e12 + value / 4 for value in draw(6000, 30)],
    }


UNEVEN_SITES = [0] * 110 + [1] * 70 + [2] * 57 + [3] * 3


def uneven_trial() -> dict[str, list]:
    """`trial` for `UNEVEN_SITES`, with outcomes and rare levels. Site 1 lacks stage I, and site 2 has only women."""
    columns, sites = trial(), UNEVEN_SITES
    noise = [pow(at + 7000, 5, 1_000_003) % 1000 / 7 for at in range(len(sites))]
    columns["stage"] = ["II" if (s, x) == (1, "I") else x for s, x in zip(sites, columns["stage"], strict=True)]
    columns["sex"] = ["F" if site == 2 else sex for site, sex in zip(sites, columns["sex"], strict=True)]
    score = [round(x + age * (1 - site), 9) for x, age, site in zip(noise, columns["age"], sites, strict=True)]
    return columns | {
        "score": score,
        "days": [1 + (x * 9 + 600) // 10 for x in score],
        "died": ["yes" if pow(at + 9000, 5, 1_000_003) % 300 < x + 130 else "no" for at, x in enumerate(score)],
        "ward": ["a" if at < 2 else "b" if at == 9 else "cd"[at % 2] for at in range(len(sites))],
        "rare": ["yes" if at in (4, 50) else "" if at == 7 else "no" for at in range(len(sites))],
    }
