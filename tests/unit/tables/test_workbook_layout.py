"""Which cells of a sheet are its table: declared ranges, totals, hidden rows, and the layout of 0.5.0."""

import datetime
from dataclasses import replace

import pyarrow as pa
import pytest

from node.base.messages import Message
from node.base.read_hints import cell_choice, layout_warnings
from node.tables import TableError, file_source, open_rows, parse_read_as
from tests.tools.workbooks import rewrite, rewrite_equivalently, with_results, write_sheet

pytestmark = pytest.mark.tier("ci")

HEADER = ["patient", "age", "cost"]
ROWS = [[f"P{at}", 40 + at, 1000.25 + 37 * at] for at in range(12)]
TOTAL = ["Ergebnis", None, sum(row[2] for row in ROWS)]
PATIENTS = [row[0] for row in ROWS]
WITH_TOTALS = {"ref": "A1:C14", "totalsRowCount": 1}


@pytest.fixture
def path(tmp_path):
    return tmp_path / "rows.xlsx"


def read(path, *hints):
    """The columns, and the notes by their codes."""
    rows = open_rows(file_source(path), read_as=parse_read_as(hints))
    table = pa.Table.from_batches([batch.cells for batch in rows.batches])
    assert table.num_rows == rows.count
    return table.to_pydict(), {Message(note).code: note for note in rows.notes}


def test_a_declared_table_is_read_without_its_totals_and_surroundings(path):
    rows = [["Stays", 2024, 12, 7], [], [*HEADER, "checked"], *ROWS, TOTAL, ["by", 3, 4]]
    write_sheet(path, rows, at=(2, 2), tables=[{"ref": "B4:D17", "totalsRowCount": 1}])

    columns, notes = read(path)

    assert (list(columns), columns["patient"]) == (HEADER, PATIENTS)
    assert "table in B4:D17, although the sheet has values in B2:E18" in notes["table-range"]
    assert "row 17" in notes["totals-skipped"]
    assert read(path, "range=b4:c6")[0] == {"patient": ["P0", "P1"], "age": ["40", "41"]}


def test_a_table_without_a_header_row_has_the_names_that_it_declares(path):
    write_sheet(path, ROWS, tables=[{"ref": "A1:C12", "headerRowCount": 0}])

    assert read(path)[0]["Column1"] == PATIENTS


@pytest.mark.parametrize("tables", [[], [{"ref": "E1:E4", "totalsRowCount": 1}]])
def test_a_summary_beside_the_data_neither_replaces_it_nor_removes_a_row(path, tables):
    rows = [[*HEADER, None, "code"], [*ROWS[0], None, 1], [*ROWS[1], None, 2], [*ROWS[2], None, "=SUM(E2:E3)"]]
    with_results(write_sheet(path, [*rows, *ROWS[3:]], tables=tables))

    assert read(path)[0]["patient"] == PATIENTS
    assert read(path, "range=E1:E4")[0] == {"code": ["1", "2"] if tables else ["1", "2", "7"]}


@pytest.mark.parametrize(
    ("row", "outcome"),
    [
        (["汇总", None, "=SUM(C2:C13)"], "skipped"),
        (["汇总", "=AVERAGE(B2:B13)", "=SUM(C2:C13)"], "skipped"),
        ([None, None, "=+ROUND(sum($C$2:$C$6, C7:C13), 2)"], "skipped"),
        ([None, "=SUBTOTAL(101,B2:B13)", None], "skipped"),
        (["Mean", "=AVERAGE(B2:B13)", None], "skipped"),
        (["Total 2024", None, "=SUM(C2:C13)"], "skipped"),
        (["P12", None, "=SUM(C2:C13)"], "warned"),
        (["0042-7", None, "=SUBTOTAL(9,C2:C13)"], "warned"),
        (["汇总", 2024, "=SUM(C2:C13)"], "warned"),
        (["Keskiarvo", "=AVERAGE(B2:B13)", "=_xlfn.STDEV.S(C2:C13)"], "warned"),
        (["Gesamt/Alle", "=SUM(B2:B13)/12", '=IFERROR(AVERAGE(C2:C13),"")'], "warned"),
        (["P12", "=AVERAGE(B2:B13)", None], "warned"),
        (["P12", "=AVERAGE(B2:B13)", 900], "warned"),
        (["P12", "=MAX(B2:B13)+1", None], "warned"),
        (["=Raw!A14", "=Raw!B14", "=SUM(C2:C13)"], "warned"),
        (["P12", 50, "=SUM(Raw!$C$2:$C$13)"], "read"),
        (["P12", 50, "=SUM(B2:B14)"], "read"),
        (["P12", 50, "=SUM(A14:B14)"], "read"),
        (["P12", 50, "=SUM(C13)"], "read"),
    ],
)
def test_a_row_is_skipped_only_if_it_is_certainly_a_total(path, row, outcome):
    with_results(write_sheet(path, [HEADER, *ROWS, row]))

    columns, notes = read(path)

    assert len(columns["patient"]) == len(PATIENTS) + (outcome != "skipped")
    assert ("summary-formula" in notes) == (outcome == "warned")


