"""The entry point of compute processes. It lowers the process's priority before importing anything.

    python -m node.programs.background MODULE [ARGUMENT...]

calls the module's `main`. Consensus must take precedence over computation on the same machine, and niceness is not
enough: a running process finishes its time slice, and only `SCHED_IDLE` is preempted immediately (sched(7)). The
process stays in the daemon's session, because with autogroups priorities apply only within a session. It gets its own
process group, so that Ctrl-C reaches only the daemon, which then stops its children cleanly.
"""

import os
import sys
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import Final

from node.base.collector import permanent_imports

NICENESS: Final = 10


def command(module: str, *arguments: str) -> tuple[str, ...]:
    """The command line that runs a module's `main` at low priority."""
    return (sys.executable, "-P", "-m", "node.programs.background", module, *arguments)


def lower_priority() -> None:
    """Give this process the lowest unprivileged priority, and its own process group."""
    if os.getpgrp() != os.getpid():
        os.setpgrp()
    os.nice(NICENESS)
    if sys.platform == "linux":
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
        # If the machine or container runs out of memory, the kernel kills this process and not the daemon.
        with suppress(OSError):
            Path("/proc/self/oom_score_adj").write_text("1000")


if __name__ == "__main__":
    lower_priority()
    del sys.argv[0]
    with permanent_imports():
        module = import_module(sys.argv[0])
    module.main()
