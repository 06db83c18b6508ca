"""Parts `linkage` and `million-ids`: private set intersection between two worker processes, without daemons.

Both lists have the same number of ids, of which half are shared. Every result is checked.

`linkage_over_openmined`, `match_over_openmined`: the CPU time of both workers and their client for a count or a match
of 10,000 ids, over that of openmined-psi's client and server for the intersection's size or its elements. openmined-psi
runs in a process with its own protobuf, and sends its set uncompressed. Neither side's imports or file reading count.

`linkage_cpu_over_tenth`: the CPU time of a match, from reading the CSV files to the result, over that for a tenth of
the ids. The workers' imports don't count. `linkage_peak_mb` is the peak memory of the larger worker.
"""

import asyncio
import os
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

import psutil

from node.analytics.linkage.client import LinkageWorker
from node.analytics.linkage.messages import IdTable
from node.ledger.contracts.linkages import IdKind, Purpose
from tests.bench.metrics import BYTES_PER_MB, Metric, peak_bytes, ratio
from tests.bench.progress import progress
from tests.tools import reference_packages
from tests.tools.linkage import exchange, id_table

OPENMINED_METRICS = ("linkage_over_openmined", "match_over_openmined")
SCALING_METRICS = ("linkage_cpu_over_tenth", "linkage_peak_mb")
COMPARED_IDS = 10_000
IDS = 1_000_000
_OPENMINED = """
import sys, time
import private_set_intersection.python as psi

reveals = sys.argv[1] == "MATCH"
ours, theirs = ([line.partition(",")[0] for line in open(path)][1:] for path in sys.argv[2:])
started = time.process_time()
client, server = psi.client.CreateWithNewKey(reveals), psi.server.CreateWithNewKey(reveals)
setup = server.CreateSetupMessage(0.0, len(ours), theirs, psi.DataStructure.RAW)
response = server.ProcessRequest(client.CreateRequest(ours))
shared = len(client.GetIntersection(setup, response)) if reveals else client.GetIntersectionSize(setup, response)
print(time.process_time() - started)
assert shared == len(ours) // 2
"""


@dataclass(frozen=True, slots=True)
class _Cost:
    reading_s: float
    protocol_s: float
    proposer_mb: float
    answerer_mb: float


async def measure_linkage(root: Path) -> list[Metric]:
    """Compare with openmined-psi."""
    packages = await asyncio.to_thread(reference_packages.installed, "linkage")
    tables = _write_tables(root, COMPARED_IDS)
    metrics = []
    for name, purpose in zip(OPENMINED_METRICS, (Purpose.COUNT, Purpose.MATCH), strict=True):
        own_s = (await _link(root, tables, purpose)).protocol_s
        peer_s = await asyncio.to_thread(_openmined_seconds, packages, tables, purpose)
        metrics.append(ratio(name, own_s, peer_s, {"lepton_cpu_s": own_s, "openmined_cpu_s": peer_s}))
    return metrics


async def measure_many_ids(root: Path, ids: int) -> list[Metric]:
    """Match a tenth of the ids, and then all."""
    seconds = []
    for count in (ids // 10, ids):
        cost = await _link(root, _write_tables(root, count), Purpose.MATCH)
        seconds.append(cost.reading_s + cost.protocol_s)
        progress(f"{count:,} ids: {cost}")
    times = {"tenth_cpu_s": seconds[0], "cpu_s": seconds[1], "reading_cpu_s": cost.reading_s}
    peaks = {"proposer_mb": cost.proposer_mb, "answerer_mb": cost.answerer_mb}
    return [
        ratio(SCALING_METRICS[0], seconds[1], seconds[0], times),
        Metric(SCALING_METRICS[1], max(peaks.values()), peaks),
    ]


def _write_tables(root: Path, ids: int) -> list[IdTable]:
    tables = []
    for name, first in (("proposer", 0), ("answerer", ids - ids // 2)):
        path = root / f"{name}-{ids}.csv"
        with path.open("w") as file:
            file.write("id,age\n")
            file.writelines(f"P{number:011},{number % 90}\n" for number in range(first, first + ids))
        tables.append(id_table(path, IdKind.TEXT))
    return tables


async def _link(root: Path, tables: list[IdTable], purpose: Purpose) -> _Cost:
    workers = LinkageWorker(None), LinkageWorker(None)
    try:
        # A tiny table makes each worker finish its imports.
        for worker, table in zip(workers, _write_tables(root, 2), strict=True):
            await worker.load(table)
        processes = [psutil.Process(worker.pid) for worker in workers]
        started_s = _cpu_seconds(processes)
        sizes = [(await worker.load(table)).ids for worker, table in zip(workers, tables, strict=True)]
        read_s = _cpu_seconds(processes)
        await exchange(*workers, purpose, sizes)
        results = [await worker.result() for worker in workers]
        assert results[0].shared == sizes[0] // 2
        assert list(results[0].keys) == list(results[1].keys)
        peaks = [peak_bytes(process) / BYTES_PER_MB for process in processes]
        return _Cost(read_s - started_s, _cpu_seconds(processes) - read_s, *peaks)
    finally:
        for worker in workers:
            await worker.stop()


def _cpu_seconds(workers: list[psutil.Process]) -> float:
    return time.process_time() + sum(times.user + times.system for times in map(psutil.Process.cpu_times, workers))


def _openmined_seconds(packages: Path, tables: list[IdTable], purpose: Purpose) -> float:
    # Without site-packages, it cannot import the project's protobuf.
    command = [sys.executable, "-S", "-c", _OPENMINED, purpose.name, *(table.path for table in tables)]
    environment = os.environ | {"PYTHONPATH": str(packages)}
    return float(subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=True).stdout)
