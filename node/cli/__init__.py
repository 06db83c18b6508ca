"""The `lepton` command line. `main` is the entry point, and the commands are in packages by topic.

- `admin`: the commands that set up, monitor and back up a member.
- `networks`: `lepton network`.
- `ledger`: the commands that read, audit and maintain the ledger.
- `datasets`: `lepton data` and `lepton schema`.
- `consent`: the commands that permit, limit and end the use of a member's data.
- `jobs`, `models`: `lepton job`, `lepton simulate` and `lepton model`.
- `studies`, `statistics`: `lepton study` and `lepton stats`.
- `compute`: `lepton task`, `lepton resource` and `lepton program`.
- `local`: `lepton spawn` and `lepton practice`.
- `remote`: working with a member from another machine.
"""

import os
import signal
import sys

from node.base.collector import collect_rarely, permanent_imports

__all__ = ["main"]


def main() -> None:
    """Import and run the command line."""
    if "spawn" in sys.argv[1:] and sys.platform != "win32" and sys.flags.hash_randomization:
        # `lepton spawn` runs a program in this process too, so it must hash strings as the members' workers do.
        command = [sys.executable, "-P", "-m", "node.cli", *sys.argv[1:]]
        os.execve(sys.executable, command, {**os.environ, "PYTHONHASHSEED": "0"})
    # During the import, Ctrl-C should exit without a traceback, unless SIGINT is ignored.
    is_default = signal.getsignal(signal.SIGINT) is signal.default_int_handler
    if is_default:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    collect_rarely()
    with permanent_imports():
        from node.base.extras import InstalledTwice, require_one_installation

        # This precedes the other imports, which may fail on a mix of two releases' files.
        try:
            require_one_installation()
        except InstalledTwice as error:
            sys.exit(f"lepton: {error}")
        from node.cli.main import main as run

    if is_default:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    run()
