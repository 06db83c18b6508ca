"""Writes small table files that stand for very large tables, or claim to."""

import json
import struct
import zipfile
import zlib
from collections.abc import Iterable
from pathlib import Path

import numpy as np
import polars as pl
import pyarrow as pa
import pyreadstat
from pyarrow import parquet

MIB = 1 << 20
_MAIN = 'xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main"'
_OFFICE = "http://schemas.openxmlformats.org/officeDocument/2006/relationships"
_TYPE = "application/vnd.openxmlformats-officedocument.spreadsheetml"


def text_row(*texts: str) -> str:
    return "<row>" + "".join(f'<c t="inlineStr"><is><t>{text}</t></is></c>' for text in texts) + "</row>"


TABLE = text_row("x", "y") + "".join(f"<row><c><v>{at}</v></c><c><v>{at % 2}</v></c></row>" for at in range(40))


def workbook(
    path: Path, rows: Iterable[str] = (TABLE,), *, strings: Iterable[str] = (), after: str = "", sheets: int = 1
) -> None:
    """`rows` and `strings` are pieces of XML. `after` follows the rows."""
    types = {"workbook": "sheet.main", "sharedStrings": "sharedStrings"}
    overrides = (
        f'<Override PartName="/xl/{part}.xml" ContentType="{_TYPE}.{kind}+xml"/>' for part, kind in types.items()
    )
    listed = (f'<sheet name="S{at}" sheetId="{at + 1}" r:id="a"/>' for at in range(sheets))
    link = f'<Relationship Id="a" Type="{_OFFICE}/worksheet" Target="sheet.xml"/>'
    parts = {
        "[Content_Types].xml": ["<Types>", *overrides, "</Types>"],
        "xl/_rels/workbook.xml.rels": [f"<Relationships>{link}</Relationships>"],
        "xl/workbook.xml": [f'<workbook {_MAIN} xmlns:r="{_OFFICE}"><sheets>', *listed, "</sheets></workbook>"],
        "xl/sheet.xml": [f"<worksheet {_MAIN}><sheetData>", *rows, f"</sheetData>{after}</worksheet>"],
        "xl/sharedStrings.xml": [f"<sst {_MAIN}>", *strings, "</sst>"],
    }
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
        for name, pieces in parts.items():
            with archive.open(name, "w") as part:
                for piece in pieces:
                    part.write(piece.encode())


def merged(ranges: Iterable[str]) -> str:
    return "<mergeCells>" + "".join(f'<mergeCell ref="{cells}"/>' for cells in ranges) + "</mergeCells>"


def understated_workbook(path: Path) -> None:
    workbook(path, strings=["<si><t>", *["a" * MIB] * 140, "</t></si>"])
    content = bytearray(path.read_bytes())
    struct.pack_into("<I", content, content.rindex(b"PK\x01\x02") + 24, 100)
    path.write_bytes(content)


def json_keys(count: int) -> str:
    return json.dumps({f"c{at}": at % 7 for at in range(count)}) + "\n"


def repeated_parquet(path: Path, table: pa.Table, times: int) -> None:
    """A valid file with the table's row group many times."""
    parquet.write_table(table, path, row_group_size=len(table), compression="zstd")
    content, metadata = path.read_bytes(), parquet.read_metadata(path)
    for _ in range(times - 1):
        metadata.append_row_groups(parquet.read_metadata(path))
    metadata.write_metadata_file(footer := pa.BufferOutputStream())
    data_end = len(content) - 8 - int.from_bytes(content[-8:-4], "little")
    path.write_bytes(content[:data_end] + footer.getvalue().to_pybytes()[4:])


def dictionary_parquet(path: Path, texts: list[str], indices: np.ndarray) -> None:
    cells = pa.DictionaryArray.from_arrays(indices.astype(np.int32), texts)
    parquet.write_table(pa.table({"text": cells}), path, compression="zstd", store_schema=False, write_statistics=False)


def prefix_parquet(path: Path) -> None:
    """Each text is stored as "the same as the one before"."""
    table = pa.table({"text": pa.chunked_array([pa.array(["a" * 100_000] * 100)] * 10)})
    options = {"use_dictionary": False, "column_encoding": "DELTA_BYTE_ARRAY", "write_statistics": False}
    with parquet.ParquetWriter(path, table.schema, compression="zstd", **options) as writer:
        for _ in range(23):
            writer.write_table(table)


def patched(path: Path, marker: bytes, offset: int, value: bytes, **options: object) -> None:
    """A statistical file of two rows, with `value` at `offset` from the start of `marker`."""
    write = {".sav": pyreadstat.write_sav, ".dta": pyreadstat.write_dta, ".sas7bdat": pyreadstat.write_sas7bdat}
    write[path.suffix](pl.DataFrame({"a": [1.0, 2.0], "t": ["x", "y" * 3000]}), path, **options)
    content = bytearray(path.read_bytes())
    at = content.index(marker) + offset
    content[at : at + len(value)] = value
    path.write_bytes(content)


def zsav(path: Path, code: int, mebibytes: int) -> None:
    """A compressed SPSS file that doesn't declare its row count, and repeats one bytecode."""
    pyreadstat.write_sav(pl.DataFrame({"a": [1.0]}), path, compress=True)
    content = path.read_bytes()
    header = bytearray(content[: content.index(struct.pack("<ii", 999, 0)) + 8])
    struct.pack_into("<i", header, 80, -1)
    blocks = zlib.compress(bytes([code]) * MIB) * mebibytes
    path.write_bytes(header + struct.pack("<qqq", len(header), len(header) + 24 + len(blocks), 0) + blocks)


def shared_strl(path: Path, text: str, rows: int) -> None:
    """A Stata file whose rows all refer to the first row's long text."""
    pyreadstat.write_dta(pl.DataFrame({"t": [text] + ["x"] * (rows - 1)}), path)
    content = bytearray(path.read_bytes())
    start = content.index(b"<data>") + len(b"<data>")
    content[start : start + 8 * rows] = content[start : start + 8] * rows
    path.write_bytes(content)


def long_label(path: Path, rows: int) -> None:
    pyreadstat.write_dta(pl.DataFrame({"a": [1] * rows}), path, variable_value_labels={"a": {1: "x" * 30_000}})
