"""The methods and phases of a training round.

No member is in charge: a phase ends when enough members of the round's cohort have reported, so any of them may fail.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, replace

from node.base.types import ZERO_DIGEST, Digest, OrgId
from node.ledger.contracts.contract import Context, Rejected, View, is_text
from node.ledger.contracts.training.judging import check_figure, is_judged, judge, record_figure
from node.ledger.contracts.training.store import (
    JobView,
    early_key,
    emit,
    job_key,
    leaf_values_max,
    proposed_key,
    round_key,
    training_round,
)
from node.ledger.contracts.training.types import (
    EXPONENT_MAX,
    EXPONENT_MIN,
    EXPONENT_STEP_MAX,
    MODEL_VALUES_MAX,
    PEAK_ABOVE_MAX,
    REASON_CHARACTERS_MAX,
    Commit,
    CommitFrom,
    Commitment,
    Complaint,
    EarlyCommit,
    EarlyCommits,
    Have,
    HaveBy,
    Job,
    JobState,
    JobTerms,
    JudgedCommit,
    Late,
    Leave,
    LeftOut,
    Missing,
    Phase,
    Prepared,
    PreparedBy,
    Proposed,
    Reduced,
    Stop,
    TrainingRound,
    Unable,
    Version,
    leaf_count,
    more_than_third,
    quorum,
)
from node.ledger.contracts.training.using import leave_out
from node.ledger.contracts.training.weights import map_ranges, relieve, without


@dataclass(slots=True)
class _Open:
    """The open training round and its job, as a transaction changes them. `save` writes both to the state."""

    context: Context
    id: Digest
    terms: JobTerms
    job: Job
    round: TrainingRound

    def save(self) -> None:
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
    return _opened(closing.training_round + 1, cohort, _next_exponent(closing), model, closing.opened_ms)


def commit(context: Context, asked: Commit) -> None:
    """Commit to an update, or in training round 0 to the statistics of the caller's rows."""
    open_ = _load(context, asked.job, asked.training_round, Phase.COMMITTING)
    if context.org in _committed(open_.round):
        raise Rejected("already", "you have committed to this training round")
    if context.org in open_.round.dropped:
        raise Rejected("dropped", "you were called late; announce that you are present to join the next one")
    _check_commitment(open_, asked)
    _add_commitment(open_, context.org, asked)
    _end_committing(open_)
    open_.save()


def _check_commitment(open_: _Open, asked: Commit) -> None:
    if not EXPONENT_MIN <= asked.peak_exponent <= EXPONENT_MAX:
        raise Rejected("bad-exponent", f"the peak exponent is between {EXPONENT_MIN} and {EXPONENT_MAX}")
    if not 0 <= asked.clipped <= open_.job.length:
        raise Rejected("bad-clipped", "no more values are clipped than the model has")


def _add_commitment(open_: _Open, org: OrgId, asked: Commit) -> None:
    made = Commitment(org, asked.root, asked.peak_exponent, asked.clipped)
    open_.round = replace(open_.round, commitments=(*open_.round.commitments, made))


def commit_judged(context: Context, asked: JudgedCommit) -> None:
    """Commit as `commit` does, and report how good the model is from which the caller trained."""
    if asked.commit.training_round == 0:
        raise Rejected("bad-figure", "there is no model yet to be judged")
    # Before the commitment, which may be the last one, and then all figures are compared.
    record_figure(context, asked.commit.job, asked.commit.training_round - 1, context.org, asked.figure)
    commit(context, asked.commit)


def commit_from(context: Context, asked: CommitFrom) -> None:
    """Commit to an update of the model `asked.base`, which the caller has stored.

    While the training round that makes this model closes, this counts as `have`, and the commitment is kept: it counts
    if the round closes with this model.
    """
    open_ = _open(context, asked.commit.job)
    if open_.round.phase is Phase.CLOSING and asked.commit.training_round == open_.round.training_round + 1:
        _commit_early(open_, asked)
        return
    if asked.commit.training_round == open_.round.training_round and asked.base != open_.round.base:
        raise Rejected("wrong-base", "this training round starts from another model; train from that one")
    if asked.figure is None:
        commit(context, asked.commit)
    else:
        commit_judged(context, JudgedCommit(asked.commit, asked.figure))


