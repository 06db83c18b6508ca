"""Written tables keep their values, in a spreadsheet and when Lepton reads them back."""

import csv
import datetime
import uuid
from decimal import Decimal

import openpyxl
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st
from pyarrow import parquet

from node.analytics.reports.numbers import text_cell
from node.analytics.reports.output import save
from node.analytics.reports.report import Report, Table
from node.tables import TableError, file_source, open_rows, open_writer, with_categories, with_output_types
from node.tables.formulas import escape_formulas, unescape_formula, unescape_formulas

pytestmark = pytest.mark.tier("ci")

FORMULAS = ["=1+1", "@SUM(A1)", "+49 30 123", "-2+3", "-A1", "\uff1d1+1", '=HYPERLINK("a,b")', "'=1+1", "''-5"]
HARMLESS = ["-5", "-1.5e-07", "+3", "-inf", "--", "'t Hooft", "a=b"]
TEXT_TYPES = [pa.string(), pa.large_string(), pa.string_view(), pa.dictionary(pa.int32(), pa.string()), pa.binary()]


def write(path, columns, **options):
    with open_writer(path, **options) as writer:
        writer.write(pa.RecordBatch.from_pydict(columns))
    return writer


def read_back(path):
    return pa.Table.from_batches([batch.cells for batch in open_rows(file_source(path)).batches]).to_pydict()


def csv_rows(path):
    with path.open(newline="", encoding="utf-8") as file:
        return list(csv.reader(file))


def sheet_cells(path):
    return [row[0] for row in openpyxl.load_workbook(path).worksheets[0].iter_rows(min_row=2)]


def retyped(tmp_path, texts, name):
    """Write a column of a CSV file to `name`, as predictions are written."""
    (tmp_path / "in.csv").write_text("".join(f"{text},1\n" for text in ["a", *texts]).replace("a,1", "a,b", 1))
    rows = open_rows(file_source(tmp_path / "in.csv"))
    table = pa.Table.from_batches([batch.cells for batch in rows.batches])
    write(tmp_path / name, {"a": with_output_types(table, rows.types, tmp_path / name)["a"].combine_chunks()})
    return tmp_path / name


@pytest.mark.parametrize("type_", TEXT_TYPES, ids=str)
def test_csv_escapes_formulas_and_the_reader_restores_them(tmp_path, type_):
    texts = [*FORMULAS, *HARMLESS]

    writer = write(tmp_path / "out.csv", {"=name": pa.array(texts, type_), "n": [-1.5] * len(texts)})

    header, *rows = csv_rows(tmp_path / "out.csv")
    assert header == ["'=name", "n"]
    assert rows == [[text, "-1.5"] for text in (*(f"'{formula}" for formula in FORMULAS), *HARMLESS)]
    assert read_back(tmp_path / "out.csv") == {"=name": texts, "n": ["-1.5"] * len(texts)}
    assert f"before {len(FORMULAS) + 1} cells" in writer.notes[0]


@pytest.mark.parametrize("separator", [";", "\t"])
@pytest.mark.parametrize("writer", ["table", "report"])
def test_csv_has_no_formula_when_it_is_split_at_another_separator(tmp_path, separator, writer):
    texts = ["a;=3+3;b", "a\t=3+3\tb", "a\n@b", "a; +b;-c", 'a;"=3+3', "\t=1", "=a;=b", "a;'=b"]
    path = tmp_path / "out.csv"

    if writer == "table":
        write(path, {"n": ["1"] * len(texts), texts[0]: texts})
    else:
        rows = tuple((text_cell("1"), text_cell(text)) for text in texts)
        save(Report("", (Table("", ("n", texts[0]), rows),), facts=(("Cohort", texts[0]),)), path)

    with path.open(newline="", encoding="utf-8") as file:
        cells = [cell.lstrip(' "') for row in csv.reader(file, delimiter=separator) for cell in row]
    assert [cell for cell in cells if cell.startswith(tuple("=+-@"))] == []
    assert read_back(path)[texts[0]][0] == texts[0]


@given(st.text("a1;\t\n '\"=-", max_size=8))
def test_escaping_formulas_is_reversible(text):
    escaped, count = escape_formulas(pa.array([text]))

    assert unescape_formulas(escaped).to_pylist() == [text] == [unescape_formula(escaped[0].as_py())]
    assert count == (escaped[0].as_py() != text)


def test_csv_for_a_program_is_not_escaped(tmp_path):
    writer = write(tmp_path / "out.csv", {"a": ["@user hello"]}, escape=False)

    assert csv_rows(tmp_path / "out.csv") == [["a"], ["@user hello"]]
    assert writer.notes == ()


