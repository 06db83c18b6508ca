"""The file in which a member records each chained sum of a round before it contributes to it.

The first round's log is created when the member approves the job, or before its first input to a query. Each later one
is created just before the previous log's checkpoint. So a ledger that is set back doesn't make a member replace a lost
or deleted log by an empty one. A query's privacy doesn't depend on the log: see `core.averaging.chained.sealed`.
"""

from dataclasses import dataclass
from pathlib import Path
from typing import Final

from node.base.machine import sync_file
from node.edge.storage.files import PRIVATE_MODE, sync_folder, write_atomically

LOG_SUFFIX: Final = ".log"


@dataclass(frozen=True, slots=True)
class SumsLog:
    """Its records are salted digests, so it is not encrypted. Methods block, and raise `OSError`."""

    path: Path

    def create(self) -> None:
        """Store an empty log, unless there is one."""
        if not self.path.exists():
            write_atomically(self.path, b"", mode=PRIVATE_MODE)

    def read(self) -> bytes | None:
        """The records; None if the log is lost."""
        try:
            records = self.path.read_bytes()
            # The last write may not be on disk. If its sync failed, another sync alone would not retry it.
            self.write(0, records)
        except FileNotFoundError:
            return None
        return records

    def write(self, offset: int, record: bytes) -> None:
        """Write a record, and sync it."""
        with self.path.open("r+b") as file:
            file.seek(offset)
            file.write(record)
            file.flush()
            sync_file(file.fileno())


def delete_sums_logs(inputs: Path) -> None:
    """Delete the logs in a folder that was restored from a backup, since they lack the later sums. Raises `OSError`."""
    for path in inputs.glob(f"*{LOG_SUFFIX}"):
        path.unlink()
    sync_folder(inputs)
