"""What the parts on whole table jobs share: a generated table, four daemons, and the CPU time of all their processes.

The table has 17 columns: ids, free text, dates, categories, numbers and the 0/1 label `disease`. Commands and
baselines are new processes with one thread, so both pay for their imports.
"""

import asyncio
import os
import re
import subprocess
import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import psutil
import pyarrow as pa
from pyarrow import csv

from node.app.practice.processes import ClusterError, ProcessCluster
from tests.bench.metrics import Metric, ratio
from tests.bench.progress import progress
from tests.tools import reference_packages

PATIENTS = 100_000
LABEL = "disease"
ORGS = ("a", "b", "c", "d")
_BASELINE = """
import sys
import pandas as pd
table, seed = pd.read_csv(sys.argv[1]), int(sys.argv[2])
x = pd.get_dummies(table.drop(columns=["disease", "patient_id", "note", "admitted"])).astype("float32")
y, cut = table.disease, len(table) * 3 // 4
{training}
from sklearn.metrics import roc_auc_score
print(f"AUC {{roc_auc_score(y[cut:], scores):.3f}}")
"""


@dataclass(frozen=True, slots=True)
class Cost:
    """The CPU time of some work, and what its last command printed."""

    cpu_s: float
    output: str

    @property
    def auc(self) -> float:
        """The last AUC in the output."""
        return float(re.findall(r"AUC.*?(0\.\d{3})", self.output)[-1])


def write_patients(path: Path, rows: int, seed: int, site: int = 0) -> Path:
    """Write a CSV file, and return its path. Each site of a seed has other patients."""
    rng = np.random.default_rng([seed, site])
    age, labs = rng.integers(18, 90, rows), rng.normal(50, 10, (6, rows)).round(2)
    arm, smoker = rng.choice(["control", "low", "high"], rows), rng.choice(["yes", "no"], rows)
    reasons = rng.choice(["Seen for", "Called, about", "Referred with"], rows)
    risk = (age - 55) / 25 + (labs[0] - 50) * (labs[1] - 50) / 100 + (smoker == "yes") - (arm == "high")
    columns = {
        "patient_id": [f"P{site}{number:08}" for number in rng.permutation(rows)],
        "age": age,
        "admitted": np.datetime64("2015-01-01") + rng.integers(9 * 365, size=rows),
        "sex": rng.choice(["female", "male"], rows),
        "arm": arm,
        "region": rng.choice([f"region {number}" for number in range(20)], rows),
        "smoker": smoker,
        "note": [f"{reason} problem {n}" for reason, n in zip(reasons, rng.integers(50_000, size=rows), strict=True)],
        **{f"lab_{at}": pa.array(lab, mask=rng.random(rows) < 0.03 * (at > 2)) for at, lab in enumerate(labs)},
        "days": np.ceil(rng.exponential(900 * np.exp(-risk.clip(-3, 3) / 3))).clip(1, 3650).astype(int),
        "died": (rng.random(rows) < 0.4).astype(int),
        LABEL: (risk + rng.logistic(size=rows) > 0).astype(int),
    }
    csv.write_csv(pa.table(columns), path)
    return path


def run_python(root: Path, *arguments: str | Path, environment: Mapping[str, str] | None = None) -> Cost:
    """Run Python in `root`. The time includes the children that it waits for. Raises `ClusterError`."""
    threads = {"OMP_NUM_THREADS": "1", "OPENBLAS_NUM_THREADS": "1"}
    with subprocess.Popen(
        [sys.executable, *arguments],
        cwd=root,
        env={**os.environ, **threads, **(environment or {})},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        assert process.stdout is not None, "the output is piped"
        output = process.stdout.read()
        _, status, usage = os.wait4(process.pid, 0)
    if status:
        raise ClusterError(f"A command of the benchmark failed:\n{output}")
    return Cost(usage.ru_utime + usage.ru_stime, output)


def run_lepton(root: Path, *words: str | Path, member: str | Path = "member") -> Cost:
    """Run a command with this member's folder, which need not exist. Raises `ClusterError`."""
    progress(f"lepton {words[0]} {words[1]}")
    return run_python(root, "-m", "node.cli", "--dir", member, *words)


def centralized(table: Path, seed: int, training: str, topic: str) -> Cost:
    """Train on three quarters of the table, with the reference packages of `topic`.

    The code `training` gets the DataFrame `x`, the labels `y`, `cut` and `seed`, and sets `scores` for `x[cut:]`.
    """
    progress("centralized training")
    packages = {"PYTHONPATH": str(reference_packages.installed(topic))}
    return run_python(table.parent, "-c", _BASELINE.format(training=training), table, str(seed), environment=packages)


def over_centralized(name: str, own: Cost, baseline: Cost) -> Metric:
    """The ratio of the CPU times. The two scores are of different held-out rows."""
    times = {"lepton_cpu_s": own.cpu_s, "centralized_cpu_s": baseline.cpu_s}
    return ratio(name, own.cpu_s, baseline.cpu_s, times | {"lepton_auc": own.auc, "centralized_auc": baseline.auc})


async def whole_job(root: Path, rows: int, seed: int, *draft_options: str) -> Cost:
    """Train the first member's unedited draft on four daemons, which have `rows` rows together.

    The time is that of the commands, daemons and workers, from `job propose` to the end of `job watch`.
    """
    async with _running_cluster(root) as cluster:
        tables = {org: cluster.folder(org) / "data" / "patients.csv" for org in ORGS}
        for site, table in enumerate(tables.values(), 1):
            table.parent.mkdir(exist_ok=True)
            await asyncio.to_thread(write_patients, table, rows // len(ORGS), seed, site)
        return await asyncio.to_thread(_train, cluster, tables, draft_options)


@asynccontextmanager
async def _running_cluster(root: Path) -> AsyncIterator[ProcessCluster]:
    cluster = ProcessCluster(root, ORGS)
    try:
        await asyncio.to_thread(cluster.found, "bench")
        await cluster.start()
        yield cluster
    finally:
        await asyncio.to_thread(cluster.stop)


def _train(cluster: ProcessCluster, tables: Mapping[str, Path], draft_options: Sequence[str]) -> Cost:
    root, first = cluster.root, ORGS[0]
    run_lepton(root, "job", "new", tables[first], "--label", LABEL, "--out", "whole.toml", *draft_options, member=first)
    before_s = _daemons_cpu_s(cluster)
    costs = [run_lepton(root, "job", "propose", "whole.toml", "--yes", member=first)]
    job = re.findall(r"[0-9a-f]{16}", costs[0].output)[0]
    costs += [run_lepton(root, "job", "approve", job, "--data", tables[org], "--yes", member=org) for org in ORGS]
    costs.append(run_lepton(root, "job", "watch", job, member=first))
    return Cost(_daemons_cpu_s(cluster) - before_s + sum(cost.cpu_s for cost in costs), costs[-1].output)


def _daemons_cpu_s(cluster: ProcessCluster) -> float:
    return family_cpu_s([psutil.Process(cluster.pid(org)) for org in ORGS])


def family_cpu_s(daemons: Sequence[psutil.Process]) -> float:
    """The CPU time of the daemons and their descendants, including those that have ended."""
    total_s = 0.0
    for daemon in daemons:
        for process in (daemon, *daemon.children(recursive=True)):
            with suppress(psutil.NoSuchProcess):
                times = process.cpu_times()
                total_s += times.user + times.system + times.children_user + times.children_system
    return total_s
