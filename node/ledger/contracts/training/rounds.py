"""Contract methods with which members report on a training round.

There is no leader: a phase ends when enough members of the cohort have reported, so any one of them may fail.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import replace

from node.base.types import ZERO_DIGEST, Digest, OrgId
from node.ledger.contracts.contract import Context, Rejected, View, is_text
from node.ledger.contracts.training.model_selection import check_metric, record_metric
from node.ledger.contracts.training.phases import (
    OpenRound,
    add_commitment,
    awaited_in,
    close_round,
    committed,
    drop,
    end_committing,
    exponent_after,
    give_ranges,
    hand_over,
    load_open,
    relieve_reducer,
    remove_from_cohort,
    stand_ins,
)
from node.ledger.contracts.training.quorums import TWO_OF_THREE_SINCE, Report, decisive_reports, round_quorum
from node.ledger.contracts.training.store import (
    early_key,
    emit,
    proposed_key,
    training_round,
)
from node.ledger.contracts.training.types import (
    EXPONENT_MAX,
    EXPONENT_MIN,
    MODEL_VALUES_MAX,
    REASON_CHARACTERS_MAX,
    Commit,
    CommitFrom,
    Complaint,
    EarlyCommit,
    EarlyCommits,
    EvaluatedCommit,
    Have,
    HaveBy,
    JobState,
    Late,
    Leave,
    LeftOut,
    Missing,
    PassOn,
    Phase,
    Prepared,
    PreparedBy,
    Proposed,
    Reduced,
    Stop,
    Unable,
    more_than_third,
)


def commit(context: Context, call: Commit) -> None:
    """Commit to an update, or in training round 0 to the statistics of the caller's rows."""
    open_ = _load(context, call.job, call.training_round, Phase.COMMITTING)
    if context.org in committed(open_.round):
        raise Rejected("already", "you have committed to this training round")
    if context.org in open_.round.dropped:
        raise Rejected("dropped", "you were called late; announce that you are present to join the next one")
    _check_commitment(open_, call)
    add_commitment(open_, context.org, call)
    end_committing(open_)
    open_.save()


def _check_commitment(open_: OpenRound, call: Commit) -> None:
    if not EXPONENT_MIN <= call.peak_exponent <= EXPONENT_MAX:
        raise Rejected("bad-exponent", f"the peak exponent is between {EXPONENT_MIN} and {EXPONENT_MAX}")
    if not 0 <= call.clipped <= open_.job.length:
        raise Rejected("bad-clipped", "no more values are clipped than the model has")


def commit_evaluated(context: Context, call: EvaluatedCommit) -> None:
    """Like `commit`, and also report the base model's metric."""
    if call.commit.training_round == 0:
        raise Rejected("bad-figure", "there is no model yet to be judged")
    # Record the metric first: if this is the last commitment, it triggers model selection.
    record_metric(context, call.commit.job, call.commit.training_round - 1, context.org, call.figure)
    commit(context, call.commit)


def commit_from(context: Context, call: CommitFrom) -> None:
    """Commit to an update of the model `call.base`, which the caller has stored.

    If the round that produces this model is still closing, the call also counts as `have`. The commitment is then held,
    and takes effect if the round closes with this model.
    """
    open_ = load_open(context, call.commit.job)
    if open_.round.phase is Phase.CLOSING and call.commit.training_round == open_.round.training_round + 1:
        _commit_early(open_, call)
        return
    if call.commit.training_round == open_.round.training_round and call.base != open_.round.base:
        raise Rejected("wrong-base", "this training round starts from another model; train from that one")
    if call.figure is None:
        commit(context, call.commit)
    else:
        commit_evaluated(context, EvaluatedCommit(call.commit, call.figure))


