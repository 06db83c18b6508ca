"""Reports of private queries on columns in memory, with seeded noise."""

import numpy as np

from node.analytics.private.simulation import simulate
from node.analytics.reports.build import build_report
from node.analytics.spec.plan import parse_plan
from node.analytics.spec.query import Analysis
from node.analytics.sums.frame import Frame

SITES = ("east", "west")


def numeric(low, high, **fields):
    return {"kind": "numeric", "range": [low, high], **fields}


def categorical(*levels):
    return {"kind": "categorical", "levels": list(levels)}


def private_analysis(columns, query, *, epsilon=4.0, share=0.3, unit=None, sites=SITES):
    if unit:
        columns = columns | {unit: {"kind": "numeric", "identifier": True}}
    plan = parse_plan(
        {"disclosure": "private", "epsilon": epsilon, "unit": unit, "columns": columns, "cohorts": {"all": {}}}
    )
    return Analysis(plan, query.model_copy(update={"cost": int(share * plan.limit)}), sites)


def private_report(analysis, rows, noise):
    """Float columns are numeric, and the others hold the indices of levels. The sites get equal runs of the rows."""
    size = len(next(iter(rows.values())))
    numbers = {name: each for name, each in rows.items() if each.dtype == np.float64}
    table = Frame(size, numbers, {name: each.astype(np.int16) for name, each in rows.items() if name not in numbers})
    tables = [table.take(part) for part in np.array_split(np.arange(size), len(analysis.sites))]
    return build_report(simulate(analysis, tables, noise), analysis)
