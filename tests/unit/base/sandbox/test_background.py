"""The CPU priority of compute processes."""

import os
import subprocess
import sys

import pytest

from node.base.environment import PRIORITY_VARIABLE, child_environment
from node.base.sandbox.background import command

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="scheduling policies exist only on Linux")

PROBE = "import os\ndef main(): print(os.sched_getscheduler(0), os.nice(0))"


@pytest.mark.parametrize(
    ("priority", "policy", "niceness"),
    [(None, "BATCH", -20), ("normal", "BATCH", -20), ("low", "BATCH", 10), ("idle", "IDLE", 10)],
)
def test_a_compute_process_gets_the_selected_priority(tmp_path, priority, policy, niceness):
    (tmp_path / "probe.py").write_text(PROBE)
    daemon = {"PYTHONPATH": str(tmp_path)} | ({PRIORITY_VARIABLE: priority} if priority else {})

    done = subprocess.run(command("probe"), env=child_environment(daemon), capture_output=True, text=True, check=True)

    expected = os.SCHED_IDLE if os.sched_getscheduler(0) == os.SCHED_IDLE else getattr(os, f"SCHED_{policy}")
    assert done.stdout == f"{expected} {max(niceness, os.nice(0))}\n"
