"""Tables beyond a limit are refused with an error that names it, and large or repetitive tables are still read."""

import datetime
import struct

import numpy as np
import polars as pl
import pyarrow as pa
import pyreadstat
import pytest
from openpyxl import Workbook, load_workbook
from openpyxl.cell.rich_text import CellRichText, TextBlock
from openpyxl.cell.text import InlineFont
from openpyxl.styles import Font
from openpyxl.utils import get_column_letter
from openpyxl.utils.datetime import MAC_EPOCH, WINDOWS_EPOCH
from pyarrow import parquet

from node.tables import TableError, file_source, open_rows
from node.tables.read_as import AUTO_DETECT
from node.tables.readstat.column_count import columns_min
from node.tables.workbook import read_workbook
from tests.tools import oversized
from tests.tools.oversized import MIB, TABLE, json_keys, merged, patched, text_row, workbook
from tests.tools.variants import in_release

pytestmark = pytest.mark.tier("ci")

WIDE = text_row(*(f"c{at}" for at in range(4_000)))
HUGE = struct.pack("<i", 2**31 - 1)


def text(*parts):
    return lambda path: path.write_text("".join(part * times for part, times in parts))


def sheet(*rows, **options):
    return lambda path: workbook(path, rows, **options)


def columns(make, **options):
    return lambda path: parquet.write_table(pa.table(make()), path, compression="zstd", **options)


def wide_statistical_file(path, **options):
    write = getattr(pyreadstat, "write_xport" if path.suffix == ".xpt" else f"write_{path.suffix[1:]}")
    write(pl.DataFrame({f"v{at}": [1.0] for at in range(4_097)}), path, **options)
    assert columns_min(file_source(path)) == 4_097


