"""Decides whether a job that never started can be proposed again from its terms on the ledger."""

from typing import Final

from node.base.messages import Message
from node.edge.rpc.shapes import Job
from node.learning.spec.job import JobSpec

NEVER_STARTED: Final = ("refused", "withdrawn")


def why_not_again(job: Job, org: str) -> str:
    """Why the member `org` cannot propose the job again; empty if it can."""
    if job["state"] not in NEVER_STARTED:
        return Message.of("Only a job that was refused or withdrawn can be proposed again.")
    if job["proposer"] != org:
        return Message.of("Only {proposer} can propose this job again.", proposer=job["proposer"])
    if "evaluation" in job:
        return Message.of("An evaluation sends its model to other members, so an admin must propose a new one.")
    spec = JobSpec.from_json(job["recipe"])
    if spec.program is None:
        lacks_files = spec.claims_program or (spec.claims_start and job["parent"] is None)
    else:
        lacks_files = bool(spec.program.shared)
    if lacks_files:
        return Message.of(
            "The job's files and initial model were deleted when it ended. Propose it from its job file or its "
            "parent model instead."
        )
    return ""


def runs_program_again(job: Job) -> bool:
    """Whether proposing the job again runs its program, because its initial model was deleted when it ended."""
    return job["parent"] is None and JobSpec.from_json(job["recipe"]).claims_program


def refuser(job: Job) -> str | None:
    """The member that refused the job. The ledger has it only as the first word of the reason."""
    return job["reason"].partition(" ")[0] if job["state"] == "refused" else None
