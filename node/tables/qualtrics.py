"""Recognizes the lines that Qualtrics puts below the column names: the questions' texts, and their import ids."""

import re
from collections.abc import Sequence

_IMPORT_ID = re.compile(r"""\{\s*["']ImportId["']\s*:.*\}""", re.DOTALL)
_RESPONSE_ID = re.compile("R_[0-9A-Za-z]{10,20}")
_ID_COLUMNS = ("ResponseId", "ResponseID", "V1")
_STANDARD_TEXTS = {
    "StartDate": "Start Date",
    "EndDate": "End Date",
    "RecordedDate": "Recorded Date",
    "Status": "Response Type",
    "IPAddress": "IP Address",
    "ResponseId": "Response ID",
    "DistributionChannel": "Distribution Channel",
    "UserLanguage": "User Language",
    "V1": "ResponseID",
    "V8": "StartDate",
    "V9": "EndDate",
}
"""What the second line has in the columns that Qualtrics adds to every survey. No respondent has these values."""


def header_lines(records: Sequence[Sequence[str]]) -> int:
    """How many of these first records are the header of a Qualtrics export; 0 for another table."""
    for count, record in enumerate(records[1:3], 2):
        filled = [cell for cell in record if cell]
        # Someone may have added columns of their own.
        if 2 * sum(map(is_import_id, filled)) > len(filled):
            return count
    if len(records) < 3:
        return 0
    # Workbooks and legacy exports have no import ids.
    if any(_STANDARD_TEXTS.get(name) == text for name, text in zip(*records[:2], strict=False)):
        return 2
    for name, text, first in zip(*records[:3], strict=False):
        if name in _ID_COLUMNS and _RESPONSE_ID.fullmatch(first) and re.fullmatch(r"\D+", text):
            return 0 if text.startswith("R_") else 2
    return 0


def is_import_id(cell: str) -> bool:
    """Whether a cell is like `{"ImportId":"QID1"}`."""
    return _IMPORT_ID.fullmatch(cell) is not None