@pytest.mark.parametrize("count", [3, 5])
@pytest.mark.parametrize("hints", [(), ("layout=0.5",)])
def test_a_patient_with_only_texts_beside_a_sum_is_read_with_a_warning(path, count, hints):
    rows = [[f"P{at}", "f", "alive", None, n] for at, n in enumerate([2, 2, "=SUM(E3:E4)", None, None])]
    with_results(write_sheet(path, [["id", "sex", "outcome", None, "n"], *rows[:count]], at=(2, 1)))

    columns, notes = read(path, *hints)

    assert columns["id"] == PATIENTS[:count]
    assert "row 5 of the sheet" in layout_warnings([notes["summary-formula"]])[0]


@pytest.mark.parametrize(
    ("below", "is_read"),
    [
        ([["Ito", "f"], ["Kim", "m"]], True),
        ([["Ito", "f"], ["Kim", "m"], ["Lee", "f", 5]], False),
        ([["Source: registry"], ["Checked in May"]], False),
    ],
)
def test_a_name_beside_a_sum_is_read_if_only_the_summed_column_ends_there(path, below, is_read):
    rows = [["name", "sex", "n"], ["Abe", "f", 3], ["Cho", "m", 4], ["Diaz", None, "=SUM(C2:C3)"], *below]
    with_results(write_sheet(path, rows))

    columns, notes = read(path)

    assert ("Diaz" in columns["name"]) == ("summary-formula" in notes) == is_read


def test_a_private_study_reads_an_id_beside_a_sum(path):
    with_results(write_sheet(path, [HEADER, *ROWS, ["P12", None, "=SUM(C2:C13)"]]))

    assert open_rows(file_source(path), read_as=replace(parse_read_as(()), is_cellwise=True)).count == 13


def test_running_ids_get_no_warning(path):
    rows = [[f"=MAX(A$1:A{at + 1})+1", 40 + at] for at in range(12)]
    with_results(write_sheet(path, [["id", "age"], *rows]))

    assert "summary-formula" not in read(path)[1]


def test_subtotals_are_skipped_and_need_no_saved_result(path):
    write_sheet(path, [HEADER, *ROWS[:5], ["A", None, "=SUBTOTAL(9,C2:C6)"], *ROWS[5:], ["B", None, "=SUM(C8:C14)"]])

    assert read(path)[0]["patient"] == PATIENTS


@pytest.mark.parametrize(("count", "has_warning"), [(10, True), (11, False)])
def test_rows_below_a_table_get_a_warning_and_a_private_study_needs_a_range(path, count, has_warning):
    write_sheet(path, [HEADER, *ROWS[:count]], tables=[{"ref": "A1:C6"}])

    def private(*hints):
        return open_rows(file_source(path), read_as=replace(parse_read_as(hints), is_cellwise=True))

    assert bool(layout_warnings(list(read(path)[1].values()))) == has_warning
    with pytest.raises(TableError, match="values outside its Excel table in A1:C6"):
        private()
    assert private("range=A1:C99").count == private("layout=0.5").count == count
    assert not any("would refuse" in note for note in private("layout=0.5").notes)


@pytest.mark.parametrize("caption", ["Yhteensä", "", "P12"])
@pytest.mark.parametrize("is_sum", [True, False])
def test_a_row_that_equals_the_sums_is_read_with_a_warning(tmp_path, caption, is_sum):
    costs = [1000.254 + at % 97 for at in range(600)]
    lines = [f"P{at};{cost:.2f}" for at, cost in enumerate(costs)] + [f"{caption};{sum(costs) / (2 - is_sum):.2f}"]
    (tmp_path / "rows.csv").write_text("\n".join(["patient;cost", *lines]).replace(".", ","), "utf-8")

    rows = open_rows(file_source(tmp_path / "rows.csv"))

    assert rows.count == 601
    assert any("row 601 is read as data, but equals the sum" in note for note in rows.notes) == is_sum


def test_last_number_that_overflows_is_not_a_total(tmp_path):
    (tmp_path / "rows.csv").write_text(f"patient,cost\nP1,1.5\nP2,\nP3,{'9' * 400}\n")

    rows = open_rows(file_source(tmp_path / "rows.csv"))

    assert (rows.count, list(rows.notes)) == (3, [])


def test_hidden_rows_are_read_with_a_warning_until_the_owner_chooses(path):
    rows = [HEADER, *ROWS, TOTAL]
    write_sheet(path, rows, hidden=[2, 5, 13, 14, 20], tables=[WITH_TOTALS])

    columns, notes = read(path)

    assert columns["patient"] == PATIENTS
    assert notes["hidden-rows-read"].fields["count"] == "3"
    assert [remedy.value for remedy in notes["hidden-rows-read"].remedies] == ["visible-rows", "all-rows"]
    assert read(path, "visible-rows")[0]["patient"] == [name for name in PATIENTS if name not in ("P0", "P3", "P11")]
    assert read(path, "visible-rows", "all-rows") == (columns, {"totals-skipped": notes["totals-skipped"]})


