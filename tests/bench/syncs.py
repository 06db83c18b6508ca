"""Part `consensus-syncs`: how often a member syncs its disk for a block.

`syncs_per_block`: four daemons under `strace`, which counts every fsync and fdatasync of their threads by file, while
single transactions make blocks one after the other. Calls on the vote log and on the database's log count; what a
checkpoint syncs is left out: the log, the database's file after it, and the head of the log that begins anew, once with
the next block. The median member counts.
"""

import asyncio
import re
import statistics
from collections.abc import Sequence
from contextlib import AsyncExitStack
from pathlib import Path

from node.app.practice.processes import ClusterError, ProcessCluster
from tests.bench.consensus import ORGS, registration
from tests.bench.metrics import Metric, ratio
from tests.tools.strace import tracing

BLOCKS = 60
SETTLE_S_MAX = 20.0
TRACE_SYNCS = ("-y", "-e", "trace=fsync,fdatasync", "-e", "signal=none")
DATABASE, LOG = "ledger.sqlite", "ledger.sqlite-wal"
_CALL = re.compile(r"(?:fsync|fdatasync)\(\d+<([^>]*)>")


async def measure_syncs(root: Path) -> list[Metric]:
    """`syncs_per_block`. Raises `ClusterError` where there is no strace, `OperatorError`."""
    cluster = ProcessCluster(root, ORGS)
    async with AsyncExitStack() as stack:
        stack.push_async_callback(asyncio.to_thread, cluster.stop)
        await asyncio.to_thread(cluster.found, "bench")
        await cluster.start()
        for org in ORGS:
            await stack.enter_async_context(tracing(cluster.pid(org), *TRACE_SYNCS, "-o", str(root / f"{org}.syncs")))
        before = await _heights(cluster)
        async with cluster.client(ORGS[0]) as client:
            for number in range(BLOCKS):
                outcome = await client.submit("sharing", "register", registration(number))
                if not (outcome.final and outcome.accepted):
                    raise ClusterError(f"a transaction was not accepted: {outcome.reason or 'no block in time'}")
        after = await _heights(cluster)
    syncs = {org: float(count_syncs((root / f"{org}.syncs").read_text().splitlines())) for org in ORGS}
    blocks = {org: float(after[org] - before[org]) for org in ORGS}
    raw = {f"syncs_{org}": syncs[org] for org in ORGS} | {"blocks": blocks[ORGS[0]]}
    return [ratio("syncs_per_block", statistics.median(syncs.values()), statistics.median(blocks.values()), raw)]


def count_syncs(lines: Sequence[str]) -> int:
    """The syncs in the lines of `strace --decode-fds=path`, without those of checkpoints."""
    count, last, begins_anew = 0, "", False
    for line in lines:
        if (found := _CALL.search(line)) is None:
            continue
        before, last = last, Path(found.group(1)).name
        if last == DATABASE:
            # The log's was counted just before.
            count -= 1
            begins_anew = True
        elif begins_anew and before == last == LOG:
            begins_anew = False
        else:
            count += 1
    return count


async def _heights(cluster: ProcessCluster) -> dict[str, int]:
    """Of all members, when they stand at one height."""
    statuses = await cluster.until(
        lambda found: len({status["height"] for status in found.values()}) == 1, "one height", SETTLE_S_MAX
    )
    return {org: int(status["height"]) for org, status in statuses.items()}
