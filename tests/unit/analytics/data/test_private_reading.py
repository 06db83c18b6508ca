"""A private study reads each cell on its own."""

import datetime
import json
import struct

import numpy as np
import openpyxl
import polars as pl
import pyarrow as pa
import pyreadstat
import pytest
from pyarrow import parquet

from node.analytics.data.choices import NO_CHOICES, Choices
from node.analytics.data.private_rows import unit_count
from node.analytics.data.site import open_site
from node.analytics.errors import AnalyticsError
from node.analytics.spec.descriptive import Count
from node.analytics.spec.plan import parse_plan
from node.base.messages import has_code
from node.base.read_hints import DOUBTFUL
from node.tables import TableError, file_source
from node.tables.read_as import parse_read_as

pytestmark = pytest.mark.tier("ci")

NAN = np.nan
NUMBER = {"kind": "numeric", "range": (0, 100)}
DATE = {"kind": "numeric", "date": True}
ID = {"kind": "numeric", "identifier": True}
YES_NO = {"kind": "categorical", "levels": ("no", "yes")}
DAY = (datetime.date(2020, 2, 1) - datetime.date(1970, 1, 1)).days


def site_of(path, column, *hints, choices=NO_CHOICES):
    unit = "x" if column is ID else None
    fields = {"disclosure": "private", "epsilon": 1, "unit": unit, "columns": {"x": column}, "cohorts": {"all": {}}}
    return open_site(file_source(path), parse_plan(fields), choices, (), parse_read_as(hints))


def as_csv(folder, cells):
    (path := folder / "rows.csv").write_text("n,x\n" + "".join(f'a,"{cell}"\n' for cell in cells), encoding="utf-8")
    return path


def values(site):
    return {**site.frame.numbers, **site.frame.codes}["x"]


@pytest.mark.parametrize(
    ("column", "hints", "expected"),
    [
        (
            NUMBER,
            (),
            {"1.234": 1.234, "1,5": NAN, "1,234": NAN, " 7 ": 7, "TRUE": 1, "?": NAN, "1e999": NAN, "250": 250},
        ),
        (NUMBER, ("decimal-comma",), {"1.234": 1234, "1,5": 1.5, "2.5": 2.5, "x": NAN}),
        (NUMBER, ("decimal-point", "missing=x=99", "unit=kg"), {"1,234.5": 1234.5, "99.0": NAN, "5 kg": 5}),
        (NUMBER | {"missing": ("-9", "refused")}, (), {"-9.0": NAN, "Refused": NAN, "9": 9}),
        (DATE, (), {"2020-02-01": DAY, "2020/2/1 23:30": DAY, "1.2.2020": DAY, "20200201": DAY, "01/02/2020": NAN}),
        (DATE, ("month-first",), {"02/01/2020": DAY, "1 Feb 2020": DAY, "1.2.2020": DAY, "13/02/2020": NAN}),
        (DATE, ("day-first",), {"01/02/2020": DAY, "Feb 1, 2020": DAY, "2020-02-30": NAN}),
        (DATE, ("excel-date=x",), {"43862": DAY, "-5": NAN}),
        (YES_NO, (), {"Yes": 1, "1": 1, "0": 0, "2": -1, "NA": -1, "": -1}),
        (YES_NO | {"checkbox": True}, (), {"x": 1, "✓": 1, "": 0, "no": 0, "?": -1, "perhaps": -1}),
        ({"kind": "categorical", "levels": ("4.1", "5")}, (), {"4.1": 0, "4.10": 0, "05": 1, "6": -1}),
    ],
)
def test_a_cell_is_read_alike_alone_and_beside_others(tmp_path, column, hints, expected):
    together = site_of(as_csv(tmp_path, expected), column, *hints)

    np.testing.assert_array_equal(values(together), [*expected.values()])
    assert not together.problems
    for cell, value in expected.items():
        np.testing.assert_array_equal(values(site_of(as_csv(tmp_path, [cell]), column, *hints)), [value])


