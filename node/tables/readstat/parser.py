"""Calls pyreadstat, and returns a file's variables and its stored values as Arrow arrays."""

import codecs
import io
import struct
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any, BinaryIO

import pyarrow as pa
import pyarrow.compute as pc

from node.base.extras import install_extra
from node.base.file_limits import CELLS, require_row_size, require_shape
from node.base.messages import Message
from node.base.table_formats import STATISTICAL_KINDS
from node.tables.encoding import undecodable
from node.tables.errors import TableError, reporting_limits
from node.tables.read_as import AUTO_DETECT, ReadAs
from node.tables.readstat.chunks import (
    Chunk,
    UnsupportedFileError,
    by_offset,
    header_too_large,
    sas_chunks,
    sav_chunks,
    sav_rows_min,
    xpt_chunks,
)
from node.tables.readstat.column_count import columns_min
from node.tables.readstat.stata import dta_chunks, read_layout
from node.tables.sources import TableSource

CHUNK_CELLS = 1 << 20
"""pyreadstat needs 32 bytes for each number. Every eight bytes of a text count as a cell."""
_FUNCTIONS = {"sav": "read_sav", "dta": "read_dta", "sas7bdat": "read_sas7bdat", "xpt": "read_xport"}
_BYTES = "ISO-8859-1"
"""Maps every byte to one character, so that Python can decode the text later."""
_XPT_COLUMNS_MAX = 128
"""For each call: pyreadstat allocates 100,000 rows for every column of a transport file."""
_STRL_BYTES = 256
"""The assumed length of a Stata text of unlimited length."""
_ALLOCATION_REFUSED = "Unable to allocate memory"
_DTA_TAGS = b"<stata_dta>", b"</stata_dta>"


@dataclass(frozen=True, slots=True)
class Variable:
    """A column, as the file describes it."""

    name: str
    label: str
    format: str
    """The display format, such as `F8.2` or `%td`."""
    storage: str
    """`string`, `double`, `float`, or an integer type."""
    value_labels: Mapping[float | str, str]
    is_decoded: bool
    """Whether pyreadstat decodes the values as UTF-8 whatever it is told, as it does with Stata's strL."""


