"""For every kind of bulk request, the roles that it is served to, of those that have no right to a job's data.

Each test starts from a request that is served to a member with the right to it, and changes only who asks.
"""

from node.base.types import Digest

OUTSIDE, UNAPPROVED, REMOVED, LEFT, SAME_DIGEST = ROLES = (
    "outside the job",
    "has not approved",
    "removed by an early start",
    "left the job",
    "names the digest in its own job",
)
TRAINING = {
    tag: set()
    for tag in (
        "StatisticsRequest",
        "LeavesRequest",
        "ResultRequest",
        "ModelRequest",
        "ModelTailRequest",
        "OptimizerRequest",
        "PooledScoresRequest",
        "SharesRequest",
        "RevealRequest",
    )
}
CHAINED = {"ChainRequest": set()}
TASKS = {tag: set() for tag in ("TaskInput", "TaskResult", "TaskResultFile")}
OTHERS = {
    # A participant reviews the program before it approves, and may have downloaded it before it left.
    "JobFileRequest": {UNAPPROVED, LEFT},
    "EnvelopeRequest": set(),
    "RecordRequest": set(),
    "DigestsRequest": set(),
    "ChunksRequest": set(),
    "LinkageStatusRequest": set(),
    "LinkageMessageRequest": set(),
    "LeaseLoadRequest": set(),
    # Every member has the ledger.
    "HeadersRequest": set(ROLES),
    "SnapshotsRequest": set(ROLES),
    "SnapshotHeadRequest": set(ROLES),
    "SnapshotChunkRequest": set(ROLES),
    "ReachRequest": set(ROLES),
}
NOTHING = Digest(bytes(32))
