"""A minimal init process, for a daemon that is PID 1 of a container.

PID 1 adopts orphans, such as the inner bubblewrap process of every sandbox, and they stay zombies until it waits for
them. The daemon cannot wait for any child, because that would take the exit status of its workers from the event loop.
"""

import os
import signal
import sys
from typing import Final

_FORWARDED: Final = frozenset((signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM))


def fork_if_init() -> None:
    """In PID 1, return in a child process. The parent reaps orphans, forwards signals and exits with the child.

    Call it before any thread starts.
    """
    if sys.platform != "linux" or os.getpid() != 1:
        return
    awaited = {*_FORWARDED, signal.SIGCHLD}
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, awaited)
    if (daemon := os.fork()) == 0:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        return
    while (code := _reap(daemon)) is None:
        received = signal.sigwaitinfo(awaited)
        # A positive code means that the kernel sent it. A terminal's Ctrl-C reaches the daemon directly.
        if received.si_signo != signal.SIGCHLD and received.si_code <= 0:
            os.kill(daemon, received.si_signo)
    os._exit(code if code >= 0 else 128 - code)


def _reap(daemon: int) -> int | None:
    """Wait for the children that have exited. Returns the daemon's exit code if it is one of them."""
    while True:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == 0:
            return None
        if pid == daemon:
            return os.waitstatus_to_exitcode(status)
