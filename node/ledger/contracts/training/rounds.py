"""Contract methods with which members report on a training round.

There is no leader: a phase ends when enough members of the cohort have reported, so any one of them may fail.
"""

import re
from collections import Counter
from dataclasses import replace

from node.base.types import ZERO_DIGEST, Digest, OrgId
from node.ledger.contracts.contract import Context, Rejected, View, is_text
from node.ledger.contracts.training.exact_types import Finish, Stopping
from node.ledger.contracts.training.formats import pending_format
from node.ledger.contracts.training.open_round import OpenRound, awaited_in, load_open, load_reported
from node.ledger.contracts.training.payloads import (
    EvaluatedCommit,
    Have,
    Late,
    Leave,
    Missing,
    PassOn,
    Prepared,
    Reduced,
    Stop,
    Unable,
)
from node.ledger.contracts.training.phases import (
    STOPPED,
    close_round,
    drop,
    exponent_after,
    give_ranges,
    hand_over,
    relieve_reducer,
    remove_for_good,
    remove_from_cohort,
    stand_ins,
)
from node.ledger.contracts.training.quorums import TWO_OF_THREE_SINCE, Report, decisive_reports, round_quorum
from node.ledger.contracts.training.ranges import may_relieve
from node.ledger.contracts.training.state_keys import early_key, proposed_key, stopping_key
from node.ledger.contracts.training.store import emit, is_chained, is_query, training_round
from node.ledger.contracts.training.types import (
    HUGE_MODEL_VALUES_MAX,
    HUGE_MODELS_SINCE,
    LARGE_MODEL_VALUES_MAX,
    LARGE_MODELS_SINCE,
    MODEL_VALUES_MAX,
    REASON_CHARACTERS_MAX,
    Commit,
    CommitFrom,
    Complaint,
    EarlyCommits,
    HaveBy,
    JobState,
    Phase,
    PreparedBy,
    Proposed,
    more_than_third,
)
from node.ledger.contracts.training.verified_reduction import assign_signers, sign

ABANDON_SINCE = 8
_ABANDONED = "stopped by its proposer, who did not wait for a model"
_RULE = re.compile("[a-z-]{0,40}")
"""The reason for leaving a query. It has no room for a count or a value."""


def stop(context: Context, call: Stop) -> None:
    """End a job as its proposer. The best model so far is its result.

    An exact job ends after its next round, which needs every participant. A second call changes nothing, but before
    `ABANDON_SINCE` it acts as `abandon`.
    """
    open_ = _load_own(context, call.job)
    if open_.round.training_round <= (0 if is_chained(context, call.job) else 1):
        open_.fail("stopped by its proposer before any training round was done")
    elif not open_.is_exact:
        open_.end()
        open_.job = replace(open_.job, reason=STOPPED)
    elif context.load(Stopping, stopping_key(call.job)) is None:
        # Only its members can turn a state into a result. Some of them may have computed this round's state already.
        context.store(stopping_key(call.job), Stopping(open_.round.training_round + 1))
    elif context.protocol < ABANDON_SINCE:
        open_.fail(_ABANDONED)
    open_.save()


def abandon(context: Context, call: Stop) -> None:
    """End an exact job that is stopping without a result, as its proposer."""
    open_ = _load_own(context, call.job)
    if context.load(Stopping, stopping_key(call.job)) is None:
        raise Rejected("not-stopping", "only the trees of a job that is stopping can be given up")
    open_.fail(_ABANDONED)
    open_.save()


def _load_own(context: Context, job: Digest) -> OpenRound:
    """The open round of a job that the caller may stop."""
    proposed = context.load(Proposed, proposed_key(job))
    open_ = load_open(context, job)
    if proposed is None or context.org != proposed.proposer:
        raise Rejected("not-proposer", "only the member that proposed the job stops it")
    if is_query(context, job):
        raise Rejected("is-query", "a query has no result before it ends; cancel it with `end-query`")
    return open_


def late(context: Context, call: Late) -> None:
    """Report that a member has shown no progress for one deadline. A quorum of reports drops it from the round.

    One report is enough if the member reports itself, or no longer belongs to the network.
    """
    open_ = load_reported(context, call.job, call.training_round, call.phase, call.attempt)
    if open_.is_exact and _has_departed(open_, call.member):
        open_.fail(f"{call.member} left the network")
        open_.save()
        return
    _require_droppable(open_)
    if open_.protection.waits and _has_departed(open_, call.member):
        remove_for_good(open_, call.member, "it left the network")
        open_.save()
        return
    if call.member in open_.round.cohort and call.member not in context.members.keys:
        remove_from_cohort(open_, call.member)
        open_.save()
        return
    closing = open_.round.phase is Phase.CLOSING
    # A verified sum is never replaced: one of its signers is honest.
    if not _is_awaited(open_, call.member) or (closing and open_.aggregation.is_robust):
        raise Rejected("not-awaited", f"nobody waits for {call.member} in this phase")
    new_complaint = Complaint(call.member, context.org)
    if not _is_decisive(open_, new_complaint):
        open_.round = replace(open_.round, lates=_add_complaint(open_.round.lates, new_complaint))
    votes = sum(complaint.member == call.member for complaint in open_.round.lates)
    if votes >= _quorum(open_) or (context.org == call.member and not closing):
        if closing:
            hand_over(open_, call.member, "late")
        elif context.org == call.member or not relieve_reducer(open_, call.member):
            drop(open_, call.member, "late")
    open_.save()


