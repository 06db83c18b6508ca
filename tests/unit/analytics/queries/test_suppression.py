"""Crosstabs and histograms, and what an analyst can derive from them."""

import itertools

import numpy as np
import pytest
from scipy import stats

from node.analytics.errors import AnalyticsError, Blocked, Rule
from node.analytics.queries.rules import is_small
from node.analytics.queries.suppression import (
    Pattern,
    add_up,
    choose_merged,
    choose_pattern,
    choose_removed_edges,
    units,
)
from node.analytics.reports.crosstab import chi_square_test, fisher_test
from node.analytics.spec.descriptive import Crosstab, Histogram
from tests.tools.descriptive import Study, table_rows

K = 5
A_BY_B = Crosstab(row="a", column="b")


def random_tables(count, shape=None):
    random = np.random.default_rng(0)
    for _ in range(count):
        yield random.choice([0, 0, 1, 2, 4, 5, 6, 9, 20, 30, 50], shape or random.integers(1, 6, 2))


def pattern_of(cells):
    return choose_pattern(cells, choose_merged(cells.sum(1), K), choose_merged(cells.sum(0), K), cells.sum(), K)


def assert_protected(cells, pattern):
    if pattern.is_withheld:
        return
    table, hidden = add_up(cells, units(pattern.merged_rows), units(pattern.merged_columns)), pattern.hidden()
    block = table * hidden
    for derivable in table[~hidden], block.sum(0), block.sum(1), table.sum(0), table.sum(1):
        assert not is_small(derivable, K).any()


def test_no_small_count_is_printed_or_follows_from_the_margins():
    for cells in random_tables(100):
        assert_protected(cells, pattern_of(cells))


def test_the_union_of_patterns_protects_each_site():
    for sites in itertools.pairwise(random_tables(50, (4, 3))):
        union = Pattern.from_flags(pattern_of(sites[0]).flags() | pattern_of(sites[1]).flags(), 4, 3)
        for cells in sites:
            assert_protected(cells, union)


def test_the_transposed_table_hides_the_same_cells():
    for cells in random_tables(100):
        assert (pattern_of(cells).hidden() == pattern_of(cells.T).hidden().T).all()


def test_grouped_bins_are_unions_of_the_overall_bins_and_never_small():
    for cells in random_tables(100, (8, 2)):
        removed = choose_removed_edges(cells, K)
        assert not (choose_removed_edges(cells.sum(1, keepdims=True), K) & ~removed).any()
        assert removed.all() or not is_small(np.add.reduceat(cells, [0, *np.flatnonzero(~removed) + 1]), K).any()


def test_a_small_cell_of_a_2x2_table_blocks_it_with_a_remedy():
    with pytest.raises(Blocked, match="larger cohort") as blocked:
        Study(table_rows([[1, 20], [30, 40]])).result(A_BY_B)

    assert blocked.value.rule is Rule.CELL_SIZE


def test_tests_do_not_depend_on_hidden_cells():
    tables = [[[2, 20], [30, 40], [12, 10]], [[4, 18], [30, 40], [10, 12]]]

    first, second = (Study(table_rows(cells)).report(A_BY_B) for cells in tables)

    assert first == second
    assert first.json["counts"] == [[None, None], [30, 40], [None, None]]
    assert first.json["fisher"]["p"] == pytest.approx(stats.fisher_exact([[14, 30], [30, 40]]).pvalue)


def test_a_rare_level_is_merged():
    result = Study(table_rows([[1, 1], [30, 40], [12, 10]])).result(A_BY_B)

    assert (result["row_levels"], result["counts"]) == (["a1", "a0 + a2"], [[30, 40], [13, 11]])


@pytest.mark.parametrize("query", [Crosstab(row="a", column="site"), Crosstab(row="site", column="a")])
def test_daemons_cannot_tell_a_sites_small_count(query):
    def run(small):
        columns = table_rows([[small, 30, 20 - small], [20 - small, 30, 10 + small]])
        return Study(columns, [int(name[1]) for name in columns["b"]]).run(query)

    assert run(2).files == run(4).files
    assert sorted(np.ravel(run(2).outcome.result["counts"]).tolist(), key=str) == [30, 30, None, None, None, None]


@pytest.mark.parametrize(
    "table", [[[12, 5], [7, 9]], [[10, 10], [10, 10]], [[0, 9], [8, 0]], [[5000, 5100], [5200, 4900]], [[9, 5], [5, 9]]]
)
def test_2x2_tests_equal_scipy(table):
    expected, test = stats.chi2_contingency(table), chi_square_test(table)

    assert [test["statistic"], test["p"], test["yates"]] == pytest.approx([expected.statistic, expected.pvalue, True])
    assert fisher_test(table)["p"] == pytest.approx(stats.fisher_exact(table).pvalue, rel=1e-9)


def test_fisher_handles_hundreds_of_millions_of_rows():
    table = [[10**8, 10**8 + 20_000], [10**8, 10**8]]

    assert fisher_test(table)["p"] == pytest.approx(chi_square_test(table)["p"], rel=1e-4)


def test_small_expected_counts_give_a_warning():
    assert "expected count is below 5" in Study(table_rows([[5, 5], [5, 50]])).report(A_BY_B).warnings[0]


def test_bins_are_closed_on_the_left():
    report = Study({"x": [-1.0] * 5 + [0.0] * 6 + [2.0] * 7}, cuts=[0, 1, 2]).report(Histogram(column="x"))

    assert [[cell.text for cell in row] for row in report.tables[0].rows] == [
        ["below 0", "5"],
        ["[0, 1)", "6"],
        ["[1, 2)", "0"],
        ["2 or more", "7"],
    ]
    assert not report.warnings


@pytest.mark.parametrize("sites", [2, 3])
def test_a_histogram_does_not_locate_an_outlier(sites):
    def result(low, high):
        return Study({"x": [low] + [4.5] * 20 + [5.5] * 20 + [high]}, sites, cuts=range(10)).result(
            Histogram(column="x")
        )

    assert result(0.5, 9.5) == result(2.5, 7.5)
    assert result(0.5, 9.5)["cuts"] == [5]


def test_a_histogram_by_site_keeps_no_edge_that_the_overall_one_removes():
    x, sites = [0.5] * 15 + [1.5] * 2 + [2.5] * 10, [0, 1, 2] * 5 + [0, 0] + [1, 2] * 5
    study = Study({"x": x}, sites, cuts=[1, 2])

    assert set(study.result(Histogram(column="x", by="site"))["cuts"]) <= set(
        study.result(Histogram(column="x"))["cuts"]
    )


def test_a_histogram_without_cuts_names_the_command():
    with pytest.raises(AnalyticsError, match="study amend --cuts x="):
        Study({"x": [1.0] * 20}).result(Histogram(column="x"))
