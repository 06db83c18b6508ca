"""Part `history`: history features for five million shuffled, hourly rows of 500 sensors, with gaps.

`history_over_pandas`: the CPU time from a Parquet file to ten features in the file's order, over that of pandas, which
shifts and rolls each sensor's values on a regular grid. Imports don't count. All values must agree.
"""

import os
import subprocess
import sys
import time
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from node.learning.data.table import read_rows
from node.learning.spec.job import JobSpec
from tests.bench.metrics import Metric, ratio
from tests.tools import reference_packages

HISTORY_ROWS = 5_000_000
SENSORS = 500
_FEATURES = {"lags": ["1d", "2d", "7d", "14d"], "mean": ["1d", "7d"], "std": ["7d"], "min": ["1d"], "max": ["1d"]}
_RECIPE = {
    "label": {"kind": "numeric", "name": "y"},
    "columns": [{"kind": "date", "name": "time", "parts": ["hour"]}],
    "model": {"kind": "trees"},
    "seed": 0,
    "group": "sensor",
    "time": "time",
    "horizon": "1d",
    "history": {"step": "1h", "features": [{"columns": ["y"], **_FEATURES, "drift": [["1d", "28d"]]}]},
}
_PANDAS = """
import sys, time
import numpy as np, pandas as pd, pyarrow.dataset

started = time.process_time()
parts = []
for _, rows in pd.read_parquet(sys.argv[1]).groupby("sensor"):
    grid = rows.set_index("time").y.sort_index().asfreq("h")
    day, week, month = (grid.shift(24).rolling(24 * days, 1) for days in (1, 7, 28))
    features = [grid.shift(24 * days) for days in (1, 2, 7, 14)]
    features += [day.mean(), week.mean(), week.std(), day.min(), day.max(), day.mean() - month.mean()]
    parts.append(pd.concat(features, axis=1).reindex(rows.time).set_axis(rows.index))
table = pd.concat(parts).sort_index()
print(time.process_time() - started)
np.save(sys.argv[2], table.to_numpy().T)
"""


def measure_history(root: Path, count: int) -> list[Metric]:
    """Compare with pandas, which this installs."""
    log, expected = root / "log.parquet", root / "expected.npy"
    _write_log(log, count)
    environment = os.environ | {"PYTHONPATH": str(reference_packages.installed("history"))}
    pandas_s = float(subprocess.check_output([sys.executable, "-c", _PANDAS, log, expected], env=environment))
    recipe = JobSpec.from_json(_RECIPE).recipe
    started = time.process_time()
    rows = read_rows(recipe, log, labelled=True)
    own_s = time.process_time() - started
    for feature, values in zip(recipe.derived, np.load(expected, mmap_mode="r"), strict=True):
        np.testing.assert_allclose(rows.numeric[feature.name], values, atol=1e-8, err_msg=feature.name)
    return [ratio("history_over_pandas", own_s, pandas_s, {"lepton_cpu_s": own_s, "pandas_cpu_s": pandas_s})]


def _write_log(path: Path, count: int) -> None:
    random = np.random.default_rng(0)
    hours, sensors = np.divmod(random.permutation(count + count // 20)[:count], SENSORS)
    times = np.datetime64("2024-01-01", "s") + hours * 3600
    pq.write_table(pa.table({"sensor": sensors, "time": times, "y": random.normal(100, 10, count)}), path)