def _is_awaited(open_: OpenRound, member: OrgId) -> bool:
    """A member that has measured cannot commit before the others have. It may still give up."""
    format_ = pending_format(open_)
    if format_ is not None and member in format_.measured and member != open_.context.org:
        return False
    return member in awaited_in(open_.round)


def _require_droppable(open_: OpenRound) -> None:
    if open_.is_exact:
        raise Rejected("exact-job", "an exact job waits for all its participants; to end it, leave it")


def _leave_exact(open_: OpenRound, rule: str) -> None:
    if is_query(open_.context, open_.id) and not _RULE.fullmatch(rule):
        raise Rejected("bad-reason", "name only the rule, in at most 40 characters of a-z and '-'")
    _require_reason(rule)
    open_.exclude(open_.context.org, rule)
    open_.fail(f"{open_.context.org} left: {rule}".removesuffix(": "))
    open_.save()


def _require_reason(why: str) -> None:
    if not is_text(why, REASON_CHARACTERS_MAX):
        raise Rejected("bad-reason", f"give the reason in at most {REASON_CHARACTERS_MAX} printable characters")


def _has_departed(open_: OpenRound, member: OrgId) -> bool:
    """Whether a participant has left the network, and the job still counts on it."""
    if member not in open_.terms.participants or member in open_.context.members.keys:
        return False
    return member in open_.round.cohort or all(left.org != member for left in open_.job.left_out)


def leave(context: Context, call: Leave) -> None:
    """Leave the job permanently, in any phase. Sums that were already published remain valid."""
    open_ = load_open(context, call.job)
    if context.org not in open_.terms.participants:
        raise Rejected("not-participant", "the job's terms do not name you as a participant")
    if any(left.org == context.org for left in open_.job.left_out):
        raise Rejected("left-out", "you take no part in this job any more")
    if open_.is_exact:
        _leave_exact(open_, call.why)
        return
    _require_reason(call.why)
    reason = f"it left: {call.why}" if call.why else "it left"
    if open_.protection.waits:
        remove_for_good(open_, context.org, reason)
        open_.save()
        return
    rest = [org for org in open_.round.cohort if org != context.org]
    if len(rest) < open_.terms.minimum:
        open_.fail(f"{context.org} left and the job asks for {open_.terms.minimum}")
    elif context.org in open_.round.cohort:
        remove_from_cohort(open_, context.org)
    open_.exclude(context.org, reason)
    open_.save()


def missing(context: Context, call: Missing) -> None:
    """Report that a candidate's update cannot be fetched.

    Reports from more than a third of the cohort, which must include an honest member, drop it from the round.
    """
    open_ = load_reported(context, call.job, call.training_round, None, call.attempt)
    _require_droppable(open_)
    if open_.round.phase not in (Phase.PREPARING, Phase.REDUCING) or call.member not in open_.round.candidates:
        raise Rejected("not-candidate", f"nothing of {call.member} is exchanged in this phase")
    if call.member == context.org:
        raise Rejected("not-candidate", "a member cannot miss what is its own")
    open_.round = replace(open_.round, missing=_add_complaint(open_.round.missing, Complaint(call.member, context.org)))
    votes = sum(complaint.member == call.member for complaint in open_.round.missing)
    if votes >= max(more_than_third(len(open_.round.cohort)), open_.aggregation.max_byzantine + 1):
        drop(open_, call.member, "missing")
    elif open_.is_verifying:
        assign_signers(open_)
    open_.save()


def pass_on(context: Context, call: PassOn) -> None:
    """Pass the caller's ranges to a third member, which either fetches the missing leaves or complains as well.

    `late` is not always enough for this: without the caller and the accused member, the rest may lack a quorum.
    """
    open_ = load_reported(context, call.job, call.training_round, Phase.REDUCING, call.attempt)
    _require_droppable(open_)
    others = stand_ins(open_.round, context.org)
    if not others or not may_relieve(open_.round, open_.aggregation, open_.terms.minimum):
        raise Rejected("no-stand-in", "a range is passed on for missing leaves, to a member that misses none")
    give_ranges(open_, context.org, others)
    open_.save()


def _length_max(protocol: int) -> int:
    if protocol >= HUGE_MODELS_SINCE:
        return HUGE_MODEL_VALUES_MAX
    return LARGE_MODEL_VALUES_MAX if protocol >= LARGE_MODELS_SINCE else MODEL_VALUES_MAX


