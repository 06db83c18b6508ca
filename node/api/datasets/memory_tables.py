"""Keeps a decrypted table readable after its temporary file is gone."""

import io
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from node.tables import TableSource


def table_in_memory(path: Path) -> "TableSource":
    """A copy of the table that outlives its path."""
    # Imported lazily: loads pyarrow.
    from node.tables import file_source

    content = path.read_bytes()
    return replace(file_source(path), open=lambda: io.BytesIO(content))