def test_a_merged_value_applies_although_its_first_row_is_hidden(path):
    write_sheet(path, [HEADER, *ROWS], hidden=[2], merged=["B2:B4"])

    assert read(path, "visible-rows")[0]["age"][:3] == ["40", "40", "43"]


def test_hidden_blanks_of_a_single_column_are_not_missing_values(path):
    write_sheet(path, [["age"], [40], [None], [41]], hidden=[3])

    assert read(path, "visible-rows")[0] == {"age": ["40", "41"]}


def test_a_selection_of_cells_in_a_text_file_is_reported(tmp_path):
    (path := tmp_path / "rows.csv").write_text("a,b\n1,2\n")

    assert "all its rows are read" in read(path, "range=A1:B2")[1]["selection-unused"]
    assert list(read(path, "visible-rows")[1]) == ["selection-needs-workbook"]


@pytest.mark.parametrize("cells", ["A1", "B2:A9", "A9:B2", "A0:B2", "AA1:B2", "Sheet1!A1:B2"])
def test_an_invalid_range_is_refused(cells):
    with pytest.raises(TableError, match="invalid --read-as value"):
        parse_read_as([f"range={cells}"])


def test_the_last_hints_choose_the_cells():
    assert cell_choice(["sheet=a", "visible-rows", "range=a1:b2", "sheet=b", "all-rows"]) == ("b", "A1:B2", False)
    assert cell_choice(["day-first", "visible-rows"]) == ("", "", True)


@pytest.mark.tier("release")
@pytest.mark.parametrize("seed", range(20))
def test_equivalent_xml_gives_the_same_table(path, seed):
    wards = ["Day clinic", "a & <b>", "東京 🏥", "x_y"]
    rows = [[f"P{at}", wards[at % 4], datetime.date(2024, 1, at + 1), at % 2 == 0, "=1+1"] for at in range(8)]
    rows = [["Stays"], ["id", "ward", "day", "is ill", "score"], *rows, ["all", None, None, None, "=SUM(E3:E10)"]]
    options = {"tables": [{"ref": "A2:E12", "totalsRowCount": 1}], "hidden": [4], "merged": ["B8:B10"]}
    with_results(write_sheet(path, [*rows, ["Ergebnis", None, None, None, 56]], **options))
    kept = [0, *range(2, 8)]
    expected_notes = read(path, "visible-rows")[1]

    rewrite_equivalently(path, seed)

    assert read(path, "visible-rows") == (
        {
            "id": [f"P{at}" for at in kept],
            "ward": [wards[min(at, 5) % 4] for at in kept],
            "day": [f"2024-01-0{at + 1}" for at in kept],
            "is ill": ["false" if at % 2 else "true" for at in kept],
            "score": ["7"] * 7,
        },
        expected_notes,
    )


@pytest.mark.parametrize("seed", range(5))
def test_a_formula_without_a_result_is_refused_in_any_spelling(path, seed):
    rewrite_equivalently(write_sheet(path, [HEADER, *ROWS, ["P12", "=B2", 5]]), seed)

    with pytest.raises(TableError, match="cell B14 has a formula with no saved result"):
        read(path)


@pytest.mark.parametrize(
    ("options", "change", "column", "cells", "reason"),
    [
        ({"tables": [{"ref": "A1:C13", "totalsRowCount": 1}]}, ("", ""), "patient", PATIENTS, "11 rows of data"),
        ({"merged": ["B2:B3"]}, ("<mergeCell r", "<mergeCell  r"), "age", ["40", None], "merged cells"),
        ({}, (">P0<", ">P_x0030_<"), "patient", ["P_x0030_"], "escaped characters"),
        ({}, ('<c r="B2" t="n"><v>40</v>', '<c t="n" r="B2"><f>1</f>'), "age", [None], "would refuse it"),
    ],
)
def test_the_layout_of_0_5_keeps_its_mistakes_and_warns(path, options, change, column, cells, reason):
    rewrite(write_sheet(path, [HEADER, *ROWS], **options), lambda name, xml: (name, xml.replace(*change)))

    columns, notes = read(path, "layout=0.5")

    assert columns[column][: len(cells)] == cells
    assert reason in notes["misread-as-approved"]


def test_the_layout_of_0_5_has_no_warning_where_it_was_right(path):
    write_sheet(path, [HEADER, *ROWS, ["Total", *TOTAL[1:]]], tables=[WITH_TOTALS], merged=["B2:B3"])

    columns, notes = read(path, "layout=0.5")

    assert columns == read(path)[0]
    assert "misread-as-approved" not in notes


def test_only_the_layout_of_0_5_skips_a_lone_large_number(tmp_path):
    (tmp_path / "rows.csv").write_text("a,b\nx,1\ny,2\nz,3\n,70\n")

    assert read(tmp_path / "rows.csv", "layout=0.5")[0]["b"] == ["1", "2", "3"]
    assert read(tmp_path / "rows.csv")[0]["b"] == ["1", "2", "3", "70"]
