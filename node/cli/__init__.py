"""The `lepton` command line. `main` is the entry point, and each command group has its own module."""

import signal

from node.base.collector import permanent_imports

__all__ = ["main"]


def main() -> None:
    """Import and run the command line."""
    # The import takes a second. During it, Ctrl-C should exit without a traceback, unless SIGINT is ignored.
    is_default = signal.getsignal(signal.SIGINT) is signal.default_int_handler
    if is_default:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    with permanent_imports():
        from node.cli.main import main as run

    if is_default:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    run()
