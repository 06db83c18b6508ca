"""What the current phase of a round requires of one member: work items, and transactions that report their outcomes."""

from collections.abc import Sequence
from typing import assert_never

from node.base.types import ZERO_DIGEST, Digest, OrgId
from node.core.averaging.types import (
    CheckInput,
    Corrupt,
    FetchLeaves,
    FetchResult,
    FetchShares,
    FetchStatistics,
    FinalState,
    InputStatus,
    LedgerView,
    MakeModel,
    Prepare,
    PrepareOutcome,
    Reduce,
    RunSums,
    Train,
    TrainOutcome,
    Unmask,
    Veto,
    WithheldCheckpoint,
    Work,
    WorkOutcome,
)
from node.ledger.contracts.training import (
    REASON_CHARACTERS_MAX,
    Checkpoint,
    Commit,
    CommitFrom,
    CommitMasked,
    CommitSelected,
    Ending,
    Finish,
    Have,
    JobView,
    Late,
    LeafRange,
    Leave,
    Missing,
    PassOn,
    Phase,
    Prepared,
    RangeSum,
    Reduced,
    Unable,
    UnableToUnmask,
    by_span,
    may_relieve,
    next_round,
    stand_ins,
    sums_of,
)
from node.ledger.contracts.training import TrainingRound as Record
from node.ledger.contracts.training.types import EXPONENT_MIN

UNABLE_REASON = "see the members' logs"
"""The only reason that is published when preparing fails. The error may quote rows, or be a program's own text."""
FAILED_RULE = "computation-failed"
LOST_RULE = "input-lost"
EGRESS_RULE = "egress-policy"
PERMISSION_RULE = "data-permission-ended"
SUM_RULE = "unusable-sum"
REPEAT_RULE = "repeated-sum-differs"
CORRUPT_RULE = "received-corrupt-data"
"""The reasons for leaving an exact job, besides a `Veto`."""

Calls = list[tuple[str, object]]
"""Transactions, each as its method and payload."""


