"""The comparison of two versions of a data set, and what an approval makes of it."""

from dataclasses import asdict

import pytest

from node.analytics.data.choices import NO_CHOICES, Choices
from node.analytics.data.persons import person_notes
from node.analytics.data.reading import read_unchecked
from node.analytics.data.versions import compare_versions
from node.analytics.spec.plan import CategoricalColumn, Cohort, NumericColumn, parse_plan
from node.analytics.worker.messages import Compared
from node.app.daemon.studies.versions import version_warnings, why_too_similar
from node.app.folder.selections import SelectedDataSet
from node.tables import file_source, find_person_column
from node.tables.read_as import AUTO_DETECT

pytestmark = pytest.mark.tier("ci")

PLAN = parse_plan(
    {
        "k": 5,
        "columns": {"age": NumericColumn(), "albumin": NumericColumn(), "sex": CategoricalColumn(levels=("F", "M"))},
        "cohorts": {"all": Cohort(), "women": Cohort(where=("sex == F",))},
    }
)
ROWS = [(30 + n, "" if n % 7 == 0 else 3 + n / 100, "FM"[n % 2]) for n in range(40)]
MEN = [(80 + n, 4.5, "M") for n in range(5)]
EARLIER = SelectedDataSet("east/visits", 1)


@pytest.fixture
def table(tmp_path):
    def write(name, rows, header="age,albumin,sex"):
        (tmp_path / name).write_text("\n".join([header, *(",".join(map(str, row)) for row in rows)]))
        return file_source(tmp_path / name)

    return write


def compare(*sources, choices=NO_CHOICES):
    versions = (read_unchecked(source, PLAN, choices, AUTO_DETECT) for source in sources)
    return Compared(**asdict(compare_versions(PLAN, *versions)))


@pytest.mark.parametrize(
    ("rows", "reason"),
    [
        pytest.param([*ROWS, *MEN[:4]], "fewer than 5 rows differ", id="added"),
        pytest.param(ROWS[:0:-1], "fewer than 5 rows differ", id="removed and reordered"),
        pytest.param([*ROWS, ROWS[1]], "fewer than 5 rows differ", id="duplicated"),
        pytest.param([*ROWS[3:], *MEN[:3]], "fewer than 5 rows differ", id="edited"),
        pytest.param(ROWS[::-1], "the study's rows are the same", id="reordered"),
        pytest.param([*((age + 0.5, *rest) for age, *rest in ROWS), MEN[0]], "in 'albumin'", id="all ages changed"),
        pytest.param([*ROWS, MEN[0], *[(90, "", "M")] * 9], "in 'albumin', fewer", id="one new row has the column"),
    ],
)
def test_small_difference_stops_approval(table, rows, reason):
    compared = compare(table("new.csv", rows), table("old.csv", ROWS))

    assert why_too_similar(EARLIER, compared, 5, is_in_use=False).startswith(reason)


def test_extra_column_does_not_hide_a_new_row(table):
    old = table("old.csv", [row[:2] for row in ROWS], "age,albumin")

    compared = compare(table("new.csv", [*ROWS, MEN[0]]), old)

    assert why_too_similar(EARLIER, compared, 5, is_in_use=False).endswith("--omit age --omit albumin")


def test_omitted_columns_and_dropped_rows_do_not_count(table):
    versions = table("new.csv", [*ROWS, MEN[0], *[(90, "", "M")] * 9]), table("old.csv", ROWS)

    assert compare(*versions, choices=Choices(drop_incomplete=("albumin",))).rows == 1
    assert why_too_similar(EARLIER, compare(*versions, choices=Choices(omit=("albumin",))), 5, is_in_use=False) is None


def test_equal_versions_in_use_do_not_block_each_other(table):
    compared = compare(table("new.csv", ROWS[::-1]), table("old.csv", ROWS))

    assert why_too_similar(EARLIER, compared, 5, is_in_use=True) is None


def test_large_difference_warns_about_cohorts_with_a_small_one(table):
    compared = compare(table("new.csv", [*ROWS, *MEN[:4], (50, 4.37, "F")]), table("old.csv", ROWS))

    assert why_too_similar(EARLIER, compared, 5, is_in_use=False) is None
    larger = compare(table("more.csv", [*ROWS, *MEN, *MEN]), table("old.csv", ROWS))
    (warning,) = version_warnings([(EARLIER, larger), (EARLIER, compared)], 5)
    assert warning.endswith("in these cohorts: 'women'")


@pytest.mark.parametrize(("visits", "warnings"), [(1, 0), (2, 1)])
def test_warning_only_if_a_person_id_repeats(table, visits, warnings):
    source = table("rows.csv", [(n // visits, n) for n in range(40)], "patient_id,age")

    assert len(person_notes(find_person_column(source), 5)) == warnings
