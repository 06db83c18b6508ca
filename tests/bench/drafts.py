"""`scripts/bench drafts`: an unedited draft, trained by real daemons, compared with gradient boosting.

The member with the most rows drafts the job. Every score is the R² or AUC on test rows that no member has, and the mean
over the seeds. A seed chooses the initial model and the order of the rows, or the features of each tree. Each member's
secret chooses its held-out rows, so the scores vary a little between runs.
"""

import argparse
import asyncio
import io
import json
import math
import shutil
import sys
import time
import tomllib
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import fmean, mean

import pyarrow as pa
from rich.console import Console

from node.api import Member
from node.app.authoring.drafts.job import draft_from_rows
from node.app.authoring.drafts.series import SeriesOptions
from node.app.practice.command import root_of
from node.app.practice.plan import Share, member_names, partition_rows, read_scenario
from node.app.practice.processes import ClusterError, ProcessCluster
from node.app.practice.run import propose_and_approve, settle, watch
from node.app.practice.screen import Screen
from node.app.practice.signals import until_signalled
from node.base.errors import EXPLAINED
from node.edge.rpc.shapes import JobSummary
from node.learning.data.codes import suspected_codes
from node.learning.data.split import write_table
from node.learning.data.table import read_rows, read_table
from node.learning.evaluation.predict import judge
from node.learning.spec.families import TABULAR, TREES
from node.learning.spec.job import JobSpec
from tests.bench.boosting import boosting_score
from tests.bench.metrics import describe_machine, machine, results_file, save_json
from tests.bench.series import LOGS, DividedLog

DESCRIPTION = """\
Trains unedited `lepton job new` drafts on real daemons, and compares them with scikit-learn's gradient boosting.

scripts/bench drafts credit flights     the rows of built-in scenarios
scripts/bench drafts tables/bike:cnt    a folder with test.csv and members/, and its label
scripts/bench drafts flights --model trees --members 4
scripts/bench drafts engines=FILE       a public log: engines, pedestrians, riders or weather
"""
TABLE_HEADER = "| table | federated | boosting, largest member alone | boosting, centralized | each seed |"
LOG_HEADER = "| log | federated | reported by the job | naive rule | each seed (reported) |"
REPORT_POLLS_MAX = 5
POLL_S = 2.0
"""Polling more often would take CPU time from the daemons."""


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


def merged(root: Path, split: Split, count: int) -> Split:
    """The same rows among at most `count` members: the smallest ones become one."""
    if len(split.members) <= count:
        return split
    tables = {org: read_table(path) for org, path in split.members.items()}
    orgs = sorted(tables, key=lambda org: -tables[org].num_rows)
    kept, path = orgs[:count], root / f"merged{split.members[orgs[count - 1]].suffix}"
    write_table(pa.concat_tables([tables[org] for org in orgs[count - 1 :]]), path)
    return replace(split, members={org: split.members[org] for org in kept} | {kept[-1]: path})


def declare_codes(job: dict, split: Split) -> None:
    """Add the other members' missing codes to a drafted job, so that the test set and the baselines have them too."""
    recipe = JobSpec.from_json(job["recipe"]).recipe
    declared = {
        each["name"]: each for each in (*job["recipe"]["columns"], job["recipe"]["label"]) if isinstance(each, dict)
    }
    for path in split.members.values():
        for code in suspected_codes(recipe, read_rows(recipe, path, labelled=True)):
            if code.value not in (missing := declared[code.column].setdefault("missing", [])):
                missing.append(code.value)