class RoundPlan:
    """The state of one member's work items in one round, and the steps that follow from it."""

    def __init__(self, org: OrgId) -> None:
        self._org = org
        self.running: dict[Work, None] = {}
        """In the order in which they began."""
        self.done: dict[Work, WorkOutcome] = {}
        self.failed: dict[Work, str] = {}

    def required(self, view: LedgerView) -> tuple[list[Work], Calls]:
        """The work and the transactions that the current phase requires of this member."""
        job, record = view.job, view.round
        self._forget_stale(record)
        if has_left(job, record, self._org):
            # The others serve it nothing of this round.
            return [], []
        if job.exact and record.phase is Phase.CLOSED:
            # It closed with this member's report, so its state is stored, and its inputs may be deleted already.
            return [], []
        if job.exact and (rule := self._reason_to_leave(view)) is not None:
            # Cancelling failed work would forget the failure.
            return list(self.failed), [("leave", Leave(job.id, rule))]
        match view.own:
            case InputStatus.UNCHECKED:
                return [CheckInput(record.base)], []
            case InputStatus.LOST | InputStatus.WITHHELD:
                return self._sitting_out(view)
            case InputStatus.USABLE:
                return self._phase(view)
            case _:
                assert_never(view.own)

    def _reason_to_leave(self, view: LedgerView) -> str | None:
        """Why this member cannot contribute to an exact job's round. No sum may lack it, so it must end the job."""
        if view.own in (InputStatus.LOST, InputStatus.WITHHELD):
            return LOST_RULE
        for outcome in self.done.values():
            if isinstance(outcome, Veto):
                return outcome.rule
        work = Train(view.round.training_round, view.round.base)
        return FAILED_RULE if work in self.failed else None

    def _sitting_out(self, view: LedgerView) -> tuple[list[Work], Calls]:
        """Take part without this member's input. A second update would reuse masks, or spend privacy twice."""
        job, record = view.job, view.round
        is_awaited = self._org in waited_for(record) and view.closing is None
        late: Calls = [("late", Late(job.id, record.training_round, record.phase, record.attempt, self._org))]
        if record.phase is Phase.COMMITTING:
            return [], late if is_awaited else []
        if self._org not in record.candidates:
            return self._phase(view)
        if record.phase is Phase.PREPARING:
            # Statistics are the one input that peers can give back.
            others: list[Work] = [FetchStatistics(owner) for owner in record.candidates if owner != self._org]
            return [FetchStatistics(self._org), *others], self._complaints(job, record, others)
        if is_awaited and record.phase is Phase.REDUCING:
            return [], late
        if view.own is InputStatus.WITHHELD:
            return [], []
        # The others may have all that they need from this member. It cannot compute a sum, but can fetch them.
        works, calls = self._phase(view)
        return [work for work in works if not isinstance(work, Reduce)], calls

    def _phase(self, view: LedgerView) -> tuple[list[Work], Calls]:
        job, record = view.job, view.round
        match record.phase:
            case Phase.COMMITTING:
                return self._committing(job, record, is_early=view.closing is not None)
            case Phase.PREPARING:
                return self._preparing(job, record)
            case Phase.REDUCING if job.chained:
                return self._chaining(job, record)
            case Phase.REDUCING:
                return self._reducing(job, record)
            case Phase.CLOSED if record.training_round == 0:
                # The others were faster. Let the learner finish, because cancelling would kill its process.
                return [work for work in self.running if isinstance(work, Prepare)], []
            case Phase.CLOSING | Phase.CLOSED if job.chained:
                # Its state may advance only by the sums in this member's log, whatever a forged ledger reports.
                return [], []
            case Phase.CLOSING | Phase.CLOSED:
                return self._closing(job, record)
            case _:
                assert_never(record.phase)

    def _forget_stale(self, record: Record) -> None:
        """Forget results for other candidates or another base. Newer ones overwrite their data."""
        for work in list(self.done):
            match work:
                case Reduce(contributors=members) | Prepare(candidates=members) if members != record.candidates:
                    del self.done[work]
                case CheckInput(base=base) | Train(base=base) if base != record.base:
                    del self.done[work]

    def _committing(self, job: JobView, record: Record, *, is_early: bool) -> tuple[list[Work], Calls]:
        committed = any(commitment.org == self._org for commitment in record.commitments)
        if self._org not in record.cohort or committed or self._org in record.dropped:
            return [], []
        work = Train(record.training_round, record.base)
        if is_early and (work in self.failed or has_early_commit(self._org, job)):
            return [work], []
        if work in self.failed:
            # Report this member itself as late, so that the others need not wait for the deadline.
            payload = Late(job.id, record.training_round, record.phase, record.attempt, self._org)
            return [work], [("late", payload)]
        outcome = self.done.get(work)
        if not isinstance(outcome, TrainOutcome):
            return [work], []
        return [work], [_commitment(job, record, outcome)]

    def _preparing(self, job: JobView, record: Record) -> tuple[list[Work], Calls]:
        if self._org not in record.cohort:
            return [], []
        fetches: list[Work] = [FetchStatistics(owner) for owner in record.candidates if owner != self._org]
        calls = self._complaints(job, record, fetches)
        prepare = Prepare(record.candidates)
        works = fetches if any(work not in self.done for work in fetches) else [*fetches, prepare]
        if any(report.org == self._org for report in record.prepared):
            return works, calls
        outcome = self.done.get(prepare)
        if isinstance(outcome, PrepareOutcome):
            payload = Prepared(job.id, record.attempt, outcome.preprocessing, outcome.model, outcome.length)
            calls.append(("prepared", payload))
        elif prepare in self.failed:
            calls.append(("unable", Unable(job.id, record.attempt, UNABLE_REASON)))
        return works, calls

    def _chaining(self, job: JobView, record: Record) -> tuple[list[Work], Calls]:
        if any(report.org == self._org for report in record.haves):
            return [], []
        for outcome in self.done.values():
            if isinstance(outcome, Checkpoint):
                return [], [("checkpoint", outcome)]
            if isinstance(outcome, WithheldCheckpoint):
                return [], [("checkpoint-withheld", outcome.checkpoint)]
        return [RunSums(job.checkpoint)], []

    def _reducing(self, job: JobView, record: Record) -> tuple[list[Work], Calls]:
        mine = [range_ for range_ in record.ranges if range_.reducer == self._org]
        if self._org not in record.candidates and not mine:
            return [], []
        inputs: list[Work] = [*inputs_of(self._org, record.ranges, record.candidates)]
        if job.aggregation.secure:
            inputs += [FetchShares(owner) for owner in record.candidates if owner != self._org]
        calls = self._complaints(job, record, inputs)
        if self._is_stuck(job, record, inputs):
            calls.append(("pass-on", PassOn(job.id, record.training_round, record.attempt)))
        # Also wait for the backup copies and the shares, so that the round survives the loss of any one member.
        held = all(work in self.done for work in inputs)
        sums: list[Work] = [Reduce(range_.start, range_.stop, record.candidates) for range_ in mine]
        if held or job.aggregation.is_robust:
            calls += self._reported_sums(job, record)
        return [*inputs, *filter(self._summable, sums)], calls

    def _reported_sums(self, job: JobView, record: Record) -> Calls:
        """`reduced` for each sum that this member owes and has computed."""
        spans = list(by_span(record.ranges))
        calls: Calls = []
        for index, range_ in enumerate(record.ranges):
            root = self.done.get(Reduce(range_.start, range_.stop, record.candidates))
            if range_.reducer == self._org and range_.root is None and isinstance(root, bytes):
                number = spans.index((range_.start, range_.stop)) if job.aggregation.is_robust else index
                calls.append(("reduced", Reduced(job.id, record.training_round, record.attempt, number, Digest(root))))
        return calls

    def _is_stuck(self, job: JobView, record: Record, inputs: list[Work]) -> bool:
        """Whether to pass on this member's ranges to another reducer.

        That helps if leaves are missing whose owner has already reported its sum, and so cannot be reported late.
        """
        if job.exact or not may_relieve(record, job.aggregation, job.terms.minimum):
            return False
        return bool(self._unreachable(inputs) - waited_for(record) and stand_ins(record, self._org))

    def _closing(self, job: JobView, record: Record) -> tuple[list[Work], Calls]:
        works = [work for sum_ in self.missing_sums(record) for work in self._obtain(job, record, sum_)]
        make_model, unmask = MakeModel(record.training_round), Unmask(record.candidates)
        if job.aggregation.secure and unmask not in self.done:
            works.append(unmask)
        if self.missing_sums(record) or works:
            # A model derived from a sum that is being recomputed is stale.
            self.done.pop(make_model, None)
            return works, self._reported_sums(job, record)
        if isinstance(corrupt := self.done.get(unmask), Corrupt):
            return [], self._report_model(job, record, corrupt)
        return [make_model], self._report_model(job, record, self.done.get(make_model))

    def _obtain(self, job: JobView, record: Record, sum_: RangeSum) -> list[Work]:
        """The work that gets this member a sum that it lacks."""
        gather, reduce = gather_of(sum_), Reduce(sum_.start, sum_.stop, record.candidates)
        works: list[Work] = [] if sum_.root is None else [gather]
        # A reducer that lost its sum recomputes it. The backup reducer does so if the sum cannot be fetched.
        reducers = sum_.holders if job.aggregation.is_robust else sum_.holders[:1]
        if self._org in reducers or (self._org in sum_.holders and gather in self.failed):
            works += _inputs(self._org, sum_, record.candidates)
            works += [reduce] if self._summable(reduce) else []
        return works

    def _report_model(self, job: JobView, record: Record, outcome: WorkOutcome) -> Calls:
        reported = any(report.org == self._org for report in record.haves)
        if reported or record.phase is Phase.CLOSED or self._org not in record.cohort:
            return []
        if isinstance(outcome, Corrupt):
            return [("unable-to-unmask", UnableToUnmask(job.id, record.training_round, ledger_reason(outcome.reason)))]
        if isinstance(outcome, FinalState):
            ending = Ending.WITHHELD if outcome.withheld else Ending.FINAL
            return [("finish", Finish(job.id, record.training_round, outcome.model, ending))]
        # If this member starts the next round now, that round's machine reports the model.
        if not isinstance(outcome, bytes) or follows(self._org, job, Digest(outcome)) is not None:
            return []
        return [("have", Have(job.id, record.training_round, Digest(outcome)))]

    def missing_sums(self, record: Record) -> list[RangeSum]:
        """The reported sums that this member does not have."""
        return [
            sum_
            for sum_ in sums_of(record)
            if sum_.root is None
            or (
                gather_of(sum_) not in self.done
                and self.done.get(Reduce(sum_.start, sum_.stop, record.candidates)) != sum_.root
            )
        ]

    def _unreachable(self, works: list[Work]) -> set[OrgId]:
        """The owners whose data one of `works` has failed to fetch."""
        return {
            work.owner
            for work in works
            if isinstance(work, FetchLeaves | FetchShares | FetchStatistics) and work in self.failed
        }

    def _summable(self, work: Work) -> bool:
        """Whether all inputs of a `Reduce` have been fetched. An empty range has none."""
        assert isinstance(work, Reduce)
        return work.start == work.stop or all(
            owner == self._org or FetchLeaves(owner, work.start, work.stop) in self.done for owner in work.contributors
        )

    def _complaints(self, job: JobView, record: Record, works: list[Work]) -> Calls:
        if job.exact:
            return []
        reported = {complaint.member for complaint in record.missing if complaint.by == self._org}
        return [
            ("missing", Missing(job.id, record.training_round, record.attempt, owner))
            for owner in sorted(self._unreachable(works))
            if owner not in reported
        ]


