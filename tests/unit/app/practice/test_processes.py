"""A local network waits while its daemons make progress, and ends them as a service manager does."""

import subprocess
import sys

import pytest

from node.app.practice.processes import ClusterError, ProcessCluster, ended_well

ON_ITS_WAY_OUT = """
import os, signal, sys, time
def told(*_):
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    time.sleep(float(sys.argv[1]))
    os._exit(0)
signal.signal(signal.SIGTERM, told)
os.write(1, b"up\\n")
while True:
    signal.pause()
"""
"""Gives back its handler first, as an interpreter does that ends, and takes a while for the rest."""


@pytest.fixture
def processes():
    # The second is still on its way when the first has ended.
    started = [
        subprocess.Popen([sys.executable, "-c", ON_ITS_WAY_OUT, seconds], stdout=subprocess.PIPE)
        for seconds in ("0.1", "0.8")
    ]
    try:
        assert [process.stdout.readline() for process in started] == [b"up\n", b"up\n"]
        yield started
    finally:
        for process in started:
            with process:
                process.kill()


def test_each_is_told_once(processes):
    assert ended_well(processes) == [0, 0]


class Impostor(ProcessCluster):
    """Runs `code` in place of a daemon, so it never answers."""

    def __init__(self, root, code):
        super().__init__(root, ["north"])
        self.folder("north").mkdir()
        self._code = code

    def _command(self, org):
        return [sys.executable, "-S", "-c", self._code]


@pytest.mark.parametrize(
    ("code", "start_s_max", "error"),
    [
        ("import time\nwhile time.process_time() < 1.2: pass\nraise SystemExit(7)", 200, "exited with code 7"),
        ("import signal; signal.pause()", 200, r"timed out after \d\d? s waiting for north to connect"),
        ("while True: pass", 0.3, "timed out"),
    ],
    ids=["slow", "stalled", "endless"],
)
async def test_start_waits_only_while_a_daemon_makes_progress(tmp_path, monkeypatch, code, start_s_max, error):
    monkeypatch.setattr("node.app.practice.processes.STALL_S_MAX", 0.8)
    monkeypatch.setattr("node.app.practice.processes.START_S_MAX", start_s_max)
    cluster = Impostor(tmp_path, code)

    try:
        with pytest.raises(ClusterError, match=error):
            await cluster.start()
    finally:
        cluster.stop()
