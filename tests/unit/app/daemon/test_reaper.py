"""The init process of a daemon that is PID 1. A subreaper stands in for it, because it too adopts orphans."""

import signal
import subprocess
import sys

import psutil
import pytest

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="containers run Linux")

DAEMON = """
import ctypes, os, signal, sys, time
from unittest.mock import patch
from node.app.daemon.reaper import fork_if_init

ctypes.CDLL(None).prctl(36, ctypes.c_ulong(1))  # PR_SET_CHILD_SUBREAPER
with patch("os.getpid", return_value=1):
    fork_if_init()
signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))
orphan = int(os.popen("true & echo $!").read())
while os.path.exists(f"/proc/{orphan}"):
    time.sleep(0.005)
print("reaped", flush=True)
while True:
    time.sleep(0.005)
"""


@pytest.fixture
def init():
    with subprocess.Popen([sys.executable, "-c", DAEMON], stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline() == b"reaped\n"
            yield process
        finally:
            if process.poll() is None:
                for member in (*psutil.Process(process.pid).children(), process):
                    member.kill()


def test_init_reaps_orphans_and_forwards_sigterm(init):
    init.terminate()

    assert init.wait() == 7


def test_init_exits_like_a_shell_if_the_daemon_is_killed(init):
    (daemon,) = psutil.Process(init.pid).children()

    daemon.kill()

    assert init.wait() == 128 + signal.SIGKILL
