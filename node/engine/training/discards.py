"""Warns of the rounds of a job with narrow updates whose sums have wrapped, and were partly discarded."""

from typing import Final

from node.engine.training.missed_rounds import NOTES_MAX, ROUNDS_READ_MAX
from node.engine.training.report import result_warning
from node.ledger.contracts.contract import View
from node.ledger.contracts.training import JobView, training_round
from node.ledger.contracts.training.model_selection import discarded_before

_WRAPPED: Final = (
    "The average update outgrew its {bits}-bit range, so this round's training was discarded for {share} of the model "
    "({discarded:,} of {values:,} values). The next round has their full range. If this recurs, or was the last "
    "round, train again with bits = 32 in the job's [aggregation] table."
)


def describe_discard(job: JobView, discarded: int) -> str:
    """What it means that a round has lost this many values."""
    share = f"{discarded / job.length:.0%}" if 100 * discarded >= job.length else "under 1%"
    return _WRAPPED.format(bits=job.aggregation.bits, share=share, discarded=discarded, values=job.length)


def discard_warnings(training: View, job: JobView) -> list[str]:
    """A warning for each of the latest discards that the ledger knows, because the next round has reported it."""
    if not job.options.rotates or job.current is None:
        return []
    last = job.current.training_round
    warnings = []
    for number in range(max(1, last - ROUNDS_READ_MAX), last):
        following = training_round(training, job.id, number + 1)
        if following is not None and (discarded := discarded_before(following)):
            warnings.append(result_warning(number, describe_discard(job, discarded)))
    return warnings[-NOTES_MAX:]
