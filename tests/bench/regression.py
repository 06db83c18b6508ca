"""Parts `statistics-...`: logistic regressions on four daemons.

`glm_round_over_training_round`: the time of a regression on `heart` for each of its sums, from the call to the result,
over the median round of its training job in the same network. That is by the blocks' times, without the first round.

`glm_over_statsmodels`: a million rows and 30 terms, from the call to the result, over statsmodels' `GLM.fit` on the
pooled design matrix. Both have loaded their rows, and Lepton's time is the median of three.

`glm_memory_over_design`: what a worker's peak memory gains during a fit of 30 terms, over the size of its design
matrix. The terms are interactions and powers of few columns, so a worker that built that matrix would score at least 1.

`glm_at_100_ms_s`: seconds from starting `lepton stats glm` on `heart` to its exit, at 100 ms round-trip time.
"""

import asyncio
import json
import os
import statistics
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing
from pathlib import Path

import numpy as np
import psutil
import pyarrow as pa
from pyarrow import parquet

from node.api import Member
from node.api.stats_result import StatsResult
from node.app.folder.settings import Folder
from node.app.practice.plan import Share, member_names, partition_rows, read_scenario, write_job
from node.app.practice.processes import ClusterError, ProcessCluster
from node.app.practice.study import start_study
from node.base.types import Digest
from node.edge.storage.reader import SqliteReader
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from tests.bench.metrics import Metric, peak_bytes, ratio, reset_peak
from tests.bench.training import ROUNDS, read_records, round_seconds, train_federated
from tests.bench.wan import FAR, far_apart
from tests.tools import reference_packages

HEART = "disease ~ age * sex + chest_pain"
REPEATS = 3
ORGS = ("member-1", "member-2", "member-3", "member-4")
ROWS = 1_000_000
TERMS = 30
COLUMNS = tuple(f"x{number}" for number in range(1, TERMS))
LINEAR = "y ~ " + " + ".join(COLUMNS)
EXPANDED = f"y ~ ({' + '.join(COLUMNS[:7])})^2 + I(x1^2)"
STATSMODELS = """
import json, sys, time
import pandas, statsmodels.api as sm
rows = pandas.concat(map(pandas.read_parquet, sys.argv[1:]))
y, x = rows.pop("y").to_numpy(), sm.add_constant(rows.to_numpy())
since = time.monotonic()
fit = sm.GLM(y, x, sm.families.Binomial()).fit()
errors = fit.bse
print(json.dumps({"seconds": time.monotonic() - since, "estimates": list(fit.params), "errors": list(errors)}))
"""


async def measure_rounds(root: Path) -> list[Metric]:
    """`glm_round_over_training_round`. Raises `ExplainedError`."""
    scenario = read_scenario("heart")
    shares = await asyncio.to_thread(partition_rows, scenario, member_names(scenario, None), root, 0)
    async with _running(root, [share.org for share in shares]) as cluster:
        await start_study(cluster, scenario, shares)
        fits = [await _fit(cluster, HEART) for _ in range(REPEATS)]
        job = await train_federated(cluster, write_job(scenario, root, seed=0)[1], shares, ROUNDS)
    folder = cluster.folder(shares[0].org)
    sums = _sums_of(folder, Digest(bytes.fromhex(fits[0][0].id)))
    glm_s = statistics.median(seconds for _, seconds in fits) / sums
    training_s = statistics.median(round_seconds(read_records(folder, job)))
    raw = {
        "glm_round_p50_ms": 1000 * glm_s,
        "training_round_p50_ms": 1000 * training_s,
        "glm_rounds": sums,
        "glm_p50_s": statistics.median(seconds for _, seconds in fits),
    }
    return [ratio("glm_round_over_training_round", glm_s, training_s, raw)]


def _sums_of(folder: Path, id_: Digest) -> int:
    with closing(SqliteReader(Folder(folder).ledger)) as reader:
        query = training.job(view(reader, training.CONTRACT), id_)
    assert query is not None
    return query.shown_round