CASES = {
    "endless header.csv": (text(("x", 5 * MIB)), "4 MiB in the header row"),
    "quote in header.csv": (text(('a,"b\n', 1), ("1,2\n", 2 * MIB)), "4 MiB in the header row"),
    "endless row.csv": (text(("a,b\n1,", 1), ("x", 67 * MIB)), "64 MiB in a row"),
    "unclosed quote.tsv": (text(('a\tb\n1\t"\n', 1), ("1\t2\n", 17 * MIB)), "64 MiB in a row"),
    "separators.csv": (text(("a,", MIB), ("\n", 1)), "65,536 columns in a file"),
    "columns.csv": (text((",".join(f"c{at}" for at in range(60_000)), 1)), "4,096 columns"),
    "empty rows.csv": (text(("a,b\n1,2\n", 1), (",\n", 5_000_000)), "4,000,000 empty rows"),
    "keys.jsonl": (text((json_keys(100_000), 1)), "65,536 columns in a file"),
    "fewer keys.jsonl": (text((json_keys(60_000), 1)), "4,096 columns"),
    "sparse.jsonl": (text((json_keys(4_000), 1), ("{}\n", 50_000)), "50,000,000 cells"),
    "deep.jsonl": (text(('{"a":', 100_000)), "32 levels of nesting"),
    "less deep.jsonl": (text(('{"a":', 40), ("1", 1), ("}", 40)), "32 levels of nesting"),
    "row number.xlsx": (sheet(TABLE, '<row r="2000000000"><c><v>1</v></c></row>'), "1,048,576 rows in a sheet"),
    "float row number.xlsx": (sheet(TABLE, '<row r="1e999"/>'), "1,048,576 rows in a sheet"),
    "column name.xlsx": (sheet(TABLE, '<row><c r="ZZZZZZ42"/></row>'), "16,384 columns in a sheet"),
    "endless row.xlsx": (sheet(TABLE, "<row>", "<c/>" * 100_000, "</row>"), "16,384 columns in a sheet"),
    "columns.xlsx": (sheet(text_row(*(f"c{at}" for at in range(5_000)))), "4,096 columns"),
    "cell.xlsx": (sheet(TABLE, text_row("a" * 2 * MIB)), "1,000,000 characters in a cell"),
    "runs.xlsx": (
        sheet(TABLE, strings=["<si>", f"<r><t>{'a' * 999}</t></r>" * 2_000, "</si>"]),
        "1,000,000 characters",
    ),
    "sheet.xlsx": (sheet(TABLE, *[" " * MIB] * 270), "256 MiB of decompressed data"),
    "understated.xlsx": (oversized.understated_workbook, "128 MiB of shared strings"),
    "tags.xlsx": (sheet(TABLE, *["<x/>" * MIB] * 11), "10,000,000 XML tags"),
    "attribute.xlsx": (sheet(TABLE, '<row a="', "a" * 5 * MIB, '"/>'), "4 MiB in an XML tag"),
    "deep.xlsx": (sheet(TABLE, "<x>" * 100_000), "32 levels of nesting"),
    "sheets.xlsx": (sheet(TABLE, sheets=20_000), "10,000 sheets"),
    "tables.xlsx": (sheet(TABLE, after=f"<tableParts>{'<tablePart/>' * 1_001}</tableParts>"), "1,000 tables"),
    "merged ranges.xlsx": (sheet(TABLE, after=merged(f"A{at}:B{at}" for at in range(1, 100_002))), "100,000 merged"),
    "merged cells.xlsx": (
        sheet(
            WIDE + "<row>" + "<c><v>1</v></c>" * 4_000 + '</row><row r="1048576"><c><v>1</v></c></row>',
            after=merged(f"{name}2:{name}1048576" for name in map(get_column_letter, range(1, 4_001))),
        ),
        "50,000,000 cells",
    ),
    "sparse.xlsx": (sheet(WIDE, "<row><c><v>1</v></c></row>" * 20_000), "50,000,000 cells"),
    "shared text.xlsx": (
        sheet(TABLE, '<row><c t="s"><v>0</v></c></row>' * 100_000, strings=[f"<si><t>{'a' * 30_000}</t></si>"]),
        "2,048 MiB of text",
    ),
    "columns.parquet": (columns(lambda: dict.fromkeys(map(str, range(5_000)), pa.nulls(1))), "4,096 columns"),
    "rows.parquet": (
        lambda path: oversized.repeated_parquet(path, pa.table({"a": pa.nulls(20_000_000)}), 101),
        "2,000,000,000 rows",
    ),
    "run lengths.parquet": (
        lambda path: oversized.repeated_parquet(path, pa.table({"a": np.zeros(10_000_000, np.int8)}), 6),
        "10,000,000 rows",
    ),
    "values.parquet": (
        lambda path: oversized.repeated_parquet(path, pa.table(dict.fromkeys("abcdefghijk", pa.nulls(10**6))), 10),
        "100,000,000 values",
    ),
    "dictionary.parquet": (
        lambda path: oversized.dictionary_parquet(path, ["a" * MIB], np.zeros(100_000)),
        "2,048 MiB of text",
    ),
    "prefixes.parquet": (oversized.prefix_parquet, "2,048 MiB of text"),
    "cell.parquet": (columns(lambda: {"a": ["a" * 65 * MIB]}, use_dictionary=False), "64 MiB in a row"),
    "pages.parquet": (
        columns(lambda: dict.fromkeys("abcdefghi", pa.array(["a" * 30 * MIB])), write_statistics=False),
        "256 MiB of decompressed data",
    ),
    "list.parquet": (
        columns(lambda: {"a": pa.ListArray.from_arrays([0, 40_000_000], pa.nulls(40_000_000))}),
        "256 MiB of decompressed data",
    ),
    **{f"wide.{kind}": (wide_statistical_file, "4,096 columns") for kind in ("sav", "dta", "sas7bdat", "xpt")},
    "wide old.dta": (lambda path: wide_statistical_file(path, version=10), "4,096 columns"),
    "label length.sav": (
        lambda path: patched(path, b"Age", -4, HUGE, column_labels=["Age", None]),
        "16 MiB in one part of the header",
    ),
    "labels.dta": (
        lambda path: patched(path, b"<lbl>", 5, HUGE, variable_value_labels={"a": {1: "one"}}),
        "16 MiB in one part of the header",
    ),
    "cells.sav": (lambda path: patched(path, b"$FL", 80, struct.pack("<i", 10**9)), "50,000,000 cells"),
    "width.sav": (lambda path: patched(path, b"$FL", 180, HUGE), "255 bytes in a variable record's width"),
    "undeclared rows.zsav": (lambda path: oversized.zsav(path, 101, 100), "50,000,000 cells"),
    "inflated.zsav": (lambda path: oversized.zsav(path, 0, 300), "256 MiB of decompressed data"),
    "padding.zsav": (lambda path: oversized.zsav(path, 0, 20), "16 MiB of padding"),
    "rows.dta": (lambda path: patched(path, b"<N>", 3, struct.pack("<Q", 2**50)), "2,000,000,000 rows"),
    "columns.dta": (lambda path: patched(path, b"<K>", 3, HUGE), "4,096 columns"),
    "text length.dta": (lambda path: patched(path, b"GSO", 16, HUGE), "64 MiB in a row"),
    "shared text.dta": (lambda path: oversized.shared_strl(path, "a" * MIB, 3_000), "2,048 MiB of text"),
    "label.dta": (lambda path: oversized.long_label(path, 100_000), "2,048 MiB of text"),
    "rows.sas7bdat": (
        lambda path: patched(path, b"\xf7\xf7\xf7\xf7", 48, struct.pack("<Q", 10**9)),
        "50,000,000 cells",
    ),
}
SLOW = {"unclosed quote.tsv", "merged cells.xlsx", "prefixes.parquet", "padding.zsav", "inflated.zsav"}


