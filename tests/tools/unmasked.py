"""For tests of plain rounds with three or more participants, whose approvers must accept the missing masks."""

from node.app.jobs.masks import UNMASKED
from node.base.findings.acceptance import accepting

NO_MASKS = {"aggregation": {"secure": False}}
"""The part of a job file that turns masks off."""
ACCEPT_UNMASKED = [UNMASKED]


async def approve_unmasked(member, job, file="rows.csv", read_as=()):
    """Approve a job at a member of a `Cluster`, without its client."""
    with accepting(ACCEPT_UNMASKED):
        return await member.up.backend.approve(job, file, "", b"", (), read_as)
