"""What the operator sees of the job that this member works on: losses, notes, progress and the last error."""

from collections.abc import Callable, Sequence
from typing import Any

from node.base.messages import Message, has_code, is_detail, recognize
from node.base.ml.precision import CLIPPED_CODE
from node.base.types import Digest, OrgId
from node.engine.training.activities import ACTIVITIES
from node.ledger.contracts.training import JobView

LOSSES_KEPT_MAX = 200
RESULT_CODE = "round-result"


def result_warning(training_round: int, note: str) -> str:
    """An algorithm's note on the result of a round, as a warning unless it is a detail."""
    if is_detail(note):
        return Message(f"Round {training_round}: ", note)
    return Message.finding(RESULT_CODE, "Round {round}: {note}", round=training_round, note=note)


class Report:
    """Everything refers to the job `worked_on`, and stays after it ends."""

    def __init__(self, log: Callable[[str], None]) -> None:
        self._log = log
        self.worked_on: Digest | None = None
        self.loss: float | None = None
        self.losses: dict[int, float] = {}
        self.error = ""
        self.round_errors: dict[tuple[Digest, int], str] = {}
        """Why this member could not train in recent rounds, by job and round."""
        self.notes: tuple[str, ...] = ()
        self.progress: dict[OrgId, str] = {}
        """Each member's last progress report in the current round."""
        self._warned_job: Digest | None = None
        self._warnings: tuple[str, ...] = ()
        self._result_notes: tuple[str, ...] = ()

    @property
    def warnings(self) -> tuple[str, ...]:
        """The algorithm's latest warnings about this member's update. They never leave this member."""
        return self._warnings if self._warned_job == self.worked_on else ()

    def of(self, job: JobView) -> Report:
        """Where a job reports. A query only writes to the log, so that the status remains that of training."""
        return self if job.study is None else Report(self._log)

    def begin(self, job: Digest) -> None:
        """Start reporting on another job."""
        self.worked_on, self.loss, self.error, self.notes = job, None, "", ()
        self.losses.clear()
        self._result_notes = ()

    def on_trained(self, training_round: int, loss: float) -> None:
        """Record a round's training loss."""
        self.loss = self.losses[training_round] = loss
        if len(self.losses) > LOSSES_KEPT_MAX:
            del self.losses[next(iter(self.losses))]

    def on_round_error(self, job: Digest, training_round: int, error: str) -> None:
        """Record why this member has no update for a round."""
        self.round_errors[job, training_round] = error
        if len(self.round_errors) > LOSSES_KEPT_MAX:
            del self.round_errors[next(iter(self.round_errors))]

    def on_notes(self, notes: Sequence[str]) -> None:
        """Replace the notes on the data, and log them."""
        self.notes = tuple(notes)
        for note in notes:
            self._log(note)

    def on_data_error(self, reason: str) -> None:
        """Record an error, and log it if it is new. An empty reason clears it."""
        if reason and reason != self.error:
            self._log(reason)
        self.error = reason

    def on_warnings(self, job: Digest, warnings: Sequence[str]) -> None:
        """Replace the warnings about the update. Only a job's first ones are logged, and its first clipping.

        The latest clipping stays in the status, because its effect stays in the model.
        """
        is_first = self._warned_job != job
        earlier = [] if is_first else _clipping_among(self._warnings)
        clipping = _clipping_among(warnings)
        for warning in warnings:
            if is_first or (warning in clipping and not earlier):
                self._log(warning)
        self._warned_job = job
        self._warnings = tuple(warnings) if clipping else (*earlier, *warnings)

    def on_result(self, training_round: int, notes: Sequence[str]) -> None:
        """Log the warnings about a round's result, and show the latest ones until the next job."""
        if notes:
            self._result_notes = tuple(result_warning(training_round, note) for note in notes)
            self._log(" ".join(self._result_notes))

    def status(self, current: JobView | None, error: str, failing: dict[str, str], notes: list[str]) -> dict[str, Any]:
        """The JSON for `lepton status`, given the current job, its error and the other parts' notes."""
        status: dict[str, Any] = {
            "job": None,
            "training_round": 0,
            "phase": "idle",
            "progress": {},
            "loss": self.loss,
            "losses": dict(self.losses),
            "trouble": error,
            "failing_jobs": failing,
            "notes": [*self.notes, *self.warnings, *self._result_notes, *notes],
            "boosting": None,
            "worked_on": None if self.worked_on is None else self.worked_on.hex(),
        }
        if current is not None and current.current is not None:
            status |= {
                "job": current.id.hex(),
                "training_round": current.shown_round,
                "phase": current.current.phase.name.lower(),
                "progress": {org: recognize(line, ACTIVITIES) for org, line in self.progress.items()},
            }
        return status


def _clipping_among(warnings: Sequence[str]) -> list[str]:
    return [warning for warning in warnings if has_code(warning, CLIPPED_CODE)]
