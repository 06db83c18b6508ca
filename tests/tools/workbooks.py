"""Writes workbooks, and rewrites them in ways that ECMA-376 and XML treat as equivalent."""

import random
import re
import zipfile
from xml.etree import ElementTree

from openpyxl import Workbook
from openpyxl.worksheet.table import Table

STRICT = {
    "http://schemas.openxmlformats.org/spreadsheetml/2006/main": "http://purl.oclc.org/ooxml/spreadsheetml/main",
    "http://schemas.openxmlformats.org/officeDocument/2006/relationships": (
        "http://purl.oclc.org/ooxml/officeDocument/relationships"
    ),
}
XML = "http://www.w3.org/XML/1998/namespace"
BOOLEANS = ("hidden", "date1904", "fullCalcOnLoad")


def write_sheet(path, rows, *, tables=(), hidden=(), merged=(), at=(1, 1)):
    """`tables` has the arguments of each Excel table. The rows begin `at` a row and a column."""
    book = Workbook()
    for number, row in enumerate(rows, at[0]):
        for column, value in enumerate(row, at[1]):
            book.active.cell(number, column, value)
    for index, arguments in enumerate(tables):
        book.active.add_table(Table(displayName=f"Table{index}", **arguments))
    for number in hidden:
        book.active.row_dimensions[number].hidden = True
    for cells in merged:
        book.active.merge_cells(cells)
    book.save(path)
    return path


def rewrite(path, change):
    """`change` turns a part's name and content into new ones."""
    with zipfile.ZipFile(path) as archive:
        parts = [change(name, archive.read(name).decode()) for name in archive.namelist()]
    with zipfile.ZipFile(path, "w") as archive:
        for name, content in parts:
            archive.writestr(name, content)


def with_results(path, result=7):
    """Give each formula a saved result, which openpyxl doesn't."""
    rewrite(path, lambda name, xml: (name, re.sub("</f><v ?/>|</f><v></v>", f"</f><v>{result}</v>", xml)))
    return path


def rewrite_equivalently(path, seed):
    """Change the spelling of every part and its name."""
    rng = random.Random(seed)
    is_strict, is_renamed = rng.random() < 0.5, rng.random() < 0.5

    def change(name, xml):
        if is_renamed:
            name, xml = (re.sub(r"(workbook|styles|sheet1|table1)\.xml", r"my-\1.xml", text) for text in (name, xml))
        for transitional, strict in STRICT.items() if is_strict else ():
            xml = xml.replace(transitional, strict)
        encoding = rng.choice(["utf-8", "utf-8-sig", "utf-16"])
        declaration = f"<?xml version='1.0' encoding='{encoding.removesuffix('-sig')}'?>"
        content = declaration + _Spelling(rng).document(ElementTree.fromstring(xml))
        name = rng.choice([str, str.upper, str.lower])(name).replace("/", rng.choice("/\\"))
        return name, content.encode(encoding)

    rewrite(path, change)


class _Spelling:
    def __init__(self, rng):
        self._rng = rng
        self._prefixes = {XML: "xml:"}
        self._default = None

    def document(self, root):
        if self._rng.random() < 0.5:
            self._default = root.tag[1:].partition("}")[0]
        body = self._element(root)
        names = {f"xmlns:{prefix[:-1]}": uri for uri, prefix in self._prefixes.items() if uri != XML}
        names |= {"xmlns": self._default} if self._default else {}
        declarations = "".join(f' {name}="{uri}"' for name, uri in names.items())
        return re.sub(r"^<[\w:]+", lambda start: start[0] + declarations, body)

    def _name(self, qualified):
        uri, _, name = qualified.removeprefix("{").rpartition("}")
        if uri in ("", self._default):
            return name
        return self._prefixes.setdefault(uri, f"{self._rng.choice('xr')}{len(self._prefixes)}:") + name

    def _element(self, element):
        rng, name = self._rng, self._name(element.tag)
        pairs = rng.sample(list(element.attrib.items()), len(element.attrib))
        start = name + "".join(self._attribute(*pair) for pair in pairs)
        gap = rng.choice(["", "\n  ", "<!-- <mergeCell ref='A1:B9'/> -->", "<?note?>"])
        content = "".join(gap + self._element(child) for child in element)
        content += self._text(element.text or "", is_string=element.tag.endswith("}t"))
        return f"<{start} />" if not content and rng.random() < 0.5 else f"<{start}>{content}</{name} >"

    def _attribute(self, name, value):
        if name in BOOLEANS and self._rng.random() < 0.5:
            value = {"1": "true", "0": "false"}.get(value, value)
        quote, space = self._rng.choice("'\""), self._rng.choice(["", " ", "\n"])
        return f" {self._name(name)}{space}={space}{quote}{self._references(value)}{quote}"

    def _text(self, text, *, is_string):
        if is_string:
            text = "".join(_escaped(char) if char == "_" or self._rng.random() < 0.2 else char for char in text)
        cut = self._rng.randint(0, len(text))
        return self._references(text[:cut]) + (f"<![CDATA[{text[cut:]}]]>" if text[cut:] else "")

    def _references(self, text):
        return "".join(f"&#{ord(char)};" if char in "<>&'\"" or self._rng.random() < 0.1 else char for char in text)


def _escaped(char):
    return "".join(f"_x{unit}_" for unit in char.encode("utf-16-be").hex(" ", 2).split())
