"""Measures the disk alone, because no metric that includes disk writes can be better."""

import os
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from node.edge.vault.chunks import SEALED_BYTES_MAX

SYNCS = 200
VOTE_BYTES = 512


def sync_seconds(folder: Path) -> list[float]:
    """Of each of some syncs of a few bytes that were written into room that the file has, as a vote is."""
    path, seconds = folder / "syncs", []
    path.write_bytes(bytes(SYNCS * VOTE_BYTES))
    with path.open("r+b", buffering=0) as file:
        os.fsync(file)
        for _ in range(SYNCS):
            file.write(b"\x01" * VOTE_BYTES)
            since = time.perf_counter()
            os.fsync(file)
            seconds.append(time.perf_counter() - since)
    path.unlink()
    return seconds


def copy_seconds(folder: Path, size_bytes: int) -> float:
    """For reading so many bytes and writing as many at the same time, in files as large as a data set's chunks."""
    chunk = os.urandom(SEALED_BYTES_MAX)
    there, copies = ([str(folder / f"{kind}-{number}") for number in range(size_bytes // len(chunk))] for kind in "ab")

    def write(paths: Sequence[str]) -> None:
        for path in paths:
            Path(path).write_bytes(chunk)
        for path in paths:
            with open(path, "rb") as file:
                os.fsync(file)

    def read(paths: Sequence[str]) -> None:
        for path in paths:
            Path(path).read_bytes()

    write(there)
    seconds = _concurrently(lambda: read(there), lambda: write(copies))
    for path in (*there, *copies):
        os.unlink(path)
    return seconds


def _concurrently(*works: Callable[[], None]) -> float:
    since = time.perf_counter()
    with ThreadPoolExecutor(len(works)) as pool:
        for done in [pool.submit(work) for work in works]:
            done.result()
    return time.perf_counter() - since
