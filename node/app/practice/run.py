"""Proposes and approves a scenario's job for all members, and waits until it ends."""

import asyncio
import json
from dataclasses import dataclass, replace
from pathlib import Path

from node.app.authoring.files.jobfile import read_proposal
from node.app.folder.program_files import job_logs, job_outputs
from node.app.folder.settings import Folder
from node.app.jobs.masks import UNMASKED
from node.app.jobs.proposal import ready_to_propose
from node.app.jobs.protections import TOPICS
from node.app.jobs.terms import describe_weights
from node.app.jobs.waits import fails_everywhere, is_failing
from node.app.practice.plan import Share
from node.app.practice.processes import LOG, ClusterError, ProcessCluster
from node.app.practice.screen import Screen, counted, short_path
from node.app.tasks.allowlist import Programs
from node.base.findings.acceptance import accepting
from node.base.messages import has_code
from node.base.types import Digest
from node.edge.rpc import DaemonRefused, DaemonUnreachable, OperatorClient, Outcome
from node.edge.rpc.shapes import JobSummary, Status
from node.learning.spec.job import JobSpec

POLL_S = 0.25
SILENCE_S_MAX = 120.0
"""The run fails after this long without a new block or training step."""
SETTLE_S_MAX = 60.0


@dataclass(frozen=True, slots=True)
class Ended:
    """The result of a finished training job."""

    job: JobSummary
    statuses: dict[str, Status]
    """The statuses of all running members, all at the same height."""
    model: bytes
    model_path: str


async def propose_and_approve(
    cluster: ProcessCluster, job_file: Path, shares: list[Share], rounds: int, screen: Screen, *, is_demo: bool = False
) -> bytes:
    """Propose the job as the first member and approve it as each member. Returns its id. Raises `ClusterError`.

    The notes on a demo's data are details, because the user cannot act on them.
    """
    screen.step("Approving the job")
    async with cluster.client(shares[0].org) as client:
        protocol = (await client.status())["protocol"]
    proposal = read_proposal(job_file, count=len(shares), protocol=protocol, rounds=rounds)
    terms = proposal.terms
    if (program := JobSpec.lenient(terms.recipe).program) is not None:
        # The user runs every member and supplied the program, so it needs no review.
        for org in cluster.orgs:
            Programs(Folder(cluster.folder(org))).allow(program)
        proposer = Folder(cluster.folder(shares[0].org))
        terms = await asyncio.to_thread(ready_to_propose, terms, proposer)
    async with cluster.client(shares[0].org) as client:
        proposed = await client.submit("training", *replace(proposal, terms=terms).call(protocol))
    _require(proposed, f"{shares[0].org} could not propose the job")
    async with cluster.client(shares[0].org) as client:
        details = await client.job(proposed.transaction)
    protections, unit = details["protections"], details["privacy_unit"] or ""
    for note in proposal.notes:
        if not has_code(note, "masks-ruled-out"):
            screen.detail(note)
    disclosures = ("learned",) if JobSpec.lenient(terms.recipe).family.sums_histograms else ()
    topics = ("secure", "robust", "privacy", *disclosures)
    screen.notes("Protections:", [(TOPICS[topic], protections[topic]) for topic in topics], is_detail=True)
    # Some members may be a block behind and not know the job yet.
    await cluster.until(
        lambda statuses: all(status["height"] >= proposed.height for status in statuses.values()),
        "the proposal to reach all members",
        SETTLE_S_MAX,
    )
    approvals = await asyncio.gather(*(_approve(cluster, share, proposed.transaction, unit) for share in shares))
    for share, outcome in zip(shares, approvals, strict=True):
        _require(outcome, f"{share.org} could not approve the job")
    screen.detail(f"Job {proposed.transaction.hex()[:16]} approved by {counted(len(shares), 'member')}.")
    _, last = max((outcome.height, share.org) for share, outcome in zip(shares, approvals, strict=True))
    async with cluster.client(last) as client:
        screen.detail(f"Weights: {describe_weights(await client.job(proposed.transaction))}.")
    screen.notes("Notes on the data:", _data_notes(shares, approvals), is_detail=is_demo)
    return proposed.transaction


def _data_notes(shares: list[Share], approvals: list[Outcome]) -> list[tuple[str, str]]:
    """Each note with its member. One that all members have is listed once."""
    shared = [note for note in approvals[0].notes if len(shares) > 1 and all(note in each.notes for each in approvals)]
    notes = [("all members", note) for note in shared]
    for share, outcome in zip(shares, approvals, strict=True):
        notes += [(share.org, note) for note in outcome.notes if note not in shared]
    return notes


async def _approve(cluster: ProcessCluster, share: Share, job: bytes, unit: str) -> Outcome:
    async with cluster.client(share.org) as client:
        try:
            # The user runs every member, so masks would hide nothing.
            with accepting([UNMASKED]):
                return await client.approve(
                    job, str(share.train.relative_to(cluster.folder(share.org))), read_as=share.read_as, unit=unit
                )
        except DaemonRefused as error:
            raise ClusterError(f"{share.org} could not approve the job: {error}") from error