def test_a_category_that_was_declared_with_its_apostrophe_still_matches(tmp_path):
    (tmp_path / "rows.csv").write_text("a,b\n'+A,1\n")

    assert with_categories(pa.array(read_back(tmp_path / "rows.csv")["a"]), ["'+A"]).to_pylist() == ["'+A"]


@pytest.mark.parametrize("type_", TEXT_TYPES, ids=str)
def test_csv_quotes_separators_in_every_text_type(tmp_path, type_):
    texts = ["Smith, John", 'say "hi"', "two\nlines"]

    write(tmp_path / "out.csv", {"a": pa.array(texts, type_), "n": [1, 2, 3]})

    assert read_back(tmp_path / "out.csv")["a"] == texts


@pytest.mark.parametrize(
    ("cells", "text"),
    [
        (pa.array([923456789012345689]), "923456789012345689"),
        (pa.array([-(10**15)]), "-1000000000000000"),
        (pa.array([Decimal("12345678901234.5678")]), "12345678901234.5678"),
        (pa.array([float("-inf")]), "-inf"),
        (pa.array([0], pa.timestamp("s", "+02:00")), "1970-01-01 02:00:00+02:00"),
        (pa.array([1], pa.timestamp("us")), "1970-01-01 00:00:00.000001"),
        (pa.array([datetime.date(1850, 1, 2)]), "1850-01-02"),
        (pa.array([b"=1+1"]), "=1+1"),
        (pa.array(["=1+1"]), "=1+1"),
        (pa.array([uuid.UUID(int=7).bytes], pa.uuid()), str(uuid.UUID(int=7))),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_excel_gets_text_for_a_value_that_it_would_change(tmp_path, cells, text):
    write(tmp_path / "out.xlsx", {"a": cells})

    (cell,) = sheet_cells(tmp_path / "out.xlsx")
    assert (cell.value, cell.data_type) == (text, "s")
    assert read_back(tmp_path / "out.xlsx") == {"a": [text]}


@pytest.mark.parametrize(
    "value", [-5, 999_999_999_999_999, 0.1 + 0.2, -1e-300, True, datetime.datetime.fromisoformat("9999-12-31 08:15")]
)
def test_excel_keeps_the_type_of_other_values(tmp_path, value):
    write(tmp_path / "out.xlsx", {"a": [value]})

    (cell,) = sheet_cells(tmp_path / "out.xlsx")
    assert (cell.value, type(cell.value)) == (value, type(value))


def test_excel_keeps_control_characters(tmp_path):
    texts = ["a\x01b", "a\r\nb", "a_x000D_b", "a\uffffb"]

    write(tmp_path / "out.xlsx", {"a": texts})

    assert read_back(tmp_path / "out.xlsx") == {"a": texts}


@pytest.mark.parametrize("value", ["x" * 32_768, [1, 2], {"b": 1}, b"\xff"], ids=lambda value: type(value).__name__)
def test_a_value_that_excel_cannot_hold_is_an_error(tmp_path, value):
    with pytest.raises(TableError, match=r"Excel.*Parquet"):
        write(tmp_path / "out.xlsx", {"a": [value]})
    assert not (tmp_path / "out.xlsx").exists()


@pytest.mark.parametrize("name", ["out.xlsx", "out.parquet", "out.jsonl"])
@pytest.mark.parametrize(
    "texts",
    [["12E3", "45E1"], ["923456789012345689", "923456789012345681"], ["923456789012345689", "1.5"], ["007", "1.5"]],
    ids=" ".join,
)
def test_codes_that_look_like_numbers_survive(tmp_path, texts, name):
    assert [str(value) for value in read_back(retyped(tmp_path, texts, name))["a"]] == texts


@pytest.mark.parametrize(
    ("texts", "values"),
    [
        (["-2.5", "1e-05", "+3"], [-2.5, 1e-05, 3]),
        (["2024-01-31 08:15"], [datetime.datetime.fromisoformat("2024-01-31 08:15")]),
        (["2024-01-31T08:15:00+02:00"], ["2024-01-31T08:15:00+02:00"]),
    ],
)
def test_numbers_and_times_from_csv_reach_excel_unchanged(tmp_path, texts, values):
    assert [cell.value for cell in sheet_cells(retyped(tmp_path, texts, "out.xlsx"))] == values


def test_parquet_gets_the_instant_of_a_zoned_time(tmp_path):
    out = retyped(tmp_path, ["2024-01-31T08:15:00+02:00"], "out.parquet")

    assert parquet.read_table(out)["a"].to_pylist() == [datetime.datetime(2024, 1, 31, 6, 15, tzinfo=datetime.UTC)]
