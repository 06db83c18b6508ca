"""The detector finds conventional missing-value codes, and spares real values that resemble them."""

import shlex

import numpy as np
import pytest

from node.tables import SuspectedCode, describe_codes, find_missing_codes
from node.tables.missing_codes import find_codes_among_words

RNG = np.random.default_rng(0)
AGES = RNG.integers(18, 86, 1000)
ELDERLY = RNG.normal(70, 9, 1000).round().clip(max=96)
INCOMES = RNG.lognormal(10.5, 0.7, 1000).round()
RATINGS = RNG.integers(1, 6, 500)
FLAGS = RNG.integers(0, 2, 200)
SCORES = RNG.normal(0, 1, 500).round(2)
CHOLESTEROL = RNG.normal(240, 45, 150).round()
VISITS = RNG.poisson(2, 1000)
HOURS = np.repeat(
    [20, 30, 35, 38, 40, 45, 50, 55, 60, 65, 70, 72, 80], [50, 60, 40, 9, 600, 90, 90, 20, 40, 8, 9, 2, 4]
)
GAINS = np.concatenate([np.zeros(5000), RNG.integers(400, 28_000, 400)])
CIGARETTES = np.repeat([0, 1, 2, 3, 5, 9, 10, 15, 20, 30, 40, 60], [464, 21, 5, 20, 25, 30, 30, 45, 170, 50, 20, 3])


def column(values, extra):
    return np.concatenate([values, np.repeat(list(extra), list(extra.values())), [np.nan]])