class StatisticalFile:
    """An SPSS, Stata or SAS file. Raises `TableError`, and any error from reading the source."""

    def __init__(self, source: TableSource, read_as: ReadAs = AUTO_DETECT) -> None:
        try:
            import pyreadstat
        except ImportError as error:
            raise TableError(
                Message.of(
                    "{file} is in {format} format, which needs pyreadstat. Install it: {command}",
                    file=source.name,
                    format=STATISTICAL_KINDS[source.kind],
                    command=install_extra("readstat"),
                )
            ) from error
        self._source = source
        self.kind = source.kind
        self._function = getattr(pyreadstat, _FUNCTIONS[source.kind])
        self._errors = (pyreadstat.ReadstatError, pyreadstat.PyreadstatError)
        with source.open() as file, self._reporting_damage():
            require_shape(columns=columns_min(source))
            self._layout = read_layout(file, source.size_bytes) if source.kind == "dta" else None
            self._fallback = read_as.fallback_encoding or source.encoding
            self._encoding = read_as.encoding or self._declared_encoding(file)
            self._metadata = metadata = self._call(file, metadataonly=True, encoding=_BYTES)[1]
            self._data_start = file.tell()
            if not metadata.column_names or None in metadata.column_names:
                raise ValueError("it has no variables")
            if source.kind in ("dta", "sas7bdat") and metadata.number_rows is None:
                raise ValueError("its row count is invalid")
            self._require_shape(metadata.number_rows or 0)
            if source.kind == "dta":
                _require_end_tag(file)
        self.variables = tuple(map(self._variable, metadata.column_names))

    def chunks(self) -> Iterator[list[Any]]:
        """Yield the values of each variable, as `double` or `string`. All kinds of missing values are null."""
        count, declared = 0, self._metadata.number_rows
        with self._source.open() as file, self._reporting_damage():
            for chunk in self._split(file):
                self._require_shape(count := count + chunk.rows)
                yield self._parse(chunk)
            if declared is not None and count != declared:
                raise ValueError(f"it has {count:,} of its {declared:,} rows")

    def _require_shape(self, rows: int) -> None:
        columns = len(self._metadata.column_names)
        require_shape(columns=columns, rows=rows)
        CELLS.require(rows * columns, self._source.size_bytes)

    def _split(self, file: BinaryIO) -> Iterable[Chunk]:
        widths = self._metadata.variable_storage_width.values()
        require_row_size(sum(widths))
        chunk_rows = max(1, 8 * CHUNK_CELLS // sum(max(8, width or _STRL_BYTES) for width in widths))
        match self._source.kind:
            case "sav":
                self._require_shape(sav_rows_min(file, self._data_start, self._source.size_bytes))
                return sav_chunks(file, self._data_start, chunk_rows)
            case "xpt":
                return xpt_chunks(file, self._data_start, self._source.size_bytes, chunk_rows, max(1, sum(widths)))
            case "sas7bdat":
                return sas_chunks(file, self._metadata.number_rows, chunk_rows)
            case _ if self._layout is not None:
                return dta_chunks(file, self._layout, self._source.size_bytes, chunk_rows)
            case _:
                return by_offset(file, self._metadata.number_rows, chunk_rows)

    def _parse(self, chunk: Chunk) -> list[Any]:
        names = self._metadata.column_names
        step = _XPT_COLUMNS_MAX if self._source.kind == "xpt" else len(names)
        columns: list[Any] = []
        for start in range(0, len(names), step):
            part = names[start : start + step] if step < len(names) else None
            options = {"row_offset": chunk.offset, "row_limit": chunk.rows, "usecols": part}
            values = self._call(chunk.file, encoding=_BYTES, **options)[0].values()
            columns += map(self._array, self.variables[start : start + step], values, strict=False)
        if len(columns) != len(names) or any(len(column) != chunk.rows for column in columns):
            raise ValueError("some rows are incomplete")
        return columns

    def _array(self, variable: Variable, values: list[Any]) -> Any:
        if variable.storage != "string":
            return pa.array(values, pa.float64(), from_pandas=True)
        texts = pa.array(values, pa.string())
        if not variable.is_decoded and pc.all(pc.string_is_ascii(texts)).as_py() is False:
            texts = pa.array([text and self._decode(text) for text in values], pa.string())
        return pc.if_else(pc.equal(texts, ""), None, texts)

    def _variable(self, name: str) -> Variable:
        metadata = self._metadata
        storage = metadata.readstat_variable_types[name]
        # In a numeric variable, a text key is an extended missing value such as .a.
        labels = {
            self._decode(code) if isinstance(code, str) else float(code): self._decode(label).strip()
            for code, label in metadata.variable_value_labels.get(name, {}).items()
            if isinstance(code, str) == (storage == "string") and label.strip()
        }
        label = self._decode(metadata.column_names_to_labels[name] or "")
        display, is_strl = metadata.original_variable_types[name] or "", not metadata.variable_storage_width[name]
        return Variable(self._decode(name), label, display, storage, labels, is_strl)

    def _declared_encoding(self, file: BinaryIO) -> str | None:
        try:
            declared = self._call(file, metadataonly=True)[1].file_encoding
        except (*self._errors, UnicodeError):
            # Either the text is not in that encoding, or the next call reports the damage.
            return None
        try:
            return None if declared is None else codecs.lookup(declared.replace("WINDOWS-", "cp")).name
        except LookupError:
            raise undecodable(self._source.name, f"in a known encoding ({declared})") from None

    def _decode(self, text: str) -> str:
        if text.isascii():
            return text
        content = text.encode(_BYTES)
        if self._encoding is None:
            with suppress(UnicodeDecodeError):
                return content.decode()
        encoding = self._encoding or self._fallback
        if not encoding:
            raise undecodable(self._source.name, "UTF-8")
        try:
            # SAS and SPSS cut a text at its width, even within a character. This drops the incomplete character.
            return codecs.getincrementaldecoder(encoding)().decode(content)
        except UnicodeError as error:
            raise undecodable(self._source.name, encoding) from error

    def _call(self, file: BinaryIO, **options: Any) -> tuple[dict[str, list[Any]], Any]:
        file.seek(0)
        reader = _Reader(file)
        try:
            values, metadata = self._function(reader, output_format="dict", disable_datetime_conversion=True, **options)
        except self._errors as error:
            if str(error) != _ALLOCATION_REFUSED:
                raise
            raise header_too_large() from error
        finally:
            if reader.error is not None:
                raise reader.error
        return values, metadata

    @contextmanager
    def _reporting_damage(self) -> Iterator[None]:
        source = self._source
        try:
            with reporting_limits(source.name):
                yield
        except UnsupportedFileError as error:
            raise TableError(f"{source.name} {error}") from error
        except UnicodeError as error:
            raise TableError(
                Message.of(
                    "{file} is damaged, or has long text (strL) that is not UTF-8: export it again as Unicode",
                    file=source.name,
                )
            ) from error
        except (*self._errors, ValueError, TypeError, OverflowError, IndexError, struct.error) as error:
            raise TableError(
                Message.of(
                    "{file} is damaged, or not in {format} format ({reason}): copy or export it again",
                    file=source.name,
                    format=STATISTICAL_KINDS[source.kind],
                    reason=error,
                )
            ) from error


class _Reader:
    """Remembers why a read failed. pyreadstat discards the exception, even one from the vault or from Ctrl-C."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self.seek, self.tell = file.seek, file.tell
        self.error: BaseException | None = None

    def read(self, size: int) -> bytes:
        try:
            return self._file.read(size)
        except BaseException as error:
            self.error = error
            # pyreadstat treats its own error code as a successful read in some places, but never an empty read.
            return b""


def _require_end_tag(file: BinaryIO) -> None:
    first, last = _DTA_TAGS
    file.seek(0)
    if file.read(len(first)) == first:
        file.seek(-2 * len(last), io.SEEK_END)
        if last not in file.read():
            raise ValueError("its end is missing")
