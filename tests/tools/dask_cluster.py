"""A real `dask scheduler` with workers on loopback."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

START_S = 120


@contextmanager
def dask_cluster(root: Path, count: int = 2) -> Iterator[tuple[str, dict[Path, subprocess.Popen[bytes]]]]:
    """Yield the scheduler's address, and each worker's process by its local directory."""
    file, environment = root / "scheduler.json", {**os.environ, "PYTHONPATH": str(Path(__file__).parents[2])}
    processes = []

    def start(name: str, *options: str) -> subprocess.Popen[bytes]:
        command = [sys.executable, "-m", f"distributed.cli.dask_{name}", "--scheduler-file", str(file), *options]
        command += ["--host", "127.0.0.1", "--no-dashboard", "--dashboard-address", "127.0.0.1:0"]
        with (root / "dask.log").open("ab") as log:
            processes.append(subprocess.Popen(command, cwd=root, env=environment, stderr=log))
        return processes[-1]

    try:
        start("scheduler", "--port", "0")
        folders = [root / f"worker-{number}" for number in range(count)]
        options = ("--nthreads", "1", "--no-nanny", "--local-directory")
        workers = {folder: start("worker", *options, str(folder)) for folder in folders}
        yield _address_in(file), workers
    finally:
        for process in processes:
            process.kill()
            process.wait()


def _address_in(file: Path) -> str:
    for _ in range(10 * START_S):
        with suppress(OSError, ValueError):
            return str(json.loads(file.read_text())["address"])
        time.sleep(0.1)
    raise TimeoutError("the Dask scheduler did not start")
