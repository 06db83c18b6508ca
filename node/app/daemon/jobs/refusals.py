"""Why this member does not approve a job, in words that the dashboard can translate."""

import shlex
from typing import Final

from node.app.text.words import word
from node.base.limits import SHORT_ID_DIGITS
from node.base.messages import Message
from node.base.ml.selection import direction_problem
from node.base.types import OrgId
from node.learning.spec.job import JobSpec
from node.learning.spec.privacy import describe_unit
from node.ledger.contracts.training import JobView
from node.ledger.contracts.training.early_start import NOT_APPROVED

MISSING_MODULE: Final = Message.error(
    "job-module-missing",
    "the job needs a module that is missing here. Install its package, or choose an --environment that has it. The "
    "sandbox sees only the environment's own folder, not what a .pth file or `pip install -e` adds from elsewhere.",
)
APPROVED_ALREADY: Final = Message.of("you have approved this job already; it starts when all participants approve it")
OTHER_ATTEMPT: Final = Message.of("another attempt to approve this job is still checking its data; wait until it ends")


def not_proposed(job: JobView, org: OrgId) -> str:
    """For a job that has started or ended."""
    state = word(job.state.name.lower())
    if any(left.org == org and left.why == NOT_APPROVED for left in job.left_out):
        return Message.of(
            "{proposer} started the job without {org}, which had not approved it yet, so you can no longer join it; "
            "the job is {state}",
            proposer=job.proposer,
            org=org,
            state=state,
        )
    return Message.of("the job is {state}; only a proposed job can be approved", state=state)


def shared_short_id(twin: str) -> str:
    """For a job whose id begins like that of `twin`."""
    return Message.of(
        "the id of job {twin} begins with the same {digits} digits, so the two jobs would share files. That does not "
        "happen by chance: refuse both, and ask their proposer for an explanation",
        twin=twin,
        digits=SHORT_ID_DIGITS,
    )


def other_unit(unit: str | None, given: str) -> str:
    """For an approver who has confirmed another privacy unit than the job's."""
    return Message.of(
        "the job's ε is per {unit}, not per {given}; if that is wrong for your data, refuse the job",
        unit=describe_unit(unit),
        given=describe_unit(given),
    )


def unconfirmed_unit(unit: str) -> str:
    """For an approver who has not confirmed the job's privacy unit."""
    return Message.error(
        "job-unit-unconfirmed",
        "the job's privacy unit is {unit}: approving publishes its exact number of distinct values, and ε protects a "
        "person only if it identifies persons in your data. To confirm that it does, approve with {option}",
        unit=unit,
        option=shlex.quote(f"--unit={unit}"),
    )


def wrong_terms(job: JobView, problem: str) -> str:
    """For terms with which no member can train."""
    return Message.of("{problem} Ask {proposer} to propose it again.", problem=problem, proposer=job.proposer)


def why_wrong_direction(job: JobView) -> str | None:
    """For a job that would select its worst model."""
    problem = direction_problem(JobSpec.of(job).selection)
    return problem and wrong_terms(job, Message.of("The job's {problem}.", problem=problem))
