"""What the operator sees of the job that this member works on: losses, notes, progress and the last error."""

from collections.abc import Callable, Sequence

from node.base.types import Digest, OrgId

LOSSES_KEPT_MAX = 200


class Report:
    """Everything refers to the job `worked_on`, and stays after it ends."""

    def __init__(self, log: Callable[[str], None]) -> None:
        self._log = log
        self.worked_on: Digest | None = None
        self.loss: float | None = None
        self.losses: dict[int, float] = {}
        self.error = ""
        self.notes: tuple[str, ...] = ()
        self.progress: dict[OrgId, str] = {}
        """Each member's last progress report in the current round."""

    def begin(self, job: Digest) -> None:
        """Start reporting on another job."""
        self.worked_on, self.loss, self.error, self.notes = job, None, "", ()
        self.losses.clear()

    def on_trained(self, training_round: int, loss: float) -> None:
        """Record a round's training loss."""
        self.loss = self.losses[training_round] = loss
        if len(self.losses) > LOSSES_KEPT_MAX:
            del self.losses[next(iter(self.losses))]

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
