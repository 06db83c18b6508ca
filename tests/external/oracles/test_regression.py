"""GLMs and Cox models on several sites, against statsmodels and lifelines on the pooled rows."""

import os
import re
import time
import tracemalloc
from pathlib import Path

import lifelines
import numpy as np
import pandas as pd
import pytest
import statsmodels.api as sm
import statsmodels.formula.api as smf

from tests.tools.variants import in_release
from tests.unit.analytics.queries.regression.tables import Study, patients

pytestmark = pytest.mark.filterwarnings("ignore:::(statsmodels|lifelines|patsy|formulaic|pandas)")

SCENARIOS = Path(__file__).resolve().parents[3] / "node" / "app" / "practice" / "scenarios"
FAMILIES = {"gaussian": sm.families.Gaussian, "binomial": sm.families.Binomial, "poisson": sm.families.Poisson}


def pooled(name, formula):
    """The complete cases of the formula's columns."""
    if name == "generated":
        table = pd.DataFrame(patients(3000, seed=1))
    else:
        if name == "tcga" and "TCGA" not in os.environ:
            pytest.skip("TCGA is not set")
        files = sorted(Path(os.environ["TCGA"] if name == "tcga" else SCENARIOS / name).glob("*.csv"))
        missing = {"cholesterol_mg_dl": [0], "resting_bp_mmhg": [0]}
        table = pd.concat([pd.read_csv(file, na_values=missing).assign(site=file.stem) for file in files])
    words = {*re.findall(r"\w+", formula), "site"}
    return table[[column for column in table if column in words]].dropna().reset_index(drop=True)


def federated(table):
    def column(values):
        if not pd.api.types.is_numeric_dtype(values) or values.dtype == bool:
            return values.to_numpy(str)
        return values.to_numpy(int if values.nunique() == 2 else float)

    return Study({name: column(table[name]) for name in table})


def assert_close(fit, names, estimates, errors):
    """Libraries order terms differently, and write `sex[T.Male]` for `sexMale`."""

    def key(name):
        return frozenset(re.sub(r"\[T\.|[\]\s()]|np\.", "", name).replace("**", "^").lower().split(":"))

    expected = dict(zip(map(key, names), zip(estimates, errors, strict=True), strict=True))
    assert {key(term["name"]) for term in fit["terms"]} == expected.keys()
    for term in fit["terms"]:
        estimate, error = expected[key(term["name"])]
        assert term["estimate"] == pytest.approx(estimate, abs=1e-6 * error)
        assert term["std_error"] == pytest.approx(error, rel=1e-5, abs=0)


@pytest.mark.parametrize("robust", [False, True])
@pytest.mark.parametrize(
    ("name", "family", "formula"),
    [
        ("heart", "binomial", "disease ~ age * sex + log(cholesterol_mg_dl)"),
        in_release(
            "heart", "binomial", "disease ~ age + sex + chest_pain + resting_ecg + exercise_angina + st_depression"
        ),
        ("heart", "poisson", "disease ~ age + sex + chest_pain"),
        ("heart", "gaussian", "max_heart_rate ~ age + I(age^2) + chest_pain * sex"),
        in_release("heart", "gaussian", "max_heart_rate ~ age * site"),
        in_release("credit", "binomial", "default ~ int_rate * term + annual_inc + emp_length + revol_util + site"),
        in_release("credit", "poisson", "num_il_tl ~ total_il_high_credit_limit + open_il_6m + verification_status"),
        in_release("credit", "gaussian", "log(funded_amnt) ~ sqrt(annual_inc) + sub_grade + term"),
        ("tcga", "binomial", "E ~ age_at_index + race_white + treatment_or_therapy_yes"),
        ("generated", "poisson", "visits ~ age + arm * smoker + site + offset(log(years))"),
        ("generated", "binomial", "ill ~ age * dose + arm * sex + treated"),
    ],
)
def test_glm(name, family, formula, robust):
    table = pooled(name, formula)
    text = re.sub(r"(log|sqrt)\(", r"np.\1(", formula.replace(" + offset(log(years))", "")).replace("^", "**")
    model = smf.glm(text, table, family=FAMILIES[family](), exposure=table.get("years"))
    options = {"tol": 1e-10, "cov_type": "HC0" if robust else "nonrobust", "use_t": family == "gaussian"}
    # The standard errors use the weights before the last step, so start from the solution.
    expected = model.fit(model.fit(**options).params, **options)

    fit = federated(table).fit(formula, family=family, robust=robust)

    assert_close(fit, expected.params.index, expected.params, expected.bse)
    assert fit["rows"] == expected.nobs
    assert fit["deviance"] == pytest.approx(expected.deviance, rel=1e-9)
    assert fit["null_deviance"] == pytest.approx(expected.null_deviance, rel=1e-8)
    # R counts a gaussian model's variance as a parameter.
    assert fit["aic"] == pytest.approx(expected.aic + 2 * (family == "gaussian"), rel=1e-9)
    assert sorted(term["p"] for term in fit["terms"]) == pytest.approx(sorted(expected.pvalues), abs=1e-6)
    assert sorted(term["ci_low"] for term in fit["terms"]) == pytest.approx(sorted(expected.conf_int()[0]), rel=1e-3)


