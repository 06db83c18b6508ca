"""Models on public data sets at four sites, against R on the pooled rows. Run with scripts/test --suite r."""

import csv
import json
import subprocess
from pathlib import Path

import numpy as np
import pytest

from tests.r.likelihood_cases import CASES
from tests.tools.memory_queries import InMemory

HERE = Path(__file__).parent
CODED = ("ill", "low", "smoke", "ht", "race", "ftv")
"""The columns of numbers that are declared as categorical."""


@pytest.fixture(scope="module")
def reference(tmp_path_factory):
    """The folder with the data sets, and R's fits."""
    folder = tmp_path_factory.mktemp("public")
    (folder / "cases.json").write_text(json.dumps(CASES))
    subprocess.run(["Rscript", "--vanilla", HERE / "likelihoods.R"], cwd=folder, check=True)
    return folder, json.loads((folder / "fits.json").read_text())


def read_columns(path):
    with path.open() as file:
        header, *rows = csv.reader(file)
    columns = {}
    for name, values in zip(header, zip(*rows, strict=True), strict=True):
        try:
            columns[name] = np.array(values, int if name in CODED else float)
        except ValueError:
            columns[name] = np.array(values)
    return columns


@pytest.mark.parametrize("at", range(len(CASES)), ids=[f"{case['kind']}-{case['data']}" for case in CASES])
async def test_model_is_within_a_thousandth_of_a_standard_error_of_r(reference, at):
    folder, fits = reference
    case = CASES[at]
    r = fits[at]
    stats = InMemory(read_columns(folder / f"{case['data']}.csv"))

    fit = (await getattr(stats, case["kind"])(case["formula"], **case["options"])).json

    estimates = np.array([term["estimate"] for term in fit["terms"]])
    assert np.abs((estimates - r["estimates"]) / r["errors"]).max() < 1e-3
    assert [term["std_error"] for term in fit["terms"]] == pytest.approx(r["errors"], rel=1e-3, abs=0)
    values = dict(r["values"])
    assert {key: fit[key] for key in values} == pytest.approx(values, rel=1e-5)
    if "names" in r:
        assert [term["name"] for term in fit["terms"]] == r["names"]
    if "variances" in r:
        # lme4 orders the random terms by their number of groups.
        variances = sorted(each["variance"] for each in fit["variance_components"])
        assert variances == pytest.approx(sorted(r["variances"]), rel=1e-3, abs=1e-8)
    if "p" in r:
        assert fit["terms"][1]["p"] == pytest.approx(r["p"], rel=1e-2, abs=0)