def test_the_last_row_counts_whatever_the_rows_above_hold(tmp_path):
    (path := tmp_path / "rows.csv").write_text("n,x\n" + "a,1\n" * 5 + ",90\n")

    assert values(site_of(path, NUMBER)).tolist() == [1] * 5 + [90]


@pytest.mark.parametrize("separator", [",", ";", "\t", "|"])
@pytest.mark.parametrize("cells", [('"a;b,c|d\te"', "kg"), ("", "kg"), ("n", "x"), ('"1"', "NA"), ("sep=", "2")])
def test_no_row_changes_the_layout_below_a_plain_header(tmp_path, separator, cells):
    for at in (1, 2, 4):
        lines = [("n", "x"), ("a", "1"), ("b", "1"), ("c", "1")]
        lines.insert(at, cells)
        (path := tmp_path / "rows.csv").write_text("".join(separator.join(line) + "\n" for line in lines))

        assert np.count_nonzero(values(site_of(path, NUMBER)) == 1) == 3


@pytest.mark.parametrize("last", ["1;2;,3,4,", "1;2;"])
def test_a_stated_separator_settles_an_ambiguous_header(tmp_path, last):
    (path := tmp_path / "rows.csv").write_text("x;a;b,c,d,x\n" + "1;2;,3,4,\n" * 20 + f"{last}\n")

    assert values(site_of(path, NUMBER, "separator=;")).tolist() == [1] * 21


@pytest.mark.parametrize("codes", [[1, 2], [1, 1], [1, 77], [1, 3.5]])
def test_value_labels_do_not_depend_on_the_codes_in_use(tmp_path, codes):
    rows, path = pl.DataFrame({"x": codes}, schema={"x": pl.Float64}), tmp_path / "rows.sav"
    pyreadstat.write_sav(rows, path, variable_value_labels={"x": {1: "No", 2: "Yes"}})

    assert values(site_of(path, YES_NO))[0] == 0
    assert values(site_of(path, {"kind": "categorical", "levels": ("1", "2")}))[0] == 0


@pytest.mark.parametrize("last", [1e6, 2e7])
def test_a_large_stata_float_does_not_change_what_missing_codes_match(tmp_path, last):
    header = struct.pack("<4Bhi81s18s", 114, 2, 1, 0, 1, 3, b"", b"01 Jan 2020 00:00")
    variable = struct.pack("<B33s4x49s119x", 254, b"x", b"%9.0g")
    (path := tmp_path / "rows.dta").write_bytes(header + variable + struct.pack("<3f", 0, 5, last))

    # As a float, this code is 0.
    np.testing.assert_array_equal(values(site_of(path, NUMBER | {"missing": ("1e-60",)})), [NAN, 5, last])


def test_an_invalid_byte_does_not_change_the_encoding_of_other_rows(tmp_path):
    (path := tmp_path / "rows.csv").write_bytes("n,x\na,✓\n".encode() + b"caf\xe9,x\n")
    checkbox = YES_NO | {"checkbox": True}

    with pytest.raises(TableError, match="--read-as encoding=cp1252"):
        site_of(path, checkbox)
    assert values(site_of(path, checkbox, "encoding=cp1252")).tolist() == [-1, 1]


def test_stored_numbers_keep_their_decimal_point(tmp_path):
    cells, book = [1.234, "text"], openpyxl.Workbook()
    for row in [("n", "x"), *(("a", cell) for cell in cells)]:
        book.active.append(row)
    book.save(tmp_path / "rows.xlsx")
    (tmp_path / "rows.jsonl").write_text("".join(json.dumps({"x": cell}) + "\n" for cell in cells))

    for name in ("rows.xlsx", "rows.jsonl"):
        np.testing.assert_array_equal(values(site_of(tmp_path / name, NUMBER, "decimal-comma")), [1.234, NAN])


