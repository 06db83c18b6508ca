"""How a training round opens, moves from phase to phase, loses members, and closes. `rounds` decides when."""

from dataclasses import dataclass, replace

from node.base.types import ZERO_DIGEST, Digest, OrgId
from node.ledger.contracts.contract import Context, Rejected
from node.ledger.contracts.training.data_rights import leave_out
from node.ledger.contracts.training.model_selection import is_judged, judge, record_figure
from node.ledger.contracts.training.store import (
    JobView,
    early_key,
    emit,
    job_key,
    leaf_values_max,
    proposed_key,
    round_key,
)
from node.ledger.contracts.training.types import (
    EXPONENT_MAX,
    EXPONENT_MIN,
    EXPONENT_STEP_MAX,
    PEAK_ABOVE_MAX,
    Commit,
    Commitment,
    EarlyCommits,
    Job,
    JobState,
    JobTerms,
    Phase,
    Proposed,
    TrainingRound,
    Version,
    leaf_count,
    more_than_third,
)
from node.ledger.contracts.training.weights import map_ranges, relieve, without


@dataclass(slots=True)
class OpenRound:
    """The open training round and its job, as a transaction changes them."""

    context: Context
    id: Digest
    terms: JobTerms
    job: Job
    round: TrainingRound

    def save(self) -> None:
        """Write the training round and the job to the state."""
        self.context.store(round_key(self.id, self.round.training_round), self.round)
        self.context.store(job_key(self.id), self.job)

    def move(self, phase: Phase) -> None:
        """Enter a phase. Complaints from the previous one no longer count."""
        self.round = replace(self.round, phase=phase, lates=(), missing=())
        emit(self.context, "phase", self.id, self.round.training_round, phase.name.lower())

    @property
    def is_judging(self) -> bool:
        """Whether this is the round after the last one, in which members only judge its model."""
        return self.round.training_round > self.terms.rounds

    def end(self) -> None:
        """End the job with the models that it has. The open training round leaves none."""
        self.job = _done(self.context, self.id, self.job, self.round.training_round - 1)

    def fail(self, reason: str) -> None:
        """End the job as failed, unless all that is left to do is to judge its last model."""
        if self.is_judging:
            self.end()
            return
        self.job = replace(self.job, state=JobState.FAILED, reason=reason)
        emit(self.context, "failed", self.id, self.round.training_round, reason)


def open_round(context: Context, id_: Digest, terms: JobTerms, job: Job, exponent: int | None = None) -> None:
    """Open training round `job.training_round` for all participants that are not absent, and store both records.

    Participants that may no longer use their data are left out from now on.
    """
    job = leave_out(context, id_, job, terms.purpose)
    gone = {*job.absent, *(left.org for left in job.left_out)}
    cohort = tuple(org for org in terms.participants if org not in gone and org in context.members.keys)
    if len(cohort) < terms.minimum:
        if job.training_round > terms.rounds:
            context.store(job_key(id_), _done(context, id_, job, terms.rounds))
            return
        left = "1 member is" if len(cohort) == 1 else f"{len(cohort)} members are"
        reason = f"{left} left and the job asks for {terms.minimum}"
        context.store(job_key(id_), replace(job, state=JobState.FAILED, reason=reason))
        emit(context, "failed", id_, job.training_round, reason)
        return
    used = terms.exponent if exponent is None else exponent
    opened = _opened(job.training_round, cohort, used, job.model or ZERO_DIGEST, context.time_ms)
    context.store(round_key(id_, job.training_round), opened)
    context.store(job_key(id_), job)
    emit(context, "opened", id_, job.training_round)


def _opened(number: int, cohort: tuple[OrgId, ...], exponent: int, base: Digest, time_ms: int) -> TrainingRound:
    return TrainingRound(
        training_round=number,
        phase=Phase.COMMITTING,
        attempt=0,
        cohort=cohort,
        exponent=exponent,
        base=base,
        opened_ms=time_ms,
        commitments=(),
        lates=(),
        missing=(),
        candidates=(),
        dropped=(),
        ranges=(),
        prepared=(),
        haves=(),
        conflicts=(),
        model=None,
    )


def next_round(job: JobView, model: Digest) -> TrainingRound | None:
    """The training round that opens when the current one closes with `model`; None if it does not close yet, or ends
    the job."""
    closing = job.current
    if closing is None or closing.phase is not Phase.CLOSING:
        return None
    if closing.training_round == job.terms.rounds and job.best is None:
        return None
    gone = {*job.absent, *(left.org for left in job.left_out)}
    cohort = tuple(org for org in job.terms.participants if org not in gone)
    return _opened(closing.training_round + 1, cohort, exponent_after(closing), model, closing.opened_ms)


