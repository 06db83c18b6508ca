"""Private linear and logistic models, against ordinary fits and the true coefficients."""

import json
from dataclasses import replace

import numpy as np
import pytest
from scipy import linalg, special, stats

from node.analytics.errors import AnalyticsError
from node.analytics.private.computation import PrivateComputation
from node.analytics.private.procedure import NoisyTotal
from node.analytics.private.registry import private_procedure_for
from node.analytics.private.regression.spectrum import decompose
from node.analytics.reports.build import build_report
from node.analytics.spec.descriptive import Count
from node.analytics.spec.formula.models import glm_query, with_options
from node.analytics.sums.frame import Frame
from tests.tools.private_reports import categorical, numeric, private_analysis, private_report
from tests.tools.variants import in_release, sample

pytestmark = [pytest.mark.tier("ci"), pytest.mark.usefixtures("remembered_spectra")]

FLAG = categorical("0", "1")
COLUMNS = {
    "age": numeric(0, 120),
    "months": numeric(0, 1440),
    "income": numeric(0, 1e8),
    "cost": numeric(-1e4, 1e6),
    "sex": categorical("F", "M"),
    "stage": categorical("I", "II", "III"),
    "rare": FLAG,
    "disease": FLAG,
}
TRUTH = np.array([-3.0, 0.03, 0.5])


def model(formula, family="gaussian", *, epsilon=4, share=0.5, unit=None, columns=COLUMNS, references=None, **options):
    plan = private_analysis(columns, Count(), unit=unit).plan
    query = with_options(glm_query(formula, plan, family=family, references=references), plan, **options)
    return private_analysis(columns, query, epsilon=epsilon, share=share, unit=unit)


def registry(rng, size):
    """Cost is skewed and heteroscedastic. Its mean, and the log odds of disease, have the coefficients `TRUTH`."""
    age, sex = rng.normal(60, 12, size).clip(0, 120), rng.integers(2, size=size)
    predictor = TRUTH @ [np.ones(size), age, sex]
    return {
        "age": age,
        "months": 12 * age,
        "income": np.exp(9 + age / 50 + rng.normal(0, 0.6, size)),
        "cost": predictor + (rng.exponential(size=size) - 1) * (1 + sex),
        "sex": sex,
        "stage": rng.choice(3, size, p=[0.5, 0.3, 0.2]),
        "rare": (rng.random(size) < 0.04).astype(int),
        "disease": (rng.random(size) < special.expit(predictor)).astype(int),
    }


def ordinary_fit(columns, outcome, family):
    """The maximum likelihood estimate, and its HC0 covariance."""
    design = np.column_stack(columns).astype(float)
    sizes = np.abs(design).mean(axis=0)
    design, estimate = design / sizes, np.zeros(len(columns))
    for _ in range(12):
        mean = special.expit(design @ estimate) if family == "binomial" else design @ estimate
        bread = np.linalg.inv(design.T * (mean * (1 - mean) if family == "binomial" else 1) @ design)
        estimate += bread @ design.T @ (outcome - mean)
    covariance = bread @ (design.T * (outcome - mean) ** 2 @ design) @ bread
    return estimate / sizes, covariance / np.outer(sizes, sizes)


def values(report, key):
    return np.array([term[key] for term in report.json["terms"]], float)


DESIGNS = {
    "1": lambda r, one: [one],
    "0 + age + sex": lambda r, one: [r["age"], r["sex"] == 0, r["sex"] == 1],
    "age + income + rare + stage": lambda r, one: [one, r["age"], r["income"], r["rare"], *np.eye(3)[1:, r["stage"]]],
    "age * sex + I(age^2)": lambda r, one: [one, r["age"], r["sex"], r["age"] ** 2, r["age"] * r["sex"]],
    "log(income) + I(age / 10) + site": lambda r, one: [one, np.log(r["income"]), r["age"] / 10, one.cumsum() > 2000],
    "age:rare + I(age > 65)": lambda r, one: [one, r["age"] > 65, r["age"] * r["rare"]],
}