def read(path, **options):
    rows = open_rows(file_source(path), **options)
    return pa.Table.from_batches([batch.cells for batch in rows.batches]), rows


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.tier("release")) if name in SLOW else name for name in CASES]
)
def test_an_oversized_table_is_refused(tmp_path, name):
    write, limit = CASES[name]
    write(tmp_path / name)

    with pytest.raises(TableError, match=f"^{name} exceeds the limit of {limit}"):
        open_rows(file_source(tmp_path / name))
    (tmp_path / name).unlink()


@pytest.mark.parametrize("width", [1, 3])
@pytest.mark.parametrize("merge", [False, True])
def test_a_formatted_cell_in_the_last_row_and_column_adds_nothing(tmp_path, width, merge):
    book, names = Workbook(), ["a", "b", "c"][:width]
    for row in (names, *([at] * width for at in range(1, 31))):
        book.active.append(row)
    book.active["XFD1048576"].font = Font(bold=True)
    if merge:
        book.active.merged_cells.add("A31:A1048576")
        book.active.merged_cells.add("B32:XFC1048576")
    book.save(tmp_path / "rows.xlsx")

    table, rows = read(tmp_path / "rows.xlsx")

    assert table.to_pydict() == {name: [str(at) for at in range(1, 31)] for name in names}
    assert rows.count == 30
    assert not any("skipped" in note for note in rows.notes)


def test_rows_far_below_the_others_keep_their_numbers(tmp_path):
    names = text_row(*(f"c{at}" for at in range(100)))
    numbers = [2, 3, 9_000, 1_048_576]
    workbook(tmp_path / "rows.xlsx", [names, *(f'<row r="{at}">{f"<c><v>{at}</v></c>" * 100}</row>' for at in numbers)])

    batches = list(open_rows(file_source(tmp_path / "rows.xlsx")).batches)

    assert [row + 1 for batch in batches for row in batch.rows] == numbers
    assert [int(cell) for batch in batches for cell in batch.cells["c99"].to_pylist()] == numbers


@pytest.mark.parametrize(
    "rows", ['<row r="7"><c><v>1</v></c></row>', "<row><c><v>1</v></row>", '<row><c t="s"><v>5</v></c></row>']
)
def test_a_malformed_sheet_is_an_error(tmp_path, rows):
    workbook(tmp_path / "rows.xlsx", [TABLE, rows])

    with pytest.raises(TableError, match="is not a readable Excel workbook"):
        read(tmp_path / "rows.xlsx")


@pytest.mark.parametrize("epoch", [WINDOWS_EPOCH, MAC_EPOCH])
@pytest.mark.parametrize("iso_dates", [False, True])
def test_cells_have_the_values_that_openpyxl_reads(tmp_path, epoch, iso_dates):
    values = [7, -0.1, 1e300, "a & <b>", "東京", "#DIV/0!", datetime.time(8, 15), datetime.timedelta(hours=30)]
    values += [datetime.datetime(2024, 1, 31, 8, 15, 1), CellRichText("mg/", TextBlock(InlineFont(b=True), "dl"))]
    book = Workbook(iso_dates=iso_dates)
    book.epoch = epoch
    for row in ([f"c{at}" for at in range(len(values))], values):
        book.active.append(row)
    book.create_chartsheet("Chart", 0)
    book.save(tmp_path / "rows.xlsx")
    book.remove(book["Chart"])
    book.save(tmp_path / "plain.xlsx")
    _, expected = load_workbook(tmp_path / "plain.xlsx").active.values

    (batch,) = read_workbook(file_source(tmp_path / "rows.xlsx"), AUTO_DETECT).batches()

    assert list(batch.cells.to_pylist()[0].values()) == list(map(str, expected))


