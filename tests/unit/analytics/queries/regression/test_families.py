"""The fit uses only what a family declares, and studies refuse a family that they don't list."""

import math

import numpy as np
import pytest
from scipy import stats

from node.analytics.errors import AnalyticsError, Blocked
from node.analytics.queries.registry import computation_for
from node.analytics.spec.families.base import Family, Labels, Requirement
from node.analytics.spec.families.binomial import Binomial
from node.analytics.spec.families.catalog import FAMILIES
from node.analytics.spec.families.gaussian import Gaussian
from node.analytics.spec.families.links import Identity, Link, Log, Logit
from node.analytics.spec.families.poisson import Poisson
from node.analytics.spec.formula.models import glm_query
from node.analytics.spec.regression import Glm
from tests.tools.private_reports import categorical, numeric, private_analysis
from tests.unit.analytics.queries.regression.tables import Study, patients


class Probit(Link):
    def __call__(self, mean):
        return float(stats.norm.ppf(mean))

    def inverse(self, predictor):
        return stats.norm.cdf(predictor)

    def inverse_derivative(self, predictor):
        return stats.norm.pdf(predictor)


class Gamma(Family):
    name = "gamma"
    labels = Labels(title="Gamma regression", ratio="Mean ratio")
    mean_range = (0, math.inf)
    has_dispersion = True

    def requirements(self, outcome, *, is_robust):
        return [Requirement(f"a Gamma model needs {outcome} > 0", lambda values: values > 0)]

    def variance(self, means):
        return means * means

    def unit_deviance(self, response, means):
        return 2 * ((response - means) / means - np.log(response / means))

    def aic(self, fit):
        return None


class QuasiPoisson(Poisson):
    name = "quasipoisson"
    takes_exposure = True
    has_dispersion = True

    def aic(self, fit):
        return None


# From R's glm(weights = twin, epsilon = 1e-15) on `patients()`: the deviance, and then the estimate of age and its
# standard error, in all rows and at the site east.
REFERENCE = {
    Gamma(Log()): ("dose ~ age + sex", 81.760159, (0.00013832233, 0.0031428244), (0.00025475268, 0.0053872824)),
    QuasiPoisson(Log()): (
        "visits ~ age + sex + offset(log(years))",
        401.55253,
        (0.044161827, 0.0047020979),
        (0.055544973, 0.0077395192),
    ),
    Binomial(Probit()): ("ill ~ age + sex", 488.26846, (0.025121819, 0.0068265679), (0.025142426, 0.011985734)),
    Gaussian(Log()): ("score ~ age + sex", 13898.855, (0.0031909768, 0.00040251114), (0.0035778373, 0.00076222723)),
    Poisson(Identity()): ("twin ~ age + sex", 51.81727, (-0.0010696135, 0.0068552235), (-0.0078444522, 0.011834972)),
}


def query_with(unlisted, formula, plan, **options):
    """A query whose family is not in the catalog."""

    class UnlistedGlm(Glm):
        @property
        def distribution(self):
            return unlisted

    return UnlistedGlm(**dict(glm_query(formula, plan, family="poisson")) | options)


@pytest.mark.parametrize("link", [Identity(), Log(), Logit()], ids=repr)
def test_link_agrees_with_its_inverse_and_derivative(link):
    means = np.array([0.01, 0.3, 0.5, 0.98])

    predictor = np.array([link(mean) for mean in means])

    assert link.inverse(predictor) == pytest.approx(means, rel=1e-13)
    slopes = (link.inverse(predictor + 1e-6) - link.inverse(predictor - 1e-6)) / 2e-6
    assert link.inverse_derivative(predictor) == pytest.approx(slopes, rel=1e-7)


@pytest.mark.parametrize("family", FAMILIES.values(), ids=repr)
def test_canonical_working_values_equal_the_general_formulas(family):
    rng = np.random.default_rng(0)
    response = rng.integers(2 if family.is_binary else 9, size=50).astype(float)
    rows = response, rng.normal(size=50), rng.uniform(0, 3, 50)

    canonical = family.working_values(*rows)
    general = Family.working_values(family, *rows)

    assert canonical.deviance == pytest.approx(general.deviance, rel=1e-12)
    assert canonical.residuals == pytest.approx(general.residuals, rel=1e-12)
    assert canonical.weights == pytest.approx(general.weights, rel=1e-12)


@pytest.mark.parametrize("family", REFERENCE, ids=repr)
def test_new_family_or_link_matches_r(family):
    formula, deviance, pooled, east = REFERENCE[family]
    study = Study(patients(), disclosure="exact")

    result = study.run(query_with(family, formula, study.plan, weights="twin", meta_analysis=True))

    assert result["converged"]
    assert result["deviance"] == pytest.approx(deviance, rel=1e-7)
    assert ("dispersion" in result) == family.has_dispersion
    for records, (estimate, error) in ((result["terms"], pooled), (result["site_estimates"], east)):
        age = next(record for record in records if record["name"] == "age")
        assert (age["estimate"], age["std_error"]) == pytest.approx((estimate, error), abs=1e-4 * error)


@pytest.mark.parametrize("parent", FAMILIES.values(), ids=repr)
def test_subclass_is_fitted_with_its_own_variance(parent):
    class Doubled(type(parent)):
        def variance(self, means):
            return 2 * super().variance(means)

    rows = np.array([0.0, 1.0]), np.array([0.3, -0.2]), np.ones(2)

    working = Doubled(parent.link).working_values(*rows)

    assert working.weights == pytest.approx(parent.working_values(*rows).weights / 2)


def test_new_family_rejects_rows_outside_its_domain():
    study = Study(patients(), disclosure="exact")

    with pytest.raises(Blocked, match=r"a Gamma model needs visits > 0, which fails in \d+ of 240 rows"):
        study.run(query_with(Gamma(Log()), "visits ~ age", study.plan))


@pytest.mark.parametrize("family", [Gamma(Log()), Poisson(Identity())], ids=repr)
def test_offset_is_refused_unless_declared(family):
    study = Study(patients(), disclosure="exact")

    with pytest.raises(AnalyticsError, match="can have an offset"):
        study.run(query_with(family, "dose ~ age + offset(log(years))", study.plan))


@pytest.mark.parametrize("family", REFERENCE, ids=repr)
def test_guarded_study_refuses_unlisted_family_or_link(family):
    study = Study(patients())

    with pytest.raises(AnalyticsError, match=f"--family {family.name} needs an exact study"):
        study.run(query_with(family, "ill ~ age", study.plan))


@pytest.mark.parametrize("family", REFERENCE, ids=repr)
def test_private_study_refuses_unlisted_family_or_link(family):
    query = query_with(family, "ill ~ age", Study(patients()).plan)
    analysis = private_analysis({"ill": categorical("0", "1"), "age": numeric(0, 120)}, query)

    with pytest.raises(AnalyticsError, match=f"A private study cannot use --family {family.name}"):
        computation_for(analysis)