def add_commitment(open_: OpenRound, org: OrgId, asked: Commit) -> None:
    """Record a commitment that has been checked."""
    made = Commitment(org, asked.root, asked.peak_exponent, asked.clipped)
    open_.round = replace(open_.round, commitments=(*open_.round.commitments, made))


def _take_early_commits(context: Context, id_: Digest) -> None:
    """Count the commitments that were kept for the training round that has just opened, if it did."""
    kept = context.load(EarlyCommits, early_key(id_))
    if kept is None:
        return
    context.delete(early_key(id_))
    job = context.load(Job, job_key(id_))
    if job is None or job.state is not JobState.TRAINING:
        return
    open_ = load_open(context, id_)
    for early in kept.made:
        if early.asked.base == open_.round.base and early.org in open_.round.cohort:
            if early.asked.figure is not None:
                record_figure(context, id_, open_.round.training_round - 1, early.org, early.asked.figure)
            add_commitment(open_, early.org, early.asked.commit)
    end_committing(open_)
    open_.save()


def load_open(context: Context, id_: Digest) -> OpenRound:
    """The job's open training round. Raises `Rejected`."""
    proposed, job = context.load(Proposed, proposed_key(id_)), context.load(Job, job_key(id_))
    if proposed is None or job is None:
        raise Rejected("unknown-job", "no job has this id; list the jobs to see theirs")
    if job.state not in (JobState.PREPARING, JobState.TRAINING):
        raise Rejected("wrong-state", f"the job is {job.state.name.lower()}: no training round is open")
    found = context.load(TrainingRound, round_key(id_, job.training_round))
    assert found is not None, "an active job has an open training round"
    return OpenRound(context, id_, proposed.terms, job, found)


def committed(round_: TrainingRound) -> set[OrgId]:
    """The members that have committed."""
    return {commitment.org for commitment in round_.commitments}


def awaited_in(round_: TrainingRound) -> set[OrgId]:
    """Members for which the current phase waits: to commit, to report a sum, or to serve one."""
    if round_.phase is Phase.COMMITTING:
        return set(round_.cohort) - committed(round_) - set(round_.dropped)
    if round_.phase is Phase.REDUCING:
        return {range_.reducer for range_ in round_.ranges if range_.root is None}
    if round_.phase is Phase.CLOSING:
        return {range_.reducer for range_ in round_.ranges if range_.start < range_.stop}
    return set()


def _miss(open_: OpenRound, member: OrgId, why: str) -> None:
    """Leave a member out of the next training rounds until it calls `present`."""
    if member not in open_.job.absent:
        open_.job = replace(open_.job, absent=tuple(sorted((*open_.job.absent, member))))
    emit(open_.context, why, open_.id, open_.round.training_round, member)


def remove_from_cohort(open_: OpenRound, member: OrgId) -> None:
    """Remove a member from the cohort, so that quorums no longer count on it. All others must report again."""
    round_ = open_.round
    cohort = tuple(org for org in round_.cohort if org != member)
    open_.round = replace(round_, cohort=cohort, attempt=round_.attempt + 1, lates=(), missing=(), haves=())
    if round_.phase is Phase.CLOSING:
        # The contributors are final, and its sum may still be available.
        _miss(open_, member, "late")
        return
    if round_.phase is Phase.COMMITTING:
        commitments = tuple(made for made in round_.commitments if made.org != member)
        open_.round = replace(open_.round, commitments=commitments)
    drop(open_, member, "late")


def relieve_reducer(open_: OpenRound, member: OrgId) -> bool:
    """Give the ranges of a reducer that cannot get another member's leaves to a third member, if there is one.

    Either of the two may be at fault, so both remain contributors. If the third member cannot get the leaves either,
    there are two complaints. The accused member never gets the ranges, so that it gains nothing by withholding leaves.
    """
    round_ = open_.round
    accused = {complaint.member for complaint in round_.missing if complaint.by == member}
    others = [org for org in round_.candidates if org != member and org not in accused]
    if not accused or not others:
        return False
    give_ranges(open_, member, others)
    return True


def stand_ins(round_: TrainingRound, member: OrgId) -> list[OrgId]:
    """Who may take the ranges that a reducer passes on; nobody unless it owes a sum and misses somebody's leaves.

    A member that has complained takes none, so that ranges cannot go round in a circle.
    """
    accused = {complaint.member for complaint in round_.missing if complaint.by == member}
    if not accused or member not in awaited_in(round_):
        return []
    involved = accused | {complaint.by for complaint in round_.missing}
    return [org for org in round_.candidates if org not in involved]


def give_ranges(open_: OpenRound, member: OrgId, others: list[OrgId]) -> None:
    """Give the ranges that `member` has not summed to the next of `others`."""
    round_ = open_.round
    ranges = relieve(round_.ranges, member, others, round_.candidates)
    open_.round = replace(round_, attempt=round_.attempt + 1, ranges=ranges, lates=())
    emit(open_.context, "relieved", open_.id, round_.training_round, member)


