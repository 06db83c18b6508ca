"""Prepares a folder of Parquet parts for the vault, which stores a table as one file."""

import io
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from node.app.consent.datasets.copies import identity_of
from node.base.messages import Message
from node.base.sandbox.data_folder import DataFolderError
from node.edge.databases.scratch import ScratchFile
from node.edge.storage import make_private_folder
from node.edge.vault import SourceRefused, Stream
from node.edge.vault.sources import inspect_table
from node.tables import TableError, file_source
from node.tables.parquet_parts import write_as_one_file

_STORED_COPY = Message.finding("stored-as-parquet", "the parts are stored as one Parquet file")


@contextmanager
def combined_parts(folder: Path, name: str, scratch: Path) -> Iterator[tuple[Stream, tuple[str, ...]]]:
    """Yield one Parquet file with the folder's rows, and notes. It stays encrypted. Raises `SourceRefused`."""
    found = inspect_table(folder, "parquet")
    make_private_folder(scratch)
    with ScratchFile(scratch) as file:
        buffered = io.BufferedWriter(file, 1 << 20)
        try:
            write_as_one_file(file_source(folder), buffered)
            original = identity_of(folder)
        except (TableError, DataFolderError) as error:
            raise SourceRefused(str(error)) from error
        finally:
            buffered.detach()
        content = Stream(
            f"{name}.parquet",
            "parquet",
            found.columns,
            file.size_bytes,
            file.read_at,
            original,
            row_count=found.row_count,
        )
        yield content, (*found.notes, _STORED_COPY)