def _commit_early(open_: _Open, asked: CommitFrom) -> None:
    context, number = open_.context, open_.round.training_round
    if context.org not in open_.round.cohort:
        raise Rejected("not-in-cohort", "commit to the next training round when it has opened")
    _check_commitment(open_, asked.commit)
    check_figure(asked.figure or 0)
    kept = context.load(EarlyCommits, early_key(open_.id)) or EarlyCommits(())
    # Until its training round opens, a commitment can be replaced: the new model may have to be made again.
    others = tuple(early for early in kept.made if early.org != context.org)
    context.store(early_key(open_.id), EarlyCommits((*others, EarlyCommit(context.org, asked))))
    if HaveBy(context.org, asked.base) not in (*open_.round.haves, *open_.round.conflicts):
        have(context, Have(open_.id, number, asked.base))


def _take_early_commits(context: Context, id_: Digest) -> None:
    """Count the commitments that were kept for the training round that has just opened, if it did."""
    kept = context.load(EarlyCommits, early_key(id_))
    if kept is None:
        return
    context.delete(early_key(id_))
    job = context.load(Job, job_key(id_))
    if job is None or job.state is not JobState.TRAINING:
        return
    open_ = _open(context, id_)
    for early in kept.made:
        if early.asked.base == open_.round.base and early.org in open_.round.cohort:
            if early.asked.figure is not None:
                record_figure(context, id_, open_.round.training_round - 1, early.org, early.asked.figure)
            _add_commitment(open_, early.org, early.asked.commit)
    _end_committing(open_)
    open_.save()


def stop(context: Context, asked: Stop) -> None:
    """End a job as its proposer. The best model so far is its result."""
    proposed = context.load(Proposed, proposed_key(asked.job))
    open_ = _open(context, asked.job)
    if proposed is None or context.org != proposed.proposer:
        raise Rejected("not-proposer", "only the member that proposed the job stops it")
    if open_.round.training_round > 1:
        open_.end()
        open_.job = replace(open_.job, reason="stopped by its proposer")
    else:
        open_.fail("stopped by its proposer before any training round was done")
    open_.save()


def late(context: Context, asked: Late) -> None:
    """Report that a member has shown no progress for one deadline. A quorum of reports drops it from the round.

    One report is enough if the member reports itself, or no longer belongs to the network.
    """
    open_ = _load(context, asked.job, asked.training_round, asked.phase, asked.attempt)
    if asked.member in open_.round.cohort and asked.member not in context.members.keys:
        _part(open_, asked.member)
        open_.save()
        return
    if asked.member not in _awaited(open_.round):
        raise Rejected("not-awaited", f"nobody waits for {asked.member} in this phase")
    open_.round = replace(open_.round, lates=_with(open_.round.lates, Complaint(asked.member, context.org)))
    signed = sum(complaint.member == asked.member for complaint in open_.round.lates)
    closing = open_.round.phase is Phase.CLOSING
    if signed >= quorum(len(open_.round.cohort)) or (context.org == asked.member and not closing):
        if closing:
            _hand_over(open_, asked.member, "late")
        elif context.org == asked.member or not _relieve(open_, asked.member):
            _drop(open_, asked.member, "late")
    open_.save()


def leave(context: Context, asked: Leave) -> None:
    """Leave the job for good, in any phase. Sums that were already published remain valid."""
    open_ = _open(context, asked.job)
    if context.org not in open_.terms.participants:
        raise Rejected("not-participant", "the job's terms do not name you as a participant")
    if any(left.org == context.org for left in open_.job.left_out):
        raise Rejected("left-out", "you take no part in this job any more")
    if not is_text(asked.why, REASON_CHARACTERS_MAX):
        raise Rejected("bad-reason", f"give the reason in at most {REASON_CHARACTERS_MAX} printable characters")
    rest = [org for org in open_.round.cohort if org != context.org]
    if len(rest) < open_.terms.minimum:
        open_.fail(f"{context.org} left and the job asks for {open_.terms.minimum}")
    elif context.org in open_.round.cohort:
        _part(open_, context.org)
    why = f"it left: {asked.why}" if asked.why else "it left"
    absent = tuple(org for org in open_.job.absent if org != context.org)
    open_.job = replace(open_.job, absent=absent, left_out=(*open_.job.left_out, LeftOut(context.org, why)))
    emit(context, "left-out", asked.job, open_.round.training_round, f"{context.org}: {why}")
    open_.save()


