"""The padded file of a match."""

import io

import numpy as np
import pyarrow as pa
import pytest
from pyarrow import parquet

from node.analytics.linkage.ids import read_ids
from node.analytics.linkage.tables import keyed_file, keyed_rows
from node.ledger.contracts.linkages import IdKind
from node.tables import ReadAs, file_source

pytestmark = pytest.mark.tier("ci")

ROWS = 30_000


def test_any_rows_fit_in_the_same_size_and_read_back(tmp_path):
    # In this order, the source compresses far better than its shuffled rows.
    gaps = [None if at < ROWS // 2 else at for at in range(ROWS)]
    table = pa.table({"id": range(ROWS), "gaps": gaps, "lists": [[cell] * 3 for cell in gaps]})
    parquet.write_table(table, tmp_path / "t.parquet", compression="zstd")
    source = file_source(tmp_path / "t.parquet")
    ids = read_ids(source, ["id"], [IdKind.INTEGER])
    sizes = set()

    for positions in ([0], [ROWS - 1], range(ROWS)):
        chance = np.random.default_rng(1)
        rows = keyed_rows(ids, positions, [chance.bytes(16) for _ in positions])
        file = keyed_file(source, rows, ["gaps", "lists"], "key", ReadAs(), b"seed")
        file.write_to(tmp_path / "matched")
        content = (tmp_path / "matched").read_bytes()
        sizes |= {len(content), file.size_bytes}
        copy = {row.pop("key"): row for row in parquet.read_table(io.BytesIO(content)).to_pylist()}
        assert [copy[key] for key in rows.keys] == table.drop_columns("id").take(list(positions)).to_pylist()

    assert len(sizes) == 1
