"""Joins of two tables."""

import sqlite3
from contextlib import closing

import numpy as np
import pyarrow as pa
import pytest
from pyarrow import parquet

from node.tables import TableError, file_source, open_rows, parse_read_as
from node.tables.ids import find_persons
from node.tables.joins import Choice, join, read_side
from node.tables.retyped_ids import hides_ids
from node.tables.typed import with_types

pytestmark = pytest.mark.tier("ci")

PERSONS = "id,weight\n1,70\n2,80\n3,90\n,60\n"
VISITS = "id,day,weight\n2,2024-03-01,81\n1,2024-02-01,71\n2,2024-01-15,82\n9,2024-01-01,50\n1,,72\nNA,2024-01-01,1\n"


def stored(table, folder):
    parquet.write_table(table, folder / "join.parquet")
    return file_source(folder / "join.parquet")


def values_of(source, column):
    rows = open_rows(source)
    return with_types(pa.Table.from_batches([batch.cells for batch in rows.batches]), rows.types)[column].to_pylist()


@pytest.fixture
def joined(tmp_path):
    def run(first, second, choice=None):
        sides = []
        for name, text in (("persons", first), ("visits", second)):
            (tmp_path / f"{name}.csv").write_bytes(text if isinstance(text, bytes) else text.encode())
            sides.append(read_side(file_source(tmp_path / f"{name}.csv"), name, "id", parse_read_as(())))
        return join(*sides, choice)

    return run


@pytest.mark.parametrize(
    ("choice", "visits"),
    [
        (None, "visits"),
        (Choice("day", is_last=False), "(SELECT id, min(day) AS day FROM visits GROUP BY id)"),
        (Choice("day", is_last=True), "(SELECT id, max(day) AS day FROM visits GROUP BY id)"),
    ],
)
def test_the_rows_equal_those_of_sqlite(joined, choice, visits):
    random = np.random.RandomState(0)
    tables = {
        "persons(id,age)": np.column_stack([random.permutation(300)[:200], random.randint(20, 90, 200)]).tolist(),
        "visits(id,day)": np.column_stack([random.randint(300, size=900), random.permutation(900) - 400]).tolist(),
    }
    texts = [
        "\n".join([header, *(f"{id_},{value}" for id_, value in rows)])
        for header, rows in zip(("id,age", "id,day"), tables.values(), strict=True)
    ]

    result = joined(*texts, choice)

    with closing(sqlite3.connect(":memory:")) as database:
        for table, rows in tables.items():
            database.execute(f"CREATE TABLE {table}")
            database.executemany(f"INSERT INTO {table} VALUES (?, ?)", rows)
        expected = database.execute(f"SELECT id, age, day FROM persons JOIN {visits} USING (id)").fetchall()
        count = "SELECT count(*) FROM {} WHERE id NOT IN (SELECT id FROM {})".format
        unmatched = database.execute(
            f"SELECT ({count('persons', 'visits')}), ({count('visits', 'persons')})"
        ).fetchone()
    assert sorted(tuple(map(int, row.values())) for row in result.table.to_pylist()) == sorted(expected)
    assert result.unmatched == unmatched


def test_missing_ids_match_nothing_and_a_shared_name_gets_a_suffix(joined):
    result = joined(PERSONS, VISITS, Choice("day", is_last=True))

    assert result.table.select(["weight", "weight_visits"]).to_pydict() == {
        "weight": [70, 80],
        "weight_visits": [71, 81],
    }
    assert result.unmatched == (2, 2)
    assert result.notes[0].startswith("day is missing in 1 of the matching rows")


def test_the_choice_applies_to_the_table_whose_ids_repeat(joined):
    last = Choice("weight", is_last=True)

    assert joined(VISITS, PERSONS, last).table["weight"].to_pylist() == [82, 72]
    assert joined(VISITS, VISITS, last).table["weight_visits"].to_pylist() == [82, 50, 72]
    assert joined(PERSONS + "1,75\n", VISITS, Choice("day", is_last=True)).notes[0].endswith("all rows of each id")


def test_ids_match_in_another_spelling_unless_a_table_has_both(joined):
    result = joined("ID,a\n007,1\n8,2\n08,3\nAb,4\n", "id,b\n7,5\n8,6\nab,7\n")

    assert result.table.to_pydict() == {"id": ["007", "8", "Ab"], "a": [1, 2, 4], "b": [5, 6, 7]}


