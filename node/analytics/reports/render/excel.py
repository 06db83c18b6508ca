"""A report as an Excel workbook, with a sheet for each table. Numbers keep their precision, and look as printed."""

import io
import math
import re
from typing import Final

from openpyxl import Workbook
from openpyxl.cell.cell import Cell as SheetCell
from openpyxl.styles import Alignment, Border, Font, Side
from openpyxl.utils import get_column_letter
from openpyxl.worksheet.worksheet import Worksheet

from node.analytics.reports.render.labels import columns, visible, wrap
from node.analytics.reports.report import Cell, Report, Table

WIDTH_MIN: Final = 10
WIDTH_MAX: Final = 50
SHEET_NAME_MAX: Final = 28
"""Excel permits 31 characters, and openpyxl numbers a repeated name."""
HEADER_ROW: Final = 3
LINE_POINTS: Final = 15

_NUMBER: Final = re.compile(r"(?P<below><)?-?[0-9]+(?P<groups>(?:,[0-9]+)*)(?:\.(?P<decimals>[0-9]+))?(?P<unit>%|e.*)?")
_RULE: Final = Side(style="thin")


def as_workbook(report: Report) -> bytes:
    """The content of an .xlsx file. Every sheet has the facts and warnings below its table."""
    book = Workbook()
    book.remove(book.worksheets[0])
    for table in report.tables:
        name = re.sub(r"[][\\/*?:'\U00010000-\U0010ffff]", " ", visible(table.title))[:SHEET_NAME_MAX].strip()
        _fill(book.create_sheet(name if name.lower() not in ("", "history") else "Result"), table, report)
    out = io.BytesIO()
    book.save(out)
    return out.getvalue()


def _fill(sheet: Worksheet, table: Table, report: Report) -> None:
    title = report.title if table.title in ("", report.title) else f"{report.title}: {table.title}"
    _text(sheet, 1, 1, title).font = Font(name="Calibri", bold=True, size=13)
    notes = [*report.facts, *(("Warning", warning) for warning in report.warnings)]
    widths = []
    for column, heading in enumerate(table.header, 1):
        cells = [row[column - 1] for row in table.rows]
        texts = [heading, *(cell.text for cell in cells), *(label for label, _ in notes if column == 1)]
        widths.append(min(WIDTH_MAX, max(WIDTH_MIN, max(map(columns, texts)) + 3)))
        sheet.column_dimensions[get_column_letter(column)].width = widths[-1]
        alignment = Alignment(horizontal="left" if column == 1 else "right", vertical="top", wrap_text=True)
        head = _text(sheet, HEADER_ROW, column, heading)
        head.font = Font(name="Calibri", bold=True, size=11)
        head.border = Border(top=_RULE, bottom=_RULE)
        head.alignment = alignment
        for row, cell in enumerate(cells, HEADER_ROW + 1):
            _value(sheet, row, column, cell).alignment = alignment
        sheet.cell(HEADER_ROW + len(cells), column).border = Border(bottom=_RULE)
    last = max(len(widths), 6)
    room = sum(widths[1:]) + 8 * (last - max(len(widths), 1))
    for row, (label, text) in enumerate(notes, HEADER_ROW + len(table.rows) + 2):
        _text(sheet, row, 1, label).alignment = Alignment(vertical="top")
        _text(sheet, row, 2, text).alignment = Alignment(horizontal="left", vertical="top", wrap_text=True)
        # Excel does not fit a row's height to merged cells.
        sheet.merge_cells(start_row=row, start_column=2, end_row=row, end_column=last)
        sheet.row_dimensions[row].height = LINE_POINTS * len(wrap(text, room))
    sheet.freeze_panes = f"A{HEADER_ROW + 1}"


def _text(sheet: Worksheet, row: int, column: int, text: str) -> SheetCell:
    cell = sheet.cell(row, column)
    assert isinstance(cell, SheetCell)
    if text:
        # Excel decodes _xHHHH_ to a character, and openpyxl takes a text that starts with = for a formula.
        cell.value = re.sub("_(?=x[0-9A-Fa-f]{4}_)", "_x005F_", visible(text))
        cell.data_type = "s"
        cell.quotePrefix = text.lstrip().startswith(("=", "+", "-", "@"))
    return cell


def _value(sheet: Worksheet, row: int, column: int, cell: Cell) -> SheetCell:
    if cell.value is None or isinstance(cell.value, str) or not math.isfinite(cell.value):
        return _text(sheet, row, column, cell.text)
    written = _text(sheet, row, column, "")
    written.value = cell.value
    written.number_format = _number_format(cell.value, cell.text)
    return written


def _number_format(value: float, text: str) -> str:
    match = _NUMBER.fullmatch(text)
    if match is None:
        return "General"
    digits = ("#,##0" if match["groups"] else "0") + ("." + "0" * len(match["decimals"]) if match["decimals"] else "")
    if match["below"]:
        return f'[{text.rstrip("%")}]"{text}";{digits}'
    if match["unit"] == "%":
        shown = float(text[:-1].replace(",", ""))
        is_share = abs(100 * value - shown) <= abs(value - shown)
        return digits + ("%" if is_share else '"%"')
    return digits + ("E+00" if match["unit"] else "")
