"""Runs a query as `lepton data add` does, and reads the snapshot back."""

from pathlib import Path

import pyarrow as pa
from pyarrow import parquet

from node.edge.databases import Cancellation, Database
from node.edge.databases.snapshot import Snapshot, take_snapshot
from tests.tools.postgres import Postgres


def database_of(postgres: Postgres, folder: Path) -> Database:
    return Database("warehouse", postgres.url, postgres.password, folder)


def snapshot_of(database: Database, query: str, progress=lambda rows: None) -> tuple[pa.Table, Snapshot]:
    snapshot = take_snapshot(database, query, database.folder, progress, Cancellation())
    with snapshot.file, snapshot.file.open() as file:
        return parquet.read_table(pa.BufferReader(file.read())), snapshot


def table_of(database: Database, query: str) -> pa.Table:
    return snapshot_of(database, query)[0]
