"""Parts `consortium-...`: what dozens of members cost each other.

These run in one process, with a virtual core for each member and 10 ms links (see `tests.tools.virtual_cores`). Frames,
syncs and CPU times are per member.

`regression_blocks_at_N`: the blocks of a logistic regression with five coefficients, in an exact study of N owners.

`blocks_of_500_sums`: the same at four owners, with 500 more sums.

`share_hashes_at_20`: the hashes of shares in one secure round, per member.

`aged_table_cpu_over_new`: the CPU time of a crosstab after `--count` queries, half of them crosstabs, over that in the
new study. The study is guarded and has three owners.

`tree_job_auc_at_64`: the AUC on new rows of a drafted tree job with two trees.

`others_dropped_at_64`: how often a running member is missing from a round of a drafted secure job, in which six members
are killed when the second of three rounds opens.
"""

import gc
import logging
import tempfile
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from unittest.mock import patch

import structlog

from node.core.averaging.sum import shares
from tests.bench.metrics import Metric, ratio
from tests.tools import consortium
from tests.tools.secure_world import secure_world
from tests.tools.virtual_cores import CoreCluster, run_on_virtual_cores
from tests.tools.virtual_time import run_virtually

QUERIES = 2_000


def measure_regression(members: int) -> list[Metric]:
    """`regression_blocks_at_N`."""
    spent = _run(members, consortium.regression)
    return [Metric(f"regression_blocks_at_{members}", spent.pop("blocks"), spent)]


def measure_long_query() -> list[Metric]:
    """`blocks_of_500_sums`."""
    spent = _run(4, partial(consortium.long_query, sums=500))
    return [Metric("blocks_of_500_sums", spent.pop("blocks"), spent)]


def measure_shares() -> list[Metric]:
    """`share_hashes_at_20`."""

    async def one_round(folder: str) -> None:
        async with secure_world(Path(folder), 20, minimum=14) as world:
            world.approve()
            await world.finished()

    with tempfile.TemporaryDirectory() as folder, patch.object(shares, "leaf_hash", wraps=shares.leaf_hash) as hashes:
        run_virtually(lambda _loop: one_round(folder))
    return [Metric("share_hashes_at_20", hashes.call_count / 20)]


def measure_ageing(queries: int) -> list[Metric]:
    """`aged_table_cpu_over_new`."""
    new, aged = _run(3, partial(consortium.aged_table, queries=queries))
    raw = {"new_cpu_s": new["cpu_s"], "aged_cpu_s": aged["cpu_s"], "queries": queries}
    return [ratio("aged_table_cpu_over_new", aged["cpu_s"], new["cpu_s"], raw)]


def measure_trees() -> list[Metric]:
    """`tree_job_auc_at_64`."""
    spent = _run(64, partial(consortium.tree_job, trees=2))
    return [Metric("tree_job_auc_at_64", spent.pop("auc"), spent)]


def measure_absence() -> list[Metric]:
    """`others_dropped_at_64`."""
    spent = _run(64, partial(consortium.secure_job, rounds=3, absent=6))
    return [Metric("others_dropped_at_64", spent.pop("others_dropped"), spent)]


def _run[T](members: int, scenario: Callable[[CoreCluster], Awaitable[T]]) -> T:
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    # The first member to need a module would be charged for importing it.
    run_on_virtual_cores(4, consortium.warm_up)
    # Likewise, one member would be charged for collecting the garbage of all.
    gc.freeze()
    gc.set_threshold(20_000 * members, 20, 20)
    return run_on_virtual_cores(members, scenario)
