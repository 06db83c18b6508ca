"""A draft warns about inputs that restate the outcome."""

import numpy as np
import pyarrow as pa
import pytest
from pyarrow import csv, parquet

from node.app.authoring.drafts.job import draft_from_rows

pytestmark = pytest.mark.tier("ci")

ROWS = 300


def patients():
    generator = np.random.default_rng(0)
    age = generator.normal(60, 10, ROWS).round(1)
    died = age + generator.normal(0, 3, ROWS) > 62
    months = (generator.exponential(30, ROWS) * np.exp((60 - age) / 10)).round(1)
    return pa.table(
        {
            "age": age,
            "stage": generator.choice(["I", "II", "III"], ROWS),
            "smoker": generator.random(ROWS) < 0.3,
            "status": np.where(died, "Dead", "Alive"),
            "death_date": pa.array(np.datetime64("2020-01-01") + generator.integers(0, 900, ROWS), mask=~died),
            "follow_up_days": (months * 30.4).round(),
            "months": months,
            "died": died.astype(int),
        }
    )


def warned(draft):
    return {column.name for column in draft.inputs if any("leakage" in remark for remark in column.remarks)}


@pytest.mark.parametrize(("name", "write"), [("rows.csv", csv.write_csv), ("rows.parquet", parquet.write_table)])
@pytest.mark.parametrize(
    ("label", "event", "expected"),
    [
        ("months", "died", {"status", "death_date", "follow_up_days"}),
        ("died", None, {"status", "death_date"}),
        ("status", None, {"died", "death_date"}),
        ("months", None, {"follow_up_days"}),
        ("stage", None, set()),
    ],
)
def test_copies_of_the_outcome_are_flagged_but_strong_predictors_are_not(tmp_path, name, write, label, event, expected):
    write(patients(), tmp_path / name)

    draft = draft_from_rows(tmp_path / name, label, event=event)

    assert warned(draft) == expected
    assert sum("target leakage" in note for note in draft.notes) == len(expected)
    assert all(column.is_taken for column in draft.inputs if column.name in expected)


def test_a_rare_label_does_not_make_every_column_suspect(tmp_path):
    table = patients().append_column("rare", pa.array((np.arange(ROWS) % 100 == 0).astype(int)))
    csv.write_csv(table, tmp_path / "rows.csv")

    assert not warned(draft_from_rows(tmp_path / "rows.csv", "rare"))
