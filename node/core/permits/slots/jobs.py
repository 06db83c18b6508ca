"""The slots of a training job or a query."""

from dataclasses import dataclass

from node.base.messages import Message
from node.core.permits.slots.slot import Slot


@dataclass(frozen=True, slots=True)
class PinSlot(Slot):
    """For the terms with which it began. Like its files, it has only the short id, so no second job can claim those."""

    KEY = "job {job:.16} terms"
    DESCRIPTION = "the privacy cost of {work} {job:.8}"
    HAS_LEFT = False

    job: bytes


@dataclass(frozen=True, slots=True)
class FilesSlot(Slot):
    """For the id and terms of the job whose files are stored under this short id. It can precede the approval."""

    KEY = "job {job:.16} files"
    DESCRIPTION = "the claim to the files of {work} {job:.8}"
    HAS_LEFT = False

    job: bytes


@dataclass(frozen=True, slots=True)
class JobKeySlot(Slot):
    """For the one statement that this member signs about its job key for a query."""

    KEY = "job {job} key"
    DESCRIPTION = "the signed public key for {work} {job:.8}"
    HAS_LEFT = False

    job: bytes


@dataclass(frozen=True, slots=True)
class InputSlot(Slot):
    """For the statistics of round 0, or the root of a later update. A root is keyed by its update's secret seed."""

    KEY = "job {job} round {training_round} input"
    DESCRIPTION = "the contribution to round {training_round} of {work} {job:.8}"
    HAS_LEFT = True

    job: bytes
    training_round: int

    def describe(self, work: str) -> str:
        if self.training_round == 0:
            return Message.of("statistics for {work} {job:.8}", work=work, job=self.job.hex())
        return Slot.describe(self, work)


@dataclass(frozen=True, slots=True)
class SealSlot(Slot):
    """For the salted digest of the masked total and the seed commitments of a query's sum, counted from 1.

    It names no round, because a forged ledger could begin another one before a sum that is already open.
    """

    KEY = "job {job} sum {number} seal"
    DESCRIPTION = "the contribution to sum {number} of {work} {job:.8}"
    HAS_LEFT = True

    job: bytes
    number: int


@dataclass(frozen=True, slots=True)
class CommitmentSlot(Slot):
    """For what a commitment publishes: the root, the score, the peak and the clip count."""

    KEY = "job {job} round {training_round} commitment {attempt}"
    DESCRIPTION = "the checksum and any metrics for round {training_round} of {work} {job:.8}"
    HAS_LEFT = True

    job: bytes
    training_round: int
    attempt: int


@dataclass(frozen=True, slots=True)
class MeasureSlot(Slot):
    """For a base model, and the digest of the only measure of an update of it."""

    KEY = "job {job} round {training_round} measure {attempt}"
    DESCRIPTION = "the masked peaks of the update for round {training_round} of {work} {job:.8}"
    HAS_LEFT = True

    job: bytes
    training_round: int
    attempt: int


@dataclass(frozen=True, slots=True)
class CrashSlot(Slot):
    """For one of the few different crashes of a job's program that its proposer may learn of."""

    KEY = "job {job} crash {number}"
    DESCRIPTION = "a crash report of the program of {work} {job:.8}"
    HAS_LEFT = True

    job: bytes
    number: int


@dataclass(frozen=True, slots=True)
class EndSlot(Slot):
    """Marks an ended job, whose inputs the journal may lack. It gets no further ones."""

    KEY = "job {job} ended"
    DESCRIPTION = "the end of {work} {job:.8}"
    HAS_LEFT = False

    job: bytes


@dataclass(frozen=True, slots=True)
class ResultSlot(Slot):
    """For a query's result, or the one of a training job that may be validated. Without one, its digest is empty."""

    KEY = "job {job} result"
    DESCRIPTION = "the checksum of the result of {work} {job:.8}"
    HAS_LEFT = False

    job: bytes