def test_shared_strings_are_read_without_phonetic_guides(tmp_path):
    strings = ["<si><t>東京</t><rPh><t>トウキョウ</t></rPh></si><si><r><t>a_x000D_</t></r><r><t>b</t></r></si>"]
    cells = '<row><c t="s"><v>0</v></c><c t="s"><v>1</v></c></row>'
    workbook(tmp_path / "rows.xlsx", [text_row("x", "y"), cells], strings=strings)

    assert read(tmp_path / "rows.xlsx")[0].to_pydict() == {"x": ["東京"], "y": ["a\rb"]}


@pytest.mark.parametrize("cell", ["a" * 200_000, "a\n" * 300_000, in_release("a\n" * 5 * MIB), "7" * 5_000], ids=len)
def test_a_long_cell_in_the_first_rows_of_a_csv_file_is_read(tmp_path, cell):
    (tmp_path / "rows.csv").write_text(f'id,note\n1,x\n2,"{cell}7"\n3,x\n4,x\n,"{cell}7"\n')

    assert read(tmp_path / "rows.csv")[0]["note"].to_pylist()[:4] == ["x", f"{cell}7", "x", "x"]


def test_a_long_header_below_a_title_is_read(tmp_path):
    names = [f"{'question ' * 100}{at}" for at in range(400)]
    (tmp_path / "rows.csv").write_text("\n".join(["Survey", ",".join(names), *[",".join("1" * 400)] * 3]))

    table, _ = read(tmp_path / "rows.csv")

    assert (table.column_names, len(table)) == (names, 3)


def test_some_columns_of_a_wide_file_are_read(tmp_path):
    parquet.write_table(pa.table({f"gene{at}": [at] for at in range(5_000)}), tmp_path / "rows.parquet")

    assert read(tmp_path / "rows.parquet", columns=["gene4999"], only=True)[0].to_pydict() == {"gene4999": [4999]}


def test_one_long_text_in_a_parquet_dictionary_does_not_count_for_every_row(tmp_path):
    oversized.dictionary_parquet(tmp_path / "rows.parquet", ["a", "b" * MIB], np.arange(50_000) == 777)

    batches = list(open_rows(file_source(tmp_path / "rows.parquet")).batches)

    assert pa.chunked_array([batch.cells["text"] for batch in batches]).to_pylist() == (
        ["a"] * 777 + ["b" * MIB] + ["a"] * 49_222
    )
    assert len(batches) < 10


@pytest.mark.parametrize("version", ["1.0", "2.0"])
@pytest.mark.parametrize("use_dictionary", [False, True])
def test_parquet_columns_of_any_type_pass_the_size_estimate(tmp_path, version, use_dictionary):
    kinds = {"list": ["a", None], "struct": {"a": "x", "b": [1]}, "bytes": b"\xff", "none": None, "flag": True}
    table = pa.table({name: [None, value] * 500 for name, value in kinds.items()})
    table = table.append_column("map", pa.array([[("k", "v")]] * 1_000, pa.map_(pa.string(), pa.string())))
    options = {"data_page_version": version, "use_dictionary": use_dictionary, "row_group_size": 333}
    parquet.write_table(table, tmp_path / "rows.parquet", **options)

    assert read(tmp_path / "rows.parquet")[0].to_pylist() == table.to_pylist()


@pytest.mark.parametrize(
    ("name", "write"),
    [
        ("rows.parquet", lambda path: oversized.dictionary_parquet(path, ["a" * 30_000], np.zeros(5_000))),
        ("text.dta", lambda path: oversized.shared_strl(path, "a" * 30_000, 5_000)),
        ("label.dta", lambda path: oversized.long_label(path, 5_000)),
        (
            "rows.xlsx",
            sheet(
                text_row("x"), '<row><c t="s"><v>0</v></c></row>' * 5_000, strings=[f"<si><t>{'a' * 30_000}</t></si>"]
            ),
        ),
    ],
)
def test_repeated_long_texts_come_in_small_batches(tmp_path, name, write):
    write(tmp_path / name)

    sizes = [batch.cells.nbytes for batch in open_rows(file_source(tmp_path / name)).batches]

    assert sum(sizes) >= 5_000 * 30_000
    assert max(sizes) < 65 * MIB


@pytest.mark.parametrize("name", ["rows.parquet", "rows.zsav"])
def test_a_table_of_constants_is_read(tmp_path, name):
    frame = pl.DataFrame({name: np.zeros(200_000) for name in "abcd"})
    if name == "rows.zsav":
        pyreadstat.write_sav(frame, tmp_path / name, compress=True)
    else:
        frame.write_parquet(tmp_path / name)

    assert open_rows(file_source(tmp_path / name)).count == 200_000
