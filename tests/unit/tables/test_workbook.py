"""Workbooks as programs other than openpyxl write them."""

import pyarrow as pa
import pytest

from node.tables import TableError, file_source, open_rows
from tests.tools.oversized import text_row, workbook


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
