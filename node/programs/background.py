"""Where a child process begins that computes: it steps back before it imports anything.

    python -m node.programs.background MODULE [ARGUMENT...]

calls the module's `main`. A daemon that votes goes before such work on the same machine. Niceness alone is not enough
for that: the kernel lets what runs finish its slice, and only the idle class is put aside at once (sched(7)). The
process stays in the daemon's session, because where the kernel weighs sessions against each other (autogroups) a
priority counts only within one; in a process group of its own Ctrl-C in a terminal reaches the daemon alone, which ends
its children in order.
"""

import os
import sys
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import Final

NICENESS: Final = 10


def command(module: str, *arguments: str) -> tuple[str, ...]:
    """What starts the module so."""
    return (sys.executable, "-P", "-m", "node.programs.background", module, *arguments)


def step_back() -> None:
    """Give this process the lowest priority that needs no rights, and a group of its own."""
    if os.getpgrp() != os.getpid():
        os.setpgrp()
    os.nice(NICENESS)
    if sys.platform == "linux":
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
        # If the machine or container runs out of memory, the kernel kills this process and not the daemon.
        with suppress(OSError):
            Path("/proc/self/oom_score_adj").write_text("1000")


if __name__ == "__main__":
    step_back()
    del sys.argv[0]
    import_module(sys.argv[0]).main()
