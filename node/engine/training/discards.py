"""Warns of the rounds of a job with narrow updates whose sums have wrapped, and were partly discarded."""

from collections.abc import Mapping
from typing import Any, Final

from node.base.messages import has_code
from node.engine.training.missed_rounds import NOTES_MAX, ROUNDS_READ_MAX
from node.engine.training.report import RESULT_CODE, result_warning
from node.ledger.contracts.contract import View
from node.ledger.contracts.training import JobView, training_round
from node.ledger.contracts.training.model_selection import discarded_before

_WRAPPED: Final = (
    "The average update outgrew its {bits}-bit range, so this round's training was discarded for {share} of the model "
    "({discarded:,} of {values:,} values). Any later round gets a wider range. If this recurs, or was the "
    "last round, train again with bits = 32 in the job's [aggregation] table."
)


def describe_discard(job: JobView, discarded: int) -> str:
    """What it means that a round has lost this many values."""
    share = f"{discarded / job.length:.0%}" if 100 * discarded >= job.length else "under 1%"
    return _WRAPPED.format(bits=job.aggregation.bits, share=share, discarded=discarded, values=job.length)


def discard_warnings(training: View, job: JobView, status: Mapping[str, Any]) -> list[str]:
    """A warning for each of the latest discards.

    The ledger knows those that a later round has reported. Only this member's training `status` has the last round's.
    """
    if not job.options.rotates or job.current is None:
        return []
    last = job.current.training_round
    warnings = []
    for number in range(max(1, last - ROUNDS_READ_MAX), last):
        following = training_round(training, job.id, number + 1)
        if following is not None and (discarded := discarded_before(following)):
            warnings.append(result_warning(number, describe_discard(job, discarded)))
    if status["worked_on"] == job.id.hex():
        warnings += [note for note in status["notes"] if has_code(note, RESULT_CODE) and note not in warnings]
    return warnings[-NOTES_MAX:]
