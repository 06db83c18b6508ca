"""Part `gigabyte`: reading a CSV file, compared with pyarrow's own reader.

Ours reads all rows twice: once to find out how numbers, days and gaps are written, and once to give them out.
"""

import asyncio
import json
import sys
from pathlib import Path

import numpy as np
import pyarrow as pa
from pyarrow import csv

from tests.bench.metrics import BYTES_PER_MB, Metric, ratio
from tests.tools import ROOT

READERS = ("lepton", "pyarrow")
TRIES = 3
"""In turns; the fastest of each counts, for others may use the machine."""
LARGE_MB = 1_024
_ROWS = 100_000
"""Written again and again."""


async def measure_tables(root: Path, size_mb: int) -> list[Metric]:
    """`table_speed_over_pyarrow` in wall time, and `table_mb`, the most memory that our reader had."""
    path = root / "rows.csv"
    await asyncio.to_thread(_write, path, size_mb)
    taken: dict[str, list[dict[str, float]]] = {reader: [] for reader in READERS}
    for _ in range(TRIES):
        for reader in READERS:
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-m", "tests.bench.tablereader", reader, path),
                cwd=ROOT,
                stdout=asyncio.subprocess.PIPE,
            )
            try:
                out, _ = await process.communicate()
            finally:
                if process.returncode is None:
                    process.kill()
            taken[reader].append(json.loads(out))
    if len({tried["rows"] for reader in READERS for tried in taken[reader]}) != 1:
        raise ValueError("the two readers found different numbers of rows")
    own, bare = (min(tried["seconds"] for tried in taken[reader]) for reader in READERS)
    most = max(tried["memory_mb"] for tried in taken["lepton"])
    raw = {"lepton_mb_per_s": size_mb / own, "pyarrow_mb_per_s": size_mb / bare}
    return [ratio("table_speed_over_pyarrow", bare, own, raw), Metric("table_mb", most, {"file_mb": size_mb})]


def _write(path: Path, size_mb: int) -> None:
    """Numbers, days, texts and gaps, as a clinic or a bank has them."""
    rng = np.random.default_rng(0)
    days = np.datetime64("2020-01-01") + rng.integers(0, 1_000, _ROWS)
    income = rng.integers(1_000, 90_000, _ROWS)
    table = pa.table(
        {
            "age": rng.integers(20, 90, _ROWS),
            "weight_kg": np.round(rng.normal(80, 12, _ROWS), 1),
            "income": pa.array(income, mask=income < 5_000),
            "city": rng.choice(["Bern", "Wien", "Zürich", "Basel"], _ROWS),
            "visit": pa.array(days),
            "score": rng.normal(0, 1, _ROWS),
            "ill": rng.integers(0, 2, _ROWS),
        }
    )
    with path.open("wb") as file:
        csv.write_csv(table.slice(0, 0), file)
        block = pa.BufferOutputStream()
        csv.write_csv(table, block, csv.WriteOptions(include_header=False))
        rows = block.getvalue()
        while file.tell() < size_mb * BYTES_PER_MB:
            file.write(rows)
