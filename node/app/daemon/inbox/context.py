"""What the inbox's sources can read."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass

from node.app.consent.datasets.replaced import Retired
from node.app.consent.entries.shown import Shown
from node.app.daemon.applicants import Applicant
from node.app.folder.settings import Folder
from node.base.ports import StateReader
from node.base.types import Digest
from node.edge.rpc.shapes import Status
from node.edge.rpc.study_shapes import StudySummary


@dataclass(frozen=True, slots=True)
class Context:
    """One moment at a member. Sources run on the daemon's loop every second, so they must read no rows."""

    shown: Shown
    """The journal, and the ledger with this member's pending withdrawals."""
    committed: StateReader
    folder: Folder
    now_ms: int
    status: Status
    read_studies: Callable[[], list[StudySummary]]
    read_retired: Callable[[], Mapping[str, Retired]]
    """By the bare names of this member's data sets. Only the first call reads the vault."""
    applicants: Sequence[Applicant]
    held_tasks: Collection[Digest]
    """The tasks with results that wait for review."""
