"""Parts `trees-...`: gradient-boosted trees with their default settings.

`histograms_over_xgboost`: a member's CPU time per tree, over that of XGBoost's `hist` with the same settings, both on
one thread. They train on a million rows of 50 numeric columns and a 0/1 label. Lepton's time is that of one sum while
the pipeline is full, with the gradients, loss, histograms, splits, routing and margins. Neither time includes binning.
The two take turns, so that other load on the machine affects both, and each time is the median.

`tree_memory_over_table`: a worker's peak memory above idle, from approving a Parquet file of that size to evaluating
the final model, over one byte per cell. Five of the columns are open categorical ones, and a fifth of the rows is held
out.

`tree_job_over_xgboost`: the CPU time of a whole drafted job on four daemons, with its commands and workers, over that
of centralized XGBoost. Both stop early, and train on 100,000 rows (`--count`) of the table in `whole_tables`.
"""

import asyncio
import json
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import psutil
import pyarrow as pa
from pyarrow import parquet

from node.base.types import Digest, OrgId
from node.learning.data.rows import Rows
from node.learning.spec.forest_codec import encode_forest
from node.learning.spec.job import JobSpec
from node.learning.spec.preprocessing import prepare, read_preprocessing
from node.learning.spec.statistics import Scaling
from node.learning.trees.boosting import Boosting
from node.learning.trees.objectives import child_weight_of
from node.learning.trees.site import Site
from node.learning.trees.table import table_of
from node.learning.worker.learner import ProcessLearner
from tests.bench.metrics import Metric, peak_bytes, ratio, reset_peak
from tests.bench.whole_tables import centralized, over_centralized, whole_job, write_patients
from tests.tools import reference_packages

ROWS = 1_000_000
NAMES = tuple(f"x{number}" for number in range(50))
CATEGORICAL = NAMES[-5:]
TIMED_TREES = 11
MEMORY_TREES = 8
"""Enough to fill the pipeline."""
CENTRALIZED = """
import xgboost
settings = {"n_estimators": 300, "learning_rate": 0.1, "early_stopping_rounds": 10, "n_jobs": 1, "random_state": seed}
model = xgboost.XGBClassifier(**settings).fit(x[:cut], y[:cut], eval_set=[(x[cut:], y[cut:])], verbose=False)
scores = model.predict_proba(x[cut:])[:, 1]
"""
XGBOOST = """
import json, sys, time
import numpy, xgboost
rows = numpy.load(sys.argv[1])
data = xgboost.QuantileDMatrix(rows[:, :-1], rows[:, -1], nthread=1)
booster = xgboost.Booster(json.loads(sys.argv[2]), [data])
for number, _ in enumerate(sys.stdin):
    since = time.process_time()
    booster.update(data, number)
    print(time.process_time() - since, flush=True)
"""


def measure_speed(root: Path) -> list[Metric]:
    """`histograms_over_xgboost`."""
    x, y = _generate(ROWS)
    np.save(root / "rows.npy", np.column_stack([x.T, y]))
    recipe = JobSpec.parse(_recipe((), n_estimators=100)).recipe
    preprocessing = prepare(recipe, Scaling(dict.fromkeys(NAMES, (0.0, 1.0)), {}))
    rows = Rows(ROWS, dict(zip(NAMES, x, strict=True)), {}, y.astype(np.float64), ())
    settings = {
        **recipe.model.model_dump(include={"max_depth", "learning_rate", "colsample_bytree", "reg_lambda"}),
        **{"objective": "binary:logistic", "tree_method": "hist", "nthread": 1},
        "min_child_weight": child_weight_of(recipe),
    }
    environment = os.environ | {"PYTHONPATH": str(reference_packages.installed("trees")), "OMP_NUM_THREADS": "1"}
    command = [sys.executable, "-c", XGBOOST, root / "rows.npy", json.dumps(settings)]
    times = []
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment, text=True) as other:
        for seconds in _tree_seconds(Boosting(preprocessing, None), Site(preprocessing, table_of(recipe, rows))):
            print(file=other.stdin, flush=True)
            times.append((seconds, float(other.stdout.readline())))
    lepton_s, xgboost_s = map(statistics.median, zip(*times, strict=True))
    return [ratio("histograms_over_xgboost", lepton_s, xgboost_s, {"lepton_s": lepton_s, "xgboost_s": xgboost_s})]


