"""Reads a job's timing and its metrics for every round from the member's folder.

The operator API returns only the latest rounds, because it shares the event loop with consensus. This uses a thread.
"""

import asyncio
import math
import time
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from statistics import median

from node.app.folder.settings import Folder
from node.app.jobs.block_times import end_of, time_of
from node.base.ml.metrics import BUILT_IN_METRICS, Evaluation
from node.base.types import Digest
from node.edge.storage import SqliteReader
from node.engine.training.boosting_log import DONE, BoostingLog
from node.engine.training.files import read_losses, read_metrics, read_pooled
from node.learning.spec.job import JobSpec
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from node.ledger.contracts.training.scores import published_score

PLOTTED_ROUNDS_MAX = 1_000
"""A longer job is sampled at equal intervals."""
TIMED_ROUNDS = 20
"""How many of the latest rounds are timed."""
STALLED_MS = 30_000
"""A round that has taken this much more than three times the usual gets no estimate."""

Curve = Mapping[int, float]
"""Values by round."""


@dataclass(frozen=True, slots=True)
class Timing:
    """A job's times in ledger time. None where one doesn't apply, or this member lacks the block."""

    proposed_ms: int | None
    started_ms: int | None
    ended_ms: int | None
    round_ms: int | None
    """The median duration of the latest rounds, which a pause does not distort."""
    remaining_ms: int | None


@dataclass(frozen=True, slots=True)
class Metrics:
    """A job's curves. Round 0, whose model is untrained, is left out."""

    stride: int
    best_round: int | None
    mean: Curve
    """The mean of the published values, weighted by row count."""
    published: Mapping[str, Curve]
    """The selection metric by member."""
    local: Mapping[str, Curve]
    """This member's metrics on its held-out rows, by name."""
    training_loss: Curve
    pooled: Mapping[str, Curve] = field(default_factory=dict)
    """A tree job's loss on all members' `training` and `validation` rows. Its rounds are boosting rounds."""
    scorers: Mapping[int, frozenset[str]] = field(default_factory=dict)
    """The members whose scores are in each round's `mean`."""


async def read_timings(folder: Path, jobs: Sequence[str]) -> dict[str, Timing]:
    """The timing of each job, by its full id."""

    def read() -> dict[str, Timing]:
        with closing(SqliteReader(Folder(folder).ledger, frozen=True)) as reader:
            return {id_: _timing(reader, _job(reader, id_)) for id_ in jobs}

    return await asyncio.to_thread(read) if jobs else {}


async def read_proposal_times(folder: Path, jobs: Sequence[str]) -> dict[str, int | None]:
    """When each job was proposed. Much cheaper than `read_timings`."""

    def read() -> dict[str, int | None]:
        with closing(SqliteReader(Folder(folder).ledger, frozen=True)) as reader:
            return {id_: time_of(reader, _job(reader, id_).proposed) for id_ in jobs}

    return await asyncio.to_thread(read)


async def read_curves(folder: Path, id_: str) -> Metrics:
    """The published and local metrics of the job with this full id."""
    return await asyncio.to_thread(_metrics, Folder(folder), id_)


def plotted_rounds(last: int, best: int | None) -> tuple[list[int], int]:
    """The rounds to plot, which include the first, the best and the last two, and the interval between the others."""
    stride = max(1, math.ceil(last / PLOTTED_ROUNDS_MAX))
    numbers = {*range(stride, last, stride), 1, best or 0, last - 1, last}
    return sorted(number for number in numbers if 0 < number <= last), stride


def _job(reader: SqliteReader, id_: str) -> training.JobView:
    job = training.job(view(reader, training.TRAINING.name), Digest(bytes.fromhex(id_)))
    assert job is not None, "the daemon has listed this job"
    return job


