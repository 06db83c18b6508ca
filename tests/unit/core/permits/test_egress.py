"""Each setting of the egress policy. `test_mutations` calls these tests, so they take no arguments."""

from dataclasses import replace

from node.base.ml.accounting import cost_of
from node.core.permits import EgressPolicy, Exposure
from node.core.permits.egress import Violation, allows_linkage, violations

PLAIN = Exposure(contributors=3, is_masked=False)


def violated(settings, values=100, **exposure):
    return list(violations(EgressPolicy(**settings), replace(PLAIN, **exposure), values))


def test_default_policy_allows_everything():
    flags = dict.fromkeys(("is_exact", "sums_histograms", "is_unclipped", "has_open_columns"), True)

    assert violated({}, contributors=1, k=1, **flags) == []
    assert violated({}, cost=10**9, unit="id") == []


def test_trees_and_exact_studies_need_their_setting_above_k_min_1():
    for setting, flag, violation in (
        ("allow_trees", "sums_histograms", Violation.ALLOW_TREES),
        ("allow_exact", "is_exact", Violation.ALLOW_EXACT),
    ):
        assert violated({setting: False}) == []
        assert violated({setting: False}, **{flag: True}) == [violation]
        assert violated({"k_min": 2}, **{flag: True}) == [violation]
        assert violated({"k_min": 2, setting: True}, **{flag: True}) == []


def test_linkage_needs_its_setting_if_the_policy_protects_single_persons():
    assert allows_linkage(EgressPolicy())
    assert not allows_linkage(EgressPolicy(allow_linkage=False))
    for setting in ({"k_min": 2}, {"epsilon_max": 8.0}, {"unit": "id"}):
        assert not allows_linkage(EgressPolicy(**setting))
        assert allows_linkage(EgressPolicy(**setting, allow_linkage=True))


def test_k_min_applies_only_where_there_is_a_k():
    assert violated({"k_min": 5}) == []
    assert violated({"k_min": 5}, k=5) == []
    assert violated({"k_min": 5}, k=4) == [Violation.K_MIN]


def test_values_max_is_inclusive():
    assert violated({"values_max": 100}, values=100) == []
    assert violated({"values_max": 100}, values=101) == [Violation.VALUES_MAX]


def test_norm_max_needs_an_algorithm_that_clips():
    assert violated({"norm_max": 1.0}) == []
    assert violated({"norm_max": 1.0}, is_unclipped=True) == [Violation.NORM_MAX]


def test_require_secure_needs_masks():
    assert violated({"require_secure": True}, is_masked=True) == []
    assert violated({"require_secure": True}) == [Violation.REQUIRE_SECURE]


def test_epsilon_max_is_compared_at_the_policys_delta():
    policy = {"epsilon_max": 4, "delta": 1e-7}
    limit = cost_of(4, 1e-7)

    assert violated(policy, cost=limit) == []
    assert violated(policy, cost=limit + 1) == [Violation.EPSILON_MAX]
    assert violated(policy) == [Violation.EPSILON_MAX]


def test_unit_needs_differential_privacy_for_that_column():
    assert violated({"unit": "id"}, cost=1, unit="id") == []
    assert violated({"unit": "id"}, cost=1) == [Violation.UNIT]
    assert violated({"unit": "id"}, unit="id") == [Violation.UNIT]


def test_contributors_min_is_inclusive():
    assert violated({"contributors_min": 3}) == []
    assert violated({"contributors_min": 4}) == [Violation.CONTRIBUTORS_MIN]


def test_open_columns_can_be_forbidden():
    assert violated({"allow_open_columns": False}) == []
    assert violated({"allow_open_columns": False}, has_open_columns=True) == [Violation.ALLOW_OPEN_COLUMNS]
