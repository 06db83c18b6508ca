"""Records R's results for the models in exact_reference.json, on the table `visits()`.

Add a line with a `model` there, and run `python -m tests.unit.analytics.queries.regression.exact_reference`.
"""

import json
from pathlib import Path

import numpy as np

from tests.unit.analytics.queries.regression.reference import fit_in_r
from tests.unit.analytics.queries.regression.tables import patients

RECORDED = Path(__file__).with_suffix(".json")


def visits():
    """Repeated ids, weights, a site of one row, a site without events, rare levels and a very skewed column."""
    rows, random = patients(), np.random.RandomState(1)
    at = np.arange(240)
    site = np.where(at == 7, "tiny", np.where(at >= 234, "well", rows["site"]))
    is_well = (site == "well") | np.isin(at, [11, 12])
    return rows | {
        "site": site,
        "id": random.randint(30, size=240).astype(float),
        "share": random.uniform(0.2, 3, 240).round(2),
        "copies": random.randint(1, 4, 240).astype(float),
        "some": random.randint(0, 3, 240).astype(float),
        "minute": random.uniform(1, 5, 240).round(2) * 1e-7,
        "marker": random.lognormal(0, 3, 240).round(3) + 0.001,
        "blood": np.where(np.isin(at, [11, 12]), "rare", random.choice(["A", "B"], 240)),
        **{name: np.where(is_well, 0, rows[name]) for name in ("ill", "dead", "visits")},
    }


if __name__ == "__main__":
    models = [case["model"] for case in json.loads(RECORDED.read_text())]
    results = fit_in_r(visits(), models, RECORDED.with_suffix(".R"))
    cases = [{"model": model, "r": r} for model, r in zip(models, results, strict=True)]
    RECORDED.write_text("[\n" + ",\n".join(map(json.dumps, cases)) + "\n]\n")