@pytest.mark.parametrize(
    ("outcome", "family"), [("cost", "gaussian"), ("disease", "binomial"), in_release("disease", "gaussian")]
)
@pytest.mark.parametrize("right", sample(DESIGNS, "age + income + rare + stage", "log(income) + I(age / 10) + site"))
def test_a_huge_budget_gives_the_ordinary_fit(right, outcome, family):
    rng = np.random.default_rng(0)
    rows = registry(rng, 4000)
    estimate, covariance = ordinary_fit(DESIGNS[right](rows, np.ones(4000)), rows[outcome], family)

    report = private_report(model(f"{outcome} ~ {right}", family, epsilon=1000, share=1), rows, rng.standard_normal)

    errors = np.sqrt(np.diag(covariance))
    assert (np.abs(values(report, "estimate") - estimate) < 0.35 * errors).all()
    assert values(report, "std_error") == pytest.approx(errors, rel=0.15)
    assert (report.json["converged"], report.warnings) == (True, ())


def test_contrasts_and_tests_of_terms_use_the_whole_covariance():
    rng = np.random.default_rng(1)
    options = {"references": {"stage": "II"}, "contrasts": ("stageI - stageIII",), "anova": True}

    report = private_report(
        model("disease ~ age + stage", "binomial", **options), registry(rng, 3000), rng.standard_normal
    )

    stages, block = values(report, "estimate")[2:], np.array(report.json["vcov"]["matrix"])[2:, 2:]
    (contrast,), (_, test) = report.json["contrasts"], report.json["anova"]
    assert np.sqrt(np.diag(block)) == pytest.approx(values(report, "std_error")[2:])
    assert contrast["estimate"] == pytest.approx(stages @ [1, -1])
    assert contrast["std_error"] ** 2 == pytest.approx([1, -1] @ block @ [1, -1])
    assert test["wald_p"] == pytest.approx(stats.chi2.sf(stages @ np.linalg.solve(block, stages), 2))
    assert [row.label for row in report.figure.estimates] == ["age", "stage: II", "stage: I", "stage: III"]


def test_an_almost_exact_linear_fit_gets_narrow_intervals():
    rng = np.random.default_rng(2)
    rows = registry(rng, 5000)
    rows["cost"] = 5000 + 100 * rows["age"] + rng.normal(0, 1, 5000)

    report = private_report(model("cost ~ age + sex"), rows, rng.standard_normal)

    assert (np.abs(values(report, "estimate") - [5000, 100, 0]) < 3 * values(report, "std_error")).all()
    assert values(report, "std_error")[1] < 4 / (12 * 5000**0.5)


def test_values_are_clipped_to_their_range_and_undefined_rows_left_out():
    rng = np.random.default_rng(3)
    rows = registry(rng, 3000)
    rows["age"][:100], rows["income"][100:200] = 1e300, 0
    kept = rows["income"] > 0
    columns = [np.ones(2900), rows["age"].clip(0, 120)[kept], np.log(rows["income"][kept])]
    estimate, covariance = ordinary_fit(columns, rows["cost"][kept], "gaussian")

    report = private_report(model("cost ~ age + log(income)", epsilon=1000, share=1), rows, rng.standard_normal)

    assert (np.abs(values(report, "estimate") - estimate) < 0.35 * np.sqrt(np.diag(covariance))).all()
    assert ("Left out", "any rows in which log(income) is undefined") in report.facts


