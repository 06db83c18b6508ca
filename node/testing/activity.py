"""Asks a member what it is doing, and says so in one line for the error of a wait."""

from pathlib import Path

from node.api.jobs import ACTIVE
from node.edge.rpc import OperatorClient, OperatorError
from node.edge.rpc.shapes import JobSummary, Status


async def describe_member(folder: Path) -> str:
    """The member's height, links, obstacles and active jobs."""
    try:
        async with OperatorClient(folder) as client:
            status = await client.status()
            jobs = await client.jobs()
    except OperatorError as error:
        return str(error)
    parts = [f"height {status['height']}", _links(status), *_obstacles(status)]
    parts += [_job(job) for job in jobs if job["state"] in ACTIVE]
    return "; ".join(parts)


def connected_peers(status: Status) -> list[str]:
    """The peers to which the member has a link."""
    return [peer["org"] for peer in status["peers"] if peer["connected"]]


def _links(status: Status) -> str:
    return f"connected to {', '.join(connected_peers(status)) or 'nobody'}"


def _obstacles(status: Status) -> list[str]:
    if admission := status["admission"]:
        return [admission]
    obstacles = []
    consensus = status["agreement"]
    if consensus is not None:
        reached = {status["org"], *connected_peers(status)} & set(consensus["members"])
        if len(reached) < consensus["quorum"]:
            obstacles.append(f"no quorum (reaches {len(reached)} of the {consensus['quorum']} members needed)")
    if status["pending"]:
        obstacles.append(f"pending transactions: {status['pending']}")
    if reason := status["unfit_because"] or status["silent_because"]:
        obstacles.append(f"not voting: {reason}")
    if status["trouble"]:
        obstacles.append(f"cannot train: {status['trouble']}")
    obstacles += [f"error in {part}: {error}" for part, error in status["failures"].items()]
    return obstacles


def _job(job: JobSummary) -> str:
    text = f"job {job['id'][:8]} is {job['state']}"
    awaited = job["awaited"] or job["missing"]
    if job["state"] == "proposed":
        awaited = [org for org in job["participants"] if org not in job["approved"]]
    if job["state"] == "training":
        text += f" in round {job['training_round']} of {job['rounds']}"
    if awaited:
        text += f", waiting for {', '.join(awaited)}"
    return text