def hand_over(open_: OpenRound, member: OrgId, why: str) -> None:
    """Have the second reducer compute a reported sum again that nobody can get. If it is the second's, the job fails.

    The contributors must stay the same: other sums are already published, and two sums that differ by one member would
    reveal that member's update.
    """
    _miss(open_, member, why)
    ranges = open_.round.ranges
    lost = [range_.reducer == member and range_.start < range_.stop for range_ in ranges]
    if any(range_.second == member for range_, is_lost in zip(ranges, lost, strict=True) if is_lost):
        open_.fail(f"a sum of {member} cannot be had, and nobody is left to make it again")
        return
    handed_over = tuple(
        replace(range_, reducer=range_.second, root=None) if is_lost else range_
        for range_, is_lost in zip(ranges, lost, strict=True)
    )
    open_.round = replace(open_.round, attempt=open_.round.attempt + 1, ranges=handed_over, lates=(), haves=())


def drop(open_: OpenRound, member: OrgId, why: str) -> None:
    """Drop a member from this training round, and from the next ones until it calls `present`."""
    _miss(open_, member, why)
    open_.round = replace(open_.round, dropped=(*open_.round.dropped, member))
    if open_.round.phase is Phase.COMMITTING:
        end_committing(open_)
        return
    candidates = tuple(org for org in open_.round.candidates if org != member)
    open_.round = replace(
        open_.round, attempt=open_.round.attempt + 1, candidates=candidates, lates=(), missing=(), prepared=()
    )
    if _enough(open_):
        open_.round = replace(open_.round, ranges=without(open_.round.ranges, member, candidates))


def end_committing(open_: OpenRound) -> None:
    """Go on to the next phase once every member of the cohort has committed or was late."""
    if awaited_in(open_.round):
        return
    number = open_.round.training_round
    if (number and judge(open_.context, open_.id, Version(number - 1, open_.round.base))) or open_.is_judging:
        open_.end()
        return
    open_.round = replace(open_.round, candidates=tuple(sorted(committed(open_.round))))
    if not _enough(open_):
        return
    if number == 0:
        open_.move(Phase.PREPARING)
        return
    leaves = leaf_count(open_.job.length, len(open_.terms.participants), leaf_values_max(open_.context, open_.id))
    ranges = map_ranges(leaves, open_.round.candidates)
    open_.round = replace(open_.round, ranges=ranges)
    open_.move(Phase.REDUCING)


def _enough(open_: OpenRound) -> bool:
    left = len(open_.round.candidates)
    if left >= open_.terms.minimum:
        return True
    open_.fail(
        f"{left} contributors are left in training round {open_.round.training_round}"
        f" and the job asks for {open_.terms.minimum}"
    )
    return False


def exponent_after(round_: TrainingRound) -> int:
    """The scale of the next training round: one step above the largest update, and close to the last scale.

    Members declare the size of their updates themselves. A value above what more than a third declared counts only up
    to a limit. Otherwise a liar could raise the scale until the others' updates are rounded to zero.
    """
    peaks = sorted(made.peak_exponent for made in round_.commitments if made.org in round_.candidates)
    believed = peaks[-more_than_third(len(peaks))]
    wanted = min(peaks[-1], believed + PEAK_ABOVE_MAX) + 1
    near = min(max(wanted, round_.exponent - EXPONENT_STEP_MAX), round_.exponent + EXPONENT_STEP_MAX)
    return min(max(near, EXPONENT_MIN), EXPONENT_MAX)


def close_round(open_: OpenRound, model: Digest, next_exponent: int) -> None:
    """Close the training round with its model; open the next one, or end the job."""
    number = open_.round.training_round
    open_.round = replace(open_.round, model=model)
    open_.move(Phase.CLOSED)
    open_.job = replace(open_.job, model=model)
    emit(open_.context, "closed", open_.id, number, model.hex())
    if number == open_.terms.rounds and not is_judged(open_.context, open_.id):
        open_.job = _done(open_.context, open_.id, open_.job, number)
        open_.save()
        return
    open_.save()
    open_.job = replace(open_.job, training_round=number + 1)
    open_round(open_.context, open_.id, open_.terms, open_.job, next_exponent)
    _take_early_commits(open_.context, open_.id)


def _done(context: Context, id_: Digest, job: Job, number: int) -> Job:
    """The job once it has succeeded, with the model of training round `number` as its last one."""
    assert job.model is not None, "a closed training round has a model"
    emit(context, "done", id_, number, job.model.hex())
    return replace(job, state=JobState.DONE, training_round=number)
