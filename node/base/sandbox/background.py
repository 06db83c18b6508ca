"""The entry point of compute processes. It sets the process's priority before importing anything.

    python -m node.base.sandbox.background MODULE [ARGUMENT...]

calls the module's `main`. `PRIORITY_VARIABLE` selects the priority; see sched(7).

| priority | policy | on a busy core |
|---|---|---|
| `normal` | `SCHED_BATCH` | It gets a fair share, but never preempts another process on waking up. |
| `low` | `SCHED_BATCH`, nice 10 | It gets a tenth of that. |
| `idle` | `SCHED_IDLE` | It starves, and any process that wakes up preempts it immediately. |

The process stays in the daemon's session, because with autogroups priorities apply only within a session. It gets its
own process group, so that Ctrl-C reaches only the daemon, which then stops its children cleanly.
"""

import os
import sys
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import Final

from node.base.collector import permanent_imports
from node.base.environment import PRIORITY_VARIABLE

NICENESS: Final = 10


def command(module: str, *arguments: str) -> tuple[str, ...]:
    """The command line that runs a module's `main` as a compute process."""
    return (sys.executable, "-P", "-m", "node.base.sandbox.background", module, *arguments)


def set_priority(priority: str) -> None:
    """Give this process the priority, unless it has inherited a lower one, and its own process group."""
    if os.getpgrp() != os.getpid():
        os.setpgrp()
    if priority in ("low", "idle"):
        os.nice(max(0, NICENESS - os.nice(0)))
    if sys.platform == "linux":
        if os.sched_getscheduler(0) != os.SCHED_IDLE:
            os.sched_setscheduler(0, os.SCHED_IDLE if priority == "idle" else os.SCHED_BATCH, os.sched_param(0))
        # If the machine or container runs out of memory, the kernel kills this process and not the daemon.
        with suppress(OSError):
            Path("/proc/self/oom_score_adj").write_text("1000")


if __name__ == "__main__":
    set_priority(os.environ.get(PRIORITY_VARIABLE, "normal"))
    del sys.argv[0]
    with permanent_imports():
        module = import_module(sys.argv[0])
    module.main()