def missing(context: Context, asked: Missing) -> None:
    """Report that a candidate's update cannot be fetched. More than a third of the cohort drops it from the round.

    At least one of that many members is honest.
    """
    open_ = _load(context, asked.job, asked.training_round, None, asked.attempt)
    if open_.round.phase not in (Phase.PREPARING, Phase.REDUCING) or asked.member not in open_.round.candidates:
        raise Rejected("not-candidate", f"nothing of {asked.member} is exchanged in this phase")
    if asked.member == context.org:
        raise Rejected("not-candidate", "a member cannot miss what is its own")
    open_.round = replace(open_.round, missing=_with(open_.round.missing, Complaint(asked.member, context.org)))
    signed = sum(complaint.member == asked.member for complaint in open_.round.missing)
    if signed >= more_than_third(len(open_.round.cohort)):
        _drop(open_, asked.member, "missing")
    open_.save()


def prepared(context: Context, asked: Prepared) -> None:
    """Report the result of combining the candidates' statistics. A quorum of equal results opens training round 1."""
    open_ = _load(context, asked.job, 0, Phase.PREPARING, asked.attempt)
    if not 1 <= asked.length <= MODEL_VALUES_MAX:
        raise Rejected("bad-length", f"a model has 1 to {MODEL_VALUES_MAX} values")
    if not _report(open_, PreparedBy(context.org, asked.preparation, asked.model, asked.length)):
        open_.save()
        return
    open_.job = replace(
        open_.job, state=JobState.TRAINING, preparation=asked.preparation, length=asked.length, model=asked.model
    )
    _close(open_, asked.model, open_.terms.exponent)


def unable(context: Context, asked: Unable) -> None:
    """Report that the statistics cannot be combined. A quorum of such reports ends the job as failed."""
    open_ = _load(context, asked.job, 0, Phase.PREPARING, asked.attempt)
    if not is_text(asked.why, REASON_CHARACTERS_MAX):
        raise Rejected("bad-reason", f"give the reason in at most {REASON_CHARACTERS_MAX} printable characters")
    if _report(open_, PreparedBy(context.org, ZERO_DIGEST, ZERO_DIGEST, 0)):
        open_.fail(f"the data cannot be prepared: {asked.why}")
    open_.save()


def _report(open_: _Open, made: PreparedBy) -> bool:
    """Record a member's result of the preparation. Returns whether a quorum has the same one."""
    if any(report.org == made.org for report in open_.round.prepared):
        raise Rejected("already", "you have reported your preparation")
    open_.round = replace(open_.round, prepared=(*open_.round.prepared, made))
    outcomes = Counter((report.preparation, report.model, report.length) for report in open_.round.prepared)
    agreed = outcomes[made.preparation, made.model, made.length] >= quorum(len(open_.round.cohort))
    if not agreed and _hopeless(open_.round, outcomes.values()):
        open_.fail("the members derived different preparations from the same statistics")
    return agreed


def reduced(context: Context, asked: Reduced) -> None:
    """Report the sum of a range as its reducer. Once all ranges are reported, the round's contributors are final."""
    open_ = _load(context, asked.job, asked.training_round, None, asked.attempt)
    ranges = open_.round.ranges
    if all(range_.root is not None for range_ in ranges):
        raise Rejected("wrong-phase", f"the training round is {open_.round.phase.name.lower()} and waits for no sum")
    if not 0 <= asked.range_index < len(ranges):
        raise Rejected("unknown-range", f"the ranges of this training round are 0 to {len(ranges) - 1}")
    if ranges[asked.range_index].reducer != context.org:
        raise Rejected("not-reducer", f"{ranges[asked.range_index].reducer} sums this range")
    if ranges[asked.range_index].root is not None:
        raise Rejected("already", "you have reported this range")
    done = tuple(
        replace(range_, root=asked.root) if at == asked.range_index else range_ for at, range_ in enumerate(ranges)
    )
    open_.round = replace(open_.round, ranges=done)
    if all(range_.root is not None for range_ in done):
        open_.move(Phase.CLOSING)
    open_.save()