def prepared(context: Context, call: Prepared) -> None:
    """Report the result of combining the candidates' statistics. A quorum of equal results opens training round 1."""
    open_ = load_reported(context, call.job, 0, Phase.PREPARING, call.attempt)
    length_max = _length_max(context.protocol)
    if not 1 <= call.length <= length_max:
        raise Rejected("bad-length", f"a model has 1 to {length_max} values")
    if not _report(open_, PreparedBy(context.org, call.preparation, call.model, call.length)):
        open_.save()
        return
    open_.job = replace(
        open_.job, state=JobState.TRAINING, preparation=call.preparation, length=call.length, model=call.model
    )
    close_round(open_, call.model, open_.terms.exponent)


def unable(context: Context, call: Unable) -> None:
    """Report that the statistics cannot be combined. A quorum of such reports ends the job as failed."""
    open_ = load_reported(context, call.job, 0, Phase.PREPARING, call.attempt)
    if not is_text(call.why, REASON_CHARACTERS_MAX):
        raise Rejected("bad-reason", f"give the reason in at most {REASON_CHARACTERS_MAX} printable characters")
    if _report(open_, PreparedBy(context.org, ZERO_DIGEST, ZERO_DIGEST, 0)) or open_.is_exact:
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
    if not agreed and _is_quorum_impossible(open_, max(outcomes.values()), outcomes.total()):
        open_.fail("the members derived different preparations from the same statistics")
    return agreed


def reduced(context: Context, call: Reduced) -> None:
    """Report the sum of a range as its reducer. Once all ranges are reported, the round's contributors are final."""
    open_ = load_reported(context, call.job, call.training_round, None, call.attempt)
    ranges = open_.round.ranges
    if all(range_.root is not None for range_ in ranges):
        raise Rejected("wrong-phase", f"the training round is {open_.round.phase.name.lower()} and waits for no sum")
    if open_.aggregation.is_robust:
        sign(open_, call)
        open_.save()
        return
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
    open_ = load_reported(context, call.job, call.training_round, Phase.CLOSING)
    new_report = HaveBy(context.org, call.model)
    if open_.aggregation.secure:
        # The zero digest records `unable-to-unmask`. A member that succeeds after all may replace that report.
        if call.model == ZERO_DIGEST:
            raise Rejected("bad-model", "no model has this digest")
        haves = tuple(report for report in open_.round.haves if report != HaveBy(context.org, ZERO_DIGEST))
        open_.round = replace(open_.round, haves=haves)
    if _is_decisive(open_, new_report):
        close_round(open_, call.model, exponent_after(open_.round, open_.aggregation))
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
        close_round(open_, call.model, exponent_after(open_.round, open_.aggregation))
        return
    if is_model_impossible(open_):
        open_.fail("the members derived different models from the same results")
    open_.save()


def companions(
    view: View, call: Commit | EvaluatedCommit | CommitFrom | Prepared | Reduced | Have | Finish
) -> frozenset[OrgId]:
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
        case Have() | Finish() if round_.phase is Phase.CLOSING:
            return frozenset(round_.cohort) - {report.org for report in round_.haves}
        case _:
            return frozenset()


def _add_complaint(complaints: tuple[Complaint, ...], new_complaint: Complaint) -> tuple[Complaint, ...]:
    if new_complaint in complaints:
        raise Rejected("already", f"you have said this of {new_complaint.member}")
    return (*complaints, new_complaint)


def _quorum(open_: OpenRound) -> int:
    # However small the cohort of a robust job gets, its malicious members alone must not be a quorum.
    needed = round_quorum(open_.round, open_.terms, open_.context.protocol, exact=open_.is_exact)
    return max(needed, open_.aggregation.max_byzantine + 1)


def _is_decisive(open_: OpenRound, report: Report) -> bool:
    """Whether the caller repeats a report that has reached the quorum through an upgrade."""
    context = open_.context
    return context.protocol >= TWO_OF_THREE_SINCE and (context.org, report) in decisive_reports(
        open_.round, _quorum(open_)
    )


def is_model_impossible(open_: OpenRound) -> bool:
    """Whether the closing round's reports rule out a quorum for any model."""
    haves = open_.round.haves
    models = Counter(have.model for have in haves if have.model != ZERO_DIGEST or not open_.aggregation.secure)
    return _is_quorum_impossible(open_, max(models.values(), default=0), len(haves))


def _is_quorum_impossible(open_: OpenRound, agreeing: int, reported: int) -> bool:
    """Whether no result can reach a quorum any more, even if all members that have not reported agree."""
    if open_.protection.waits:
        # Absent members join the cohort when they return.
        cohort = tuple(sorted({*open_.round.cohort, *open_.remaining}))
        open_ = replace(open_, round=replace(open_.round, cohort=cohort))
    return agreeing + len(open_.round.cohort) - reported < _quorum(open_)
