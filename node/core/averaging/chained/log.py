"""A member's log of one round: a record for each sum that it contributed to, and then one for the checkpoint.

A record never changes. So however often peers force a repeat, they get the answers of one run.
"""

from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from node.base.codec import decode, encode
from node.base.crypto import digest
from node.base.types import Digest
from node.core.averaging.chained.errors import RefusalError
from node.core.averaging.chained.types import SUMS_MAX, Cause, Checkpoint, WriteLog

_CHECKSUM_BYTES: Final = 15
RECORD_BYTES: Final = 1 + 2 * 32 + _CHECKSUM_BYTES
LOG_BYTES_MAX: Final = (SUMS_MAX + 1) * RECORD_BYTES


class _Kind(IntEnum):
    SUM = 1
    CHECKPOINT = 2


@dataclass(frozen=True, slots=True)
class _Record:
    kind: _Kind
    transcript: Digest
    """Covers all earlier totals, and the state after them."""
    value: Digest
    """The digest of this member's words, or of a checkpoint's state."""


class Log:
    """The records, and the writes that add to them."""

    def __init__(self, file: bytes) -> None:
        """A torn last record is dropped, because nothing was sent before it was synced."""
        self._records: list[_Record] = []
        for at in range(0, len(file), RECORD_BYTES):
            stored = file[at : at + RECORD_BYTES]
            if stored != _with_checksum(stored[:-_CHECKSUM_BYTES]):
                break
            self._records.append(decode(_Record, stored[:-_CHECKSUM_BYTES]))
        self.is_damaged = len(file) > (len(self._records) + 1) * RECORD_BYTES

    @property
    def sums(self) -> int:
        """How many sums this member may have contributed to."""
        return sum(record.kind is _Kind.SUM for record in self._records)

    @property
    def checkpoint(self) -> Checkpoint | None:
        """The result that this member has stored."""
        if not self._records or (last := self._records[-1]).kind is not _Kind.CHECKPOINT:
            return None
        return Checkpoint(len(self._records) - 1, last.transcript, last.value)

    def add_sum(self, index: int, transcript: Digest, words: bytes) -> list[WriteLog]:
        """`words` is their hash. Raises `RefusalError` if an earlier attempt logged something else."""
        return self._add(
            index, _Record(_Kind.SUM, transcript, Digest(digest("lepton/chained/words", transcript, words)))
        )

    def add_checkpoint(self, checkpoint: Checkpoint) -> list[WriteLog]:
        """Raises `RefusalError` if an earlier attempt went further, or had another result."""
        return self._add(checkpoint.sums, _Record(_Kind.CHECKPOINT, checkpoint.transcript, checkpoint.state))

    def _add(self, index: int, record: _Record) -> list[WriteLog]:
        if index == len(self._records):
            self._records.append(record)
            return [WriteLog(index * RECORD_BYTES, _with_checksum(encode(record)))]
        known = self._records[index]
        if known == record:
            return []
        if known.kind is record.kind is _Kind.SUM and known.transcript == record.transcript:
            raise RefusalError(
                Cause.OTHER_WORDS,
                "This member's values for a repeated sum have changed, probably because its rows have. "
                "Sending them would reveal the difference.",
            )
        raise RefusalError(
            Cause.OTHER_STATE,
            "Repeated sums led to another state or checkpoint than before, so a participant changed its messages.",
        )


def _with_checksum(record: bytes) -> bytes:
    return record + digest("lepton/chained/record", record)[:_CHECKSUM_BYTES]
