"""Records R's results for the models in reference.json, on the table `patients()`.

Add a line with a `model` there, and run `python -m tests.unit.analytics.queries.regression.reference` with Rscript on
the PATH. It needs the R packages survival, sandwich and jsonlite.
"""

import csv
import json
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.unit.analytics.queries.regression.tables import patients

RECORDED = Path(__file__).with_suffix(".json")
SCRIPT = RECORDED.with_suffix(".R")


def fit_in_r(columns, models, script=SCRIPT):
    with tempfile.TemporaryDirectory() as folder:
        with open(f"{folder}/rows.csv", "w", newline="") as file:
            csv.writer(file).writerows([columns, *zip(*columns.values(), strict=True)])
        Path(folder, "models.json").write_text(json.dumps(models))
        command = ["Rscript", script, f"{folder}/rows.csv", f"{folder}/models.json"]
        return json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)


def assert_matches(fit, expected):
    assert [term["name"] for term in fit["terms"]] == expected["name"]
    for term, estimate, error in zip(fit["terms"], expected["estimate"], expected["std_error"], strict=True):
        if estimate is None:
            assert term["estimate"] is None, term
        else:
            assert term["estimate"] == pytest.approx(estimate, abs=1e-6 * error), (term, estimate)
            assert term["std_error"] == pytest.approx(error, rel=1e-5, abs=0), (term, error)
    for key in expected.keys() - {"name", "estimate", "std_error"}:
        if expected[key] is not None:
            assert fit[key] == pytest.approx(expected[key], rel=1e-8), (key, fit[key], expected[key])


if __name__ == "__main__":
    models = [case["model"] for case in json.loads(RECORDED.read_text())]
    cases = [{"model": model, "r": r} for model, r in zip(models, fit_in_r(patients(), models), strict=True)]
    RECORDED.write_text("[\n" + ",\n".join(map(json.dumps, cases)) + "\n]\n")
