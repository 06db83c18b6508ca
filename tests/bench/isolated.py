"""Runs a part in a process of its own, so that it can be stopped at any point and leaves nothing behind.

That process is `python -m tests.bench.isolated PART FOLDER COUNT TABLE SEED`. It writes its metrics to a file.
"""

import asyncio
import ctypes
import json
import sys
import time
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path

import psutil
import uvloop

from node.app.practice.processes import ClusterError
from node.app.practice.signals import until_signalled
from node.base.errors import EXPLAINED
from tests.bench import namespaces
from tests.bench.crew import environment_for
from tests.bench.metrics import Metric
from tests.bench.parts import PARTS, Place
from tests.bench.progress import progress
from tests.tools import ROOT

MODULE = "tests.bench.isolated"
PROGRESS_S = 15
STOP_S_MAX = 5
"""How long a part may take to clean up. One that computes in a thread doesn't notice the signal."""
_METRICS_FILE = "metrics.json"
_PR_SET_CHILD_SUBREAPER = 36


async def measure_isolated(name: str, place: Place) -> list[Metric]:
    """Measure a part. Afterwards, this process has no descendants. Raises `ClusterError`."""
    if sys.platform == "linux":
        # Daemons have their own sessions. This keeps them among the descendants when the part's process is gone.
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1))
    earlier_namespaces = namespaces.existing()
    command = (sys.executable, "-m", MODULE, name, str(place.root), str(place.count), str(place.seed))
    process = await asyncio.create_subprocess_exec(
        *command, env=environment_for(ROOT), stdin=asyncio.subprocess.DEVNULL, start_new_session=True
    )
    try:
        since = time.monotonic()
        while not await _exits_within(process, PROGRESS_S):
            progress(f"{name} has run for {time.monotonic() - since:.0f} s")
    finally:
        try:
            if process.returncode is None:
                process.terminate()
                if not await _exits_within(process, STOP_S_MAX):
                    process.kill()
                    await process.wait()
        finally:
            _kill_descendants()
            namespaces.remove_abandoned(namespaces.existing() - earlier_namespaces)
    if process.returncode:
        raise ClusterError(f"{name} failed; its logs are in {place.root}")
    return [Metric(**fields) for fields in json.loads((place.root / _METRICS_FILE).read_text())]


async def _exits_within(process: asyncio.subprocess.Process, seconds: float) -> bool:
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await process.wait()
    return process.returncode is not None


def _kill_descendants() -> None:
    while descendants := psutil.Process().children(recursive=True):
        for process in descendants:
            with suppress(psutil.NoSuchProcess):
                process.kill()
        psutil.wait_procs(descendants, timeout=1)


async def _measure(name: str, place: Place) -> int:
    metrics = await PARTS[name].measure(place)
    (place.root / _METRICS_FILE).write_text(json.dumps([asdict(metric) for metric in metrics], default=float))
    return 0


if __name__ == "__main__":
    part, folder, count, seed = sys.argv[1:]
    place = Place(Path(folder), int(count), int(seed))
    try:
        sys.exit(uvloop.run(until_signalled(_measure(part, place), part)))
    except EXPLAINED as error:
        sys.exit(f"{part}: {error}")
