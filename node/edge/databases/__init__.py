"""Runs an operator's SQL query, read-only, and turns the result into Parquet without writing plaintext to disk.

The entry point is `snapshot.take_snapshot`. Only commands use it, because it needs SQLAlchemy and pyarrow.
"""

from node.edge.databases.connection import Cancellation, Database, check_connection
from node.edge.databases.errors import DatabaseError
from node.edge.databases.statement import read_query_file

__all__ = ["Cancellation", "Database", "DatabaseError", "check_connection", "read_query_file"]
