"""Parts `scenarios-...`: the shared model of a scenario beside one model of all rows in one place.

`..._together_over_pooled`: the mean, over `--count` seeds, of the AUC that `lepton spawn` prints for the model that was
trained together, over that of the pooled one. The raw numbers include scikit-learn's gradient boosting on the same
rows: at the largest member alone, and centralized.
"""

import asyncio
import json
import statistics
import sys
from pathlib import Path

from node.app.practice.plan import member_names, partition_rows, read_scenario, scenario_names
from node.app.practice.processes import ClusterError
from node.learning.spec.job import JobSpec
from tests.bench.metrics import Metric, ratio
from tests.bench.progress import progress

SEEDS = 1


def classifier_scenarios() -> list[str]:
    """The built-in scenarios that have an AUC."""
    return [name for name in scenario_names() if read_scenario(name).spec.recipe.is_classification]


async def measure_scenario(root: Path, name: str, seeds: int) -> list[Metric]:
    """`{name}_together_over_pooled`. Raises `ClusterError`."""
    runs = [await _spawned(root, name, seed) for seed in range(seeds)]
    federated, centralized = (statistics.mean(run[at] for run in runs) for at in (0, 1))
    raw = {f"{name}_together": federated, f"{name}_pooled": centralized}
    raw |= await asyncio.to_thread(boosting_baselines, root, name, seeds)
    return [ratio(f"{name}_together_over_pooled", federated, centralized, raw)]


def boosting_baselines(root: Path, name: str, seeds: int) -> dict[str, float]:
    """The mean AUC of boosting on the rows of `lepton spawn --seed`. Empty if the scenario's data is not tabular."""
    # Imported here, so that the other parts run without torch in memory.
    from node.learning.data.table import read_table
    from tests.bench.boosting import boosting_score

    scenario = read_scenario(name)
    recipe = JobSpec.parse(json.dumps(scenario.recipe | {"seed": 0}).encode()).recipe
    if recipe.uses_load_data:
        return {}
    local_only, centralized = [], []
    for seed in range(seeds):
        shares = partition_rows(scenario, member_names(scenario, None), root / f"{name}-{seed}-boosting", seed)
        train, test = [share.train for share in shares], [share.held_out for share in shares]
        local_only.append(boosting_score(recipe, [max(train, key=lambda path: read_table(path).num_rows)], test, seed))
        centralized.append(boosting_score(recipe, train, test, seed))
    return {
        f"{name}_boosting_alone": statistics.mean(local_only),
        f"{name}_boosting_pooled": statistics.mean(centralized),
    }


async def _spawned(root: Path, scenario: str, seed: int) -> tuple[float, float]:
    progress(f"lepton spawn, seed {seed}")
    out, log = root / f"{scenario}-{seed}.json", root / f"{scenario}-{seed}.log"
    args = ["--scenario", scenario, "--seed", str(seed), "--json", str(out), "--dir", str(root / f"{scenario}-{seed}")]
    with log.open("wb") as said:
        running = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "node.cli", "spawn", *args, stdout=said, stderr=said
        )
        if await running.wait():
            raise ClusterError(f"lepton spawn --scenario {scenario} failed; see {log}")
    overall = json.loads(out.read_text())["overall"]
    return overall["auc_together"], overall["auc_pooled"]
