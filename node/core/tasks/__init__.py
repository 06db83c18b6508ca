"""Task scheduling and verification logic, without I/O.

A member has three roles: `Worker` runs items, `Owner` verifies the results of its own tasks, and `Lender` grants leases
on its machines. Each reads the ledger and returns effects for the caller to perform.

A task is a list of items. Members claim them in ranges: runs of consecutive items.
"""

from node.core.tasks.lender import Lender
from node.core.tasks.owner import Collect, Owner, Probe, refusals
from node.core.tasks.pools import Pool, pools
from node.core.tasks.worker import EndRange, RunRange, Submission, Worker

__all__ = [
    "Collect",
    "EndRange",
    "Lender",
    "Owner",
    "Pool",
    "Probe",
    "RunRange",
    "Submission",
    "Worker",
    "pools",
    "refusals",
]