@pytest.mark.parametrize("column", [NUMBER, DATE, ID, YES_NO, YES_NO | {"checkbox": True}])
@pytest.mark.parametrize(
    "cells",
    [
        pa.array([1.0, np.inf, NAN, None, -1e308]),
        pa.array([1.0, 3e38, None], pa.float32()),
        pa.array([1, 2**64 - 1, None], pa.uint64()),
        pa.array([True, False, None]),
        pa.array([0, 2**62, -(2**62), None], pa.timestamp("us")),
        pa.array([0, 2**31 - 1, None], pa.date32()),
        pa.array([b"1", b"\xff", None]),
        pa.array([[1], None]),
        pa.nulls(2),
    ],
    ids=lambda cells: str(cells.type),
)
def test_no_stored_value_is_an_error_or_changes_another(tmp_path, column, cells):
    def read(part):
        parquet.write_table(pa.table({"x": part}), tmp_path / "rows.parquet")
        return values(site_of(tmp_path / "rows.parquet", column))

    together, alone = read(cells), np.concatenate([read(cells[at : at + 1]) for at in range(len(cells))])

    assert not np.isinf(together).any()
    np.testing.assert_array_equal(*((np.isnan(together), np.isnan(alone)) if column is ID else (together, alone)))


def test_persons_are_counted_by_their_ids_and_rows_without_one_are_unused(tmp_path):
    site = site_of(as_csv(tmp_path, ["7", "7.0", " 7", "007", "100000", "1e+05", "", "NA", "1.2E+17"]), ID)

    np.testing.assert_array_equal(values(site), [0, 0, 0, 1, 2, 2, NAN, NAN, NAN])
    assert unit_count(site.plan, site.frame) == 3
    notes = "\n".join(site.notes)
    assert "no query uses the 3 rows without an id" in notes
    assert "'7', '007' count as two persons" in notes
    with pytest.raises(AnalyticsError, match="cannot be omitted"):
        site_of(tmp_path / "rows.csv", ID, choices=Choices(omit=("x",)))


@pytest.mark.parametrize(
    ("column", "good", "bad", "remedy"),
    [
        (NUMBER, "7", "7,5", "decimal-comma"),
        (YES_NO, "1", "2", "--missing x=2"),
        (YES_NO, "1", "2", "--drop-undeclared x"),
        (NUMBER, "7", "-999", "--missing"),
    ],
)
def test_doubtful_cells_warn_first_and_never_stop_an_approval(tmp_path, column, good, bad, remedy):
    few, many = (site_of(as_csv(tmp_path, [good, "1"] * 50 + [bad] * rows), column) for rows in (3, 30))
    declared = site_of(tmp_path / "rows.csv", column, choices=Choices(missing={"x": (bad,)}))

    for site in (few, many):
        assert not site.problems
        assert site.notes[0].startswith("WARNING: doubtful cells: ")
        assert site.notes[0].code == DOUBTFUL
        assert remedy in site.notes[0]
    assert many.select(Count()).frame.rows == 130
    assert not any(has_code(note, DOUBTFUL) for note in declared.notes)


def test_dropped_rows_are_unused_but_stay_in_the_published_count(tmp_path):
    site = site_of(as_csv(tmp_path, ["maybe", "other"]), YES_NO, choices=Choices(drop_undeclared=("x",)))

    assert (unit_count(site.plan, site.frame), site.select(Count()).frame.rows) == (2, 0)


@pytest.mark.parametrize(
    "columns",
    [{}, {"x": NUMBER}, {"x": YES_NO | {"missing": ("7",)}}, {"N": DATE}, {"n": ID, "x": NUMBER | {"missing": ("1",)}}],
)
def test_the_proposer_cannot_change_the_published_count(tmp_path, columns):
    (path := tmp_path / "rows.csv").write_text("n,x,y\na,1,\n,7,\nb,,\n,,c\nd,NA,\n,,9\n")
    cohorts = {"all": {"complete": tuple(columns)}}
    plan = parse_plan({"disclosure": "private", "epsilon": 1, "columns": columns, "cohorts": cohorts})

    assert unit_count(plan, open_site(file_source(path), plan).frame) == 6
