"""Checking a database's structure must not add a second writer."""

import shutil
import sqlite3
from contextlib import closing

import pytest

from node.edge.storage.structure import verify_structure

TABLE = "CREATE TABLE entries (value)"


@pytest.mark.parametrize("name", ["running", "crashed"])
def test_check_neither_writes_nor_checkpoints(tmp_path, name):
    running = tmp_path / "running"
    running.mkdir()
    with closing(sqlite3.connect(running / "store", isolation_level=None)) as writer:
        writer.execute("PRAGMA journal_mode = WAL")
        writer.execute(TABLE)
        shutil.copytree(running, tmp_path / "crashed")
        writer.execute("BEGIN IMMEDIATE")
        path = tmp_path / name / "store"
        files = [path, path.with_name("store-wal")]
        before = [file.read_bytes() for file in files]

        with closing(sqlite3.connect(f"{path.as_uri()}?mode=ro", uri=True)) as reader:
            verify_structure(path, reader, [TABLE])

        assert [file.read_bytes() for file in files] == before
