"""Proposes and approves a scenario's job for all members, and waits until it ends."""

import asyncio
import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from node.app.jobfile import proposal, terms_from_file
from node.app.programs import Programs
from node.app.proposing import ready_to_propose
from node.app.settings import Folder
from node.edge.learning.recipe import program_in
from node.local.plan import Share
from node.local.processes import ClusterError, ProcessCluster
from node.local.screen import Screen
from node.operator import DaemonRefused, DaemonUnreachable, OperatorClient, Outcome

POLL_S = 0.25
SILENCE_S_MAX = 120.0
"""If there is no new block or training step for this time, the run is given up."""
SETTLE_S_MAX = 60.0


@dataclass(frozen=True, slots=True)
class Ended:
    """The result of training together."""

    job: dict[str, Any]
    statuses: dict[str, dict[str, Any]]
    """The statuses of all running members, which have the same height."""
    model: bytes
    model_path: str


def let_programs_run(cluster: ProcessCluster) -> None:
    """Let the members run the user's own program even if this machine has no sandbox."""
    for org in cluster.orgs:
        with Folder(cluster.folder(org)).settings.open("a") as settings:
            settings.write("\n[learning]\nunconfined = true\n")


async def propose_and_approve(
    cluster: ProcessCluster, job_file: Path, shares: list[Share], rounds: int, screen: Screen
) -> bytes:
    """Let the first member propose the job, and each member approve it. Returns the job's id. Raises `ClusterError`."""
    terms = terms_from_file(
        job_file,
        rounds=rounds,
        participants=[],
        minimum=None,
        count=len(shares),
        deadline_ms=None,
    )
    if (program := program_in(terms.recipe)) is not None:
        # One person runs all members here, and brought the program.
        for org in cluster.orgs:
            Programs(Folder(cluster.folder(org))).allow(program)
        terms = await asyncio.to_thread(ready_to_propose, terms, Folder(cluster.folder(shares[0].org)))
    async with cluster.client(shares[0].org) as client:
        proposed = await client.submit("training", *proposal(job_file, terms))
    _require(proposed, f"{shares[0].org} proposing the job")
    screen.say(f"{shares[0].org} proposed the job {proposed.transaction.hex()[:16]}")
    # Wait until all members know the job, since some may be a block behind.
    await cluster.until(
        lambda statuses: all(status["height"] >= proposed.height for status in statuses.values()),
        "the proposal to reach all members",
        SETTLE_S_MAX,
    )
    approvals = await asyncio.gather(*(_approve(cluster, share, proposed.transaction) for share in shares))
    for share, outcome in zip(shares, approvals, strict=True):
        _require(outcome, f"{share.org} approving the job")
        for note in outcome.notes:
            screen.say(f"note of {share.org}: {note}")
    screen.say(f"approved by all {len(shares)} members, which now train by themselves")
    return proposed.transaction


async def _approve(cluster: ProcessCluster, share: Share, job: bytes) -> Outcome:
    async with cluster.client(share.org) as client:
        try:
            return await client.approve(job, str(share.train.relative_to(cluster.folder(share.org))))
        except DaemonRefused as error:
            raise ClusterError(f"{share.org} cannot take part: {error}") from error


def _require(outcome: Outcome, what: str) -> None:
    if not (outcome.final and outcome.accepted):
        raise ClusterError(f"{what} failed: {outcome.reason or 'no block in time'} ({outcome.code})")


async def watch(cluster: ProcessCluster, job: bytes, rounds: int, screen: Screen) -> dict[str, Any]:
    """Show the job's progress until it ends, and return it. Members may stop and start. Raises `ClusterError`."""
    last, since = "", asyncio.get_running_loop().time()
    while True:
        statuses, found = await observe(cluster, job)
        screen.show(cluster.orgs, statuses, found, rounds)
        if found is not None and found["state"] not in ("proposed", "preparing", "training"):
            if found["state"] != "done":
                raise ClusterError(f"the job ended as {found['state']}: {found['reason']}")
            return found
        now = asyncio.get_running_loop().time()
        seen = json.dumps([[s["height"], s["phase"], s["loss"]] for s in statuses.values()])
        if seen != last:
            last, since = seen, now
        elif now - since > SILENCE_S_MAX:
            raise ClusterError(
                f"nothing has moved for {SILENCE_S_MAX:.0f} s; the daemons' logs are in {cluster.root}/*/"
            )
        await asyncio.sleep(POLL_S)


async def observe(cluster: ProcessCluster, job: bytes) -> tuple[dict[str, dict[str, Any]], dict[str, Any] | None]:
    """The statuses of the members that answer, and the job's state at the member with the greatest height."""
    answers = await asyncio.gather(*(_ask(cluster.folder(org), job) for org in cluster.orgs))
    up = {str(org): answer for org, answer in zip(cluster.orgs, answers, strict=True) if answer is not None}
    ahead = max(up.values(), key=lambda answer: int(answer[0]["height"]), default=None)
    return {org: answer[0] for org, answer in up.items()}, None if ahead is None else ahead[1]


async def _ask(folder: Path, job: bytes) -> tuple[dict[str, Any], dict[str, Any]] | None:
    async with OperatorClient(folder) as client:
        try:
            (found,) = await client.jobs(job)
            return await client.status(), found
        except DaemonUnreachable:
            return None


async def settle(cluster: ProcessCluster, job: bytes) -> Ended:
    """Wait until all running members have the same last block and the model is on disk. Raises `ClusterError`."""
    deadline = asyncio.get_running_loop().time() + SETTLE_S_MAX
    while True:
        statuses, found = await observe(cluster, job)
        heads = {(status["height"], status["head_digest"], status["pending"]) for status in statuses.values()}
        if found is not None and found["model_path"] and len(heads) == 1 and next(iter(heads))[2] == 0:
            path = found["model_path"]
            return Ended(found, statuses, await asyncio.to_thread(Path(path).read_bytes), path)
        if asyncio.get_running_loop().time() > deadline:
            raise ClusterError(f"the members did not reach the same last block: {sorted(heads)}")
        await asyncio.sleep(POLL_S)