def inputs_of(org: OrgId, ranges: Sequence[LeafRange], candidates: Sequence[OrgId]) -> list[FetchLeaves]:
    """The leaves that `org` fetches: every candidate's as a range's reducer, and the reducer's own as its backup."""
    inputs: list[FetchLeaves] = []
    for range_ in ranges:
        if range_.reducer == org:
            inputs += _inputs(org, range_, candidates)
        elif range_.second == org:
            inputs += _inputs(org, range_, (range_.reducer,))
    return inputs


def _inputs(org: OrgId, range_: LeafRange | RangeSum, owners: Sequence[OrgId]) -> list[FetchLeaves]:
    if range_.start == range_.stop:
        return []
    return [FetchLeaves(owner, range_.start, range_.stop) for owner in owners if owner != org]


def follows(org: OrgId, job: JobView, model: Digest) -> Record | None:
    """The next round, if `org` can start training for it on the assumption that this one closes with `model`."""
    expected = next_round(job, model)
    if expected is None or job.current is None or org not in job.current.cohort or org not in expected.cohort:
        return None
    return expected


def may_rejoin(view: LedgerView, *, has_rejoined: bool) -> bool:
    """Whether an absent member may submit `present`, given whether it has done so before in this round.

    A round that is short of members readmits those that are present, and would be retried without end for one that
    sits it out. Such a member tries once while the round has enough, so as not to miss the next one. With more
    attempts, two of them would readmit each other in turn.
    """
    job, phase = view.job, view.round.phase
    if view.own is InputStatus.USABLE or not job.waits or phase is Phase.CLOSING:
        return True
    if view.own is InputStatus.UNCHECKED:
        return False
    # In `REDUCING`, a robust job is short of signers, who need no update of their own.
    return phase is Phase.REDUCING if job.shortfall else not has_rejoined


