"""Table errors. Schema violations are returned as results, not raised."""

from collections.abc import Iterator
from contextlib import contextmanager

from node.base.errors import ExplainedError
from node.base.file_limits import OversizedError
from node.base.messages import Message


class TableError(ExplainedError):
    """The file cannot be read as a table, or converted as requested."""


class UnknownEncoding(TableError):
    """The text is neither UTF-8 nor in the encoding that was named."""


class MissingHeader(TableError):
    """The column names look like a row of data."""


@contextmanager
def reporting_limits(name: str) -> Iterator[None]:
    """Turn an `OversizedError` into a `TableError` that names the file."""
    try:
        yield
    except OversizedError as error:
        raise TableError(Message(name, " ", str(error))) from error