def have(context: Context, asked: Have) -> None:
    """Report that the caller has stored the new model. A quorum of equal models closes the training round."""
    open_ = _load(context, asked.job, asked.training_round, Phase.CLOSING)
    made = HaveBy(context.org, asked.model)
    before = [report for report in open_.round.haves if report.org == context.org]
    if before and (before[0] == made or any(report.org == context.org for report in open_.round.conflicts)):
        raise Rejected("already", "you have reported the new model")
    if before:
        open_.round = replace(open_.round, conflicts=(*open_.round.conflicts, made))
        emit(context, "conflict", asked.job, asked.training_round, context.org)
        open_.save()
        return
    open_.round = replace(open_.round, haves=(*open_.round.haves, made))
    models = Counter(report.model for report in open_.round.haves)
    if models[asked.model] >= quorum(len(open_.round.cohort)):
        _close(open_, asked.model, _next_exponent(open_.round))
        return
    if _hopeless(open_.round, models.values()):
        open_.fail("the members derived different models from the same results")
    open_.save()


def companions(view: View, asked: Commit | JudgedCommit | CommitFrom | Prepared | Reduced | Have) -> frozenset[OrgId]:
    """Members expected to submit the same call soon, as all finish a phase at about the same time."""
    if isinstance(asked, CommitFrom):
        closing = training_round(view, asked.commit.job, asked.commit.training_round - 1)
        if closing is not None and closing.phase is Phase.CLOSING:
            kept = view.load(EarlyCommits, early_key(asked.commit.job)) or EarlyCommits(())
            return frozenset(closing.cohort) - {early.org for early in kept.made}
    if isinstance(asked, JudgedCommit | CommitFrom):
        asked = asked.commit
    number = 0 if isinstance(asked, Prepared) else asked.training_round
    round_ = training_round(view, asked.job, number)
    if round_ is None:
        return frozenset()
    match asked:
        case Commit() if round_.phase is Phase.COMMITTING:
            return frozenset(_awaited(round_))
        case Prepared() if round_.phase is Phase.PREPARING:
            return frozenset(round_.cohort) - {made.org for made in round_.prepared}
        case Reduced() if round_.phase is Phase.REDUCING:
            return frozenset(_awaited(round_))
        case Have() if round_.phase is Phase.CLOSING:
            return frozenset(round_.cohort) - {made.org for made in round_.haves}
        case _:
            return frozenset()


def _load(context: Context, id_: Digest, number: int, phase: Phase | None, attempt: int | None = None) -> _Open:
    """The open training round. Raises `Rejected` if the call is for another one, or the caller is not in its cohort."""
    open_ = _open(context, id_)
    if number != open_.job.training_round:
        raise Rejected("wrong-round", f"training round {open_.job.training_round} is open, not {number}")
    found = open_.round
    if context.org not in found.cohort:
        raise Rejected("not-in-cohort", "this training round's cohort was fixed without you")
    if phase is not None and found.phase is not phase:
        raise Rejected("wrong-phase", f"the training round is {found.phase.name.lower()}, not {phase.name.lower()}")
    if attempt is not None and found.attempt != attempt:
        raise Rejected("wrong-attempt", f"attempt {found.attempt} is under way, not {attempt}")
    return open_


def _open(context: Context, id_: Digest) -> _Open:
    """The job's open training round. Raises `Rejected`."""
    proposed, job = context.load(Proposed, proposed_key(id_)), context.load(Job, job_key(id_))
    if proposed is None or job is None:
        raise Rejected("unknown-job", "no job has this id; list the jobs to see theirs")
    if job.state not in (JobState.PREPARING, JobState.TRAINING):
        raise Rejected("wrong-state", f"the job is {job.state.name.lower()}: no training round is open")
    found = context.load(TrainingRound, round_key(id_, job.training_round))
    assert found is not None, "an active job has an open training round"
    return _Open(context, id_, proposed.terms, job, found)


def _committed(round_: TrainingRound) -> set[OrgId]:
    return {commitment.org for commitment in round_.commitments}


def _awaited(round_: TrainingRound) -> set[OrgId]:
    """Members for which the current phase waits: to commit, to report a sum, or to serve one."""
    if round_.phase is Phase.COMMITTING:
        return set(round_.cohort) - _committed(round_) - set(round_.dropped)
    if round_.phase is Phase.REDUCING:
        return {range_.reducer for range_ in round_.ranges if range_.root is None}
    if round_.phase is Phase.CLOSING:
        return {range_.reducer for range_ in round_.ranges if range_.start < range_.stop}
    return set()


