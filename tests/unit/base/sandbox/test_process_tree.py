"""A program's processes are found with and without the kernel's lists of children."""

import os
import signal
import subprocess
import sys
from types import SimpleNamespace

import psutil
import pytest

from node.base.sandbox import memory
from node.base.sandbox.memory import process_tree

FAMILY = """
import os, sys, threading

def start(generations):
    if generations and os.fork() == 0:
        start(generations - 1)
    os.write(1, b".")
    threading.Event().wait()

threading.Thread(target=start, args=(2,)).start()
start(1)
"""
WAITING = 5
"""Two threads of the root, the main thread's child, and the other thread's child and grandchild."""


@pytest.mark.parametrize("has_lists", [True, False])
def test_process_tree_includes_grandchildren_and_the_children_of_threads(monkeypatch, tmp_path, has_lists):
    if not has_lists:
        monkeypatch.setattr(memory, "_OWN_CHILDREN", str(tmp_path / "missing"))
    command = [sys.executable, "-W", "ignore", "-c", FAMILY]
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as root:
        try:
            assert root.stdout.read(WAITING) == b"." * WAITING
            expected = [child.pid for child in psutil.Process(root.pid).children(recursive=True)]
            first, *others = [process.pid for process in process_tree(root.pid)]
        finally:
            os.killpg(root.pid, signal.SIGKILL)

    assert first == root.pid
    assert len(others) == 3
    assert sorted(others) == sorted(expected)
    assert process_tree(root.pid) == []


class MacProcess:
    """Another process, as psutil shows it on macOS to a user who is not root."""

    def memory_info(self):
        return SimpleNamespace(rss=100)

    def memory_full_info(self):
        raise psutil.AccessDenied


def test_memory_is_measured_on_macos_without_root(monkeypatch):
    monkeypatch.setattr(memory, "sys", SimpleNamespace(platform="darwin"))

    assert memory.memory_used([MacProcess(), MacProcess()]) == 200
