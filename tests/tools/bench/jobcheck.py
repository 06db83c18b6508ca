"""Part `jobcheck`: the peak memory of `lepton job check` on a CSV file of two million rows."""

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import numpy as np
import pyarrow as pa
from pyarrow import csv

from tests.tools.bench.metrics import BYTES_PER_MB, Metric

ROWS = 2_000_000
_BLOCK_ROWS = 100_000
_CATEGORIES = (9, 16, 7, 15, 6, 5, 2, 42)
"""The number of categories in each text column, as in the Adult census table."""


async def measure_job_check(root: Path) -> list[Metric]:
    """`job_check_mb`: the peak resident memory of one round of the unedited draft. Later rounds need no more."""
    data, job = root / "rows.csv", root / "job.toml"
    await asyncio.to_thread(write_rows, data, ROWS)
    new_mb = await asyncio.to_thread(_peak_mb, root, "job", "new", data, "--label", "label", "--out", job)
    check_mb = await asyncio.to_thread(_peak_mb, root, "job", "check", job, "--data", data, "--rounds", "1")
    raw = {"file_mb": data.stat().st_size / BYTES_PER_MB, "rows": ROWS, "job_new_mb": new_mb}
    return [Metric("job_check_mb", check_mb, raw)]


def write_rows(path: Path, rows: int) -> None:
    """Write six numeric columns, eight categorical ones and a 0/1 label."""
    rng = np.random.default_rng(0)
    with path.open("wb") as file:
        for start in range(0, rows, _BLOCK_ROWS):
            count = min(_BLOCK_ROWS, rows - start)
            numbers = rng.normal(50, 12, (6, count)).round(1)
            columns = {f"number_{index}": values for index, values in enumerate(numbers)}
            for index, size in enumerate(_CATEGORIES):
                columns[f"text_{index}"] = rng.choice([f"kind-{code:02}" for code in range(size)], count)
            columns["label"] = (numbers[0] + rng.normal(0, 12, count) > 60).astype(int)
            csv.write_csv(pa.table(columns), file, csv.WriteOptions(include_header=not start, quoting_style="none"))


def _peak_mb(root: Path, *arguments: str | Path) -> float:
    command = [sys.executable, "-m", "node.cli", "--dir", root / "member", *arguments]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
    if status:
        raise ValueError(f"lepton {arguments[0]} {arguments[1]} failed")
    # Linux reports kilobytes, macOS bytes.
    return usage.ru_maxrss / (BYTES_PER_MB if sys.platform == "darwin" else 1_024)