def main() -> None:
    """Parse the options, and print and save one row of scores per table."""
    parser = argparse.ArgumentParser(
        prog="scripts/bench drafts", description=DESCRIPTION, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("tables", nargs="+", metavar="TABLE", help="a built-in scenario, FOLDER:LABEL, or LOG=FILE")
    parser.add_argument("--seeds", nargs="+", type=int, default=[0, 1, 2], help="default: 0 1 2")
    parser.add_argument("--model", choices=["trees"], help="as for lepton job new")
    parser.add_argument("--members", type=int, choices=range(1, 65), metavar="N", help="merge the smallest to leave N")
    parser.add_argument("--rounds", type=int, help="override the draft's rounds, to try the script")
    options = parser.parse_args()
    try:
        asyncio.run(until_signalled(_run(options), "bench drafts"))
    except EXPLAINED as error:
        sys.exit(f"bench drafts: {error}")


async def _run(options: argparse.Namespace) -> int:
    path, taken_on, rows = results_file("drafts"), machine(), []
    print(f"{describe_machine(taken_on)}\nsaving results to {path}", file=sys.stderr)
    for header in dict.fromkeys(LOG_HEADER if _is_log(table) else TABLE_HEADER for table in options.tables):
        print(header, flush=True)
    for table in options.tables:
        root = root_of(None, "bench-drafts")
        measure = _measure_log if _is_log(table) else _measure_table
        rows.append(await measure(root, table, options))
        print(rows[-1], flush=True)
        save_json(path, {"machine": taken_on, "options": vars(options), "rows": rows})
        # A run that failed leaves its folder behind, for the logs.
        shutil.rmtree(root)
    return 0


def _is_log(table: str) -> bool:
    return "=" in table and table.partition("=")[0] in LOGS


def _draft(split: Split, options: argparse.Namespace, series: SeriesOptions) -> tuple[Path, dict]:
    """The largest member's file, and the job that it drafts."""
    largest = max(split.members.values(), key=lambda path: read_table(path).num_rows)
    draft = draft_from_rows(largest, split.label, family=TREES if options.model == "trees" else TABULAR, series=series)
    job = tomllib.loads(draft.text(source=largest.name, out="job.toml", name=split.name, purpose="benchmark"))
    declare_codes(job, split)
    return largest, job | {"rounds": options.rounds or job["rounds"]}


async def _measure_log(root: Path, table: str, options: argparse.Namespace) -> str:
    name, _, file = table.partition("=")
    log = DividedLog(root, LOGS[name], Path(file))
    split = merged(root, Split(name, LOGS[name].label, log.members, []), options.members or len(log.members))
    _, job = _draft(split, options, LOGS[name].options)
    scores, reported = await _train(root, split, job, options.seeds, log.score)
    each = ", ".join(f"{score:.4f} ({own:.4f})" for score, own in zip(scores, reported, strict=True))
    return f"| {name}, R² | {mean(scores):.4f} | {mean(reported):.4f} | {log.naive_score():.4f} | {each} |"


async def _measure_table(root: Path, table: str, options: argparse.Namespace) -> str:
    folder, _, label = table.partition(":")
    split = split_in(Path(folder), label) if label else scenario_split(root, table)
    split = merged(root, split, options.members or len(split.members))
    largest, job = _draft(split, options, SeriesOptions())
    seeds = options.seeds
    recipe = JobSpec.parse(json.dumps(job["recipe"]).encode()).recipe
    scores, _ = await _train(root, split, job, seeds, lambda model: judge(model, split.test).headline)
    alone, centralized = (
        mean(boosting_score(recipe, files, split.test, seed) for seed in seeds)
        for files in ([largest], list(split.members.values()))
    )
    name = f"{split.name}, {'AUC' if recipe.is_classification else 'R²'}"
    each = ", ".join(f"{score:.4f}" for score in scores)
    return f"| {name} | {mean(scores):.4f} | {alone:.4f} | {centralized:.4f} | {each} |"


async def _train(
    root: Path, split: Split, job: dict, seeds: list[int], score: Callable[[bytes], float]
) -> tuple[list[float], list[float]]:
    """Run the job once per seed on one network, and return the test scores and those that the jobs report."""
    reported = []
    cluster, shares, scores = ProcessCluster(root, list(split.members)), [], []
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
                approved_s = time.monotonic()
                await watch(cluster, proposed, job["rounds"], screen, poll_s=POLL_S)
                ended = await settle(cluster, proposed)
                run = f"{_describe(ended.job)}, {time.monotonic() - approved_s:.0f} s"
                scores.append(score(ended.model))
                reported.append(await _reported_score(cluster, proposed))
                print(f"{split.name}, seed {seed}: {scores[-1]:.4f} ({run})", file=sys.stderr, flush=True)
    finally:
        cluster.stop()
    return scores, reported


async def _reported_score(cluster: ProcessCluster, job: bytes) -> float:
    """The members' validation scores of the job's result, weighted by rows. A tree job doesn't publish this mean."""
    scores = await asyncio.gather(*(_own_score(cluster.folder(org), job) for org in cluster.orgs))
    known = [own for own in scores if own and own["headline"] is not None]
    return fmean([own["headline"] for own in known], [own["rows"] for own in known]) if known else math.nan


async def _own_score(folder: Path, job: bytes) -> dict | None:
    """A member may evaluate the result after the job's end, or have no validation rows."""
    async with Member(folder) as member:
        for _ in range(REPORT_POLLS_MAX):
            details = await member.jobs.get(job.hex())
            scores = {each["training_round"]: each["here"] for each in details["figures"]}
            if own := scores.get(details["model_round"]):
                return own
            await asyncio.sleep(POLL_S)
    return None


def _describe(job: JobSummary) -> str:
    members = f"{len(job['participants'])} members, {'masked' if job['aggregation']['secure'] else 'not masked'}"
    if (boosting := job["boosting"]) is None:
        return f"{members}, {job['training_round']} rounds"
    return f"{members}, best round {boosting['best_round']} of {boosting['rounds']}, {job['training_round']} sums"
