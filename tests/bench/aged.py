"""Part `aged`: the CPU time of a member's work after `--count` ended jobs, over that after a tenth as many.

Two members run in this process, with their workers. One of them trains one job in thirty, and withdraws the others.
Each time is a median, and each metric the worst of its calls. The raw numbers have all of them.

`aged_single_over_young`: the status after a block, one job's details, and training one more job.
`aged_lists_over_young`: the list of jobs, the audit trail and the permits.
"""

import logging
import statistics
import time
from collections.abc import Awaitable, Callable

import structlog

from tests.bench.metrics import Metric, ratio
from tests.tools.aged_member import History, new_history
from tests.tools.inline_workers import inline_training

JOBS = 300
BATCH = 30
TURNS = 3
AGED_METRICS = {
    "aged_single_over_young": ("status", "job_show", "training"),
    "aged_lists_over_young": ("job_list", "audit", "permits"),
}


async def measure_aged(count: int) -> list[Metric]:
    """`AGED_METRICS`."""
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    with inline_training():
        async with new_history() as history:
            await _add_jobs(history, count // 10)
            young = await _costs(history)
            await _add_jobs(history, count - count // 10)
            aged = await _costs(history)
    metrics = []
    for name, calls in AGED_METRICS.items():
        raw = {f"young_{call}_s": young[call] for call in calls} | {f"aged_{call}_s": aged[call] for call in calls}
        worst = max(calls, key=lambda call: aged[call] / young[call])
        metrics.append(ratio(name, aged[worst], young[worst], raw))
    return metrics


async def _add_jobs(history: History, count: int) -> None:
    for done in range(0, count, BATCH):
        await history.add_withdrawn_jobs(min(BATCH, count - done) - 1)
        await history.add_job()


async def _costs(history: History) -> dict[str, float]:
    client = history.client
    calls: dict[str, Callable[[], Awaitable[object]]] = {
        "training": history.add_job,
        "status": client.status,
        "job_show": lambda: client.jobs.get(history.jobs[0]),
        "job_list": client.jobs.list,
        "audit": client.audit.trail,
        "permits": lambda: client.permits.list(all=True),
    }
    seconds: dict[str, list[float]] = {name: [] for name in calls}
    for _ in range(TURNS):
        for name, call in calls.items():
            since = time.process_time()
            await call()
            seconds[name].append(time.process_time() - since)
    return {name: statistics.median(each) for name, each in seconds.items()}
