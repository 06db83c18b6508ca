"""Workbooks as programs other than openpyxl write them."""

import pyarrow as pa
import pytest

from node.tables import file_source, open_rows
from tests.tools.oversized import text_row, workbook


def read(path):
    return pa.Table.from_batches([batch.cells for batch in open_rows(file_source(path)).batches]).to_pydict()


@pytest.mark.parametrize("guide", ["<t>オオ</t>", "<r><t>オオ</t></r>"])
def test_a_phonetic_guide_is_not_part_of_the_text(tmp_path, guide):
    text = f"<r><rPr/></r><r><t>大</t></r><r><t>阪</t></r><rPh>{guide}</rPh>"
    row = f'<row><c t="s"><v>0</v></c><c t="inlineStr"><is>{text}</is></c></row>'
    workbook(tmp_path / "rows.xlsx", [text_row("x", "y"), row, row], strings=[f"<si>{text}</si>"])

    assert read(tmp_path / "rows.xlsx") == {"x": ["大阪"] * 2, "y": ["大阪"] * 2}
