"""Explains why training rounds closed without a participant's update, or had full width."""

from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from itertools import groupby, takewhile
from typing import Final

from node.base.messages import Message
from node.base.types import Digest, OrgId
from node.engine.training.late_members import always_last_notes, always_late_note
from node.learning.spec.job import JobSpec
from node.ledger.contracts.contract import View
from node.ledger.contracts.training import JobView, TrainingRound, training_round
from node.ledger.contracts.training.protected_store import round_format

ROUNDS_READ_MAX: Final = 200
NOTES_MAX: Final = 10
MISSED_CODE: Final = "rounds-missed"

_ABSENT: Final = Message.of("it was offline, or not ready to train")
"""The ledger doesn't say why."""


def why_missed(job: JobView, record: TrainingRound, org: OrgId, error: str | None = None) -> str | None:
    """Why a closed round lacks this participant's update. None if it has it, or the participant has left the job.

    Only that member knows its `error` in the round, which is empty if it had none.
    """
    if org in record.candidates or (org not in record.cohort and job.is_left_out(org)):
        return None
    setting = Message.of("the job's deadline_ms = {deadline}", deadline=job.terms.progress_deadline_ms)
    if error:
        return f"it could not train: {error.rstrip('.')}"
    if org not in record.dropped:
        return _ABSENT
    if any(commitment.org == org for commitment in record.commitments):
        return Message.of("it committed an update, but did not deliver it or its sum within {setting}", setting=setting)
    if (cutoff_ms := JobSpec.of(job).cutoff_ms) is not None:
        cause = Message.of("it did not finish within the job's time limit of {seconds:g} s", seconds=cutoff_ms / 1000)
        if error is None:
            cause = Message.of("{cause}, could not train", cause=cause)
        return Message.of("{cause}, or showed no progress for {setting}", cause=cause, setting=setting)
    if error is None:
        return Message.of(
            "it showed no progress for {setting}, or could not train. `{lepton job logs elsewhere}` there says which",
            setting=setting,
        )
    return (
        f"it showed no progress for {setting}. It was offline, or its training used no CPU time, as when it waits "
        "for storage. To allow for that, raise deadline_ms in the job file"
    )


def missed_round_notes(training: View, job: JobView, offline: Container[str]) -> tuple[str, ...]:
    """A note for each of the latest runs of rounds that a participant missed for one cause.

    `offline` has the members that this one cannot reach now. That explains only an absence that still lasts.
    """
    records = _closed(training, job, range(max(1, job.training_round - ROUNDS_READ_MAX), job.training_round + 1))
    notes: list[tuple[int, str]] = []
    always_late = always_last_notes(training, job, records)
    for org in job.terms.participants:
        causes = [(why_missed(job, record, org), record.training_round) for record in records]
        absence = list(takewhile(lambda entry: entry[0] is not None, reversed(causes)))
        if job.active and absence and org in offline:
            _, first = absence[-1]
            note = Message.note(MISSED_CODE, "{org} is offline since round {round}.", org=org, round=first)
            notes.append((first, note))
            del causes[-len(absence) :]
        elif (late := always_late_note(job, records, org)) is not None:
            first, note = late
            always_late.append(note)
            causes = [(cause, number) for cause, number in causes if number < first]
        for cause, run in groupby(causes, lambda entry: entry[0]):
            numbers = [number for _, number in run]
            if cause is not None:
                is_ongoing = job.active and numbers[-1] == records[-1].training_round
                notes.append((numbers[0], _run_note(org, numbers, cause, is_ongoing=is_ongoing)))
    return (*always_late[:NOTES_MAX], *(note for _, note in sorted(notes)[-NOTES_MAX:]))


def full_width_notes(training: View, job: JobView) -> tuple[str, ...]:
    """A note on the latest rounds of a narrow job that had full width, because a participant did not measure."""
    if not job.options.measures:
        return ()
    numbers = range(max(1, job.training_round - ROUNDS_READ_MAX), job.training_round + 1)
    formats = (round_format(training, job.id, number) for number in numbers)
    participants = set(job.terms.participants)
    wide = [one.training_round for one in formats if one.levels is not None and one.measured != participants]
    notes = []
    for _, run in groupby(enumerate(wide), lambda entry: entry[1] - entry[0]):
        consecutive = [number for _, number in run]
        template = "Updates had 32 bits instead of {bits} in {rounds}, because a participant was absent."
        rounds = _rounds(consecutive)
        if job.active and consecutive[-1] == job.training_round:
            # The note stays the same however long the absence gets, so that `job watch` doesn't repeat it.
            template = "Updates have 32 bits instead of {bits} since {rounds}, because a participant is absent."
            rounds = _rounds(consecutive[:1])
        notes.append(Message.note("rounds-at-full-width", template, bits=job.aggregation.bits, rounds=rounds))
    return tuple(notes[-NOTES_MAX:])


def _rounds(numbers: Sequence[int]) -> str:
    if len(numbers) == 1:
        return Message.of("round {number}", number=numbers[0])
    return Message.of("rounds {first} to {last}", first=numbers[0], last=numbers[-1])


def _run_note(org: OrgId, numbers: Sequence[int], cause: str, *, is_ongoing: bool) -> str:
    if is_ongoing and cause == _ABSENT:
        # The note stays the same however long the absence gets, so that `job watch` doesn't repeat it.
        template = "{org} is online, but has not been ready to train since round {round}. It may be loading its data."
        return Message.note(MISSED_CODE, template, org=org, round=numbers[0])
    rounds = _rounds(numbers)
    return Message.note(MISSED_CODE, "{org} missed {rounds}, because {cause}.", org=org, rounds=rounds, cause=cause)


class MissedRounds:
    """Logs each round that this member misses, once it has closed."""

    def __init__(self, org: OrgId, log: Callable[[Digest, str], None]) -> None:
        self._org, self._log = org, log
        self._next: dict[Digest, int] = {}
        """The first round that was still open, for each active job."""

    def follow(self, training: View, job: JobView, errors: Mapping[tuple[Digest, int], str]) -> None:
        """Take note of a job's new state. `errors` says why this member could not train, by job and round."""
        first = self._next.pop(job.id, None)
        if job.active:
            self._next[job.id] = job.training_round
        if first is None:
            return
        numbers = range(max(1, first, job.training_round - ROUNDS_READ_MAX), job.training_round + (not job.active))
        for record in _closed(training, job, numbers):
            if cause := why_missed(job, record, self._org, errors.get((job.id, record.training_round), "")):
                self._log(job.id, f"This member missed round {record.training_round}, because {cause}.")


def _closed(training: View, job: JobView, numbers: Iterable[int]) -> list[TrainingRound]:
    # No round of an exact job closes without a participant.
    records = (training_round(training, job.id, number) for number in (() if job.exact else numbers))
    return [record for record in records if record is not None and record.model is not None]