COX_MODELS = [
    ("tcga", "T, E", "age_at_index * race_white + treatment_or_therapy_yes + prior_malignancy_yes", None),
    ("tcga", "T, E", "age_at_index + treatment_or_therapy_yes", "race_white"),
    ("heart", "age, disease", "sex + chest_pain + st_depression", None),
    ("generated", "stop, dead", "age + arm * smoker + dose", None),
    ("generated", "start, stop, dead", "age + arm + dose", "sex"),
]


def fit_cox(name, outcome, terms, stratum, ties):
    formula = f"Surv({outcome}) ~ {terms}" + (f" + strata({stratum})" if stratum else "")
    table = pooled(name, formula)
    return table, federated(table).fit(formula, ties=ties)


@pytest.mark.parametrize("ties", ["efron", "breslow"])
@pytest.mark.parametrize(("name", "outcome", "terms", "stratum"), COX_MODELS)
def test_cox_against_statsmodels(name, outcome, terms, stratum, ties):
    *start, stop, event = outcome.split(", ")
    table, fit = fit_cox(name, outcome, terms, stratum, ties)

    strata = table.groupby(["site", stratum or "site"]).ngroup().to_numpy()
    # Unlike R, statsmodels has a row at risk at its time of entry. These times are whole numbers.
    entry = table[start[0]].to_numpy() + 0.5 if start else None
    model = smf.phreg(f"{stop} ~ {terms}", table, status=table[event].to_numpy(), entry=entry, strata=strata, ties=ties)
    expected = model.fit()

    assert_close(fit, model.exog_names, expected.params, expected.bse)
    assert fit["log_likelihood"] == pytest.approx(expected.llf, rel=1e-9)


@pytest.mark.parametrize(("name", "outcome", "terms", "stratum"), [m for m in COX_MODELS if m[1].count(",") == 1])
def test_cox_against_lifelines(name, outcome, terms, stratum):
    table, fit = fit_cox(name, outcome, terms, stratum, "efron")

    strata = ["site", stratum] if stratum else ["site"]
    options = {"precision": 1e-13, "r_precision": 1e-17, "step_size": 1.0}
    expected = lifelines.CoxPHFitter().fit(
        table, *outcome.split(", "), formula=terms, strata=strata, fit_options=options
    )

    assert_close(fit, expected.params_.index, expected.params_, expected.standard_errors_)
    assert fit["likelihood_ratio"]["p"] == pytest.approx(expected.log_likelihood_ratio_test().p_value, rel=1e-6)


@pytest.mark.tier("release")
@pytest.mark.parametrize("family", ["binomial", "gaussian"])
def test_million_rows_take_at_most_twice_the_cpu_time_of_statsmodels(family):
    random = np.random.default_rng(0)
    values = random.normal(size=(30, 1_000_000))
    outcome = (random.logistic(size=1_000_000) < values.sum(axis=0) / 10).astype(int)
    columns = {f"x{at}": column for at, column in enumerate(values)}
    study, design = Study(columns | {"y": outcome}, sites=4), sm.add_constant(values.T)

    started = time.process_time()
    expected = (sm.OLS(outcome, design) if family == "gaussian" else sm.GLM(outcome, design, FAMILIES[family]())).fit()
    errors, theirs = expected.bse, time.process_time() - started
    tracemalloc.start()
    fit = study.fit("y ~ " + " + ".join(columns), family=family)
    ours, peak = time.process_time() - started - theirs, tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()

    print(f"{family}: {ours:.1f} s and {peak / 1e6:.0f} MB; statsmodels {theirs:.1f} s")
    assert_close(fit, ["Intercept", *columns], expected.params, errors)
    assert ours <= 2 * theirs
    assert peak < values.nbytes / 4 / 4