def test_a_spreadsheets_export_keeps_its_numbers_and_the_order_of_its_dates(joined, tmp_path):
    visits = "id;day;dose\r\n1;02.03.2024;1,5\r\n1;13.02.2024;2,5\r\n".encode("utf-8-sig")

    result = joined(PERSONS, visits, Choice("day", is_last=False))

    assert values_of(stored(result.table, tmp_path), "dose") == [2.5]


@pytest.mark.parametrize(
    ("first", "second", "choice", "message"),
    [
        (PERSONS + "1,75\n", VISITS, None, "many-to-many: 1 of the ids repeat in persons, and 2 in visits"),
        (PERSONS, "id,a\n5,1\n", None, "no id in id of persons is in id of visits"),
        (PERSONS, "key,a\n1,1\n", None, "has no column id"),
        (PERSONS, "id,a\n1.23457E+11,1\nx,2\n", None, "lost digits"),
        (PERSONS, VISITS, Choice("date", is_last=True), "neither table has a column date"),
        (VISITS, "id,born\n1,1950\n", Choice("born", is_last=True), "repeat in persons, which has no column born"),
        (PERSONS, "id,visit\n1,V2\n1,V10\n", Choice("visit", is_last=True), "has text"),
    ],
)
def test_an_unclear_join_is_refused(joined, first, second, choice, message):
    with pytest.raises(TableError, match=message):
        joined(first, second, choice)


CASE_NUMBERS = [
    ("2020/01/13", "2020/01/14"),
    ("13.01.2020", "14.01.2020"),
    ("13JAN2020", "14JAN2020"),
    ("2020-01-13T10:00", "2020-01-13T11:00"),
    ("2020-01-13T10:00+01:00", "2020-01-13T10:00Z"),
    ("2020/01/13", "2020/01/14", "pending"),
    ("007", "7"),
    ("12345678901234567890", "12345678901234567891"),
    ("0.12345678901234567890", "0.12345678901234567891"),
    ("4.10", "4.1"),
    ("4,10", "4,25"),
    ("12.345", "1.234.567"),
]


def cases_table(cases):
    return "id;case\n" + "".join(f"{at};{case}\n" for at, case in enumerate(cases, 1))


@pytest.mark.parametrize("cases", CASE_NUMBERS)
def test_join_keeps_the_text_and_the_values_of_ids_in_any_column(joined, tmp_path, cases):
    table = joined(PERSONS, cases_table(cases)).table

    copy = stored(table, tmp_path)
    matches = find_persons(copy, "case", cases[:1])
    assert tuple(table["case"].to_pylist()) == cases
    assert matches.numbers[matches.is_listed].tolist() == [1]
    assert not hides_ids(copy, "case", cases[:1], matches, cases)
    assert values_of(copy, "case") == values_of(file_source(tmp_path / "visits.csv"), "case")


def test_join_converts_standard_values_and_text_that_would_be_ambiguous(joined):
    visits = "id,dose,day,seen\n1,1.50,2024-01-02,01/02/2024\n2,NA,,03/02/2024\n9,2.0,2024-01-03,13/02/2024\n"

    table = joined(PERSONS, visits).table

    assert table.select(["dose", "day", "seen"]).schema.types == [pa.float64(), pa.date32(), pa.date32()]


@pytest.mark.parametrize(
    ("cases", "hints"),
    [*((cases, ()) for cases in CASE_NUMBERS), (("P12", "P13"), ["unit=P"]), (("43831", "43832"), ["excel-date=case"])],
)
def test_converted_id_is_either_matched_or_detected(tmp_path, cases, hints):
    (tmp_path / "cases.csv").write_text(cases_table(cases))
    # Release 0.6.0 stored these columns.
    copy = stored(read_side(file_source(tmp_path / "cases.csv"), "cases", "id", parse_read_as(hints)).table, tmp_path)

    matches = find_persons(copy, "case", cases[:1])

    assert hides_ids(copy, "case", cases[:1], matches, cases) != matches.is_listed[0]
    absent = ["1999/01/01", "typo"]
    assert not hides_ids(copy, "case", absent, find_persons(copy, "case", absent), ())
