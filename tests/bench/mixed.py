"""Part `statistics-mixed`: a linear mixed model of 100,000 rows and 15 terms on four daemons.

It has a random intercept and slope for each of 20,000 persons. `mixed_sums` counts the query's sums.

`mixed_cpu_over_lme4`: the CPU time of all daemons and their workers during the query, over that of `lme4::lmer` on the
pooled rows. Both have loaded their rows. It needs R with lme4.
"""

import asyncio
import json
import subprocess
from pathlib import Path

import numpy as np
import psutil
import pyarrow as pa
from pyarrow import csv

from node.api import Member
from node.app.practice.processes import ClusterError, ProcessCluster
from node.base.types import Digest
from tests.bench.metrics import Metric, ratio
from tests.bench.regression import ORGS, _running, _sums_of

PERSONS = 20_000
VISITS = 5
COLUMNS = tuple(f"x{number}" for number in range(1, 14))
FORMULA = f"y ~ time + {' + '.join(COLUMNS)} + (1 + time | id)"
PLAN = "[columns.id]\nidentifier = true\n" + "".join(
    f'[columns.{name}]\nkind = "numeric"\n' for name in ("y", "time", *COLUMNS)
)
LME4 = f"""
rows <- do.call(rbind, lapply(commandArgs(TRUE), read.csv))
invisible(loadNamespace("lme4"))
seconds <- sum(system.time(fit <- lme4::lmer({FORMULA}, rows))[1:2])
table <- coef(summary(fit))
result <- list(seconds = seconds, estimates = table[, 1], errors = table[, 2])
cat(jsonlite::toJSON(result, auto_unbox = TRUE, digits = NA))
"""


async def measure_mixed(root: Path) -> list[Metric]:
    """`mixed_sums` and `mixed_cpu_over_lme4`. Raises `ExplainedError`."""
    async with _running(root, ORGS) as cluster:
        files = [await asyncio.to_thread(_generate, root, org) for org in ORGS]
        await _start_study(cluster, files)
        async with Member(cluster.folder(ORGS[0]), say=lambda notice: None) as member:
            await member.stats.count()
            before = _cpu_seconds(cluster)
            fit = await member.stats.mixed(FORMULA)
            lepton_s = _cpu_seconds(cluster) - before
    sums = _sums_of(cluster.folder(ORGS[0]), Digest(bytes.fromhex(fit.id)))
    command = ["Rscript", "--vanilla", "-e", "; ".join(LME4.strip().splitlines()), *files]
    done = await asyncio.to_thread(subprocess.run, command, check=True, stdout=subprocess.PIPE)
    reference = json.loads(done.stdout)
    estimates = np.array([term["estimate"] for term in fit.json["terms"]])
    difference = float(np.max(np.abs(estimates - reference["estimates"]) / reference["errors"]))
    if difference > 1e-3:
        raise ClusterError(f"the coefficients differ from lme4's by {difference:g} standard errors")
    raw = {"lepton_s": lepton_s, "lme4_s": reference["seconds"], "difference_se": difference}
    return [Metric("mixed_sums", sums, {}), ratio("mixed_cpu_over_lme4", lepton_s, reference["seconds"], raw)]


async def _start_study(cluster: ProcessCluster, files: list[Path]) -> None:
    async def until_height(height: int) -> None:
        await cluster.until(
            lambda statuses: all(each["height"] >= height for each in statuses.values()), "a block", 120
        )

    def member_of(org: str) -> Member:
        return Member(cluster.folder(org), confirm=lambda notice: None, say=lambda notice: None)

    file = cluster.root / "study.toml"
    async with member_of(ORGS[0]) as member:
        terms, _ = (await member.studies.draft(files[0], disclosure="exact")).text.split("[columns.", 1)
        file.write_text(terms + PLAN)
        study = await member.studies.propose(file)
    await until_height(study.height)
    for org, rows in zip(ORGS, files, strict=True):
        async with member_of(org) as member:
            approval = await member.studies.approve(study.id, rows, accept_exact=True)
    await until_height(approval.height)


def _cpu_seconds(cluster: ProcessCluster) -> float:
    daemons = [psutil.Process(cluster.pid(org)) for org in ORGS]
    times = [process.cpu_times() for daemon in daemons for process in (daemon, *daemon.children(recursive=True))]
    return sum(each.user + each.system for each in times)


def _generate(root: Path, org: str) -> Path:
    random = np.random.default_rng(ORGS.index(org))
    persons = np.repeat(np.arange(PERSONS // len(ORGS)), VISITS)
    time = random.uniform(0, 5, len(persons)).round(2)
    x = random.normal(size=(len(COLUMNS), len(persons))).round(4)
    level, slope = random.normal(size=(2, PERSONS))[:, persons]
    noise = random.normal(size=len(persons))
    y = np.linspace(-0.4, 0.4, len(COLUMNS)) @ x + level + (0.5 + 0.1 * level + 0.3 * slope) * time + noise
    ids = [f"{org}-{person}" for person in persons]
    path = root / f"{org}.csv"
    csv.write_csv(pa.table({"id": ids, "y": y.round(4), "time": time, **dict(zip(COLUMNS, x, strict=True))}), path)
    return path
