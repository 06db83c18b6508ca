"""Multiple imputation against R's `mice`. Run with scripts/test --with r."""

import json
import os
from pathlib import Path

import numpy as np
import pytest

from tests.members.test_remote import server
from tests.tools.imputation import EFFECTS, Study, simulate, simulate_shape, write_table
from tests.tools.remote_user import token_of
from tests.tools.variants import in_release

ORACLE = f"source('{Path(__file__).with_name('imputation.R')}')"
TERMS = "x + smoker + arm + z"
MODELS = {
    "gaussian": (f"score ~ {TERMS}", {}),
    "binomial": (f"ill ~ {TERMS}", {"family": "binomial"}),
    "cox": (f"Surv(days, dead) ~ {TERMS}", {}),
}
TIGHT = "control = glm.control(epsilon = 1e-14)"
ERRORS_MAX = 3.5
"""In simulation errors, for 45 comparisons."""
ALLOWANCES = {"bias": 0, "coverage": 0, "log standard error": 0.05}
"""`polyreg` doesn't draw its coefficients, so `mice` has slightly smaller standard errors."""
SHAPES = [
    ("zero-inflated", "I(dose > 0)", lambda dose: dose > 0, False),
    ("skewed", "I(dose > 2)", lambda dose: dose > 2, False),
    ("skewed", "log2(dose)", np.log2, False),
    ("bounded", "cut(dose, c(0, 0.9, 1))", lambda dose: dose > 0.9, False),
    ("count", "I(dose >= 1)", lambda dose: dose >= 1, False),
    ("zero-inflated", "I(dose/16)", lambda dose: dose / 16, True),
    ("skewed", "dose", lambda dose: dose, True),
    ("bounded", "dose", lambda dose: dose, True),
    ("count", "dose", lambda dose: dose, True),
]
"""A column's distribution, its term in R and in Python, and whether it gets normal draws that don't suit it."""
PLAN = """
name = "imputation"
purpose = "tests"
expires = "2099-12-31"
disclosure = "exact"
[columns]
x = {}
helper = {}
ill = { levels = ["0", "1"] }
[cohorts.all]
"""
SCRIPT = """
library(lepton)
library(testthat)
study <- connect()
fit <- suppressWarnings(fed_glm(study, ill ~ x, binomial, impute = 5, auxiliary = ~ helper))
terms <- tidy(fit, conf.int = TRUE)
expect_equal(terms$conf.low, sapply(fit$json$terms, `[[`, "ci_low"))
expect_equal(terms$p.value, 2 * pt(-abs(terms$statistic), terms$df))
expect_equal(unname(sqrt(diag(vcov(fit)))), terms$std.error)
expect_gt(terms$fmi[2], 0.01)
expect_equal(colnames(coef(summary(fit)))[3:4], c("t value", "Pr(>|t|)"))
expect_output(print(summary(fit)), "Missing information")
expect_equal(glance(fit), data.frame(nimp = 5, nobs = 300))
expect_message(suppressWarnings(fed_contrast(fit, "x")), "new imputations")
expect_error(AIC(fit), "no likelihood")
expect_error(fed_glm(study, ill ~ x, binomial, impute = TRUE), "number of imputations")
expect_error(fed_glm(study, ill ~ x, binomial, auxiliary = "helper"), "Add `impute`")
"""


@pytest.mark.parametrize(
    ("formula", "options", "call"),
    [
        in_release(f"score ~ {TERMS} + I(x^2)", {"weights": "days"}, "lm(FORMULA, rows, weights = days)"),
        (f"ill ~ {TERMS} + site", {"family": "binomial"}, f"glm(FORMULA, binomial, rows, {TIGHT})"),
        in_release(
            f"Surv(days, dead) ~ {TERMS}", {"robust": True}, "coxph(FORMULA + strata(site), rows, robust = TRUE)"
        ),
    ],
    ids=MODELS,
)
async def test_the_fits_of_the_completed_tables_are_pooled_as_by_mice(rscript, tmp_path, formula, options, call):
    result, tables = Study(simulate(0)).fit_with_tables(formula, impute=4, **options)
    for at, table in enumerate(tables):
        write_table(tmp_path / f"completed-{at}.csv", table)

    await rscript("-e", f"{ORACLE}; pool_completed(function(rows) {call.replace('FORMULA', formula)})")

    expected = json.loads((tmp_path / "expected.json").read_text())
    assert [term["name"] for term in result["terms"]] == expected.pop("name")
    for key, values in expected.items():
        assert [term[key] for term in result["terms"]] == pytest.approx(values, rel=1e-4), key