def _metrics(folder: Folder, id_: str) -> Metrics:
    with closing(SqliteReader(folder.ledger, frozen=True)) as reader:
        job, entries = _job(reader, id_), view(reader, training.TRAINING.name)
        if job.exact:
            return _boosting_metrics(folder, job)
        best = None if job.best is None else job.best.training_round
        numbers, stride = plotted_rounds(min(job.training_round, job.terms.rounds), best)
        records = {number: training.metrics_of(entries, job.id, number) for number in numbers}
    selection = JobSpec.of(job).selection
    rows = {approval.org: approval.rows for approval in job.approvals}
    published: dict[str, dict[int, float]] = {org: {} for org in job.terms.participants}
    mean = {}
    scorers: dict[int, frozenset[str]] = {}
    for number, record in records.items():
        steps = {report.org: report.steps for report in (record.reported if record else ())}
        for org, one in steps.items():
            published[org][number] = selection.value_of(one)
        if (score := published_score(steps, rows, job.aggregation.max_byzantine, selection)) is not None:
            mean[number] = score
            scorers[number] = frozenset(steps)
    pooled = read_pooled(folder.models, job.id).by_round if job.is_pooled else {}
    for number in numbers:
        if number in pooled and selection.name in pooled[number].means:
            mean[number] = pooled[number].means[selection.name]
            scorers[number] = frozenset(pooled[number].members)
    evaluations, losses = _evaluations(folder, job), read_losses(folder.models, job.id)
    return Metrics(
        stride,
        best,
        mean,
        published,
        _by_name({number: evaluations[number] for number in numbers if number in evaluations}),
        {number: losses[number] for number in numbers if math.isfinite(losses.get(number, math.nan))},
        scorers=scorers,
    )


def _boosting_metrics(folder: Folder, job: training.JobView) -> Metrics:
    log = BoostingLog(folder.models, job.id)
    # The daemon has stored the result when it described the job.
    if (progress := log.result(None) or log.progress()) is None:
        return Metrics(1, None, {}, {}, {}, {})
    numbers, stride = plotted_rounds(progress.rounds, progress.best_round)
    evaluations = {number: evaluation for number, evaluation in log.evaluations().items() if number > 0}
    if progress.stage == DONE and (final := _evaluations(folder, job).get(job.training_round)) and progress.best_round:
        evaluations[progress.best_round] = final
    losses = {"training": progress.training_loss, "validation": progress.validation_loss}
    pooled = {rows: {at: curve[at] for at in numbers if at < len(curve)} for rows, curve in losses.items()}
    # Without early stopping, a model keeps every round, whichever is best.
    trees = JobSpec.of(job).trees
    has_best = trees is not None and bool(trees.early_stopping_rounds) and job.state is not training.JobState.FAILED
    best = progress.best_round if has_best else None
    return Metrics(stride, best, {}, {}, _by_name(evaluations), {}, pooled)


def _evaluations(folder: Folder, job: training.JobView) -> dict[int, Evaluation]:
    try:
        return read_metrics(folder.models, job.id)
    except TypeError, ValueError:
        # The daemon logs a corrupt file.
        return {}


def _by_name(evaluations: Mapping[int, Evaluation]) -> dict[str, dict[int, float]]:
    curves: dict[str, dict[int, float]] = {}
    for number, evaluation in evaluations.items():
        for name in (*evaluation.metrics, *BUILT_IN_METRICS):
            if (value := evaluation.value_of(name)) is not None and math.isfinite(value):
                curves.setdefault(name, {})[number] = value
    return curves


def _timing(reader: SqliteReader, job: training.JobView) -> Timing:
    proposed_ms = time_of(reader, job.proposed)
    if job.current is None:
        return Timing(proposed_ms, None, None, None, None)
    entries, last = view(reader, training.TRAINING.name), job.current.training_round
    ended_ms = None if job.active else end_of(reader, job.id, job.current.opened_ms)
    # A tree job's page shows the time of its sums only as the time that remains.
    recent = range(max(0, last - (TIMED_ROUNDS if job.active or not job.exact else 0)), last)
    # A round ends when the next one opens.
    following = {number: training.training_round(entries, job.id, number + 1) for number in recent}
    closed_ms = {number: record.opened_ms for number, record in following.items() if record is not None}
    if ended_ms is not None and job.current.model is not None:
        closed_ms[last] = ended_ms
    ends = [closed_ms[number] for number in (*recent, last) if number in closed_ms]
    round_ms = round(median(later - earlier for earlier, later in pairwise(ends))) if len(ends) > 1 else None
    is_stalled = job.shortfall or time.time() * 1000 - job.current.opened_ms > 3 * (round_ms or 0) + STALLED_MS
    rounds_left = job.terms.rounds - last + 1 if job.active and not is_stalled else 0
    if job.chained and rounds_left and job.sums:
        # The terms limit the sums, of which each round has had this many on average.
        rounds_left = math.ceil((job.terms.rounds - job.sums) / (job.sums / (last - 1)))
    remaining_ms = round_ms * rounds_left if round_ms is not None and rounds_left > 0 else None
    return Timing(proposed_ms, time_of(reader, job.started), ended_ms, round_ms, remaining_ms)
