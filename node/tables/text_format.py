"""How a delimited text file is written, so that a result can open in the spreadsheet that saved its input."""

import codecs
from dataclasses import dataclass
from typing import Final

_MARK: Final = "\ufeff"
_UNMARKED: Final = {"utf-8-sig": "utf-8", "utf-16": "utf-16-le", "utf-32": "utf-32-le"}
"""These codecs always write a byte order mark, and these others write the same text without one."""


@dataclass(frozen=True, slots=True)
class TextFormat:
    """The conventions of a CSV file. The default is what Excel saves as "CSV UTF-8" in English."""

    separator: str = ","
    encoding: str = "utf-8"
    """A Python codec that writes no byte order mark by itself."""
    mark: str = _MARK
    """The byte order mark, or nothing."""
    line_end: str = "\n"
    decimal: str = "."

    @classmethod
    def of_file(cls, first_bytes: bytes, head: str, encoding: str, separator: str) -> TextFormat:
        """The format of a file whose text starts with `head`. Its decimal mark is the usual one for its separator."""
        if encoding in _UNMARKED:
            is_big_endian = first_bytes.startswith((codecs.BOM_UTF16_BE, codecs.BOM_UTF32_BE))
            encoding = f"{encoding}-be" if is_big_endian else _UNMARKED[encoding]
        has_mark = first_bytes.decode(encoding, "ignore").startswith(_MARK)
        return cls(
            separator,
            encoding,
            mark=_MARK if has_mark else "",
            line_end="\r\n" if "\r\n" in head else "\n",
            decimal="," if separator == ";" else ".",
        )

    def can_encode(self, text: str) -> bool:
        """Whether the encoding has all characters of the text."""
        try:
            text.encode(self.encoding)
        except UnicodeEncodeError:
            return False
        return True
