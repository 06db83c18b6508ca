"""The codes of the reasons for which a task ends, or a member takes no part. The ledger has only their text."""

from typing import Final

PROGRAM_NOT_ALLOWED: Final = "task-program-not-allowed"
TASK_ENDINGS: Final = {
    "task-stopped-by-owner": "stopped by its owner",
    "task-not-started": "no member started it before the start_within deadline",
    "task-owners-late": "not all data owners started the task before the start_within deadline",
    "task-timed-out": "it exceeded its run_at_most time limit",
    "task-items-failed": "items from across the list failed at the task's owner, and none succeeded",
    "task-no-space": "its owner has too little free disk space for the results",
    "task-grants-ended": "the grants for the remaining data sets have ended",
}
TASK_REFUSALS: Final = {
    PROGRAM_NOT_ALLOWED: (
        "The program is not allowed here yet: the operator can review it with lepton program show {id} and allow it "
        "with lepton program allow {same_id}."
    ),
    "task-only-statistics": (
        "The grant allows only statistics: use the `statistics` program, or request a `compute` grant."
    ),
    "task-not-a-lender": "It is not among the task's `lenders`.",
    "task-cluster-unavailable": "Its compute cluster is unavailable; its operator can see why with lepton doctor.",
    "task-machine-too-small": "An item needs {needs}, but its machine has {has}.",
    "task-worker-too-small": "An item needs {needs}, but the smallest worker of its cluster has {has}.",
    "task-unpayable": "The task's price exceeds what its owner's account can record.",
    "task-internal-error": "An unexpected error occurred at {org}. Its daemon's log has the traceback.",
    "task-result-invalid": "its result was invalid",
    "task-result-differed": "its result differed when the task's owner ran the item again",
}
