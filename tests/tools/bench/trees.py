"""Parts `trees-...`: gradient-boosted trees with their default settings.

`histograms_over_xgboost`: a member's CPU time per tree, over that of XGBoost's `hist` with the same settings, both on
one thread. They train on a million rows of 50 numeric columns and a 0/1 label. Lepton's time is that of one sum while
the pipeline is full, with the gradients, loss, histograms, splits, routing and margins. Neither time includes binning.
The two take turns, so that other load on the machine affects both, and each time is the median.

`tree_memory_over_table`: a worker's peak memory above idle, from approving a Parquet file of that size to evaluating
the final model, over one byte per cell. Five of the columns are open categorical ones, and a fifth of the rows is held
out.

`tree_job_s`: seconds from the last approval of an unedited draft to the finished job, with one daemon per member and
secure aggregation. `--table` selects the rows. `tree_job_at_100_ms_s` is the same at 100 ms round-trip time.
"""

import asyncio
import json
import os
import shutil
import statistics
import subprocess
import sys
import time
import tomllib
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import numpy as np
import psutil
import pyarrow as pa
from pyarrow import parquet
from rich.console import Console

from node.authoring.drafts.job import draft_from_rows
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
from node.local.plan import Share
from node.local.processes import ClusterError, ProcessCluster
from node.local.run import propose_and_approve
from node.local.screen import Screen
from tests.tools import reference_packages
from tests.tools.bench.drafts import declare_codes, scenario_split, split_in
from tests.tools.bench.metrics import Metric, peak_bytes, ratio, reset_peak
from tests.tools.bench.namespaces import Namespaces
from tests.tools.bench.training import UNDER_WAY
from tests.tools.bench.wan import FAR, FarApart

ROWS = 1_000_000
NAMES = tuple(f"x{number}" for number in range(50))
CATEGORICAL = NAMES[-5:]
TIMED_TREES = 11
MEMORY_TREES = 8
"""Enough to fill the pipeline."""
TABLE = "flights"
POLL_S = 0.25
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


async def measure_job(root: Path, table: str, *, is_far: bool) -> list[Metric]:
    """`tree_job_s`, or `tree_job_at_100_ms_s`. Raises `ExplainedError`."""
    folder, _, label = table.partition(":")
    split = split_in(Path(folder), label) if label else scenario_split(root, table)
    largest = max(split.members.values(), key=lambda path: path.stat().st_size)
    draft = draft_from_rows(largest, split.label, family=TREES)
    job = tomllib.loads(draft.text(source=largest.name, out="job.toml", name=split.name, purpose="benchmark"))
    declare_codes(job, split)
    (root / "job.json").write_text(json.dumps(job))
    orgs = list(split.members)
    with ExitStack() as stack:
        if is_far:
            links = stack.enter_context(Namespaces(orgs, root, FAR))
            cluster = FarApart(root, links, [Share(org, path, None) for org, path in split.members.items()])
            await asyncio.to_thread(cluster.found_apart)
        else:
            cluster = ProcessCluster(root, orgs)
            await asyncio.to_thread(cluster.found, "bench")
        stack.callback(cluster.stop)
        await (cluster.link() if is_far else cluster.start())
        shares = [
            Share(org, Path(shutil.copyfile(path, cluster.folder(org) / path.name)), None)
            for org, path in split.members.items()
        ]
        screen = Screen(Console(quiet=True))
        proposed = await propose_and_approve(cluster, root / "job.json", shares, job["rounds"], screen)
        since = time.monotonic()
        async with cluster.client(orgs[0]) as client:
            while (status := (await client.jobs(proposed))[0])["state"] in UNDER_WAY:  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)
        seconds = time.monotonic() - since
    if status["state"] != "done":
        raise ClusterError(f"the job ended as {status['state']}: {status['reason']}")
    raw = {"sums": status["training_round"], "sum_ms": 1000 * seconds / status["training_round"]}
    return [Metric("tree_job_at_100_ms_s" if is_far else "tree_job_s", seconds, raw)]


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
