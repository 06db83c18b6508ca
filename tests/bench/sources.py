r"""Part `sources`: `lepton data add` from a PostgreSQL query, compared with psql's `\copy` to a CSV file.

Both are timed as whole commands. Lepton's time includes its start, unlocking the keys, and the block on the ledger.
"""

import asyncio
import os
import subprocess
import sys
import time
from pathlib import Path

import psutil
from pyarrow import parquet

from node.app.folder.vaults import open_vault
from node.app.practice.processes import ProcessCluster
from tests.bench.metrics import BYTES_PER_MB, Metric, ratio
from tests.tools.postgres import Postgres, programs, running_postgres

ROWS = 5_000_000
TRIES = 3
"""In turns; the fastest of each counts, for others may use the machine."""
_SAMPLE_S = 0.02
_TABLE = """
CREATE UNLOGGED TABLE visits AS SELECT
    4000000000 + n AS visit_id, (random() * 1e6)::int AS person_id, (random() * 90)::int AS age,
    (random() * 150)::numeric(5, 1) AS weight_kg, CASE WHEN n % 10 > 0 THEN random() END AS score,
    (ARRAY['Bern', 'Wien', 'Zürich', 'Basel'])[1 + n % 4] AS city, date '2020-01-01' + (random() * 1000)::int AS day,
    timestamptz '2020-01-01Z' + random() * interval '1000 days' AS recorded, random() < 0.3 AS ill
FROM generate_series(1, {rows}) n
"""


async def measure_sources(root: Path, rows: int = ROWS) -> list[Metric]:
    """`snapshot_over_copy` in wall time, and `snapshot_memory_growth`: peak memory for all rows over a fifth."""
    cluster = ProcessCluster(root, ["north"])
    with running_postgres() as postgres:
        await asyncio.to_thread(postgres.execute, _TABLE.format(rows=rows))
        await asyncio.to_thread(postgres.execute, "VACUUM visits")
        cluster.found("sources")
        member = cluster.folder("north")
        postgres.add_source(member)
        try:
            await cluster.start()
            _, fifth_mb = await asyncio.to_thread(_add, member, "fifth", rows // 5)
            copies, adds = [], []
            for attempt in range(TRIES):
                copies.append(await asyncio.to_thread(_copy, postgres, root / "visits.csv"))
                adds.append(await asyncio.to_thread(_add, member, f"all-{attempt}", rows))
        finally:
            cluster.stop()
    add_s, all_mb = min(seconds for seconds, _ in adds), max(memory_mb for _, memory_mb in adds)
    csv_mb = (root / "visits.csv").stat().st_size / BYTES_PER_MB
    raw = {"lepton_s": add_s, "psql_s": min(copies), "rows": rows, "csv_mb": csv_mb}
    return [
        ratio("snapshot_over_copy", add_s, min(copies), raw),
        ratio("snapshot_memory_growth", all_mb, fifth_mb, {"all_rows_mb": all_mb, "fifth_mb": fifth_mb}),
    ]


def _copy(postgres: Postgres, file: Path) -> float:
    command = [programs() / "psql", "-X", postgres.url, "-c", rf"\copy (SELECT * FROM visits) TO '{file}' CSV"]
    return _run(command, {"PGPASSWORD": postgres.password})[0]


def _add(member: Path, name: str, rows: int) -> tuple[float, float]:
    query = member / f"{name}.sql"
    query.write_text(f"SELECT * FROM visits LIMIT {rows};")
    command = [sys.executable, "-m", "node.cli", "--dir", member, "data", "add", "--source", "warehouse"]
    taken = _run([*command, "--query", query, "--name", name, "--label", "Visits", "--purpose", "bench", "--yes"], {})
    vault = open_vault(member, None)
    with vault.open(vault.records.version(name)) as file:
        if parquet.read_metadata(file).num_rows != rows:
            raise ValueError("the snapshot has another number of rows than the table")
    return taken


def _run(command: list, environment: dict[str, str]) -> tuple[float, float]:
    """Returns the seconds and the peak memory in MB. Sampled, because a child's own maximum starts at its parent's."""
    since, peak_bytes = time.perf_counter(), 0
    with psutil.Popen(command, stdout=subprocess.DEVNULL, env={**os.environ, **environment}) as process:
        while process.poll() is None:
            peak_bytes = max(peak_bytes, process.memory_info().rss)
            time.sleep(_SAMPLE_S)
    if process.returncode:
        raise ValueError(f"{Path(command[0]).name} failed")
    return time.perf_counter() - since, peak_bytes / BYTES_PER_MB
