"""Reads a CSV file and prints what that took: `python -m tests.bench.tablereader READER FILE`.

`READER` is `lepton` or `pyarrow`.
"""

import json
import resource
import sys
import time
from pathlib import Path

from pyarrow import csv

from node.tables import file_source, open_rows
from tests.bench.metrics import BYTES_PER_MB


def _read(reader: str, path: Path) -> dict[str, float]:
    since = time.perf_counter()
    if reader == "lepton":
        count = sum(batch.cells.num_rows for batch in open_rows(file_source(path)).batches)
    else:
        count = sum(batch.num_rows for batch in csv.open_csv(path))
    seconds = time.perf_counter() - since
    # In kilobytes, but on macOS.
    most = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / (BYTES_PER_MB if sys.platform == "darwin" else 1_024)
    return {"seconds": seconds, "memory_mb": most, "rows": count}


if __name__ == "__main__":
    print(json.dumps(_read(sys.argv[1], Path(sys.argv[2]))))
