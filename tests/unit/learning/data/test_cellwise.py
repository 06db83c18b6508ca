"""In a private job, no row changes how another is read."""

import json
from datetime import UTC, datetime

import numpy as np
import pytest

from node.base.ml.ports import LearnerError
from node.base.read_hints import CELLWISE
from node.learning.data.summary import summarize
from node.learning.data.table import read_rows
from node.learning.evaluation.dry_run import try_job
from node.learning.spec.job import JobSpec

pytestmark = pytest.mark.tier("ci")

RECIPE = json.dumps(
    {
        "label": "ill",
        "columns": [
            {"kind": "numeric", "name": "dose", "range": [0, 2000]},
            {"kind": "date", "name": "seen", "parts": ["month"]},
            {"kind": "boolean", "name": "smokes"},
        ],
        "model": {"kind": "logistic"},
        "training": {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.1},
        "privacy": {"epsilon": 1, "rounds": 1},
        "seed": 0,
    }
).encode()
FEBRUARY_1, JANUARY_2 = (datetime(2024, *day, tzinfo=UTC).timestamp() for day in ((2, 1), (1, 2)))


def write(tmp_path, *lines):
    (path := tmp_path / "rows.csv").write_text("\n".join(["dose;seen;smokes;ill", *lines]) + "\n")
    return path


def read(path, *hints):
    return read_rows(JobSpec.parse(RECIPE).recipe, path, labelled=True, read_as=hints)


@pytest.mark.parametrize(
    ("hints", "line", "dose", "seen"),
    [
        ((), "1.234;2024-02-01;1;0", 1.234, FEBRUARY_1),
        ((), "1.234;01.02.2024;1;0", 1.234, FEBRUARY_1),
        (("decimal-comma", "day-first"), "1.234;01/02/2024;1;0", 1234, FEBRUARY_1),
        (("decimal-point", "month-first"), "1,234;01/02/2024;1;0", 1234, JANUARY_2),
        (("unit=mg",), "5 mg;1 Feb 2024;yes;0", 5, FEBRUARY_1),
        ((), "NA;n/a;NA;0", np.nan, np.nan),
    ],
)
def test_another_row_is_rejected_or_changes_nothing(tmp_path, hints, line, dose, seen):
    others = ["1,5;2024-01-01", "1.5;2024-01-01", "1.234,5;2024-01-01", "2;13/01/2024", "2;01/13/2024", "?;NA"]
    tables = [read(write(tmp_path, line, line), CELLWISE, *hints)]
    for other in others:
        try:
            tables.append(read(write(tmp_path, line, line, f"{other};0;1"), CELLWISE, *hints))
        except LearnerError as error:
            assert "row 3:" in str(error)  # noqa: PT017

    assert len(tables) > 1
    for rows in tables:
        np.testing.assert_array_equal([rows.numeric["dose"][:2], rows.numeric["seen"][:2]], [[dose] * 2, [seen] * 2])


def test_an_earlier_approval_still_infers_the_format(tmp_path):
    rows = read(write(tmp_path, "1,234;01/02/2024;1;0", "1,5;13/01/2024;0;1"))

    assert (rows.numeric["dose"][0], rows.numeric["seen"][0]) == (1.234, FEBRUARY_1)


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("1,5;2024-01-01;0;1", "Column dose, row 1: .* --read-as decimal-comma or --read-as decimal-point"),
        ("2;13/01/2024;0;1", "Column seen, row 1: .* --read-as day-first or --read-as month-first"),
    ],
)
def test_a_check_stops_at_an_unreadable_column_and_names_the_option(tmp_path, line, error):
    with pytest.raises(LearnerError, match=error):
        try_job(RECIPE, write(tmp_path, *[line] * 20), 1)


def test_the_owner_is_still_warned_of_repeated_persons(tmp_path):
    lines = [f"{row % 20},{row},2024-01-01,1,{row % 2}" for row in range(100)]
    (path := tmp_path / "rows.csv").write_text("\n".join(["patient_id,dose,seen,smokes,ill", *lines]))

    summary, _ = summarize(RECIPE, path, loaded=read(path, CELLWISE))

    assert any("patient_id has only 20 ids in 100 rows" in note for note in summary["notes"])
