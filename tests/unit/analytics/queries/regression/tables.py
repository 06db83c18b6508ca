"""Fits models to columns in memory. Arrays of floats are numeric columns, and all others are categorical."""

import numpy as np

from node.analytics.queries.local import run_locally
from node.analytics.reports.build import build_report
from node.analytics.spec.formula.models import cox_query, glm_query, with_options
from node.analytics.spec.plan import CategoricalColumn, Cohort, NumericColumn, Plan
from node.analytics.spec.query import Analysis
from node.analytics.sums.frame import Frame

FURTHER_OPTIONS = ("robust", "weights", "ipw", "contrasts", "anova")


class Study:
    def __init__(self, columns, *, levels=None, sites=3, **plan):
        """Without a column `site`, the rows are dealt to that many sites."""
        columns = {name: np.asarray(values) for name, values in columns.items()}
        rows = len(next(iter(columns.values())))
        columns.setdefault("site", np.array(list("ABCDEF"))[np.arange(rows) % sites])
        numbers = {name: values for name, values in columns.items() if values.dtype.kind == "f"}
        declared, codes = {}, {}
        for name in columns.keys() - numbers.keys():
            values, inverse = np.unique(columns[name], return_inverse=True)
            declared[name] = (levels or {}).get(name, tuple(map(str, values)))
            codes[name] = np.array([declared[name].index(str(value)) for value in values], np.int16)[inverse]
        self.sites = declared.pop("site")
        self.plan = Plan(
            columns={
                name: NumericColumn(resolution=None, exposure=name == "years")
                if name in numbers
                else CategoricalColumn(levels=declared[name])
                for name in columns
                if name != "site"
            },
            cohorts={"all": Cohort()},
            **plan,
        )
        self.frames = [
            Frame(int(own.sum()), {n: v[own] for n, v in numbers.items()}, {n: v[own] for n, v in codes.items()})
            for own in (codes["site"] == site for site in range(len(self.sites)))
        ]

    def analysis(self, query):
        return Analysis(self.plan, query, self.sites)

    def run(self, query, *, rules=True):
        return run_locally(self.analysis(query), self.frames, rules=rules)

    def report(self, formula, *, rules=True, **options):
        further = {name: options.pop(name) for name in FURTHER_OPTIONS if name in options}
        query = (cox_query if formula.startswith("Surv") else glm_query)(formula, self.plan, **options)
        query = with_options(query, self.plan, **further)
        return build_report(self.run(query, rules=rules), self.analysis(query))

    def fit(self, formula, **options):
        return self.report(formula, **options).json


def patients(rows=240, seed=0):
    """A table with every kind of column. The legacy generator's stream is frozen, so recorded results stay valid."""
    random = np.random.RandomState(seed)
    age, dose = random.normal(60, 10, rows).round(), random.gamma(4, 2, rows).round(1) + 0.5
    arm, sex = random.choice(["a", "b", "c"], rows), random.choice(["F", "M"], rows)
    smoker, years = random.randint(2, size=rows), random.uniform(0.5, 3, rows).round(2)
    risk = 0.04 * (age - 60) + 0.5 * (arm == "b") + 0.4 * smoker - 0.05 * dose
    stop = np.ceil(random.exponential(20 * np.exp(-risk)))
    return {
        "age": age,
        "dose": dose,
        "body mass": random.normal(75, 12, rows).round(1),
        "year": random.randint(2005, 2025, rows).astype(float),
        "cents": (random.lognormal(15, 0.4, rows)).round(),
        "years": years,
        "arm": arm,
        "sex": sex,
        "smoker": smoker,
        "twin": 1 + random.randint(2, size=rows),
        "grade": random.choice([1, 2, 10], rows),
        "treated": np.where(random.rand(rows) < 0.5, "TRUE", "FALSE"),
        "months": 12 * age,
        "score": (100 + 10 * risk + random.normal(0, 5, rows)).round(2),
        "ill": (random.rand(rows) < 1 / (1 + np.exp(-risk))).astype(int),
        "visits": random.poisson(years * np.exp(risk)).astype(float),
        "start": np.floor(stop * random.uniform(0, 0.7, rows)),
        "stop": stop,
        "dead": (random.rand(rows) < 0.7).astype(int),
        "site": np.array(["east", "north", "west"])[random.randint(3, size=rows)],
    }
