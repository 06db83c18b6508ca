"""Parts `tables-commands` and `jobcheck`: the CPU time and peak memory of commands that load a large CSV file.

Each command is a new process, and its CPU time includes its imports. `job check` trains one round of the unedited
draft; later rounds read nothing and need no more memory. The baseline is the CPU time of `pyarrow.csv.read_csv` alone.
"""

import asyncio
import os
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa
from pyarrow import csv

from tests.bench.metrics import BYTES_PER_MB, Metric, ratio
from tests.bench.progress import progress

TABLE_COMMANDS = {
    "job_new_over_pyarrow": ("job", "new", "rows.csv", "--label", "label", "--out", "job.toml"),
    "study_new_over_pyarrow": ("study", "new", "rows.csv", "--out", "study.toml"),
    "job_check_over_pyarrow": ("job", "check", "job.toml", "--data", "rows.csv", "--rounds", "1"),
}
_READ = "from pyarrow import csv; from time import process_time as t; s = t(); csv.read_csv('rows.csv'); print(t() - s)"
_TURNS = 2
_BLOCK_ROWS = 100_000
_CATEGORIES = (9, 16, 7, 15, 6, 5, 2, 42)
"""The number of categories in each text column, as in the Adult census table."""


class _Usage(NamedTuple):
    cpu_s: float
    peak_mb: float


async def measure_commands(root: Path) -> list[Metric]:
    """Each of `TABLE_COMMANDS` on a million rows and 30 columns. The least CPU time of two turns counts."""
    await asyncio.to_thread(_write_rows, root / "rows.csv", 1_000_000, measurements=14, counts=6, has_ids=True)
    turns, reads_s = [], []
    for _ in range(_TURNS):
        reads_s.append(float(await asyncio.to_thread(subprocess.check_output, [sys.executable, "-c", _READ], cwd=root)))
        turns.append({name: await asyncio.to_thread(_run, root, name) for name in TABLE_COMMANDS})
    best = {name: min(turn[name] for turn in turns) for name in TABLE_COMMANDS}
    return [
        ratio(name, usage.cpu_s, min(reads_s), {**usage._asdict(), "pyarrow_cpu_s": min(reads_s)})
        for name, usage in best.items()
    ]


async def measure_job_check(root: Path) -> list[Metric]:
    """`job_check_mb`: the peak resident memory on two million rows and 15 columns."""
    await asyncio.to_thread(_write_rows, root / "rows.csv", 2_000_000, measurements=6, decimals=1)
    new = await asyncio.to_thread(_run, root, "job_new_over_pyarrow")
    check = await asyncio.to_thread(_run, root, "job_check_over_pyarrow")
    raw = {"file_mb": (root / "rows.csv").stat().st_size / BYTES_PER_MB, "job_new_mb": new.peak_mb}
    return [Metric("job_check_mb", check.peak_mb, raw)]


def _write_rows(
    path: Path, rows: int, *, measurements: int, decimals: int = 2, counts: int = 0, has_ids: bool = False
) -> None:
    """Write numeric columns, eight categorical ones and a 0/1 label."""
    rng = np.random.default_rng(0)
    with path.open("wb") as file:
        for start in range(0, rows, _BLOCK_ROWS):
            numbers = rng.normal(50, 12, (measurements, _BLOCK_ROWS)).round(decimals)
            columns = {"patient_id": start + np.arange(_BLOCK_ROWS)} if has_ids else {}
            columns |= {f"number_{index}": values for index, values in enumerate(numbers)}
            columns |= {f"count_{index}": rng.poisson(3 * (index + 1) ** 2, _BLOCK_ROWS) for index in range(counts)}
            for index, size in enumerate(_CATEGORIES):
                columns[f"text_{index}"] = rng.choice([f"kind-{code:02}" for code in range(size)], _BLOCK_ROWS)
            columns["label"] = (numbers[0] + rng.normal(0, 12, _BLOCK_ROWS) > 60).astype(int)
            csv.write_csv(pa.table(columns), file, csv.WriteOptions(include_header=not start, quoting_style="none"))


def _run(root: Path, name: str) -> _Usage:
    progress(f"lepton {' '.join(TABLE_COMMANDS[name][:2])}")
    if "--out" in TABLE_COMMANDS[name]:
        (root / TABLE_COMMANDS[name][-1]).unlink(missing_ok=True)
    command = [sys.executable, "-m", "node.cli", "--dir", "member", *TABLE_COMMANDS[name]]
    with subprocess.Popen(command, cwd=root, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
    if status:
        raise ValueError(f"lepton {' '.join(TABLE_COMMANDS[name])} failed")
    # Linux reports kilobytes, macOS bytes.
    peak_mb = usage.ru_maxrss / (BYTES_PER_MB if sys.platform == "darwin" else 1_024)
    return _Usage(usage.ru_utime + usage.ru_stime, peak_mb)
