"""SIGHUP stops a daemon only if its terminal has closed."""

import signal
import subprocess
import sys

import pytest

PROGRAM = """
import os, signal, sys
from node.app.daemon.hangup import survive_hangup
window, terminal = os.openpty()
if sys.argv[1] != "none":
    os.dup2(terminal, 2)
survive_hangup()
if sys.argv[1] == "closed":
    os.close(window)
signal.raise_signal(signal.SIGHUP)
"""


@pytest.mark.real_exec
@pytest.mark.parametrize(("terminal", "code"), [("none", 0), ("open", 0), ("closed", -signal.SIGTERM)])
def test_sighup_stops_only_after_the_terminal_has_closed(terminal, code):
    # The suite may run under nohup.
    program = "import signal; signal.signal(signal.SIGHUP, signal.SIG_DFL)" + PROGRAM

    done = subprocess.run([sys.executable, "-c", program, terminal], capture_output=True, check=False)

    assert done.returncode == code
