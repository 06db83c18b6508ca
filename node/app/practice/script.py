"""Runs a training script on a local network, for `lepton spawn --script`."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

from node.app.authoring.drafts.script import draft_script
from node.app.folder.settings import Folder
from node.app.practice.drafted import drafted_scenario
from node.app.practice.plan import Scenario
from node.app.practice.processes import ClusterError, ProcessCluster
from node.app.practice.run import POLL_S, observe
from node.app.practice.screen import print_line
from node.app.text.terminal import plain_console
from node.base.findings.acceptance import accepting
from node.base.messages import is_detail
from node.base.ml.metrics import format_metric
from node.base.private_files import CODE as PRIVATE_FILE
from node.base.types import Digest
from node.engine.training.files import read_finished


def script_scenario(
    script: Path, arguments: Sequence[str], data: Sequence[Path], count: int | None, files: Sequence[Path]
) -> AbstractContextManager[Scenario]:
    """Draft the script's job, and print the draft's notes. See `drafted_scenario` and `draft_script`."""

    def draft(out: Path, first: Path, _members: int) -> None:
        # All members of this network are on the user's own machine.
        with accepting([PRIVATE_FILE]):
            drafted = draft_script(script, out, first, arguments, files=files, runs_unedited=True, sites=data)
        print_line(plain_console(), "\n".join(note for note in drafted.notes if not is_detail(note)))

    return drafted_scenario(script.stem, draft, data, count)


async def result_scores(cluster: ProcessCluster, orgs: Iterable[str], job: bytes) -> dict[str, Any] | None:
    """The result's round, its published score, and each member's own metrics. None if the script evaluates nothing."""
    members, scores = {}, None
    for org in sorted(orgs):
        async with cluster.client(org) as client:
            result = next((version for version in await client.models(job) if version["is_result"]), None)
        if result is not None and (here := result["here"]) is not None:
            members[org] = here["metrics"]
            scores = {"round": result["training_round"], "published_score": result["together"], "members": members}
    return scores


def score_lines(scores: Mapping[str, Any]) -> list[str]:
    """The text form of `result_scores`."""
    lines = [f"Validation of the result, the model of round {scores['round']}:"]
    for org, metrics in scores["members"].items():
        lines.append(f"  {org}: " + ", ".join(f"{name} {format_metric(value)}" for name, value in metrics.items()))
    return lines


async def wait_for_scripts(cluster: ProcessCluster, job: bytes) -> None:
    """Wait until each running member's script has ended, after its loop. Raises `ClusterError` if one failed."""
    while True:
        statuses, summary = await observe(cluster, job)
        members = [org for org in statuses if summary is None or org not in summary["left_out"]]
        failures = {org: read_finished(Folder(cluster.folder(org)).models, Digest(job)) for org in members}
        if None not in failures.values():
            break
        await asyncio.sleep(POLL_S)
    if failed := [org for org, failure in failures.items() if failure]:
        raise ClusterError(f"the job is done, but the script did not finish at {failed[0]}: {failures[failed[0]]}")