async def measure_large(root: Path) -> list[Metric]:
    """`glm_over_statsmodels` and `glm_memory_over_design`. Raises `ExplainedError`."""
    async with _running(root, ORGS) as cluster:
        shares = [await asyncio.to_thread(_generate, cluster, org) for org in ORGS]
        await start_study(cluster, read_scenario("heart"), shares)
        await _fit(cluster, "y ~ 1")
        workers = [child for org in ORGS for child in psutil.Process(cluster.pid(org)).children()]
        before = [reset_peak(worker) for worker in workers]
        await _fit(cluster, EXPANDED)
        gain = max(peak_bytes(worker) - peak for worker, peak in zip(workers, before, strict=True))
        fits = [await _fit(cluster, LINEAR) for _ in range(REPEATS)]
    reference = await asyncio.to_thread(_statsmodels, [share.train for share in shares])
    estimates = np.array([term["estimate"] for term in fits[0][0].json["terms"]])
    difference = float(np.max(np.abs(estimates - reference["estimates"]) / reference["errors"]))
    if difference > 1e-6:
        raise ClusterError(f"the coefficients differ from statsmodels' by {difference:g} standard errors")
    lepton_s, design_bytes = statistics.median(seconds for _, seconds in fits), ROWS // len(ORGS) * TERMS * 8
    seconds = {"lepton_s": lepton_s, "statsmodels_s": reference["seconds"], "difference_se": difference}
    memory = {"gain_mb": gain / 1e6, "design_mb": design_bytes / 1e6}
    return [
        ratio("glm_over_statsmodels", lepton_s, reference["seconds"], seconds),
        Metric("glm_memory_over_design", gain / design_bytes, memory),
    ]


async def measure_far_apart(root: Path) -> list[Metric]:
    """`glm_at_100_ms_s`. Raises `ExplainedError`."""
    async with far_apart(root, FAR) as cluster:
        await cluster.link()
        await start_study(cluster, read_scenario("heart"), cluster.shares)
        folder = cluster.folder(cluster.orgs[0])
        command = [sys.executable, "-m", "node.cli", "--dir", folder, "stats", "glm", HEART, "--family", "binomial"]
        seconds = []
        for _ in range(REPEATS):
            since = time.monotonic()
            await asyncio.to_thread(subprocess.run, command, check=True, stdout=subprocess.DEVNULL)
            seconds.append(time.monotonic() - since)
    return [Metric("glm_at_100_ms_s", statistics.median(seconds), {"first_s": seconds[0], "max_s": max(seconds)})]


@asynccontextmanager
async def _running(root: Path, orgs: Sequence[str]) -> AsyncIterator[ProcessCluster]:
    cluster = ProcessCluster(root, orgs)
    try:
        await asyncio.to_thread(cluster.found, "bench")
        await cluster.start()
        yield cluster
    finally:
        await asyncio.to_thread(cluster.stop)


async def _fit(cluster: ProcessCluster, formula: str) -> tuple[StatsResult, float]:
    async with Member(cluster.folder(cluster.orgs[0]), say=lambda notice: None) as member:
        since = time.monotonic()
        return await member.stats.glm(formula, family="binomial"), time.monotonic() - since


def _generate(cluster: ProcessCluster, org: str) -> Share:
    random = np.random.default_rng(ORGS.index(org))
    x = random.normal(size=(len(COLUMNS), ROWS // len(ORGS))).round(4)
    y = random.random(x.shape[1]) < 1 / (1 + np.exp(1 - np.linspace(-0.4, 0.4, len(COLUMNS)) @ x))
    path = cluster.folder(org) / "rows.parquet"
    parquet.write_table(pa.table({**dict(zip(COLUMNS, x, strict=True)), "y": y.astype(np.int8)}), path)
    return Share(org, path, None)


def _statsmodels(files: Sequence[Path]) -> dict:
    environment = os.environ | {"PYTHONPATH": str(reference_packages.installed())}
    command = [sys.executable, "-c", STATSMODELS, *files]
    return json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE, env=environment).stdout)