@pytest.mark.tier("release")
async def test_the_methods_of_r_describe_the_pooled_fit(rscript, tmp_path):
    rows = simulate(0)
    write_table(tmp_path / "rows.csv", {name: rows[name] for name in ("x", "helper", "ill")})
    (tmp_path / "study.toml").write_text(PLAN)
    (tmp_path / "methods.R").write_text(SCRIPT)
    async with server() as (member, url, local):
        study = await local.studies.propose(tmp_path / "study.toml")
        await local.studies.approve(study.id, tmp_path / "rows.csv", accept_exact=True)

        await rscript("methods.R", LEPTON_REMOTE=url, LEPTON_TOKEN=token_of(member, "ana", "admin"))


@pytest.mark.tier("release")
@pytest.mark.timeout(7200)
async def test_bias_and_coverage_in_simulated_studies_match_mice(rscript, tmp_path):
    """The studies take turns with the three models. Both programs get the same rows, so differences are paired."""
    studies, imputations = int(os.environ.get("LEPTON_STUDIES", 500)), 5
    models = [list(MODELS)[at % len(MODELS)] for at in range(studies)]
    ours = []
    for seed, model in enumerate(models):
        rows, (formula, options) = simulate(seed), MODELS[model]
        write_table(tmp_path / f"study-{seed}.csv", rows)
        study = Study(rows, secret=b"%d" % seed)
        terms = study.fit(formula, impute=imputations, auxiliary=["helper"], **options)["terms"]
        ours.append({key: [term[key] for term in terms] for key in terms[0]})
    (tmp_path / "models.txt").write_text("\n".join(models) + "\n")

    await rscript("-e", f"{ORACLE}; impute_studies(readLines('models.txt'), {imputations})")

    theirs = json.loads((tmp_path / "expected.json").read_text())
    mismatches = []
    for model in MODELS:
        own, mice = (
            measures([fit for fit, each in zip(fits, models, strict=True) if each == model]) for fits in (ours, theirs)
        )
        for name, allowance in ALLOWANCES.items():
            differences = own[name] - mice[name]
            error = differences.std(axis=0, ddof=1) / np.sqrt(len(differences))
            print(model, name, "Lepton", own[name].mean(axis=0).round(3), "mice", mice[name].mean(axis=0).round(3))
            if (np.abs(differences.mean(axis=0)) > ERRORS_MAX * error + allowance).any():
                mismatches.append((model, name))
    assert not mismatches


@pytest.mark.tier("release")
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(("shape", "term", "function", "is_unsuited"), SHAPES)
async def test_simulated_columns_that_are_not_normal_match_the_default_of_mice_or_warn(
    rscript, tmp_path, shape, term, function, is_unsuited
):
    studies = int(os.environ.get("LEPTON_STUDIES", 200))
    formula = f"score ~ {term} + z"
    ours = []
    warned = []
    for seed in range(studies):
        rows = simulate_shape(seed, shape, function)
        write_table(tmp_path / f"study-{seed}.csv", rows)
        fit = Study(rows, secret=b"%d" % seed).fit(formula, impute=5)
        ours.append({key: [each[key] for each in fit["terms"]] for key in fit["terms"][0]})
        warned.append(any("can bias" in warning for warning in fit["warnings"]))

    await rscript("-e", f"{ORACLE}; impute_by_default({formula}, {studies}, 5)")

    effects = {ours[0]["name"][1]: 1}
    own = measures(ours, effects)
    mice = measures(json.loads((tmp_path / "expected.json").read_text()), effects)
    for name in own:
        print(shape, term, name, "Lepton", own[name].mean().round(3), "mice", mice[name].mean().round(3))
    print("warned", np.mean(warned))
    errors = {name: (own[name] - mice[name]).std(ddof=1) / np.sqrt(studies) for name in own}
    if not is_unsuited:
        assert not any(warned)
    if not all(warned):
        assert abs(own["bias"].mean()) <= abs(mice["bias"].mean()) + ERRORS_MAX * errors["bias"]
        assert own["coverage"].mean() >= mice["coverage"].mean() - ERRORS_MAX * errors["coverage"]


def measures(fits, effects=EFFECTS):
    """For each study and each of the true `effects`."""

    def values(key):
        return np.array([[fit[key][fit["name"].index(name)] for name in effects] for fit in fits])

    truth = np.array(list(effects.values()))
    is_covered = (values("ci_low") < truth) & (truth < values("ci_high"))
    return {
        "bias": values("estimate") - truth,
        "coverage": is_covered.astype(float),
        "log standard error": np.log(values("std_error")),
    }
