"""The check that keeps a first row from being published as column names."""

import gzip
import random

import openpyxl
import pyarrow.csv
import pyarrow.parquet as pq
import pytest

from node.tables import file_source, open_rows, parse_read_as
from node.tables.headers import header_notes

PATIENTS = [f"Person{n} Example,1961-03-{n:02},{9990000000 + n},positive" for n in range(1, 25)]
WORDS = ("Alder", "Birch", "Cedar", "Elm", "Fir", "Hazel", "Larch", "Maple", "Oak", "Pine")
TABLES = {
    "name,born,number,test": PATIENTS,
    "First Name,Last Name": [f"{word},{word}son" for word in WORDS],
    "Name,City": [f"{word} {word}son,{word}ton" for word in WORDS],
    "email": [f"{word.lower()}@example.org" for word in WORDS],
    "mrn,ward": [f"MRN-{n:04},{word.lower()}" for n, word in enumerate(WORDS)],
    "who,born": [f"{word.lower()},{1950 + 3 * n}" for n, word in enumerate(WORDS)],
    "Patient;Datum;Gewicht": [f"{word};{n + 13}.02.2020;7{n},5" for n, word in enumerate(WORDS)],
    "姓名,出生日期": [f"患者{word},1961年3月{n + 1}日" for n, word in enumerate("甲乙丙丁戊己")],
    "smoker,age": [f"{('smoker', 'never')[n % 2]},{30 + n}" for n in range(20)],
    "x1,x2,x3": [f"{n},{n + 1},{n + 2}" for n in range(20)],
}


def write(tmp_path, lines):
    (tmp_path / "rows.csv").write_text("\n".join(lines) + "\n")
    return file_source(tmp_path / "rows.csv")


@pytest.mark.parametrize("header", TABLES)
def test_table_passes_only_with_its_header(tmp_path, header):
    assert header_notes(write(tmp_path, [header, *TABLES[header]])) == []
    assert header_notes(write(tmp_path, [header, *TABLES[header]] * 2)) == []

    (finding,) = header_notes(write(tmp_path, TABLES[header]))

    assert finding.code == "header-resembles-rows"
    assert TABLES[header][0][:5] not in finding


@pytest.mark.parametrize(
    "first", ["Person0 Example,1961-02-01,pending,positive", "Person0 Example,,NA,positive", "X,1960-01-01,9990000000,"]
)
def test_first_row_with_odd_cells_is_refused(tmp_path, first):
    assert header_notes(write(tmp_path, [first, *PATIENTS]))


@pytest.mark.parametrize(
    ("header", "largest"),
    [
        ("1990,2000,2019", 5000),
        ("2020", 5000),
        ("400,410,420,430", 1000),
        ("400.5,401.7,403.1", 1),
        ("4000.2,3998.1,3996.3,3994,3992.4,3990.1,3988.6,3986", 5000),
        ("1,2,3,4,5", 5),
        ("0,1,2", 2),
        ("10583,13302,55299", 2),
        ("2020-01-22,2020-01-23", 5000),
    ],
)
@pytest.mark.parametrize("first", ["", "sample,"])
def test_years_wavelengths_and_positions_pass(tmp_path, header, largest, first):
    generator = random.Random(1)
    rows = [",".join(str(generator.randint(0, largest)) for _ in header.split(",")) for _ in range(40)]
    source = write(tmp_path, [first + header, *((first and f"s{n},") + row for n, row in enumerate(rows))])

    assert header_notes(source) == []

    assert ",".join(open_rows(source).names) == first + header


def test_only_published_names_and_the_hint_are_exempt(tmp_path):
    source = write(tmp_path, PATIENTS)

    assert header_notes(source, published=PATIENTS[0].split(",")) == []
    assert header_notes(source, parse_read_as(["header"])) == []
    assert header_notes(source, published=PATIENTS[1].split(","))


def test_other_formats_are_checked(tmp_path):
    write(tmp_path, PATIENTS)
    table, book = pyarrow.csv.read_csv(tmp_path / "rows.csv"), openpyxl.Workbook()
    pq.write_table(table, tmp_path / "rows.parquet")
    for row in table.to_pylist():
        book.active.append(list(row.values()))
    book.save(tmp_path / "rows.xlsx")
    (tmp_path / "rows.csv.gz").write_bytes(gzip.compress((tmp_path / "rows.csv").read_bytes()))

    for name in ("rows.parquet", "rows.xlsx", "rows.csv.gz"):
        assert header_notes(file_source(tmp_path / name))