def _commit_early(open_: OpenRound, call: CommitFrom) -> None:
    context, number = open_.context, open_.round.training_round
    if context.org not in open_.round.cohort:
        raise Rejected("not-in-cohort", "commit to the next training round when it has opened")
    _check_commitment(open_, call.commit)
    check_metric(context, call.figure or 0)
    early_commits = context.load(EarlyCommits, early_key(open_.id)) or EarlyCommits(())
    # An early commitment can be replaced until its round opens, because the base model may be recomputed.
    others = tuple(early for early in early_commits.made if early.org != context.org)
    context.store(early_key(open_.id), EarlyCommits((*others, EarlyCommit(context.org, call))))
    if HaveBy(context.org, call.base) not in (*open_.round.haves, *open_.round.conflicts):
        have(context, Have(open_.id, number, call.base))


def stop(context: Context, call: Stop) -> None:
    """End a job as its proposer. The best model so far is its result."""
    proposed = context.load(Proposed, proposed_key(call.job))
    open_ = load_open(context, call.job)
    if proposed is None or context.org != proposed.proposer:
        raise Rejected("not-proposer", "only the member that proposed the job stops it")
    if open_.round.training_round > 1:
        open_.end()
        open_.job = replace(open_.job, reason="stopped by its proposer")
    else:
        open_.fail("stopped by its proposer before any training round was done")
    open_.save()


def late(context: Context, call: Late) -> None:
    """Report that a member has shown no progress for one deadline. A quorum of reports drops it from the round.

    One report is enough if the member reports itself, or no longer belongs to the network.
    """
    open_ = _load(context, call.job, call.training_round, call.phase, call.attempt)
    if call.member in open_.round.cohort and call.member not in context.members.keys:
        remove_from_cohort(open_, call.member)
        open_.save()
        return
    if call.member not in awaited_in(open_.round):
        raise Rejected("not-awaited", f"nobody waits for {call.member} in this phase")
    new_complaint = Complaint(call.member, context.org)
    if not _is_decisive(open_, new_complaint):
        open_.round = replace(open_.round, lates=_add_complaint(open_.round.lates, new_complaint))
    votes = sum(complaint.member == call.member for complaint in open_.round.lates)
    closing = open_.round.phase is Phase.CLOSING
    if votes >= _quorum(open_) or (context.org == call.member and not closing):
        if closing:
            hand_over(open_, call.member, "late")
        elif context.org == call.member or not relieve_reducer(open_, call.member):
            drop(open_, call.member, "late")
    open_.save()


def leave(context: Context, call: Leave) -> None:
    """Leave the job permanently, in any phase. Sums that were already published remain valid."""
    open_ = load_open(context, call.job)
    if context.org not in open_.terms.participants:
        raise Rejected("not-participant", "the job's terms do not name you as a participant")
    if any(left.org == context.org for left in open_.job.left_out):
        raise Rejected("left-out", "you take no part in this job any more")
    if not is_text(call.why, REASON_CHARACTERS_MAX):
        raise Rejected("bad-reason", f"give the reason in at most {REASON_CHARACTERS_MAX} printable characters")
    rest = [org for org in open_.round.cohort if org != context.org]
    if len(rest) < open_.terms.minimum:
        open_.fail(f"{context.org} left and the job asks for {open_.terms.minimum}")
    elif context.org in open_.round.cohort:
        remove_from_cohort(open_, context.org)
    reason = f"it left: {call.why}" if call.why else "it left"
    absent = tuple(org for org in open_.job.absent if org != context.org)
    open_.job = replace(open_.job, absent=absent, left_out=(*open_.job.left_out, LeftOut(context.org, reason)))
    emit(context, "left-out", call.job, open_.round.training_round, f"{context.org}: {reason}")
    open_.save()


def missing(context: Context, call: Missing) -> None:
    """Report that a candidate's update cannot be fetched.

    Reports from more than a third of the cohort, which must include an honest member, drop it from the round.
    """
    open_ = _load(context, call.job, call.training_round, None, call.attempt)
    if open_.round.phase not in (Phase.PREPARING, Phase.REDUCING) or call.member not in open_.round.candidates:
        raise Rejected("not-candidate", f"nothing of {call.member} is exchanged in this phase")
    if call.member == context.org:
        raise Rejected("not-candidate", "a member cannot miss what is its own")
    open_.round = replace(open_.round, missing=_add_complaint(open_.round.missing, Complaint(call.member, context.org)))
    votes = sum(complaint.member == call.member for complaint in open_.round.missing)
    if votes >= more_than_third(len(open_.round.cohort)):
        drop(open_, call.member, "missing")
    open_.save()