def has_left(job: JobView, record: Record | None, org: OrgId) -> bool:
    """Whether this member has left the job, and took no part in this round."""
    return job.is_left_out(org) and (record is None or org not in (*record.cohort, *record.candidates))


def has_early_commit(org: OrgId, job: JobView) -> bool:
    """Whether the ledger already holds this member's early commitment to the next round."""
    return any((early.org, early.asked.base) == (org, job.model) for early in job.early)


def _commitment(job: JobView, record: Record, outcome: TrainOutcome) -> tuple[str, object]:
    # Peaks, clip counts and metrics describe one member's rows, and the ledger publishes even rejected transactions.
    declared = (outcome.peak_exponent, outcome.clipped) if job.aggregation.fixed_exponent is None else (EXPONENT_MIN, 0)
    commit = Commit(job.id, record.training_round, outcome.root, *declared)
    if record.training_round == 0:
        return "commit", commit
    commit_from = CommitFrom(commit, record.base, outcome.metric if job.privacy_cost is None else None)
    if outcome.selected is not None:
        return "commit-selected", CommitSelected(commit_from, outcome.shares, outcome.selected)
    if outcome.shares is None:
        return "commit-from", commit_from
    return "commit-masked", CommitMasked(commit_from, outcome.shares)


def gather_of(sum_: RangeSum) -> FetchResult:
    """The work item that fetches a sum."""
    return FetchResult(sum_.start, sum_.stop, sum_.root or ZERO_DIGEST, sum_.holders[0], sum_.holders[-1])


def waited_for(record: Record) -> set[OrgId]:
    """Members that still have to act in this phase, by the rules of the contract."""
    match record.phase:
        case Phase.COMMITTING:
            return set(record.cohort) - {commitment.org for commitment in record.commitments} - set(record.dropped)
        case Phase.REDUCING:
            return {range_.reducer for range_ in record.ranges if range_.root is None}
        case _:
            return set()


def ledger_reason(reason: str) -> str:
    """Shorten a reason to one printable line, as the contract requires."""
    return " ".join("".join(char if char.isprintable() else " " for char in reason).split())[:REASON_CHARACTERS_MAX]
