"""Runs `lepton` with a wall clock that another process can step. Usage: stepped_clock.py FILE ARGUMENT...

The file holds the clock's offset in nanoseconds. Only `time.time_ns` changes, which dates blocks, transactions and
permits. gRPC compares deadlines from `time.time` with the kernel's clock. libfaketime would change both, but it
distorts timed waits.
"""

import mmap
import sys
import time
from pathlib import Path

OFFSET_BYTES = 8


def main() -> None:
    """Replace the clock, and run the command."""
    with Path(sys.argv.pop(1)).open("rb") as file:
        offset = mmap.mmap(file.fileno(), OFFSET_BYTES, access=mmap.ACCESS_READ)
    real_ns = time.time_ns
    time.time_ns = lambda: real_ns() + int.from_bytes(offset[:], signed=True)

    from node import cli

    cli.main()


if __name__ == "__main__":
    main()