def pass_on(context: Context, call: PassOn) -> None:
    """Pass the caller's ranges to a third member, which either fetches the missing leaves or complains as well.

    `late` is not always enough for this: without the caller and the accused member, the rest may lack a quorum.
    """
    open_ = _load(context, call.job, call.training_round, Phase.REDUCING, call.attempt)
    others = stand_ins(open_.round, context.org)
    if not others:
        raise Rejected("no-stand-in", "a range is passed on for missing leaves, to a member that misses none")
    give_ranges(open_, context.org, others)
    open_.save()


def prepared(context: Context, call: Prepared) -> None:
    """Report the result of combining the candidates' statistics. A quorum of equal results opens training round 1."""
    open_ = _load(context, call.job, 0, Phase.PREPARING, call.attempt)
    if not 1 <= call.length <= MODEL_VALUES_MAX:
        raise Rejected("bad-length", f"a model has 1 to {MODEL_VALUES_MAX} values")
    if not _report(open_, PreparedBy(context.org, call.preparation, call.model, call.length)):
        open_.save()
        return
    open_.job = replace(
        open_.job, state=JobState.TRAINING, preparation=call.preparation, length=call.length, model=call.model
    )
    close_round(open_, call.model, open_.terms.exponent)


def unable(context: Context, call: Unable) -> None:
    """Report that the statistics cannot be combined. A quorum of such reports ends the job as failed."""
    open_ = _load(context, call.job, 0, Phase.PREPARING, call.attempt)
    if not is_text(call.why, REASON_CHARACTERS_MAX):
        raise Rejected("bad-reason", f"give the reason in at most {REASON_CHARACTERS_MAX} printable characters")
    if _report(open_, PreparedBy(context.org, ZERO_DIGEST, ZERO_DIGEST, 0)):
        open_.fail(f"the data cannot be prepared: {call.why}")
    open_.save()


def _report(open_: OpenRound, new_report: PreparedBy) -> bool:
    """Record a member's preprocessing result. Returns whether a quorum agrees with it."""
    if _is_decisive(open_, new_report):
        return True
    if any(report.org == new_report.org for report in open_.round.prepared):
        raise Rejected("already", "you have reported your preparation")
    open_.round = replace(open_.round, prepared=(*open_.round.prepared, new_report))
    outcomes = Counter(report.result for report in open_.round.prepared)
    agreed = outcomes[new_report.result] >= _quorum(open_)
    if not agreed and _is_quorum_impossible(open_, outcomes.values()):
        open_.fail("the members derived different preparations from the same statistics")
    return agreed


def reduced(context: Context, call: Reduced) -> None:
    """Report the sum of a range as its reducer. Once all ranges are reported, the round's contributors are final."""
    open_ = _load(context, call.job, call.training_round, None, call.attempt)
    ranges = open_.round.ranges
    if all(range_.root is not None for range_ in ranges):
        raise Rejected("wrong-phase", f"the training round is {open_.round.phase.name.lower()} and waits for no sum")
    if not 0 <= call.range_index < len(ranges):
        raise Rejected("unknown-range", f"the ranges of this training round are 0 to {len(ranges) - 1}")
    if ranges[call.range_index].reducer != context.org:
        raise Rejected("not-reducer", f"{ranges[call.range_index].reducer} sums this range")
    if ranges[call.range_index].root is not None:
        raise Rejected("already", "you have reported this range")
    done = tuple(
        replace(range_, root=call.root) if at == call.range_index else range_ for at, range_ in enumerate(ranges)
    )
    open_.round = replace(open_.round, ranges=done)
    if all(range_.root is not None for range_ in done):
        open_.move(Phase.CLOSING)
    open_.save()


