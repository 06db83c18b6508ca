"""Parquet files are read alike whichever program wrote them, and damaged ones are rejected."""

import datetime
import errno
import io
import random

import pyarrow as pa
import pytest
from pyarrow import parquet

from node.tables import TableError, TableSource, file_source, open_rows, open_writer, parse_read_as

TEXT_TYPES = [pa.string(), pa.large_string(), pa.string_view(), pa.dictionary(pa.int8(), pa.large_string())]


def read(path, *read_as):
    rows = open_rows(file_source(path), read_as=parse_read_as(read_as))
    return pa.Table.from_batches([batch.cells for batch in rows.batches]).to_pydict()


def random_numbers():
    generator = random.Random(0)
    return pa.record_batch({"x": [generator.random() for _ in range(300)]})


def zero_some_values(path):
    content = bytearray(path.read_bytes())
    content[500:756] = bytes(256)
    path.write_bytes(content)


@pytest.mark.parametrize("type_", TEXT_TYPES, ids=str)
def test_every_text_type_is_read_in_the_same_way(tmp_path, type_):
    path = tmp_path / "rows.parquet"
    parquet.write_table(pa.table({"amount": pa.array(["1.234", " 2.500", "n/a", "3"]).cast(type_)}), path)

    assert read(path, "decimal-comma") == {"amount": ["1234", "2500", None, "3"]}
    with pytest.raises(TableError, match="decimal-comma"):
        read(path)


@pytest.mark.parametrize("store_schema", [False, True])
def test_int96_timestamps_keep_their_year(tmp_path, store_schema):
    path = tmp_path / "rows.parquet"
    times = [datetime.datetime.fromisoformat(text) for text in ("9999-12-31", "1600-01-01", "2020-01-01 08:15:00.5")]
    parquet.write_table(pa.table({"t": times}), path, use_deprecated_int96_timestamps=True, store_schema=store_schema)

    assert read(path) == {"t": times}


def test_a_failed_page_checksum_is_an_error(tmp_path):
    path = tmp_path / "rows.parquet"
    parquet.write_table(pa.table(random_numbers()), path, compression="none", write_page_checksum=True)
    zero_some_values(path)

    with pytest.raises(TableError, match=r"rows\.parquet is damaged.*checksum"):
        read(path)


def test_written_files_have_page_checksums(tmp_path):
    path = tmp_path / "rows.parquet"
    with open_writer(path) as writer:
        writer.write(random_numbers())
    zero_some_values(path)

    with pytest.raises(TableError, match="checksum"):
        read(path)


def test_text_that_is_not_utf8_is_an_error(tmp_path):
    path = tmp_path / "rows.parquet"
    parquet.write_table(pa.table({"town": ["Bern"]}), path, compression="none", write_statistics=False)
    path.write_bytes(path.read_bytes().replace(b"Bern", b"K\xf6ln"))

    with pytest.raises(TableError, match="is damaged"):
        read(path)


def test_a_disk_error_is_not_reported_as_damage():
    content = io.BytesIO()
    parquet.write_table(pa.table({"x": range(100_000)}), content)

    class FailingDisk(io.BytesIO):
        def read(self, size=-1):
            if self.tell() < 100:
                raise OSError(errno.EIO, "Input/output error")
            return super().read(size)

    with pytest.raises(OSError, match="Input/output error"):
        open_rows(TableSource("rows.parquet", "parquet", content.tell(), lambda: FailingDisk(content.getvalue())))
