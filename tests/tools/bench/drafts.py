"""`scripts/bench-drafts`: an unedited draft, trained by real daemons, compared with gradient boosting.

The member with the most rows drafts the job. Every score is the R² or AUC on test rows that no member has, and the mean
over the seeds. A seed chooses the initial model and the order of the rows; each member's secret chooses its held-out
rows, so the scores vary a little between runs.
"""

import argparse
import asyncio
import io
import json
import shutil
import sys
import tomllib
from dataclasses import dataclass
from pathlib import Path
from statistics import mean

from rich.console import Console

from node.app.jobs.draft import draft_from_rows
from node.base.errors import EXPLAINED
from node.learning.data.table import read_table
from node.learning.evaluation.predict import judge
from node.learning.spec.job import JobSpec
from node.local.command import root_of
from node.local.plan import Share, member_names, partition_rows, read_scenario
from node.local.processes import ClusterError, ProcessCluster
from node.local.run import propose_and_approve, settle, watch
from node.local.screen import Screen
from node.local.signals import until_signalled
from tests.tools.bench.boosting import boosting_score


@dataclass(frozen=True, slots=True)
class Split:
    """A table that is divided among members."""

    name: str
    label: str
    members: dict[str, Path]
    test: list[Path]


def split_in(folder: Path, label: str) -> Split:
    """The table in `folder`, which has `test.csv` and one file per member in `members/`. Raises `ClusterError`."""
    members = {path.stem: path for path in sorted(folder.glob("members/*"))}
    if not members or not (folder / "test.csv").is_file():
        raise ClusterError(f"{folder} must contain test.csv, and one file per member in members/")
    return Split(folder.resolve().name, label, members, [folder / "test.csv"])


def scenario_split(root: Path, name: str) -> Split:
    """The rows of a built-in scenario, as `lepton spawn` divides them."""
    scenario = read_scenario(name)
    shares = partition_rows(scenario, member_names(scenario, None), root / "rows", 0)
    return Split(name, scenario.label, {each.org: each.train for each in shares}, [each.held_out for each in shares])


def main(description: str) -> None:
    """Parse the options, and print one row of scores per table."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("tables", nargs="+", metavar="TABLE", help="a built-in scenario, or FOLDER:LABEL")
    parser.add_argument("--seeds", nargs="+", type=int, default=[0, 1, 2], help="default: 0 1 2")
    options = parser.parse_args()
    try:
        asyncio.run(until_signalled(_run(options.tables, options.seeds), "bench-drafts"))
    except EXPLAINED as error:
        sys.exit(f"bench-drafts: {error}")


async def _run(tables: list[str], seeds: list[int]) -> int:
    print("| table | federated | boosting, largest member alone | boosting, centralized | each seed |")
    for table in tables:
        root = root_of(None, "bench-drafts")
        folder, _, label = table.partition(":")
        split = split_in(Path(folder), label) if label else scenario_split(root, table)
        print(await _measure(root, split, seeds), flush=True)
        # A run that failed leaves its folder behind, for the logs.
        shutil.rmtree(root)
    return 0


async def _measure(root: Path, split: Split, seeds: list[int]) -> str:
    largest = max(split.members.values(), key=lambda path: read_table(path).num_rows)
    draft = draft_from_rows(largest, split.label)
    job = tomllib.loads(draft.text(source=largest.name, out="job.toml", name=split.name, purpose="benchmark"))
    recipe = JobSpec.parse(json.dumps(job["recipe"]).encode()).recipe
    scores = [judge(model, split.test).headline for model in await _train(root, split, job, seeds)]
    alone, centralized = (
        mean(boosting_score(recipe, files, split.test, seed) for seed in seeds)
        for files in ([largest], list(split.members.values()))
    )
    name = f"{split.name}, {'AUC' if recipe.is_classification else 'R²'}"
    each = ", ".join(f"{score:.4f}" for score in scores)
    return f"| {name} | {mean(scores):.4f} | {alone:.4f} | {centralized:.4f} | {each} |"


async def _train(root: Path, split: Split, job: dict, seeds: list[int]) -> list[bytes]:
    """Run the job once per seed on one network, and return the model files."""
    cluster, shares, models = ProcessCluster(root, list(split.members)), [], []
    await asyncio.to_thread(cluster.found, split.name)
    for org, path in split.members.items():
        (cluster.folder(org) / "data").mkdir(exist_ok=True)
        shares.append(Share(org, Path(shutil.copyfile(path, cluster.folder(org) / "data" / path.name)), None))
    try:
        await cluster.start()
        with Screen(Console(file=io.StringIO())) as screen:
            for seed in seeds:
                (root / "job.json").write_text(json.dumps(job | {"recipe": job["recipe"] | {"seed": seed}}))
                proposed = await propose_and_approve(cluster, root / "job.json", shares, job["rounds"], screen)
                await watch(cluster, proposed, job["rounds"], screen)
                models.append((await settle(cluster, proposed)).model)
    finally:
        cluster.stop()
    return models
