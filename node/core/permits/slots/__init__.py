"""One class for each slot of the journal. It formats, parses and describes its key."""

from node.core.permits.slots.data import (
    CountSlot,
    DownloadSlot,
    FetchSlot,
    LinkageSlot,
    ReplicaSlot,
    TaskSlot,
    TaskVersionSlot,
)
from node.core.permits.slots.facts import (
    DeadlineSlot,
    FingerprintSlot,
    NumberSlot,
    ProposalSlot,
    PurgeSlot,
    QueryDeadlineSlot,
    TablesSlot,
    TotalSlot,
)
from node.core.permits.slots.jobs import (
    CommitmentSlot,
    CrashSlot,
    EndSlot,
    FilesSlot,
    InputSlot,
    JobKeySlot,
    PinSlot,
    ResultSlot,
    SealSlot,
)
from node.core.permits.slots.slot import Slot, SlotKey, parse_slot

__all__ = [
    "CommitmentSlot",
    "CountSlot",
    "CrashSlot",
    "DeadlineSlot",
    "DownloadSlot",
    "EndSlot",
    "FetchSlot",
    "FilesSlot",
    "FingerprintSlot",
    "InputSlot",
    "JobKeySlot",
    "LinkageSlot",
    "NumberSlot",
    "PinSlot",
    "ProposalSlot",
    "PurgeSlot",
    "QueryDeadlineSlot",
    "ReplicaSlot",
    "ResultSlot",
    "SealSlot",
    "Slot",
    "SlotKey",
    "TablesSlot",
    "TaskSlot",
    "TaskVersionSlot",
    "TotalSlot",
    "parse_slot",
]
