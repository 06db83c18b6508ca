"""Keeps the daemon running after SIGHUP, which log rotators and operators send to make a service reload."""

import os
import signal
from types import FrameType
from typing import Final

_STDERR: Final = 2


def survive_hangup() -> None:
    """Ignore SIGHUP, unless the terminal that shows the log has closed. The daemon then stops as after SIGTERM."""
    if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN:
        return
    had_terminal = os.isatty(_STDERR)

    def on_hangup(_number: int, _frame: FrameType | None) -> None:
        if had_terminal and not os.isatty(_STDERR):
            signal.raise_signal(signal.SIGTERM)

    signal.signal(signal.SIGHUP, on_hangup)
    signal.siginterrupt(signal.SIGHUP, False)
