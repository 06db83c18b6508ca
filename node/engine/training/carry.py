"""What a member remembers between the rounds of a secure 16-bit job: the scales that it used, and what they clipped.

The file has an entry for each of its last two updates, because the latest may be replaced by one for another base. It
is synced before the update, so a crash can neither lose a carry nor send one twice.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from itertools import repeat

from node.base.codec import decode, encode
from node.base.types import Digest, OrgId
from node.core.averaging.fedavg.scales import follow_levels
from node.core.averaging.sum import RuleError
from node.engine.training.files import TrainingFiles, input_name
from node.ledger.contracts.training import JobView, TrainingRound
from node.ml.ports import LearnerError


@dataclass(frozen=True, slots=True)
class _Entry:
    training_round: int
    base: Digest
    levels: bytes
    unanswered: tuple[int, ...]
    """For each tensor, the values that earlier sums clipped since its range last grew."""
    clipped: tuple[int, ...]
    carry: bytes
    lost: int


@dataclass(frozen=True, slots=True)
class _File:
    entries: tuple[_Entry, ...]


class StoredCarry:
    """The carry of one update. Implements `Carry`."""

    def __init__(self, store: TrainingFiles, job: JobView, record: TrainingRound, levels: bytes) -> None:
        """Reads the file. `levels` are those of the round's base. Blocking; raises `OSError`."""
        # As an input of the round after the last, it is deleted when the job ends.
        self._name = input_name(job.id, job.terms.rounds + 1, "carry")
        self._store, self._job, self._record, self._levels = store, job, record, levels
        content = store.read_sealed(self._name)
        stored = () if content is None else decode(_File, content).entries
        self._earlier = [entry for entry in stored if entry.training_round < record.training_round]
        self._unanswered = (0,) * len(levels)
        self.due = b""
        self.lost = max((entry.lost for entry in self._earlier), default=0)

    def select(self, org: OrgId, record_of: Callable[[int], TrainingRound | None]) -> None:
        """Check the scales, and find the carry that is due. Raises `LearnerError` if no honest job has these scales."""

        def contributors(number: int, base: Digest | None = None) -> set[OrgId]:
            record = record_of(number)
            return set() if record is None or base not in (None, record.base) else set(record.candidates)

        last = self._earlier[-1] if self._earlier else None
        self._check_levels(last, last is not None and org in contributors(last.training_round, last.base))
        for entry in self._earlier:
            number, summed = entry.training_round, contributors(entry.training_round, entry.base)
            if not entry.carry or org not in summed:
                continue
            # Unless all contributors of a sum carry from the same round, it could show one member's old update alone.
            is_shared = summed >= set(self._job.terms.participants)
            if is_shared and number + 1 == self._record.training_round:
                self.due = entry.carry
            elif not is_shared or org not in contributors(number + 1):
                self.lost = max(self.lost, number)

    def keep(self, carry: bytes, clipped: Sequence[int]) -> None:
        """See `Carry`."""
        record, earlier = self._record, [replace(entry, carry=self.due) for entry in self._earlier[-1:]]
        entry = _Entry(
            record.training_round, record.base, self._levels, self._unanswered, tuple(clipped), carry, self.lost
        )
        self._store.write_sealed(self._name, encode(_File((*earlier, entry))))

    def _check_levels(self, last: _Entry | None, was_summed: bool) -> None:
        # Every job starts at level 0, which is all that a member without the file knows.
        number, before, clipped = 1, bytes(len(self._levels)), self._unanswered
        if last is not None:
            number, before = last.training_round, last.levels
            clipped = tuple(map(sum, zip(last.unanswered, last.clipped if was_summed else repeat(0), strict=False)))
        try:
            self._unanswered = follow_levels(before, self._levels, self._record.training_round - number, clipped)
        except RuleError as error:
            raise LearnerError(
                f"Refusing to contribute, because {error}. No honest job does that, and such scales could expose "
                f"this member's update. To leave the job, run: lepton job leave {self._job.id.hex()[:16]}"
            ) from error
