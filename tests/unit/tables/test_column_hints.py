"""The `--read-as` hints that name a column: missing codes, real values and Excel serial dates."""

from datetime import date, datetime
from decimal import Decimal

import numpy as np
import pyarrow as pa
import pytest
from pyarrow import parquet

from node.tables import TableError, file_source, find_person_column, open_rows, parse_read_as, with_types
from node.tables.excel_dates import why_serial_dates


def read(path, *hints):
    rows = open_rows(file_source(path), read_as=parse_read_as(hints))
    return with_types(pa.Table.from_batches([batch.cells for batch in rows.batches]), rows.types).to_pydict()


def csv(folder, name, cells):
    path = folder / "rows.csv"
    path.write_text(f"{name};other\n" + "".join(f"{cell};a\n" for cell in cells), encoding="utf-8")
    return path


@pytest.mark.parametrize(
    ("cells", "code", "expected"),
    [
        (["999", "999.0", " 999 ", "+999", "63"], "999", [None, None, None, None, 63]),
        (["999,9", "1,5"], "999.9", [None, 1.5]),
        (["999.000", "999", "1,5"], "999", [999_000, None, 1.5]),
        (["9.999", "1,5"], "9999", [None, 1.5]),
        (["\N{MINUS SIGN}9", "-9", "9"], "-9", [None, None, 9]),
        (["-0.0", "0", "0.5"], "0", [None, None, 0.5]),
        (["refused", "refused", "7"], "refused", [None, None, 7]),
        (["-9", "-9", "31.01.2024"], "-9", [None, None, date(2024, 1, 31)]),
        (["99999999", "100000000"], "99999999", [None, 100_000_000]),
    ],
)
def test_a_declared_code_is_missing_in_any_spelling(tmp_path, cells, code, expected):
    assert read(csv(tmp_path, "x", cells), f"missing=x={code}")["x"] == expected


def test_declared_codes_apply_to_typed_columns(tmp_path):
    columns = {
        "single": pa.array([999.9, 1.5], pa.float32()),
        "whole": pa.array([-9, 2], pa.int8()),
        "exact": [Decimal("999.00"), Decimal("0.25")],
        "day": [date(1900, 1, 1), date(2024, 1, 1)],
        "other": [-9, 999],
    }
    parquet.write_table(pa.table(columns), path := tmp_path / "rows.parquet")

    table = read(path, "missing=single=999.9", "missing=whole=-9", "missing=exact=999", "missing=day=1900-01-01")

    assert [values[0] for values in table.values()] == [None, None, None, None, -9]
    assert [values[1] for values in table.values()] == [1.5, 2, Decimal("0.25"), date(2024, 1, 1), 999]


def test_a_row_of_nothing_but_codes_is_kept(tmp_path):
    assert read(csv(tmp_path, "x", [1, 999]), "missing=x=999", "missing=other=a")["x"] == [1, None]


def test_a_hint_may_spell_its_column_differently(tmp_path):
    assert read(csv(tmp_path, "Age (1=young)", [999, 1]), "missing=age_(1=young)=999")["Age (1=young)"] == [None, 1]
    assert parse_read_as(["real=AGE =99", "real=bmi=0"]).real_in("age") == {99}


@pytest.mark.parametrize(
    ("hints", "message"),
    [
        (["missing=aeg=999"], "no column 'aeg'.*closest one is 'age'"),
        (["real=aeg=999"], "no column 'aeg'"),
        (["excel-date=aeg"], "no column 'aeg'"),
        (["missing=999"], "such as age=999"),
        (["missing=age="], "such as age=999"),
        (["real=age=old"], "'old' is not a number"),
        (["missing=age=999", "real=AGE=999.0"], "both missing and real"),
    ],
)
def test_an_invalid_hint_is_an_error(tmp_path, hints, message):
    with pytest.raises(TableError, match=message):
        read(csv(tmp_path, "age", [1, 2]), *hints)


def test_serial_numbers_become_the_dates_that_excel_shows(tmp_path):
    path = csv(tmp_path, "x", [1, 59, 61, "45292.0", "", -9, "2024-03-01", 2_958_464])

    days = read(path, "excel-date=x", "missing=x=-9")["x"]

    shown = ["1900-01-01", "1900-02-28", "1900-03-01", "2024-01-01", None, None, "2024-03-01", "9999-12-30"]
    assert days == [text and date.fromisoformat(text) for text in shown]