def have(context: Context, call: Have) -> None:
    """Report that the caller has stored the new model. A quorum of equal models closes the training round."""
    open_ = _load(context, call.job, call.training_round, Phase.CLOSING)
    new_report = HaveBy(context.org, call.model)
    if _is_decisive(open_, new_report):
        close_round(open_, call.model, exponent_after(open_.round))
        return
    before = [report for report in open_.round.haves if report.org == context.org]
    if before and (before[0] == new_report or any(report.org == context.org for report in open_.round.conflicts)):
        raise Rejected("already", "you have reported the new model")
    if before:
        open_.round = replace(open_.round, conflicts=(*open_.round.conflicts, new_report))
        emit(context, "conflict", call.job, call.training_round, context.org)
        open_.save()
        return
    open_.round = replace(open_.round, haves=(*open_.round.haves, new_report))
    models = Counter(report.model for report in open_.round.haves)
    if models[call.model] >= _quorum(open_):
        close_round(open_, call.model, exponent_after(open_.round))
        return
    if _is_quorum_impossible(open_, models.values()):
        open_.fail("the members derived different models from the same results")
    open_.save()


def companions(view: View, call: Commit | EvaluatedCommit | CommitFrom | Prepared | Reduced | Have) -> frozenset[OrgId]:
    """Members expected to submit the same call soon, as all finish a phase at about the same time."""
    if isinstance(call, CommitFrom):
        closing = training_round(view, call.commit.job, call.commit.training_round - 1)
        if closing is not None and closing.phase is Phase.CLOSING:
            early_commits = view.load(EarlyCommits, early_key(call.commit.job)) or EarlyCommits(())
            return frozenset(closing.cohort) - {early.org for early in early_commits.made}
    if isinstance(call, EvaluatedCommit | CommitFrom):
        call = call.commit
    number = 0 if isinstance(call, Prepared) else call.training_round
    round_ = training_round(view, call.job, number)
    if round_ is None:
        return frozenset()
    match call:
        case Commit() if round_.phase is Phase.COMMITTING:
            return frozenset(awaited_in(round_))
        case Prepared() if round_.phase is Phase.PREPARING:
            return frozenset(round_.cohort) - {report.org for report in round_.prepared}
        case Reduced() if round_.phase is Phase.REDUCING:
            return frozenset(awaited_in(round_))
        case Have() if round_.phase is Phase.CLOSING:
            return frozenset(round_.cohort) - {report.org for report in round_.haves}
        case _:
            return frozenset()


def _load(context: Context, id_: Digest, number: int, phase: Phase | None, attempt: int | None = None) -> OpenRound:
    """The open training round. Raises `Rejected` if the call is for another one, or the caller is not in its cohort."""
    open_ = load_open(context, id_)
    if number != open_.job.training_round:
        raise Rejected("wrong-round", f"training round {open_.job.training_round} is open, not {number}")
    record = open_.round
    if context.org not in record.cohort:
        raise Rejected("not-in-cohort", "this training round's cohort was fixed without you")
    if phase is not None and record.phase is not phase:
        raise Rejected("wrong-phase", f"the training round is {record.phase.name.lower()}, not {phase.name.lower()}")
    if attempt is not None and record.attempt != attempt:
        raise Rejected("wrong-attempt", f"attempt {record.attempt} is under way, not {attempt}")
    return open_


def _add_complaint(complaints: tuple[Complaint, ...], new_complaint: Complaint) -> tuple[Complaint, ...]:
    if new_complaint in complaints:
        raise Rejected("already", f"you have said this of {new_complaint.member}")
    return (*complaints, new_complaint)


def _quorum(open_: OpenRound) -> int:
    return round_quorum(open_.round, open_.terms, open_.context.protocol)


def _is_decisive(open_: OpenRound, report: Report) -> bool:
    """Whether the caller repeats a report that has reached the quorum through an upgrade."""
    context = open_.context
    return context.protocol >= TWO_OF_THREE_SINCE and (context.org, report) in decisive_reports(
        open_.round, _quorum(open_)
    )


def _is_quorum_impossible(open_: OpenRound, counts: Iterable[int]) -> bool:
    """Whether no result can reach a quorum any more, even if all members that have not reported agree."""
    reported = sum(counts := list(counts))
    return max(counts) + len(open_.round.cohort) - reported < _quorum(open_)