async def measure_tree_memory(root: Path) -> list[Metric]:
    """`tree_memory_over_table`. Raises `LearnerError`."""
    recipe = _recipe(CATEGORICAL, n_estimators=MEMORY_TREES)
    small, large = [await asyncio.to_thread(_write, root / f"{count}.parquet", count) for count in (1000, ROWS)]
    org, job = OrgId("member"), Digest(bytes(32))
    learner = ProcessLearner(org)
    try:
        # The idle worker has imported its libraries.
        await learner.statistics(job, recipe, small)
        worker = psutil.Process(learner.process_id(job))
        idle, since = reset_peak(worker), time.monotonic()
        blob = (await learner.statistics(job, recipe, large)).blob
        raw = {"approval_mb": (peak_bytes(worker) - idle) / 1e6, "approval_s": time.monotonic() - since}
        preprocessing = (await learner.prepare(job, recipe, {org: blob})).preprocessing
        boosting = Boosting(read_preprocessing(preprocessing), None)
        state = boosting.initial()
        while isinstance(state, bytes):
            histograms = await learner.contribute(job, preprocessing, large, state, evaluates=True)
            state = boosting.advance(state, np.frombuffer(histograms.words, "<i4"))
        await learner.evaluate(job, preprocessing, large, encode_forest(state))
        gain = peak_bytes(worker) - idle
    finally:
        await learner.close_all()
    raw |= {"gain_mb": gain / 1e6, "idle_mb": idle / 1e6, "total_s": time.monotonic() - since}
    return [ratio("tree_memory_over_table", gain, ROWS * len(NAMES), raw)]


async def measure_job(root: Path, rows: int, seed: int) -> list[Metric]:
    """`tree_job_over_xgboost`. Raises `ClusterError`."""
    own = await whole_job(root, rows, seed, "--model", "trees")
    table = await asyncio.to_thread(write_patients, root / "patients.csv", rows, seed)
    baseline = await asyncio.to_thread(centralized, table, seed, CENTRALIZED, "trees")
    return [over_centralized("tree_job_over_xgboost", own, baseline)]


def _tree_seconds(boosting: Boosting, site: Site) -> Iterator[float]:
    """The CPU time of each sum that begins with a finished tree, and so with a full pipeline."""
    state = boosting.initial()
    while (rounds := boosting.progress(state).rounds) <= TIMED_TREES:
        since = time.process_time()
        state = boosting.advance(state, site.contribute(state))
        if rounds:
            yield time.process_time() - since


def _recipe(categorical: tuple[str, ...], **settings: int) -> bytes:
    numeric, opened = {"kind": "numeric", "range": [-9, 9]}, {"kind": "categorical", "categories": [], "open": True}
    columns = [{"name": name, **(opened if name in categorical else numeric)} for name in NAMES]
    model = {"kind": "trees", **settings}
    return json.dumps({"columns": columns, "label": "y", "model": model, "held_out": True, "seed": 0}).encode()


def _generate(count: int) -> tuple[np.ndarray, np.ndarray]:
    random = np.random.default_rng(0)
    x = random.standard_normal((len(NAMES), count), np.float32)
    logits = sum(weight * column for weight, column in zip(np.linspace(-0.5, 0.5, 20), x, strict=False)) + x[0] * x[1]
    return x, (random.logistic(size=count) < logits).astype(np.float32)


def _write(path: Path, count: int) -> Path:
    x, y = _generate(count)
    towns = pa.array([f"town {number}" for number in range(20)])
    columns = dict(zip(NAMES, x, strict=True))
    columns |= {name: towns.take(np.clip(3 * columns[name] + 10, 0, 19).astype(np.int8)) for name in CATEGORICAL}
    parquet.write_table(pa.table({**columns, "y": y.astype(np.int8)}), path)
    return path