def _require(outcome: Outcome, failure: str) -> None:
    if not (outcome.final and outcome.accepted):
        raise ClusterError(f"{failure}: {outcome.reason or 'timed out waiting for a block'} ({outcome.code})")


async def watch(
    cluster: ProcessCluster,
    job: bytes,
    rounds: int,
    screen: Screen,
    *,
    has_long_rounds: bool = False,
    poll_s: float = POLL_S,
) -> JobSummary:
    """Show the job's progress until it ends, and return it. Members may restart meanwhile. Raises `ClusterError`.

    With `has_long_rounds`, a member may train for any length of time.
    """
    last, since = "", asyncio.get_running_loop().time()
    while True:
        statuses, summary = await observe(cluster, job)
        screen.show(cluster.orgs, statuses, summary, rounds)
        if summary is not None and summary["state"] not in ("proposed", "preparing", "training"):
            if summary["state"] != "done":
                reason = f"the job did not finish ({summary['state']}): {summary['reason']}"
                raise ClusterError(reason + _errors(cluster, job, statuses))
            return summary
        if summary is not None and fails_everywhere(summary):
            raise ClusterError(f"training failed at every member{_errors(cluster, job, statuses)}")
        now = asyncio.get_running_loop().time()
        state = json.dumps([[s["height"], s["phase"], s["loss"]] for s in statuses.values()])
        if summary is not None and is_failing(summary):
            # Retries add blocks, but are no progress.
            state = f"failing in round {summary['training_round']}"
        is_training = {(status["phase"], status["trouble"]) for status in statuses.values()} == {("committing", "")}
        if state != last or (has_long_rounds and is_training):
            last, since = state, now
        elif now - since > SILENCE_S_MAX:
            raise ClusterError(
                f"training made no progress for {SILENCE_S_MAX:.0f} s; see the logs in {cluster.root}/*/{LOG}"
                + _errors(cluster, job, statuses)
            )
        await asyncio.sleep(poll_s)


def _errors(cluster: ProcessCluster, job: bytes, statuses: dict[str, Status]) -> str:
    """A line for each distinct error, with the members that have it, and one for the log of a program's output."""
    members: dict[str, list[str]] = {}
    for org, status in statuses.items():
        if status["trouble"]:
            members.setdefault(status["trouble"], []).append(org)
    lines = [f"{', '.join(orgs)}: {error}" for error, orgs in members.items()]
    if any(job_logs(Folder(cluster.folder(org))).read(job.hex()) for org in statuses):
        lines.append(f"The program's output is in {short_path(cluster.root)}/*/logs/")
    return "".join(f"\n{line}" for line in lines)


def outputs_note(cluster: ProcessCluster, job: bytes) -> str:
    """Where the members keep the job's metrics and its program's files."""
    inside = job_outputs(Folder(cluster.root), Digest(job)).path.relative_to(cluster.root.absolute())
    return f"Each member's outputs are in {short_path(cluster.root)}/MEMBER/{inside}"


async def observe(cluster: ProcessCluster, job: bytes) -> tuple[dict[str, Status], JobSummary | None]:
    """The statuses of the reachable members, and the job as seen by the one with the greatest height."""
    responses = await asyncio.gather(*(_query(cluster.folder(org), job) for org in cluster.orgs))
    reachable = {
        str(org): response for org, response in zip(cluster.orgs, responses, strict=True) if response is not None
    }
    most_recent = max(reachable.values(), key=lambda response: int(response[0]["height"]), default=None)
    return {org: response[0] for org, response in reachable.items()}, None if most_recent is None else most_recent[1]


async def _query(folder: Path, job: bytes) -> tuple[Status, JobSummary] | None:
    async with OperatorClient(folder) as client:
        try:
            (summary,) = await client.jobs(job)
            return await client.status(), summary
        except DaemonUnreachable:
            return None


async def settle(cluster: ProcessCluster, job: bytes) -> Ended:
    """Wait until all running members have the same last block and the model is on disk. Raises `ClusterError`."""
    deadline = asyncio.get_running_loop().time() + SETTLE_S_MAX
    while True:
        statuses, summary = await observe(cluster, job)
        heads = {(status["height"], status["head_digest"], status["pending"]) for status in statuses.values()}
        if summary is not None and summary["model_path"] and len(heads) == 1 and next(iter(heads))[2] == 0:
            path = summary["model_path"]
            return Ended(summary, statuses, await asyncio.to_thread(Path(path).read_bytes), path)
        if asyncio.get_running_loop().time() > deadline:
            raise ClusterError(
                f"the members did not converge on the same block within {SETTLE_S_MAX:.0f} s: {sorted(heads)}"
            )
        await asyncio.sleep(POLL_S)


async def has_scores(cluster: ProcessCluster, org: str, job: bytes) -> bool:
    """Whether the job has validation scores to select by, as far as `org` knows."""
    async with cluster.client(org) as client:
        return any(figures["members"] or figures["pooled_scores"] for figures in (await client.job(job))["figures"])
