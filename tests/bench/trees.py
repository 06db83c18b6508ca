"""Parts `trees-...`: gradient-boosted trees with their default settings.

`histograms_over_xgboost`: a member's CPU time per tree, over that of XGBoost's `hist` with the same settings, both on
one thread. They train on a million rows of 50 numeric columns and a 0/1 label. Lepton's time is that of one sum while
the pipeline is full, with the gradients, loss, histograms, splits, routing and margins. Neither time includes binning.
The two take turns, so that other load on the machine affects both, and each time is the median.

`tree_memory_over_table`: a worker's peak memory above idle, from approving a Parquet file of that size to evaluating
the final model, over one byte per cell. Five of the columns are open categorical ones, and a fifth of the rows is held
out.

`tree_job_over_previous`: the time per sum of a drafted job, over that of release 0.4.0, which runs first. Four
daemons use secure aggregation, and the clock runs from the end of round 0 to the finished job. `--table` selects the
rows, and `--count` limits the number of trees. `tree_job_over_previous_at_100_ms` is the same at that round-trip time.

`tree_blocks_per_sum`: the blocks from the last approval to the finished job, per sum, on loopback.
"""

import asyncio
import json
import os
import statistics
import subprocess
import sys
import time
import tomllib
from collections.abc import Iterator, Sequence
from pathlib import Path

import numpy as np
import psutil
import pyarrow as pa
from pyarrow import parquet

from node.app.authoring.drafts.job import draft_from_rows
from node.app.practice.processes import ClusterError
from node.base.types import Digest, OrgId
from node.learning.data.rows import Rows
from node.learning.spec.families import TREES
from node.learning.spec.forest_codec import encode_forest
from node.learning.spec.job import JobSpec
from node.learning.spec.preprocessing import prepare, read_preprocessing
from node.learning.spec.statistics import Scaling
from node.learning.trees.boosting import Boosting
from node.learning.trees.objectives import child_weight_of
from node.learning.trees.site import Site
from node.learning.trees.table import table_of
from node.learning.worker.learner import ProcessLearner
from tests.bench.averaging import MEMBERS, as_previous, previous_code
from tests.bench.crew import environment_for
from tests.bench.drafts import declare_codes, merged, scenario_split, split_in
from tests.bench.metrics import Metric, peak_bytes, ratio, reset_peak
from tests.bench.progress import progress
from tests.tools import ROOT, reference_packages

ROWS = 1_000_000
NAMES = tuple(f"x{number}" for number in range(50))
CATEGORICAL = NAMES[-5:]
TIMED_TREES = 11
MEMORY_TREES = 8
"""Enough to fill the pipeline."""
TABLE = "flights"
JOB_TREES = 150
FAR_JOB_TREES = 56
"""Release 0.4.0 needs over a second for each."""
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


async def measure_job(root: Path, table: str, trees: int, *, is_far: bool) -> list[Metric]:
    """`tree_job_over_previous` and `tree_blocks_per_sum`, or the first at 100 ms. Raises `ExplainedError`."""
    folder, _, label = table.partition(":")
    split = merged(root, split_in(Path(folder), label) if label else scenario_split(root, table), MEMBERS)
    largest = max(split.members.values(), key=lambda path: path.stat().st_size)
    draft = draft_from_rows(largest, split.label, family=TREES)
    job = tomllib.loads(draft.text(source=largest.name, out="job.toml", name=split.name, purpose="benchmark"))
    declare_codes(job, split)
    # Both run the same job, and release 0.4.0 has only the first version of the algorithm.
    job["recipe"]["model"].pop("version", None)
    (root / "job.json").write_text(json.dumps(job))
    members = (f"{org}={path}" for org, path in split.members.items())
    arguments = (root / "job.json", str(trees), "far" if is_far else "loopback", *members)
    before = await _time_job(await previous_code(root), root / "previous", arguments)
    now = await _time_job(ROOT, root / "current", arguments)
    raw = now | as_previous(before)
    if is_far:
        return [ratio("tree_job_over_previous_at_100_ms", now["sum_ms"], before["sum_ms"], raw)]
    return [
        ratio("tree_job_over_previous", now["sum_ms"], before["sum_ms"], raw),
        ratio("tree_blocks_per_sum", now["blocks"], now["sums"], {"previous": before["blocks"] / before["sums"]}),
    ]


async def _time_job(code: Path, folder: Path, arguments: Sequence[str | Path]) -> dict[str, float]:
    progress(f"tree job, with the code in {code}")
    await asyncio.to_thread(folder.mkdir)
    command = (sys.executable, "-P", Path(__file__).with_name("tree_job.py"), folder, *arguments)
    process = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE, env=environment_for(code))
    output, _ = await process.communicate()
    if process.returncode:
        raise ClusterError(f"the tree job failed; see the logs in {folder}")
    timed = json.loads(output)
    assert timed["code"] == str(code), "the process imported another version"
    progress("{sums} sums of {sum_ms:.0f} ms".format(**timed["figures"]))
    return timed["figures"]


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
