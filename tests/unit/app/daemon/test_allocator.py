"""What a daemon does with the memory of its C library, in a process of its own: it cannot be undone."""

import ctypes
import os
import subprocess
import sys

import pytest

THREADS = """
import ctypes, threading
from node.app.daemon.allocator import tune_allocator

if {settled}:
    tune_allocator()
together = threading.Barrier(5)
for _ in range(4):
    threading.Thread(target=lambda: (bytes(10_000), together.wait())).start()
together.wait()
ctypes.CDLL(None).malloc_stats()
"""


def heaps(settled: bool) -> int:
    words = [sys.executable, "-c", THREADS.format(settled=settled)]
    environment = {**os.environ, "MALLOC_ARENA_MAX": "8"}
    return subprocess.run(words, capture_output=True, text=True, check=True, env=environment).stderr.count("Arena ")


@pytest.mark.skipif(not hasattr(ctypes.CDLL(None), "mallinfo2"), reason="only glibc has these heaps")
def test_threads_share_two_heaps() -> None:
    assert heaps(settled=False) > 2
    assert heaps(settled=True) == 2


BUFFERS = """
import psutil
from node.app.daemon.allocator import tune_allocator

tune_allocator()
before = psutil.Process().memory_info().rss
first = bytes(1) * (17 << 20)
del first
pairs = [(bytes(1) * (16 << 20), bytes(1) * (100 << 10)) for _ in range(8)]
small = [one for _, one in pairs]
del pairs
print((psutil.Process().memory_info().rss - before) >> 20)
"""


@pytest.mark.skipif(not hasattr(ctypes.CDLL(None), "mallinfo2"), reason="only glibc has these heaps")
def test_freed_models_are_returned_to_the_system_although_small_buffers_remain() -> None:
    kept_mb = subprocess.run([sys.executable, "-c", BUFFERS], capture_output=True, text=True, check=True).stdout
    assert int(kept_mb) < 16
