"""Names the members that a job's time limit affects in every round. The ledger has no member's steps or times."""

from collections.abc import Sequence
from itertools import pairwise, takewhile
from typing import Final

from node.base.messages import Message
from node.base.types import OrgId
from node.learning.spec.job import JobSpec
from node.ledger.contracts.contract import View
from node.ledger.contracts.training import JobView, TrainingRound
from node.ledger.contracts.training.protected_store import round_format

LATE_CODE: Final = "always-late"
LATE_ROUNDS_MIN: Final = 3
"""Fewer late rounds in a row may be chance."""


def always_late_note(job: JobView, records: Sequence[TrainingRound], org: OrgId) -> tuple[int, str] | None:
    """If the latest of these closed rounds all closed without this member: the first of them, and a note."""
    if (cutoff_ms := JobSpec.of(job).cutoff_ms) is None or job.is_left_out(org):
        return None
    missed = list(takewhile(lambda record: org not in _commit_order(record), reversed(_trained(job, records))))
    # A member that is offline is dropped only once, and is then absent.
    if sum(org in record.dropped for record in missed) < LATE_ROUNDS_MIN:
        return None
    first = missed[-1].training_round
    # The note stays the same however long that lasts, so that `job watch` doesn't repeat it.
    template = (
        "{org} has been late in every round since round {round}, so the model doesn't learn from its data. Unless its "
        "training fails, it needs more than the time limit of {seconds} s."
    )
    return first, Message.note(LATE_CODE, template, org=org, round=first, seconds=f"{cutoff_ms / 1000:g}")


def always_last_notes(training: View, job: JobView, records: Sequence[TrainingRound]) -> list[str]:
    """In a job with `steps_min`, a note if one member finished last in the latest rounds, which all took too long."""
    limit = JobSpec.of(job).time_limit
    if limit is None or limit.steps_min is None:
        return []
    # A round lasts until the next one opens.
    opened = [record.opened_ms for record in records]
    if job.current is not None and job.current.model is None:
        opened.append(job.current.opened_ms)
    rounds = list(zip(_trained(job, records), pairwise(opened), strict=False))
    streak: list[int] = []
    org = None
    for record, (begin_ms, end_ms) in reversed(rounds):
        *others, last = _finishing_order(training, job, record)
        if not others or org not in (None, last) or end_ms - begin_ms < 1000 * limit.seconds:
            break
        org = last
        streak.append(record.training_round)
    if len(streak) < LATE_ROUNDS_MIN:
        return []
    template = (
        "{org} has finished last in every round since round {round}, and each took over {seconds} s. If the time "
        "limit cuts its training short, the model learns less from its data. `{lepton job logs elsewhere}` there has "
        "its steps."
    )
    return [Message.note(LATE_CODE, template, org=org, round=min(streak), seconds=f"{limit.seconds:g}")]


def _trained(job: JobView, records: Sequence[TrainingRound]) -> list[TrainingRound]:
    return [record for record in records if record.training_round <= job.terms.rounds]


def _finishing_order(training: View, job: JobView, record: TrainingRound) -> list[OrgId]:
    """With narrow updates, nobody commits before all have measured, so only the measures show who was last."""
    format_ = round_format(training, job.id, record.training_round)
    if format_.measured == set(job.terms.participants):
        return [measure.org for measure in format_.measures]
    return _commit_order(record)


def _commit_order(record: TrainingRound) -> list[OrgId]:
    return [commitment.org for commitment in record.commitments]