def _with(complaints: tuple[Complaint, ...], made: Complaint) -> tuple[Complaint, ...]:
    if made in complaints:
        raise Rejected("already", f"you have said this of {made.member}")
    return (*complaints, made)


def _hopeless(round_: TrainingRound, counts: Iterable[int]) -> bool:
    """Whether no result can reach a quorum any more, even if all members that have not reported agree."""
    reported = sum(counts := list(counts))
    return max(counts) + len(round_.cohort) - reported < quorum(len(round_.cohort))


def _miss(open_: _Open, member: OrgId, why: str) -> None:
    """Leave a member out of the next training rounds until it calls `present`."""
    if member not in open_.job.absent:
        open_.job = replace(open_.job, absent=tuple(sorted((*open_.job.absent, member))))
    emit(open_.context, why, open_.id, open_.round.training_round, member)


def _part(open_: _Open, member: OrgId) -> None:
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
    _drop(open_, member, "late")


def _relieve(open_: _Open, member: OrgId) -> bool:
    """Give the ranges of a reducer that cannot get another member's leaves to a third member, if there is one.

    Either of the two may be at fault, so both remain contributors. If the third member cannot get the leaves either,
    there are two complaints. The accused member never gets the ranges, so that it gains nothing by withholding leaves.
    """
    round_ = open_.round
    accused = {complaint.member for complaint in round_.missing if complaint.by == member}
    others = [org for org in round_.candidates if org != member and org not in accused]
    if not accused or not others:
        return False
    ranges = relieve(round_.ranges, member, others, round_.candidates)
    open_.round = replace(round_, attempt=round_.attempt + 1, ranges=ranges, lates=())
    emit(open_.context, "relieved", open_.id, round_.training_round, member)
    return True


def _hand_over(open_: _Open, member: OrgId, why: str) -> None:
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


def _drop(open_: _Open, member: OrgId, why: str) -> None:
    """Drop a member from this training round, and from the next ones until it calls `present`."""
    _miss(open_, member, why)
    open_.round = replace(open_.round, dropped=(*open_.round.dropped, member))
    if open_.round.phase is Phase.COMMITTING:
        _end_committing(open_)
        return
    candidates = tuple(org for org in open_.round.candidates if org != member)
    open_.round = replace(
        open_.round, attempt=open_.round.attempt + 1, candidates=candidates, lates=(), missing=(), prepared=()
    )
    if _enough(open_):
        open_.round = replace(open_.round, ranges=without(open_.round.ranges, member, candidates))


def _end_committing(open_: _Open) -> None:
    """Go on to the next phase once every member of the cohort has committed or was late."""
    if _awaited(open_.round):
        return
    number = open_.round.training_round
    if (number and judge(open_.context, open_.id, Version(number - 1, open_.round.base))) or open_.is_judging:
        open_.end()
        return
    open_.round = replace(open_.round, candidates=tuple(sorted(_committed(open_.round))))
    if not _enough(open_):
        return
    if number == 0:
        open_.move(Phase.PREPARING)
        return
    leaves = leaf_count(open_.job.length, len(open_.terms.participants), leaf_values_max(open_.context, open_.id))
    ranges = map_ranges(leaves, open_.round.candidates)
    open_.round = replace(open_.round, ranges=ranges)
    open_.move(Phase.REDUCING)


def _enough(open_: _Open) -> bool:
    left = len(open_.round.candidates)
    if left >= open_.terms.minimum:
        return True
    open_.fail(
        f"{left} contributors are left in training round {open_.round.training_round}"
        f" and the job asks for {open_.terms.minimum}"
    )
    return False


def _next_exponent(round_: TrainingRound) -> int:
    """The scale of the next training round: one step above the largest update, and close to the last scale.

    Members declare the size of their updates themselves. A value above what more than a third declared counts only up
    to a limit. Otherwise a liar could raise the scale until the others' updates are rounded to zero.
    """
    peaks = sorted(made.peak_exponent for made in round_.commitments if made.org in round_.candidates)
    believed = peaks[-more_than_third(len(peaks))]
    wanted = min(peaks[-1], believed + PEAK_ABOVE_MAX) + 1
    near = min(max(wanted, round_.exponent - EXPONENT_STEP_MAX), round_.exponent + EXPONENT_STEP_MAX)
    return min(max(near, EXPONENT_MIN), EXPONENT_MAX)


def _close(open_: _Open, model: Digest, next_exponent: int) -> None:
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
