"""Models on public data sets at four sites, against R on the pooled rows. Run with scripts/test --with r."""

import csv
import json
import subprocess
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest

from node.api import Member
from node.app.folder.login import login_of
from node.app.folder.settings import Folder
from tests.external.r.likelihood_cases import CASES
from tests.external.r.test_studies import SITES, cluster, until_height  # noqa: F401
from tests.tools.memory_queries import InMemory
from tests.tools.remote_user import token_of

pytestmark = pytest.mark.tier("release")

HERE = Path(__file__).parent
CODED = ("ill", "low", "smoke", "ht", "race", "ftv", "period")
"""The columns of numbers that are declared as categorical."""
COLUMNS = '[columns.id]\nidentifier = true\n[columns.trt]\nlevels = ["placebo", "progabide"]\n' + "".join(
    f'[columns.{name}]\nkind = "numeric"\n' for name in ("y", "base", "age", "period")
)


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

    assert_equals_r(await fit_case(stats, case), r)


@pytest.mark.timeout(900)
@pytest.mark.parametrize("data", sorted({case["data"] for case in CASES}))
async def test_models_on_four_daemons_are_within_a_thousandth_of_a_standard_error_of_r(
    reference,
    cluster,  # noqa: F811
    tmp_path,
    data,
):
    folder, fits = reference
    columns = read_columns(folder / f"{data}.csv")
    names = [name for name in columns if name != "site"]
    declarations = "".join(declaration(name, columns[name]) for name in names)
    await start_exact_study(cluster, tmp_path, columns, names, declarations)

    async with Member(cluster.folder("m1"), confirm=print, say=print) as member:
        for case, r in zip(CASES, fits, strict=True):
            if case["data"] == data:
                assert_equals_r(await fit_case(member.stats, case), r)


def declaration(name, values):
    if values.dtype.kind == "f":
        return f'[columns.{name}]\nkind = "numeric"\n'
    return f"[columns.{name}]\nlevels = {json.dumps([str(level) for level in np.unique(values)])}\n"


async def start_exact_study(cluster, folder, columns, names, declarations):  # noqa: F811
    for site in SITES:
        rows = zip(*(columns[name][columns["site"] == site].tolist() for name in names), strict=True)
        with (folder / f"{site}.csv").open("w") as file:
            csv.writer(file).writerows([names, *rows])
    async with Member(cluster.folder("m1"), confirm=print, say=print) as member:
        terms, _ = (await member.studies.draft(folder / "m1.csv", disclosure="exact")).text.split("[columns.", 1)
        (folder / "study.toml").write_text(terms + declarations)
        study = await member.studies.propose(folder / "study.toml")
    await until_height(cluster, study.height)
    for site in SITES:
        async with Member(cluster.folder(site), confirm=print, say=print) as member:
            approval = await member.studies.approve(study.id, folder / f"{site}.csv", accept_exact=True)
    await until_height(cluster, approval.height)


async def fit_case(stats, case):
    return (await getattr(stats, case["kind"])(case["formula"], **case["options"])).json


def assert_equals_r(fit, r):
    estimates = np.array([term["estimate"] for term in fit["terms"]])
    assert np.abs((estimates - r["estimates"]) / r["errors"]).max() < 1e-3
    assert [term["std_error"] for term in fit["terms"]] == pytest.approx(r["errors"], rel=1e-3, abs=0)
    for key, value in dict(r["values"]).items():
        assert fit[key] == (pytest.approx(value, rel=1e-5) if isinstance(value, float) else value), key
    if "names" in r:
        assert [term["name"] for term in fit["terms"]] == r["names"]
    if "variances" in r:
        # lme4 orders the random terms by their number of groups.
        variances = sorted(each["variance"] for each in fit["variance_components"])
        assert variances == pytest.approx(sorted(r["variances"]), rel=1e-3, abs=1e-8)
    if "theta_error" in r:
        assert fit["theta_std_error"] == pytest.approx(r["theta_error"], rel=1e-3)
    if "p" in r:
        assert fit["terms"][1]["p"] == pytest.approx(r["p"], rel=1e-2, abs=0)


@pytest.mark.timeout(600)
async def test_the_r_client_fits_each_model_on_four_daemons(cluster, rscript, tmp_path):  # noqa: F811
    (tmp_path / "cases.json").write_text("[]")
    await rscript(HERE / "likelihoods.R")
    columns = read_columns(tmp_path / "epilepsy.csv")
    columns["id"] = np.char.add("p", columns["subject"].astype(int).astype(str))
    names = ("id", "y", "trt", "base", "age", "period")
    await start_exact_study(cluster, tmp_path, columns, names, COLUMNS)
    home = Folder(cluster.folder("m1"))
    token = token_of(SimpleNamespace(folder=home), "ana", "admin")

    script = f"testthat::test_file('{HERE / 'likelihood_study.R'}', 'check', stop_on_failure = TRUE)"
    await rscript("-e", script, LEPTON_REMOTE=login_of(home).address, LEPTON_TOKEN=token, TABLES=str(tmp_path))
