"""The CPU time of commands on large tables, over that of the same work in pandas, and the memory of `job check`.

Commands and baselines are new processes, so both pay for their imports. The daemons only register each new version, and
are not counted.
"""

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import numpy as np
import pyarrow as pa
from openpyxl import Workbook
from pyarrow import csv

from node.app.practice.processes import ProcessCluster
from tests.bench.metrics import BYTES_PER_MB, Metric, ratio
from tests.bench.progress import progress
from tests.bench.whole_tables import LABEL, Cost, run_lepton, run_python, write_patients
from tests.tools import reference_packages

VAULT_ROWS = 1_000_000
VAULT_METRICS = ("exclude_over_pandas", "join_over_pandas")
WORKBOOK_ROWS = 20_000
WORKBOOK_METRICS = ("workbook_job_new_over_pandas", "workbook_convert_over_pandas")
_ORGS = ("a", "b")
_EXCLUDED_IDS = 100
_PANDAS = {
    "exclude_over_pandas": """
table = pd.read_csv("patients.csv")
table[~table.patient_id.isin(open("ids.txt").read().split())].to_csv("pandas.csv", index=False)
""",
    "join_over_pandas": """
pd.read_csv("patients.csv").merge(pd.read_csv("visits.csv"), on="patient_id").to_parquet("pandas.parquet")
""",
    "workbook_job_new_over_pandas": 'pd.read_excel("patients.xlsx").describe(include="all")',
    "workbook_convert_over_pandas": 'pd.read_excel("patients.xlsx").to_parquet("pandas.parquet")',
}
_BLOCK_ROWS = 100_000
_CATEGORIES = (9, 16, 7, 15, 6, 5, 2, 42)
"""The number of categories in each text column, as in the Adult census table."""


async def measure_vault_commands(root: Path, rows: int, seed: int) -> list[Metric]:
    """`data exclude` of a hundred patients, and `data join` of the others with one visit each."""
    cluster = ProcessCluster(root, _ORGS)
    try:
        await asyncio.to_thread(_write_vault_tables, root, rows, seed)
        await asyncio.to_thread(cluster.found, "bench")
        await cluster.start()
        return await asyncio.to_thread(_vault_commands, root)
    finally:
        await asyncio.to_thread(cluster.stop)


def measure_workbook_commands(root: Path, rows: int, seed: int) -> list[Metric]:
    """`job new` and `data convert` on a workbook."""
    table = csv.read_csv(write_patients(root / "patients.csv", rows, seed))
    book = Workbook(write_only=True)
    sheet = book.create_sheet()
    sheet.append(table.column_names)
    for row in table.to_pylist():
        sheet.append(list(row.values()))
    book.save(root / "patients.xlsx")
    draft = ("job", "new", "patients.xlsx", "--label", LABEL, "--out", "job.toml")
    convert = ("data", "convert", "patients.xlsx", "--out", "lepton.parquet")
    return [
        _over_pandas(root, "workbook_job_new_over_pandas", run_lepton(root, *draft)),
        _over_pandas(root, "workbook_convert_over_pandas", run_lepton(root, *convert)),
    ]


async def measure_job_check(root: Path) -> list[Metric]:
    """`job_check_mb`: the peak resident memory of one round on two million rows and 15 columns."""
    await asyncio.to_thread(_write_rows, root / "rows.csv", 2_000_000)
    new_mb = await asyncio.to_thread(_peak_mb, root, "job", "new", "rows.csv", "--label", "label", "--out", "job.toml")
    check_mb = await asyncio.to_thread(
        _peak_mb, root, "job", "check", "job.toml", "--data", "rows.csv", "--rounds", "1"
    )
    raw = {"file_mb": (root / "rows.csv").stat().st_size / BYTES_PER_MB, "job_new_mb": new_mb}
    return [Metric("job_check_mb", check_mb, raw)]


def _write_vault_tables(root: Path, rows: int, seed: int) -> None:
    patients = csv.read_csv(write_patients(root / "patients.csv", rows, seed))
    visits = patients.select(["patient_id", "admitted", "lab_0", "note"])
    visits = visits.rename_columns(["patient_id", "visited", "visit_lab", "visit_note"])
    order = np.random.default_rng(seed).permutation(rows)
    csv.write_csv(visits.take(order[order >= _EXCLUDED_IDS]), root / "visits.csv")
    (root / "ids.txt").write_text("\n".join(patients["patient_id"][:_EXCLUDED_IDS].to_pylist()))


def _vault_commands(root: Path) -> list[Metric]:
    def data(*words: str) -> Cost:
        return run_lepton(root, "data", *words, "--yes", member=_ORGS[0])

    def add(name: str) -> None:
        data("add", f"{name}.csv", "--name", name, "--label", name, "--purpose", "research")

    add("patients")
    # Any later, the exclusion would also pause the visits and rebuild the join.
    excluded = data("exclude", "patients", "--column", "patient_id", "--ids", "ids.txt")
    exclusion = _over_pandas(root, "exclude_over_pandas", excluded)
    add("visits")
    joined = data("join", "patients", "visits", "--on", "patient_id", "--name", "cohort")
    return [exclusion, _over_pandas(root, "join_over_pandas", joined)]


def _over_pandas(root: Path, name: str, own: Cost) -> Metric:
    progress("the same in pandas")
    packages = {"PYTHONPATH": str(reference_packages.installed("tables"))}
    baseline = run_python(root, "-c", f"import pandas as pd\n{_PANDAS[name]}", environment=packages)
    return ratio(name, own.cpu_s, baseline.cpu_s, {"lepton_cpu_s": own.cpu_s, "pandas_cpu_s": baseline.cpu_s})


def _write_rows(path: Path, rows: int) -> None:
    """Write six numeric columns, eight categorical ones and a 0/1 label."""
    rng = np.random.default_rng(0)
    with path.open("wb") as file:
        for start in range(0, rows, _BLOCK_ROWS):
            numbers = rng.normal(50, 12, (6, _BLOCK_ROWS)).round(1)
            columns = {f"number_{index}": values for index, values in enumerate(numbers)}
            for index, size in enumerate(_CATEGORIES):
                columns[f"text_{index}"] = rng.choice([f"kind-{code:02}" for code in range(size)], _BLOCK_ROWS)
            columns["label"] = (numbers[0] + rng.normal(0, 12, _BLOCK_ROWS) > 60).astype(int)
            csv.write_csv(pa.table(columns), file, csv.WriteOptions(include_header=not start, quoting_style="none"))


def _peak_mb(root: Path, *words: str) -> float:
    progress(f"lepton {' '.join(words[:2])}")
    command = [sys.executable, "-m", "node.cli", "--dir", "member", *words]
    with subprocess.Popen(command, cwd=root, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
    if status:
        raise ValueError(f"lepton {' '.join(words)} failed")
    # Linux reports kilobytes, macOS bytes.
    return usage.ru_maxrss / (BYTES_PER_MB if sys.platform == "darwin" else 1_024)
