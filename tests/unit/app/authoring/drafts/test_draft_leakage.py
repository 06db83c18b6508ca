"""A draft leaves out the inputs that restate the outcome."""

import tomllib

import numpy as np
import pyarrow as pa
import pytest
from pyarrow import csv, parquet
from scipy.stats import spearmanr

from node.app.authoring.drafts.job import draft_from_rows
from node.app.authoring.drafts.leakage import may_leak
from node.base.messages import has_code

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
            "death_date": pa.array(
                np.datetime64("2020-01-01") + generator.integers(0, 900, ROWS).astype("m8[D]"), mask=~died
            ),
            "follow_up_days": (months * 30.4).round(),
            "months": months,
            "died": died.astype(int),
        }
    )


def left_out(draft):
    return {column.name for column in draft.inputs if "leakage" in column.why_not}


@pytest.mark.parametrize(("name", "write"), [("rows.csv", csv.write_csv), ("rows.parquet", parquet.write_table)])
@pytest.mark.parametrize(
    ("label", "event", "expected"),
    [
        ("months", "died", {"status", "death_date", "follow_up_days"}),
        ("died", None, {"status", "death_date", "follow_up_days"}),
        ("status", None, {"died", "death_date", "follow_up_days"}),
        ("months", None, {"follow_up_days"}),
        ("stage", None, set()),
    ],
)
def test_copies_of_the_outcome_are_flagged_but_strong_predictors_are_not(tmp_path, name, write, label, event, expected):
    write(patients(), tmp_path / name)

    draft = draft_from_rows(tmp_path / name, label, event=event)

    assert left_out(draft) == expected
    assert sum(has_code(note, "label-restated") for note in draft.notes) == bool(expected)
    text = draft.text(source=name, out="job.toml", name="a", purpose="b")
    assert expected.isdisjoint(column["name"] for column in tomllib.loads(text)["recipe"]["columns"])
    assert all(f'# name = "{column}"' in text for column in expected)


@pytest.mark.parametrize("label", ["died", "status"])
def test_a_duration_that_may_be_a_follow_up_time_stays_with_a_remark(tmp_path, label):
    csv.write_csv(patients(), tmp_path / "rows.csv")

    draft = draft_from_rows(tmp_path / "rows.csv", label)

    assert [(column.name, column.is_taken) for column in draft.inputs if may_leak(column)] == [("months", True)]


@pytest.mark.parametrize("sign", [1, -1])
def test_measurement_that_defines_the_label_by_a_threshold_is_flagged(tmp_path, sign):
    generator = np.random.default_rng(0)
    gestation = generator.normal(270, 12, ROWS)
    columns = {
        "gestation": sign * gestation.round(2),
        "birth_weight": (25 * gestation + generator.normal(-3400, 150, ROWS)).round(),
        "preterm": (gestation < 259).astype(int),
    }
    csv.write_csv(pa.table(columns), tmp_path / "rows.csv")

    assert left_out(draft_from_rows(tmp_path / "rows.csv", "preterm")) == {"gestation"}


def test_a_rare_label_does_not_make_every_column_suspect(tmp_path):
    table = patients().append_column("rare", pa.array((np.arange(ROWS) % 100 == 0).astype(int)))
    csv.write_csv(table, tmp_path / "rows.csv")

    assert not left_out(draft_from_rows(tmp_path / "rows.csv", "rare"))


def trial_of_six_months():
    """Like a stroke trial. `td` is the day of death or of the last contact, and the other inputs are honest."""
    generator = np.random.default_rng(0)
    died = generator.random(1_000) < 0.22
    last_contact = np.where(generator.random(1_000) < 0.01, 14, generator.normal(190, 15, 1_000))
    return pa.table(
        {
            "td": np.where(died, generator.exponential(40, 1_000), last_contact).round(),
            "troponin": generator.lognormal(np.where(died, 3, 0), 1).round(2),
            "age_days": generator.normal(np.where(died, 80, 65), 8).round() * 365,
            "days_since_onset": generator.exponential(np.where(died, 10, 60)).round(),
            "waiting_time": generator.exponential(30, 1_000).round(),
            "died": died.astype(int),
            "alive": np.where(died, "no", "yes"),
        }
    )


@pytest.mark.parametrize(("label", "copy"), [("died", "alive"), ("alive", "died")])
def test_a_follow_up_time_is_flagged_whatever_its_name_but_a_strong_marker_is_not(tmp_path, label, copy):
    table = trial_of_six_months().drop_columns(copy)
    csv.write_csv(table, tmp_path / "rows.csv")

    draft = draft_from_rows(tmp_path / "rows.csv", label)

    days, died = (trial_of_six_months()[name].to_numpy() for name in ("td", "died"))
    differences = days[died == 0][:, None] - days[died == 1]
    auc = (np.sign(differences).mean() + 1) / 2
    assert left_out(draft) == {"td"}
    assert f"follow-up time, and alone predicts {label} with AUC {auc:.2f}" in draft.inputs[0].why_not


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("distance", [4, 6, 10])
def test_a_measurement_that_separates_the_classes_stays(tmp_path, seed, distance):
    generator = np.random.default_rng(seed)
    is_setosa = generator.random(ROWS) < 0.35
    columns = {
        "petal": (generator.normal(20, 1, ROWS) - distance * is_setosa).round(1),
        "sepal": generator.normal(5, 1, ROWS).round(1),
        "setosa": is_setosa.astype(int),
    }
    csv.write_csv(pa.table(columns), tmp_path / "rows.csv")

    assert not left_out(draft_from_rows(tmp_path / "rows.csv", "setosa"))


def test_a_function_of_a_numeric_label_is_left_out_but_a_close_correlate_stays(tmp_path):
    generator = np.random.default_rng(0)
    length = generator.uniform(10, 60, ROWS).round(1)
    weight = (0.01 * length**3 * generator.lognormal(0, 0.08, ROWS)).round(1)
    columns = {"length": length, "log_weight": np.log(weight).round(3), "weight": weight}
    csv.write_csv(pa.table(columns), tmp_path / "rows.csv")

    assert spearmanr(length, weight).statistic > 0.99
    assert left_out(draft_from_rows(tmp_path / "rows.csv", "weight")) == {"log_weight"}


def test_months_of_tenure_stay_although_churn_ends_them(tmp_path):
    generator = np.random.default_rng(0)
    churned = generator.random(1_000) < 0.27
    tenure = np.where(churned, generator.exponential(18, 1_000), generator.uniform(0, 72, 1_000)).round()
    columns = {"tenure_months": tenure, "fee": generator.normal(60, 9, 1_000).round(2), "churned": churned.astype(int)}
    csv.write_csv(pa.table(columns), tmp_path / "rows.csv")

    assert not left_out(draft_from_rows(tmp_path / "rows.csv", "churned"))
