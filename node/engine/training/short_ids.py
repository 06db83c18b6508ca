"""Keeps jobs apart although file names have only the first 16 hex digits of their ids.

A proposer can make two of its own jobs share those digits with about 2^32 hashes. So a member approves no job that has
such a twin, and only a job that it has approved, or a query that it has asked, may change files.
"""

from collections.abc import Iterator

from node.base.limits import SHORT_ID_DIGITS
from node.base.types import Digest, OrgId
from node.engine.training.access import asker_of
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import CONTRACT, JobView
from node.ledger.state import Readable


def twin_of(state: Readable, job: Digest) -> str | None:
    """The id of another job on the ledger that begins with the same digits, in hex; None if there is none."""
    return next((id_.hex() for id_ in full_ids(state, job.hex()[:SHORT_ID_DIGITS]) if id_ != job), None)


def full_ids(state: Readable, short_id: str) -> Iterator[Digest]:
    """The ids of the jobs that begin with these digits."""
    for key, _ in view(state, CONTRACT).scan(f"job/{short_id}"):
        yield Digest(bytes.fromhex(key.removeprefix("job/")))


def owns_files(org: OrgId, job: JobView) -> bool:
    """Whether the files that the member `org` stores under this job's short id belong to it."""
    return org == asker_of(job) or any(approval.org == org for approval in job.approvals)