def test_fractions_of_serial_numbers_become_times(tmp_path):
    parquet.write_table(pa.table({"x": [45292.0, 45292.6041666666]}), path := tmp_path / "rows.parquet")

    times = [time.isoformat()[:19] for time in read(path, "excel-date=x")["x"] if isinstance(time, datetime)]

    assert times == ["2024-01-01T00:00:00", "2024-01-01T14:30:00"]


@pytest.mark.parametrize("cell", ["soon", 60, 0, -1, 20_240_101])
def test_a_cell_that_is_no_serial_date_is_an_error(tmp_path, cell):
    with pytest.raises(TableError, match="column x, row 3: not an Excel serial date"):
        read(csv(tmp_path, "x", [45_000, 45_001, cell]), "excel-date=x")


@pytest.mark.parametrize("code", [999, 99_999])
def test_a_missing_code_does_not_silently_become_a_date(tmp_path, code):
    path = csv(tmp_path, "x", [code] * 5 + list(range(45_000, 45_100)))

    with pytest.raises(TableError, match=f"pass --read-as missing=x={code}"):
        read(path, "excel-date=x")
    assert read(path, "excel-date=x", f"missing=x={code}")["x"][4:6] == [None, date(2023, 3, 15)]
    assert read(path, "excel-date=x", f"real=x={code}")["x"][0].year in (1902, 2173)


def test_9999_is_a_date_only_among_other_dates_of_its_time(tmp_path):
    with pytest.raises(TableError, match="pass --read-as missing=x=9999"):
        read(csv(tmp_path, "x", [9_999, *range(15_000, 45_000, 100)]), "excel-date=x")
    births = read(csv(tmp_path, "x", [9_999, *range(8_000, 30_000, 100)]), "excel-date=x")["x"]

    assert births[0] == date(1927, 5, 17)


def test_serial_dates_are_recognized_by_name_and_values():
    serials = pa.array(np.arange(45_000.0, 45_100))
    dates = ["visit_date", "DOB", "admitted", "created_at", "Aufnahmedatum"]
    amounts = ["salary", "starting_salary", "paid_to_date", "candidate", "admission_cost", "x"]

    assert [name for name in dates + amounts if why_serial_dates(name, serials)] == dates
    assert why_serial_dates("visit_date", serials) == "2023-03-15 to 2023-06-22"
    assert not why_serial_dates("visit_date", pa.array(np.arange(1_000.0, 1_100)))


@pytest.mark.parametrize("name", ["patient_id", "PatientID", "USUBJID", "id", "mrn", "subject", "customer no"])
def test_a_repeating_person_id_is_found(tmp_path, name):
    found = find_person_column(file_source(csv(tmp_path, name, [*range(40), *range(40), ""])))

    assert (found.name, found.persons, found.rows, found.missing) == (name, 40, 80, 1)


@pytest.mark.parametrize("name", ["hospital_id", "site", "zip", "product_id", "num_patients", "patient_age"])
def test_other_repeating_codes_are_not_persons(tmp_path, name):
    assert find_person_column(file_source(csv(tmp_path, name, [*range(40), *range(40)]))) is None


def test_a_table_with_one_row_per_patient_has_no_repeating_person(tmp_path):
    (path := tmp_path / "rows.csv").write_text("user_id,patient_id\n" + "".join(f"{n % 12},{n}\n" for n in range(60)))

    assert find_person_column(file_source(path)) is None


def test_a_code_that_matches_no_cell_gets_a_note(tmp_path):
    path = csv(tmp_path, "x", ["1,5", "999,9", "refused", "-9"])
    hints = [f"missing=x={code}" for code in ("999.9", "refused", "-9", "998", "declined")]

    notes = open_rows(file_source(path), read_as=parse_read_as(hints)).notes

    assert [note for note in notes if "missing" in note] == [
        "read as missing in x: 999.9, refused, -9",
        "no cell of x is '998', so declaring it as missing has no effect",
        "no cell of x is 'declined', so declaring it as missing has no effect",
    ]
