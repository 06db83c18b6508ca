"""Workbooks as programs other than openpyxl write them."""

import datetime

import pyarrow as pa
import pytest
from openpyxl import Workbook
from openpyxl.utils.datetime import MAC_EPOCH

from node.tables import TableError, file_source, open_rows
from node.tables.read_as import parse_read_as
from tests.tools.oversized import merged, text_row, workbook
from tests.tools.workbooks import rewrite


def read(path):
    return pa.Table.from_batches([batch.cells for batch in open_rows(file_source(path)).batches]).to_pydict()


@pytest.mark.parametrize("guide", ["<t>オオ</t>", "<r><t>オオ</t></r>"])
def test_a_phonetic_guide_is_not_part_of_the_text(tmp_path, guide):
    text = f"<r><rPr/></r><r><t>大</t></r><r><t>阪</t></r><rPh>{guide}</rPh>"
    row = f'<row><c t="s"><v>0</v></c><c t="inlineStr"><is>{text}</is></c></row>'
    workbook(tmp_path / "rows.xlsx", [text_row("x", "y"), row, row], strings=[f"<si>{text}</si>"])

    assert read(tmp_path / "rows.xlsx") == {"x": ["大阪"] * 2, "y": ["大阪"] * 2}


def one_cell_rows(*references):
    return [f'<row r="{cell[1:]}"><c r="{cell}"><v>{at}</v></c></row>' for at, cell in enumerate(references)]


def test_a_row_that_is_stored_in_pieces_is_joined(tmp_path):
    workbook(tmp_path / "rows.xlsx", [text_row("x", "y"), *one_cell_rows("A2", "B2", "B3", "A3")])

    assert read(tmp_path / "rows.xlsx") == {"x": ["0", "3"], "y": ["1", "2"]}


def test_pieces_of_a_row_may_not_overlap(tmp_path):
    workbook(tmp_path / "rows.xlsx", [text_row("x", "y"), *one_cell_rows("A2", "B2", "A2")])

    with pytest.raises(TableError, match="is not a readable Excel workbook"):
        read(tmp_path / "rows.xlsx")


def test_declared_shared_strings_may_be_absent(tmp_path):
    workbook(tmp_path / "rows.xlsx", [text_row("x", "y"), *one_cell_rows("A2", "B2")])
    rewrite(tmp_path / "rows.xlsx", lambda name, content: (name.replace("sharedStrings", "other"), content))

    assert read(tmp_path / "rows.xlsx") == {"x": ["0"], "y": ["1"]}


def test_date_styles_are_found_in_a_part_of_any_name(tmp_path):
    book = Workbook()
    for row in (["x", "day"], [1, datetime.date(2021, 5, 17)]):
        book.active.append(row)
    book.save(tmp_path / "rows.xlsx")
    rewrite(tmp_path / "rows.xlsx", lambda *part: [text.replace("styles.xml", "looks.xml") for text in part])

    assert read(tmp_path / "rows.xlsx") == {"x": ["1"], "day": ["2021-05-17"]}


def serial_dates(path, epoch=None):
    book = Workbook()
    book.epoch = epoch or book.epoch
    for row in (["id", "admitted"], [1, 45292], [2, 45293]):
        book.active.append(row)
        book.active.cell(book.active.max_row, 2).number_format = "General" if epoch else "mm-dd-yy"
    book.save(path)


@pytest.mark.parametrize("number_format", [27, 31, 36, 57, 58, 71, 81])
def test_built_in_regional_date_formats_are_dates(tmp_path, number_format):
    serial_dates(tmp_path / "rows.xlsx")
    rewrite(tmp_path / "rows.xlsx", lambda name, xml: (name, xml.replace('FmtId="14"', f'FmtId="{number_format}"')))

    assert read(tmp_path / "rows.xlsx")["admitted"] == ["2024-01-01", "2024-01-02"]


def test_serial_dates_of_a_1904_workbook_are_refused(tmp_path):
    serial_dates(tmp_path / "rows.xlsx", MAC_EPOCH)

    with pytest.raises(TableError, match="counts days from 1904"):
        open_rows(file_source(tmp_path / "rows.xlsx"), read_as=parse_read_as(["excel-date=admitted"]))


def test_escaped_characters_may_have_lower_case_digits(tmp_path):
    workbook(tmp_path / "rows.xlsx", [text_row("x", "y"), *[text_row("a_x000d_b", "c_x005f_x000d_")] * 2])

    assert read(tmp_path / "rows.xlsx") == {"x": ["a\rb"] * 2, "y": ["c_x000d_"] * 2}


def test_values_that_merging_hides_are_not_read(tmp_path):
    rows = [f"<row>{''.join(f'<c><v>{row}{column}</v></c>' for column in range(3))}</row>" for row in range(1, 6)]
    workbook(tmp_path / "rows.xlsx", [text_row("x", "y", "z"), *rows], after=merged(["B2:C2", "A4:B5"]))

    assert read(tmp_path / "rows.xlsx") == {
        "x": ["10", "20", "30", "30", "50"],
        "y": ["11", "21", None, None, "51"],
        "z": [None, "22", "32", "42", "52"],
    }
    assert "merged across columns" in open_rows(file_source(tmp_path / "rows.xlsx")).notes[-1]


@pytest.mark.parametrize(
    ("code", "cell"),
    [
        *((code, "120") for code in ("#,##0.00 USD", "CHF #,##0.00", "0.0 mg", "0 days", "[>40000]yyyy-mm-dd;0")),
        *(
            (code, "1900-04-29")
            for code in ("[$-409]d-mmm-yy", "[$-411]ge", "yyyy-mm-dd hh:mm:ss.000", "yyyy-mm-dd 00:00")
        ),
    ],
)
def test_an_unquoted_unit_does_not_make_a_date(tmp_path, code, cell):
    book = Workbook()
    for row in (["id", "x"], [1, 120]):
        book.active.append(row)
    book.active["B2"].number_format = code
    book.save(tmp_path / "rows.xlsx")

    assert read(tmp_path / "rows.xlsx")["x"] == [cell]


@pytest.mark.parametrize("is_calculated", [False, True])
def test_placeholder_results_of_formulas_are_reported(tmp_path, is_calculated):
    path, row = tmp_path / "rows.xlsx", '<row><c r="A2"><v>4</v></c><c r="B2"><f>A2/2</f><v>0</v></c></row>'
    workbook(path, [text_row("x", "y"), row])
    if not is_calculated:
        rewrite(path, lambda name, xml: (name, xml.replace("</workbook>", '<calcPr fullCalcOnLoad="1"/></workbook>')))

    assert ("cell B2 are read as 0" in "".join(open_rows(file_source(path)).notes)) != is_calculated


def test_stored_numbers_do_not_decide_how_text_in_another_column_is_read(tmp_path):
    book = Workbook()
    for row in (["rate", "amount"], [0.25, "1.355"], [1.5, "12.400"]):
        book.active.append(row)
    book.save(tmp_path / "rows.xlsx")

    with pytest.raises(TableError, match=r"column amount, .* pass --read-as decimal-comma"):
        read(tmp_path / "rows.xlsx")