@pytest.mark.parametrize("unit", [in_release(None), "id"])
@pytest.mark.parametrize(
    ("formula", "family", "column", "value"),
    [
        ("disease ~ age + log(income)", "binomial", "income", -5),
        ("log(income) ~ age", "gaussian", "income", 0),
        in_release("age ~ sex * sqrt(cost)", "gaussian", "cost", -1),
        in_release("age ~ I(1 / income)", "gaussian", "income", 0),
    ],
)
def test_undefined_rows_count_as_if_they_were_absent(formula, family, column, value, unit):
    """The first 200 persons have no defined row, and the others have two of their four."""
    rows, at = registry(np.random.default_rng(22), 2400), np.arange(2400)
    kept = (at >= 800) & (at % 2 == 0)
    rows |= {"id": (at // 4).astype(float), column: np.where(kept, np.abs(rows[column]), value)}
    analysis = replace(model(formula, family, epsilon=1000, share=1, unit=unit), sites=("east",))

    found, expected = (
        private_report(analysis, each, np.random.default_rng(0).standard_normal)
        for each in (rows, {name: each[kept] for name, each in rows.items()})
    )

    assert found.json == expected.json
    assert found.json["nobs"] == pytest.approx(400 if unit else 800, abs=2)
    assert found.json["mean_weight"] > 0.9


def test_a_value_that_its_range_makes_defined_is_used():
    rows = registry(np.random.default_rng(23), 1000)
    rows["income"][:300] = 0
    analysis = model("age ~ log(income)", epsilon=1000, share=1, columns=COLUMNS | {"income": numeric(1, 1e8)})

    assert private_report(analysis, rows, np.zeros).json["nobs"] == 1000


@pytest.mark.parametrize(
    ("outcome", "family", "unit"),
    [
        ("cost", "gaussian", None),
        in_release("disease", "binomial", None),
        in_release("cost", "gaussian", "id"),
        in_release("disease", "binomial", "id"),
    ],
)
def test_intervals_cover_the_truth_and_the_forecast_is_close(outcome, family, unit):
    rng, analysis = np.random.default_rng(4), model(f"{outcome} ~ age + sex", family, share=0.3, unit=unit)
    scores, ratios = [], []
    for _ in range(50):
        rows = registry(rng, 600)
        if unit:
            # Counted as independent, these copies would give intervals of half the width.
            persons = np.repeat(np.arange(600), rng.integers(1, 9, 600))
            rows = {name: each[persons] for name, each in rows.items()} | {"id": persons.astype(float)}
        report = private_report(analysis, rows, rng.standard_normal)
        errors, noise = values(report, "std_error"), values(report, "noise_std_error")
        scores.append((values(report, "estimate") - TRUTH) / errors)
        ratios.append(noise / np.sqrt(errors**2 - noise**2))

    assert np.mean(np.abs(scores) < 1.96) >= 0.9
    assert 0.75 < np.sqrt(np.nanmean(np.square(scores))) < 1.2
    for row in private_procedure_for(analysis).forecast(600):
        assert 0.5 < row.noise_sd / row.sampling_se / np.nanmedian(ratios) < 2


@pytest.mark.tier("release")
@pytest.mark.parametrize(("outcome", "family"), [("cost", "gaussian"), ("disease", "binomial")])
def test_noise_in_the_sandwich_leaves_no_interval_much_too_narrow(outcome, family):
    """A few large residuals set the score's norm, and so the noise in its variance."""
    rng = np.random.default_rng(12)
    rows = registry(rng, 2000)
    rows["cost"] = rng.normal(size=2000) * np.where(np.arange(2000) % 200, 1, 10)
    _, covariance = ordinary_fit([np.ones(2000), rows["age"], rows["sex"]], rows[outcome], family)
    analysis = model(f"{outcome} ~ age + sex", family, epsilon=1000, share=0.15)

    errors = [values(private_report(analysis, rows, rng.standard_normal), "std_error") for _ in range(15)]

    ratios = errors / np.sqrt(np.diag(covariance))
    assert 0.87 < ratios.min() <= ratios.max() < 1.5


@pytest.mark.parametrize(("outcome", "family"), [("cost", "gaussian"), in_release("disease", "binomial")])
def test_downweighted_rows_that_disagree_get_a_warning(outcome, family):
    rng = np.random.default_rng(13)
    rows = registry(rng, 15_000)
    rows["income"] = np.exp(rng.normal(9, 1.2, 15_000))
    predictor = np.log(rows["income"]) - 9
    rows |= {"cost": predictor + rng.normal(size=15_000), "disease": 1 * (rng.logistic(size=15_000) < predictor / 2)}
    estimate, _ = ordinary_fit([np.ones(15_000), rows["income"]], rows[outcome], family)

    wrong, right = (
        private_report(model(f"{outcome} ~ {term}", family), rows, rng.standard_normal)
        for term in ("income", "log(income)")
    )

    assert abs(values(wrong, "estimate") - estimate)[1] > 2 * values(wrong, "std_error")[1]
    assert "income" in wrong.json["pulled"]
    assert wrong.warnings[0].startswith("The downweighted rows disagree with this fit")
    assert right.warnings == ()


def test_outliers_that_can_hide_in_the_noise_get_a_warning_unless_the_range_excludes_them():
    rng = np.random.default_rng(14)
    rows = registry(rng, 1000) | {"cost": rng.normal(size=1000) + 100 * (np.arange(1000) % 50 == 0)}

    wide, narrow = (
        private_report(model("cost ~ sex", columns=COLUMNS | {"cost": numeric(-4, high)}), rows, rng.standard_normal)
        for high in (200, 4)
    )

    assert wide.json["terms"][0]["ci_high"] < rows["cost"][rows["sex"] == 0].mean()
    assert wide.json["unnoticed_residuals"] > 20
    assert any(text.startswith("Noise could hide about") for text in wide.warnings)
    assert narrow.warnings == ()


@pytest.mark.parametrize("epsilon", [4, in_release(1000)])
@pytest.mark.parametrize(
    ("right", "stages", "unknown"),
    [
        ("sex + stage", (0, 1), ["stageIII"]),
        in_release("sex + stage", (1, 2), ["(Intercept)", "stageII", "stageIII"]),
        ("sex + age + months", (0,), ["age", "months"]),
    ],
)
def test_empty_levels_and_aliased_terms_have_no_estimate(right, stages, unknown, epsilon):
    rng = np.random.default_rng(5)
    rows = registry(rng, 3000) | {"stage": rng.choice(stages, 3000)}

    report = private_report(model(f"disease ~ {right}", "binomial", epsilon=epsilon), rows, rng.standard_normal)

    assert [term["name"] for term in report.json["terms"] if term["estimate"] is None] == unknown
    assert report.warnings[0].startswith(f"No estimate (NA) for {', '.join(unknown)}: noise swamps")
    assert values(report, "estimate")[1] == pytest.approx(0.5, abs=0.3)


@pytest.mark.parametrize(("size", "share"), [(0, 1), (30, 0.5), (1000, 0.001)])
def test_a_hopeless_fit_says_so(size, share):
    rng = np.random.default_rng(6)

    report = private_report(model("cost ~ age + sex + stage", share=share), registry(rng, size), rng.standard_normal)

    assert np.isnan(values(report, "estimate")).all()
    assert (report.json["converged"], report.figure) == (False, None)
    assert "noise swamps" in report.warnings[0]


@pytest.mark.parametrize("epsilon", [4, in_release(1000)])
@pytest.mark.parametrize("name", ["age", "sexM"])
def test_separation_is_never_shown_without_a_warning(name, epsilon):
    rng = np.random.default_rng(7)
    rows = registry(rng, 3000)
    rows["disease"] = rows["age"] > 60 if name == "age" else rows["disease"] * (1 - rows["sex"])

    report = private_report(model("disease ~ age + sex", "binomial", epsilon=epsilon), rows, rng.standard_normal)

    assert any(name in text and ("perfectly" in text or "swamps" in text) for text in report.warnings)


def test_an_outcome_without_events_gets_a_warning():
    rng = np.random.default_rng(8)
    rows = registry(rng, 3000) | {"disease": np.zeros(3000, int)}

    report = private_report(model("disease ~ age", "binomial"), rows, rng.standard_normal)

    assert any("too rare to tell from noise" in text for text in report.warnings)


@pytest.mark.parametrize("runs", [10, in_release(40)])
@pytest.mark.parametrize(
    ("formula", "family"), [("disease ~ age * sex + rare", "binomial"), ("cost ~ 0 + I(age / 10) + stage", "gaussian")]
)
def test_false_totals_end_in_a_report_after_the_same_rounds(formula, family, runs):
    rng, analysis = np.random.default_rng(9), model(formula, family, anova=True)
    procedure = private_procedure_for(analysis)
    envelope = {
        "kind": "glm",
        "sites": [],
        "cohort": "all",
        "private": {"cost": 1, "limit": 2, "delta": 1, "unit": None},
    }

    def false(total):
        signs = [np.zeros(total.size), np.ones(total.size), -np.ones(total.size), rng.normal(size=total.size)]
        size = total.norm * 2.0 ** rng.choice([-27, 0, 10, 36])
        return NoisyTotal(signs[rng.integers(4)] * size, procedure.noise_sd(total.norm, total.share))

    for _ in range(runs):
        steps, totals, shares = procedure.steps(), None, []
        with np.errstate(all="ignore"):
            for length in procedure.lengths:
                sums = steps.send(totals)
                assert sum(each.size for each in sums) == length
                totals, shares = tuple(map(false, sums)), shares + [each.share for each in sums]
            with pytest.raises(StopIteration) as stop:
                steps.send(totals)
        assert sum(shares) == pytest.approx(1)
        json.dumps([stop.value.value, build_report(envelope | stop.value.value, analysis).json], allow_nan=False)


def test_rejects_too_many_parameters_and_an_unknown_site():
    columns = COLUMNS | {"ward": categorical(*(f"w{at}" for at in range(30)))}

    with pytest.raises(AnalyticsError, match="has 60 parameters, and a private study allows 50"):
        private_procedure_for(model("cost ~ ward * sex", columns=columns))
    with pytest.raises(AnalyticsError, match="There is no site north"):
        private_procedure_for(model("cost ~ site", references={"site": "north"}))


@pytest.mark.parametrize("size", [1, 2, 9, 50])
def test_eigenvalues_match_lapack(size):
    half = np.random.default_rng(size).normal(size=(size, size))

    for matrix in (half + half.T, np.ones((size, size)), np.zeros((size, size))):
        spectrum = decompose(matrix)
        assert np.sort(spectrum.values) == pytest.approx(np.linalg.eigvalsh(matrix), abs=1e-9)
        assert spectrum.matrix(spectrum.values) == pytest.approx(matrix, abs=1e-9)


def secret_models(count, epsilon):
    """Linear models of a secret 0/1 column on known ones, which share a whole budget."""
    columns = {"secret": FLAG} | {f"known{at}": FLAG for at in range(count)}
    return [model(f"secret ~ known{at}", epsilon=epsilon, share=1 / count, columns=columns) for at in range(count)]


def best_accuracy(analysis):
    """No test tells two values of one row apart more often. They are two zeroings apart, so 2μ."""
    return stats.norm.cdf((analysis.plan.limit / 1e6) ** 0.5)


def test_coefficients_reveal_a_secret_column_only_without_noise():
    rng, signs = np.random.default_rng(10), linalg.hadamard(32)[1:]
    secret = rng.permutation(32) % 2
    rows = {"secret": secret} | {f"known{at}": each > 0 for at, each in enumerate(signs)}

    def accuracy(models, noise):
        slopes = np.nan_to_num([values(private_report(each, rows, noise), "estimate")[1] for each in models])
        return np.mean((slopes @ signs > 0) == secret)

    assert accuracy(secret_models(31, 1000), np.zeros) == 1
    assert accuracy(models := secret_models(31, 1), rng.standard_normal) <= best_accuracy(models[0])


@pytest.mark.parametrize("noise", [0, 1])
def test_all_totals_and_all_other_rows_reveal_no_more_than_the_guarantee(noise):
    """The strongest attack: a likelihood-ratio test for each row, by someone who sees one site's every sum."""
    rng, size, models = np.random.default_rng(11), 2000, secret_models(4, 1)
    codes = {name: rng.integers(2, size=size).astype(np.int16) for name in models[0].plan.columns}
    frames = [Frame(size, {}, codes | {"secret": np.full(size, value, np.int16)}) for value in (0, 1)]
    log_ratios = np.zeros(size)

    for analysis in models:
        procedure = private_procedure_for(replace(analysis, sites=("east",)))
        computation = PrivateComputation(procedure, lambda count: noise * rng.standard_normal(count))
        state = computation.initial()
        while computation.outcome(state) is None:
            sums, words = computation.pending(state), computation.contribute(state, Frame(size, {}, codes))
            low, middle, high = words[: 3 * sum(each.sum.size for each in sums)].astype(np.int64).reshape(3, -1)
            sent = np.split(low + (middle << 21) + (high << 42), np.cumsum([each.sum.size for each in sums]))
            for each, steps in zip(sums, sent, strict=False):
                without, with_it = (dense(each.sum, frame) for frame in frames)
                true = np.where(codes["secret"][:, None], with_it, without)
                own = steps * each.step - (true.sum(axis=0) - true)
                log_ratios += ((own - (without + with_it) / 2) * (with_it - without)).sum(axis=1) / each.sd**2
            state = computation.advance(state, words)

    accuracy = np.mean((log_ratios > 0) == codes["secret"])
    assert accuracy <= best_accuracy(models[0]) if noise else accuracy == 1


def dense(total, frame):
    vectors = total.contributions(frame)
    return np.eye(total.size)[vectors[0]].sum(axis=1) if isinstance(vectors, tuple) else vectors


def test_a_unit_weights_rows_instead_of_fitting_person_means():
    rng = np.random.default_rng(20)
    ids = np.repeat(np.arange(2000), rng.integers(1, 6, 2000))
    between, within = rng.normal(0, 3, 2000)[ids], rng.normal(0, 8, len(ids))
    rows = {"id": ids.astype(float), "age": 60 + between + within, "cost": between + rng.normal(size=len(ids))}
    sizes = np.bincount(ids)
    weighted = np.polyfit(rows["age"], rows["cost"], 1, w=sizes[ids] ** -0.5)[0]
    of_means = np.polyfit(*(np.bincount(ids, rows[name]) / sizes for name in ("age", "cost")), 1)[0]

    report = private_report(model("cost ~ age", epsilon=1000, share=1, unit="id"), rows, rng.standard_normal)

    assert values(report, "estimate")[1] == pytest.approx(weighted, rel=0.02)
    assert of_means > 1.5 * weighted
    assert "selected rows counts 1/n" in dict(report.facts)["Weighting"]


@pytest.mark.tier("release")
def test_the_margin_on_the_residual_limit_ends_at_the_outcomes_range():
    rng = np.random.default_rng(21)
    rows = registry(rng, 4000) | {"cost": np.where(np.arange(4000) % 100, rng.normal(50, 15, 4000), 1200)}
    analysis = model("cost ~ sex", epsilon=100, share=0.1, columns=COLUMNS | {"cost": numeric(0, 200)})

    limits = [private_report(analysis, rows, rng.standard_normal).json["residual_limit"] for _ in range(6)]

    # The largest residuals are 150, and the histogram's bins are half octaves.
    assert 140 < min(limits) <= max(limits) < 150 * 2**0.5