@pytest.mark.parametrize(
    ("name", "values", "codes"),
    [
        ("age", AGES, {999: 1}),
        ("age", AGES, {666: 5}),
        ("age", AGES, {998: 1, 999: 60}),
        ("age", AGES, {-99: 7, 999: 12}),
        ("age", AGES, {-9: 20, -8: 3, -7: 1}),
        ("age", AGES, {-1: 1}),
        ("age", AGES, {97: 4, 98: 6, 99: 15}),
        ("age", ELDERLY, {97: 30, 98: 35, 99: 60}),
        ("age", [*AGES, 1200], {999: 200}),
        ("age", AGES[:30], {999: 300}),
        ("age", [], {999: 40}),
        ("rating", RATINGS, {7: 2, 8: 5, 9: 11}),
        ("rating", RATINGS, {77: 2, 88: 600, 99: 1}),
        ("rating", RATINGS, {-1: 12}),
        ("rating", RATINGS - 3, {-9: 6, -8: 6}),
        ("smoker", FLAGS, {9: 1}),
        ("smoker", FLAGS, {-9: 3}),
        ("income", INCOMES, {9_999_999: 2}),
        ("income", INCOMES, {-1: 4}),
        ("income", INCOMES, {9_999: 40}),
        ("income", [*np.linspace(0.01, 9.9, 360), *[2, 3] * 70], {-3: 20}),
        ("gain", GAINS, {9_999_999: 20}),
        ("visits", VISITS, {-1: 30, 99: 10}),
        ("score", SCORES, {-999.9: 2, 999.9: 3}),
        ("cigarettes", CIGARETTES, {-1: 5}),
        ("cigarettes", CIGARETTES, {-1: 1, 999: 4}),
        ("cigarettes", CIGARETTES, {-2: 2, -1: 3}),
        ("days", np.repeat(np.arange(30), 300 // np.arange(5, 35)), {-1: 4}),
        ("score", SCORES, {-9: 10}),
        ("born", 2020 - AGES, {99: 5, 9999: 5}),
        ("born", 2020 - AGES, {999: 5}),
        ("cholesterol_mg_dl", CHOLESTEROL, {0: 36}),
        ("RestingBP", CHOLESTEROL / 2, {0: 1}),
        ("chol", [], {0: 87}),
        ("colesterol", CHOLESTEROL, {0: 36}),
        ("v12", CHOLESTEROL, {0: 5}),
    ],
)
def test_codes_are_found_with_their_row_counts(name, values, codes):
    found = find_missing_codes(name, column(values, codes))

    assert found == tuple(SuspectedCode(name, value, rows) for value, rows in codes.items())


@pytest.mark.parametrize(
    ("name", "values", "extra"),
    [
        ("age", ELDERLY, {97: 2, 98: 1, 99: 1}),
        ("age", AGES[AGES < 70], {77: 1}),
        ("age", AGES, {120: 30}),
        ("top_coded", ELDERLY.clip(max=95), {96: 3, 97: 2, 98: 2, 99: 80}),
        ("top_coded", (INCOMES / 100).round().clip(max=999), {}),
        ("top_coded", INCOMES.clip(max=99_999), {}),
        ("capital_gain", GAINS, {99_999: 24}),
        ("hours", HOURS, {99: 5}),
        ("saturation", [85, 88, 90, 91, 92], {96: 40, 97: 90, 98: 150, 99: 80}),
        ("price", [], {199: 30, 299: 50, 399: 20, 499: 20, 999: 15}),
        ("tax", AGES * 5, {666: 130, 711: 5}),
        ("tax", np.arange(190, 470, 10), {666: 37, 711: 1}),
        ("tax", np.arange(190, 470, 3), {666: 37}),
        ("cylinders", [], {3: 4, 4: 200, 5: 3, 6: 80, 8: 100}),
        ("children", [], {0: 890, 1: 320, 2: 42, 3: 20, 4: 22, 5: 6, 8: 9}),
        ("delinquencies", [], {0: 2551, 1: 17, 2: 2, 9: 1}),
        ("rating", RATINGS - 3, {}),
        ("sign", 2 * FLAGS - 1, {}),
        ("trend", FLAGS, {-1: 40}),
        ("celsius", RNG.normal(12, 5, 1000).round(), {}),
        ("trend", FLAGS, {-1: 3}),
        ("celsius", np.repeat(np.arange(14), [12, 20, 35, 50, 70, 80, 80, 70, 50, 35, 20, 12, 5, 2]), {-1: 5}),
        ("change", CIGARETTES, {-5: 2, -3: 4, -2: 3, -1: 9}),
        ("wage", CHOLESTEROL, {0: 36}),
        ("v12", CHOLESTEROL, {0: 300}),
        ("v12", np.log(CHOLESTEROL), {0: 36}),
        ("v12", INCOMES, {0: 36}),
        ("glucose_dose", CHOLESTEROL, {0: 36}),
        ("cholesterol", RNG.integers(1, 40, 200) * 5, {0: 20}),
        ("high_chol", [], {0: 87}),
        ("chol", FLAGS, {}),
        ("empty", [], {}),
    ],
)
def test_real_values_are_not_suspected(name, values, extra):
    assert find_missing_codes(name, column(values, extra)) == ()


def test_an_outlier_below_a_code_is_not_suspected_with_it():
    found = find_missing_codes("age", column(AGES[AGES < 70], {77: 1, 99: 50}))

    assert [code.value for code in found] == [99]


def test_a_confirmed_value_does_not_hide_other_codes():
    found = find_missing_codes("age", column(AGES, {998: 3, 999: 9}), real=[999])

    assert [code.value for code in found] == [998]


def test_a_float32_code_is_reported_as_it_was_written():
    values = column(SCORES, {999.9: 4}).astype(np.float32).astype(np.float64)

    assert find_missing_codes("x", values) == (SuspectedCode("x", 999.9, 4),)


def test_a_number_among_words_is_a_code_unless_other_categories_have_digits():
    assert find_codes_among_words("x", {"yes": 9, "no": 9, "-9": 2}) == (SuspectedCode("x", -9, 2),)
    assert find_codes_among_words("x", {"none": 9, "few": 9, "5-8": 3, "9": 2}) == ()


def test_the_suggested_options_survive_a_shell():
    text = describe_codes([SuspectedCode("it's $(age)", -9, 1_200)])

    assert "has -9 in 1,200 rows" in text
    assert shlex.split(text.rpartition("pass ")[2]) == ["--real", "it's $(age)=-9"]
