"""Runs Python as a child, and adopts the child's orphans, so that their CPU time stays in this process's tree.

The daemons of a practice network, for example, outlive the command that started them.
"""

import ctypes
import os
import sys

_PR_SET_CHILD_SUBREAPER = 36


def main() -> int:
    """Pass the arguments on to Python, and return its exit code."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1))
    child = os.posix_spawn(sys.executable, [sys.executable, *sys.argv[1:]], os.environ)
    while True:
        pid, status = os.wait()
        if pid == child:
            return os.waitstatus_to_exitcode(status)


if __name__ == "__main__":
    sys.exit(main())
