"""Shows what a part of the benchmark is doing."""

import sys
import time


def progress(step: str) -> None:
    """Print a line. Call this between measurements, and at most every few seconds."""
    print(f"{time.strftime('%H:%M:%S')} {step}", file=sys.stderr, flush=True)
