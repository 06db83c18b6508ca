"""Exact studies with missing values, in one process."""

import csv
from dataclasses import replace

import numpy as np

from node.analytics.data.cohorts import select_cohort
from node.analytics.data.computed_columns import with_derived
from node.analytics.queries.imputation.procedure import ImputedProcedure
from node.analytics.queries.local import run_locally, run_rounds
from node.analytics.reports.build import build_report
from node.analytics.spec.derived import parse_with_derived, with_expressions
from node.analytics.spec.formula.models import cox_query, glm_query, with_options
from node.analytics.spec.kinds import KINDS, load
from node.analytics.spec.query import Analysis
from node.analytics.sums.computation import Computation
from node.analytics.sums.frame import Frame

SITES = ("A", "B", "C")
LEVELS = {"smoker": ("no", "yes"), "arm": ("a", "b", "c"), "ill": ("0", "1"), "dead": ("0", "1")}
EFFECTS = {"x": 0.5, "smokeryes": 0.6, "armb": 0.5, "armc": -0.4, "z": 0.3}
"""The true coefficients of `score`, `ill` and the hazard of `dead`."""


def simulate(seed, rows=300):
    """Columns of numbers or level codes. `x`, `smoker` and `arm` each lack about 30% of their values, at random."""
    random = np.random.RandomState(seed)
    site = np.arange(rows) % len(SITES)
    z = random.normal(size=rows)
    x = 0.5 * z + random.normal(size=rows)
    helper = x + random.normal(size=rows)
    smoker = random.rand(rows) < 1 / (1 + np.exp(-0.5 * x))
    arm = np.argmax(np.outer(z, [0, 0.4, -0.4]) + random.gumbel(size=(rows, 3)), axis=1)
    risk = np.column_stack([x, smoker, arm == 1, arm == 2, z]) @ list(EFFECTS.values())
    death = random.exponential(np.exp(-risk - 0.3 * site))
    censoring = random.exponential(2, rows)
    columns = {
        "z": z,
        "x": x,
        "helper": helper,
        "smoker": smoker,
        "arm": arm,
        "score": risk + random.normal(size=rows),
        "ill": random.rand(rows) < 1 / (1 + np.exp(-risk)),
        "days": np.minimum(death, censoring),
        "dead": death < censoring,
    }
    columns = {name: values.astype(float) for name, values in columns.items()}
    # Every model of the tests has both causes. `helper` depends on `x`, and so on the outcomes.
    for name, cause in (("x", helper), ("smoker", z), ("arm", -z)):
        columns[name][random.rand(rows) < 1 / (1 + np.exp(1 - 0.8 * cause / cause.std()))] = np.nan
    return columns | {"site": site}


def simulate_shape(seed, shape, term, rows=600):
    """`score` is `term(dose) + z / 2` and noise. A third of `dose` is missing, more often with a high `score`."""
    random = np.random.RandomState(seed)
    z = random.normal(size=rows)
    latent = 0.4 * z + np.sqrt(0.84) * random.normal(size=rows)
    dose = {
        "skewed": np.exp(0.8 * latent),
        "bounded": 1 / (1 + np.exp(-2 * latent - 1)),
        "zero-inflated": (latent > 0.5) * random.randint(10, 23, rows),
        "count": random.poisson(np.exp(0.4 * z)),
    }[shape].astype(float)
    score = term(dose) + z / 2 + random.normal(size=rows)
    dose[random.rand(rows) < 1 / (1 + np.exp(0.8 - 0.8 * (score - score.mean()) / score.std()))] = np.nan
    return {"score": score, "dose": dose, "z": z, "site": np.arange(rows) % len(SITES)}


def write_table(path, columns):
    """With the levels' names, for R."""
    levels = LEVELS | {"site": SITES}

    def cell(name, value):
        if np.isnan(value):
            return "NA"
        return levels[name][int(value)] if name in levels else repr(float(value))

    with path.open("w", newline="") as file:
        writer = csv.writer(file)
        writer.writerow(columns)
        writer.writerows(map(cell, columns, row, strict=True) for row in zip(*columns.values(), strict=True))


class Study:
    def __init__(self, columns, derived=None, disclosure="exact", secret=b"secret"):
        names = [name for name in columns if name != "site"]
        numeric = {"kind": "numeric", "exposure": True}
        declared = {
            name: {"kind": "categorical", "levels": LEVELS[name]} if name in LEVELS else numeric for name in names
        }
        declared |= {name: {"expression": text} for name, text in (derived or {}).items()}
        self.plan = parse_with_derived({"disclosure": disclosure, "columns": declared, "cohorts": {"all": {}}})
        self.secret = secret
        self.tables = []
        for site in range(len(SITES)):
            own = columns["site"] == site
            numbers = {name: columns[name][own] for name in names if name not in LEVELS}
            codes = {
                name: np.nan_to_num(columns[name][own], nan=-1).astype(np.int16) for name in names if name in LEVELS
            }
            self.tables.append(with_derived(self.plan, Frame(int(own.sum()), numbers, codes)))

    def analysis(self, formula, family="gaussian", **options):
        query = (
            cox_query(formula, self.plan)
            if formula.startswith("Surv")
            else glm_query(formula, self.plan, family=family)
        )
        return Analysis(self.plan, with_options(query, self.plan, **options), SITES)

    def frames(self, analysis):
        selected = (select_cohort(self.plan, analysis.query, table, at) for at, table in enumerate(self.tables))
        return [replace(frame, secret=self.secret) for frame in selected]

    def fit(self, formula, **options):
        analysis = self.analysis(formula, **options)
        return build_report(run_locally(analysis, self.frames(analysis)), analysis).json

    def fit_with_tables(self, formula, **options):
        """The result, and each imputation's columns in the rows of all sites."""
        analysis, tables = self.analysis(formula, **options), []
        frames = self.frames(analysis)

        class Recording(ImputedProcedure):
            def _fit(self, completions):
                for completed in completions:
                    parts = [{**own.numbers, **own.codes} for own in map(completed, frames)]
                    tables.append({name: np.concatenate([part[name] for part in parts]) for name in parts[0]})
                return super()._fit(completions)

        plan = with_expressions(self.plan, analysis.query.computed_columns)
        procedure = Recording(replace(analysis, plan=plan), load(KINDS[analysis.query.kind].exact))
        return build_report(run_rounds(Computation(procedure), frames).result, analysis).json, tables
