"""Keeps what a member's update had to leave out, until a sum includes its next one.

A carry belongs to the update that left it, and counts only if that update is in its round's sum. The ledger says which
ones are. So the file has two: the latest update's, and the one that this update absorbed, which is due again if the
member is dropped. It is synced before the update, so a crash can neither lose a carry nor send one twice.
"""

from collections.abc import Callable
from dataclasses import dataclass

from node.base.codec import decode, encode
from node.base.types import Digest, OrgId
from node.engine.training.files import TrainingFiles, input_name
from node.ledger.contracts.training import JobView, TrainingRound


@dataclass(frozen=True, slots=True)
class _Entry:
    training_round: int
    base: Digest
    carry: bytes


@dataclass(frozen=True, slots=True)
class _File:
    entries: tuple[_Entry, ...]


class StoredCarry:
    """The carry of one update. Implements `Carry`."""

    def __init__(self, store: TrainingFiles, job: JobView, record: TrainingRound) -> None:
        """Reads the file. Blocking; raises `OSError`."""
        # As an input of the round after the last, it is deleted when the job ends.
        self._name = input_name(job.id, job.terms.rounds + 1, "carry")
        self._store, self._record = store, record
        content = store.read_sealed(self._name)
        self._stored = () if content is None else decode(_File, content).entries
        self._due: tuple[_Entry, ...] = ()

    def select(self, org: OrgId, record_of: Callable[[int], TrainingRound | None]) -> None:
        """Find the carry of the last round to which `org` contributed. A restored backup may have only older ones."""
        number = self._record.training_round
        first = min((entry.training_round for entry in self._stored), default=number)
        for record in map(record_of, range(number - 1, first - 1, -1)):
            if record is not None and org in record.candidates:
                key = (record.training_round, record.base)
                self._due = tuple(entry for entry in self._stored if (entry.training_round, entry.base) == key)
                return

    @property
    def due(self) -> bytes:
        """See `Carry`."""
        return self._due[0].carry if self._due else b""

    def keep(self, carry: bytes) -> None:
        """See `Carry`."""
        entries = (*self._due, _Entry(self._record.training_round, self._record.base, carry)) if carry else self._due
        if entries != self._stored:
            self._store.write_sealed(self._name, encode(_File(entries)))
