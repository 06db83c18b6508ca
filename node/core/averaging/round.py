"""The state machine of one member in one FedAvg round.

The ledger decides the phase. In each phase, this member does the following:

- `COMMITTING`: train locally and commit to the update. In round 0, commit to data statistics instead.
- `PREPARING` (round 0 only): fetch all statistics, derive the preprocessing and the initial model, and report them.
- `REDUCING` (reduce-scatter): fetch its range of every update, sum it, and report the sum's Merkle root. As a backup
  reducer, also keep a copy of the reducer's own leaves.
- `CLOSING` (all-gather): fetch the other sums, compute the new model, and report its digest.
- `CLOSED`: finish computing the model if the others were faster.

Rules:

- A member that shows no progress for one deadline is reported `late`. Deadlines restart with each phase and attempt.
- A member whose committed data cannot be fetched is reported `missing`.
- If local training fails, this member reports itself late, so that the others need not wait.
- A backup reducer recomputes a sum that cannot be fetched, from the same contributors.
- Training for the next round starts once this member has the new model, even if the current round is still closing.
- Transactions are resubmitted with exponential backoff until they appear on the ledger.

After every input, the machine derives the required work from the ledger and the completed work, and starts or cancels
work to match. It therefore needs no journal to resume after a restart, and tolerates missed blocks. It handles only ids
and digests; `node.engine.training` moves the data.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import assert_never

from node.base.types import ZERO_DIGEST, Digest, Instant, OrgId, Tick
from node.core.averaging.types import (
    Announce,
    BeginWork,
    CancelWork,
    Effect,
    FetchLeaves,
    FetchResult,
    FetchStatistics,
    Input,
    LedgerView,
    MakeModel,
    OwnProgress,
    PeerProgressed,
    Prepare,
    PrepareOutcome,
    Reduce,
    Submit,
    Train,
    TrainOutcome,
    Work,
    WorkDone,
    WorkFailed,
    WorkOutcome,
)
from node.ledger.contracts.training import (
    REASON_CHARACTERS_MAX,
    Commit,
    CommitFrom,
    Complaint,
    Have,
    HaveBy,
    JobView,
    Late,
    LeafRange,
    Missing,
    PassOn,
    Phase,
    Prepared,
    PreparedBy,
    Reduced,
    Unable,
    decisive_reports,
    next_round,
    round_quorum,
    stand_ins,
)
from node.ledger.contracts.training import TrainingRound as Record

ANNOUNCE_EVERY_MS = 1_000
RESUBMIT_FIRST_MS = 4_000
RESUBMIT_MAX_MS = 30_000
"""Bounds of the exponential backoff for resubmitting a transaction that is not on the ledger yet."""
STALL_DIVISOR = 4
"""If a tick is more than `deadline / STALL_DIVISOR` late, this member was suspended, and all deadlines restart."""

HAVE_AFTER_MS = 250
"""A commitment to the next round implies `have`. A separate `have` is sent only if training takes longer than this."""

GRACE_MS = 1_800_000
"""Once a quorum has finished a phase, stragglers' progress reports count for this long, or for `GRACE_FACTOR` times the
quorum's duration if that is longer. Without a limit, a member could stall the round by claiming progress."""
GRACE_FACTOR = 10


@dataclass(frozen=True, slots=True)
class _Sent:
    """A transaction that was submitted and is not on the ledger yet."""

    first_ms: int
    retry_ms: int
    wait_ms: int


class AveragingRound:
    """Drives the member `org` through one training round of one job."""

    def __init__(self, org: OrgId) -> None:
        self._org = org
        self._view: LedgerView | None = None
        self._running: dict[Work, None] = {}  # in the order in which they began
        self._done: dict[Work, WorkOutcome] = {}
        self._failed: dict[Work, str] = {}
        self._sent: dict[tuple[str, object], _Sent] = {}
        self._stage: tuple[Phase, int, int | None] | None = None
        """The phase, the attempt, and the previous round's attempt if that round is still closing."""
        self._stage_since_ms = 0
        self._progress_ms: dict[OrgId, int] = {}
        self._grace_until_ms: int | None = None
        """The cutoff for progress reports in this phase; None until a quorum has finished it."""
        self._announced_ms = 0
        """The time of the last progress announcement. Initially the round's start, so that fast rounds send none."""
        self._wake_at: int | None = None

    @property
    def wake_at(self) -> int | None:
        """When `Tick` is due, on the monotonic clock."""
        return self._wake_at

    def step(self, input_: Input, *, now: Instant) -> list[Effect]:
        """Process one input. The caller performs the effects in order."""
        self._notice_stall(now.mono_ms)
        match input_:
            case LedgerView():
                self._on_ledger(input_, now.mono_ms)
            case WorkDone(work, outcome):
                self._running.pop(work, None)
                self._failed.pop(work, None)
                self._done[work] = outcome
            case WorkFailed(work, reason):
                self._failed[work] = reason
            # Progress reports are frequent and only postpone deadlines, which are checked at `wake_at`.
            case PeerProgressed(member):
                self._progress_ms[member] = now.mono_ms
                return []
            case OwnProgress(detail):
                return self._announce(detail, now.mono_ms)
            case Tick():
                pass
            case _:
                assert_never(input_)
        return [] if self._view is None else self._decide(self._view.job, self._view.round, now.mono_ms)

    def _notice_stall(self, now_ms: int) -> None:
        """Restart the deadlines if this member was suspended or starved of CPU, since it has unread messages."""
        if self._view is None or self._wake_at is None:
            return
        if now_ms > self._wake_at + self._view.job.terms.progress_deadline_ms // STALL_DIVISOR:
            self._stage_since_ms = now_ms

    def _on_ledger(self, view: LedgerView, now_ms: int) -> None:
        if self._view is None:
            self._announced_ms = now_ms
        self._view = view
        stage = (view.round.phase, view.round.attempt, None if view.closing is None else view.closing.attempt)
        if stage != self._stage:
            # In a new phase all deadlines start again, and transactions of the old phase are not repeated.
            has_opened = self._stage is not None and self._stage[2] is not None and view.closing is None
            self._stage, self._stage_since_ms = stage, now_ms
            self._progress_ms.clear()
            self._grace_until_ms = None
            if not has_opened:
                # When a round opens, `_sent` is kept instead: an early commitment may still be in flight.
                self._sent.clear()
        if self._grace_until_ms is None and _finished_count(view.round) >= _quorum(view.job, view.round):
            took_ms = now_ms - self._stage_since_ms
            self._grace_until_ms = now_ms + max(GRACE_MS, GRACE_FACTOR * took_ms)

    def _announce(self, detail: str, now_ms: int) -> list[Effect]:
        view = self._view
        if view is None or view.round.phase is Phase.CLOSED:
            return []
        if now_ms < self._announced_ms + ANNOUNCE_EVERY_MS:
            return []
        self._announced_ms = now_ms
        return [Announce(view.round.training_round, detail)]

    def _decide(self, job: JobView, record: Record, now_ms: int) -> list[Effect]:
        works, calls = self._phase(job, record)
        effects: list[Effect] = []
        for work in [work for work in self._running if work not in works]:
            del self._running[work]
            self._failed.pop(work, None)
            effects.append(CancelWork(work))
        for work in works:
            if work not in self._running and work not in self._done and not self._gave_up(work):
                self._running[work] = None
                effects.append(BeginWork(work))
        have_at = self._have_at(job, record)
        if have_at is not None and now_ms >= have_at:
            calls.append(("have", Have(job.id, record.training_round - 1, record.base)))
        calls += [("late", payload) for payload in self._late_reports(job, record, now_ms)]
        calls += self._resubmissions(job, record)
        effects += self._submissions(calls, now_ms)
        self._wake_at = self._next_wake(job, record, calls)
        return effects

    def _gave_up(self, work: Work) -> bool:
        return isinstance(work, Train | Prepare) and work in self._failed

    def _phase(self, job: JobView, record: Record) -> tuple[list[Work], list[tuple[str, object]]]:
        """The work and the transactions (method, payload) that the current phase requires of this member."""
        match record.phase:
            case Phase.COMMITTING:
                return self._committing(job, record)
            case Phase.PREPARING:
                return self._preparing(job, record)
            case Phase.REDUCING:
                return self._reducing(job, record)
            case Phase.CLOSED if record.training_round == 0:
                # The others were faster. Let the learner finish, because cancelling would kill its process.
                return [work for work in self._running if isinstance(work, Prepare)], []
            case Phase.CLOSING | Phase.CLOSED:
                return self._closing(job, record)
            case _:
                assert_never(record.phase)

    def _committing(self, job: JobView, record: Record) -> tuple[list[Work], list[tuple[str, object]]]:
        committed = any(commitment.org == self._org for commitment in record.commitments)
        if self._org not in record.cohort or committed or self._org in record.dropped:
            return [], []
        work = Train(record.training_round, record.base)
        if (
            self._view is not None
            and self._view.closing is not None
            and (work in self._failed or self._has_early_commit(job))
        ):
            return [work], []
        if work in self._failed:
            # Report this member itself as late, so that the others need not wait for the deadline.
            payload = Late(job.id, record.training_round, record.phase, record.attempt, self._org)
            return [work], [("late", payload)]
        outcome = self._done.get(work)
        if not isinstance(outcome, TrainOutcome):
            return [work], []
        commit = Commit(job.id, record.training_round, outcome.root, outcome.peak_exponent, outcome.clipped)
        if record.training_round == 0:
            return [work], [("commit", commit)]
        return [work], [("commit-from", CommitFrom(commit, record.base, outcome.metric))]

    def _has_early_commit(self, job: JobView) -> bool:
        """Whether the ledger already holds this member's early commitment to the next round."""
        return any((early.org, early.asked.base) == (self._org, job.model) for early in job.early)

    def _have_at(self, job: JobView, record: Record) -> int | None:
        """When to submit `have` for the closing round; None if it is not needed."""
        closing = None if self._view is None else self._view.closing
        if closing is None or any(report.org == self._org for report in closing.haves):
            return None
        work = Train(record.training_round, record.base)
        if work in self._failed or self._has_early_commit(job):
            return self._stage_since_ms
        return None if work in self._done else self._stage_since_ms + HAVE_AFTER_MS

    def _preparing(self, job: JobView, record: Record) -> tuple[list[Work], list[tuple[str, object]]]:
        if self._org not in record.cohort:
            return [], []
        fetches: list[Work] = [FetchStatistics(owner) for owner in record.candidates if owner != self._org]
        calls = self._complaints(job, record, fetches)
        prepare = Prepare(record.candidates)
        works = fetches if any(work not in self._done for work in fetches) else [*fetches, prepare]
        if any(report.org == self._org for report in record.prepared):
            return works, calls
        outcome = self._done.get(prepare)
        if isinstance(outcome, PrepareOutcome):
            payload = Prepared(job.id, record.attempt, outcome.preparation, outcome.model, outcome.length)
            calls.append(("prepared", payload))
        elif prepare in self._failed:
            calls.append(("unable", Unable(job.id, record.attempt, _ledger_reason(self._failed[prepare]))))
        return works, calls

    def _reducing(self, job: JobView, record: Record) -> tuple[list[Work], list[tuple[str, object]]]:
        if self._org not in record.candidates:
            return [], []
        mine = [range_ for range_ in record.ranges if range_.reducer == self._org]
        inputs: list[Work] = [*inputs_of(self._org, record.ranges, record.candidates)]
        calls = self._complaints(job, record, inputs)
        if self._is_stuck(record, inputs):
            calls.append(("pass-on", PassOn(job.id, record.training_round, record.attempt)))
        # Also wait for the backup copies, so that a sum can be recomputed if its reducer fails after reporting.
        held = all(work in self._done for work in inputs)
        sums: list[Work] = [Reduce(range_.start, range_.stop, record.candidates) for range_ in mine]
        sums = [work for work in sums if self._summable(work)]
        for index, range_ in enumerate(record.ranges):
            root = self._done.get(Reduce(range_.start, range_.stop, record.candidates))
            if held and range_.reducer == self._org and range_.root is None and isinstance(root, bytes):
                payload = Reduced(job.id, record.training_round, record.attempt, index, Digest(root))
                calls.append(("reduced", payload))
        return [*inputs, *sums], calls

    def _is_stuck(self, record: Record, inputs: list[Work]) -> bool:
        """Whether to pass on this member's ranges to another reducer.

        That helps if leaves are missing whose owner has already reported its sum, and so cannot be reported late.
        """
        owners = {work.owner for work in inputs if isinstance(work, FetchLeaves) and work in self._failed}
        return bool(owners - _waited_for(record) and stand_ins(record, self._org))

    def _closing(self, job: JobView, record: Record) -> tuple[list[Work], list[tuple[str, object]]]:
        works: list[Work] = []
        calls: list[tuple[str, object]] = []
        apply_ = MakeModel(record.training_round)
        missing_sums = self._missing_sums(record)
        for index, range_ in enumerate(record.ranges):
            if range_ not in missing_sums:
                continue
            gather, reduce = _gather(range_), Reduce(range_.start, range_.stop, record.candidates)
            if range_.root is not None:
                works.append(gather)
            # A reducer that lost its sum recomputes it. The backup reducer does so if the sum cannot be fetched.
            if self._org == range_.reducer or (self._org == range_.second and gather in self._failed):
                works += _inputs(self._org, range_, record.candidates)
                works += [reduce] if self._summable(reduce) else []
            root = self._done.get(reduce)
            if range_.root is None and self._org == range_.reducer and isinstance(root, bytes):
                payload = Reduced(job.id, record.training_round, record.attempt, index, Digest(root))
                calls.append(("reduced", payload))
        if missing_sums:
            # A model derived from a sum that is being recomputed is stale.
            self._done.pop(apply_, None)
            return works, calls
        model = self._done.get(apply_)
        reported = any(report.org == self._org for report in record.haves)
        if not isinstance(model, bytes) or reported or record.phase is Phase.CLOSED or self._org not in record.cohort:
            return [apply_], []
        if follows(self._org, job, Digest(model)) is not None:
            # This member starts the next round now, and that round's machine reports the model.
            return [apply_], []
        return [apply_], [("have", Have(job.id, record.training_round, Digest(model)))]

    def _missing_sums(self, record: Record) -> list[LeafRange]:
        """The ranges whose reported sum this member does not have."""
        return [
            range_
            for range_ in record.ranges
            if range_.start < range_.stop
            and (
                range_.root is None
                or (
                    _gather(range_) not in self._done
                    and self._done.get(Reduce(range_.start, range_.stop, record.candidates)) != range_.root
                )
            )
        ]

    def _lost_reducers(self, record: Record) -> dict[OrgId, int]:
        """Map each reducer whose sum cannot be fetched to the delay after which to report it late.

        There is no delay if the backup reducer computed a different root from the same inputs, which shows that the
        reducer's root is wrong.
        """
        lost: dict[OrgId, int] = {}
        for range_ in self._missing_sums(record) if record.phase is Phase.CLOSING else []:
            if range_.root is not None and _gather(range_) not in self._failed:
                continue
            is_recomputed = Reduce(range_.start, range_.stop, record.candidates) in self._done
            by_backup = Complaint(range_.reducer, range_.second) in record.lates
            is_wrong = range_.root is not None and (by_backup or (is_recomputed and self._org == range_.second))
            lost[range_.reducer] = min(0 if is_wrong else GRACE_MS, lost.get(range_.reducer, GRACE_MS))
        return lost

    def _summable(self, work: Work) -> bool:
        """Whether all inputs of a `Reduce` have been fetched. An empty range has none."""
        assert isinstance(work, Reduce)
        return work.start == work.stop or all(
            owner == self._org or FetchLeaves(owner, work.start, work.stop) in self._done for owner in work.contributors
        )

    def _complaints(self, job: JobView, record: Record, works: list[Work]) -> list[tuple[str, object]]:
        owners = sorted(
            {work.owner for work in works if isinstance(work, FetchLeaves | FetchStatistics) and work in self._failed}
        )
        reported = {complaint.member for complaint in record.missing if complaint.by == self._org}
        return [
            ("missing", Missing(job.id, record.training_round, record.attempt, owner))
            for owner in owners
            if owner not in reported
        ]

    def _awaited(self, record: Record) -> set[OrgId]:
        """Members that the phase waits for, except this member and those that it has reported as late."""
        if self._org not in record.cohort or (self._view is not None and self._view.closing is not None):
            return set()
        reported = {complaint.member for complaint in record.lates if complaint.by == self._org}
        waiting = (_waited_for(record) | set(self._lost_reducers(record))) - reported
        return (waiting | self._departed(record)) - {self._org}

    def _departed(self, record: Record) -> frozenset[OrgId]:
        """Participants that left the network. They can no longer sign, so the phase must not wait for them."""
        return frozenset() if self._view is None or record.phase is Phase.CLOSED else self._view.parted

    def _late_at(self, job: JobView, record: Record, member: OrgId) -> int:
        if member in self._departed(record):
            return self._stage_since_ms
        if record.phase is Phase.CLOSING:
            return self._stage_since_ms + self._lost_reducers(record)[member]
        progress_ms = self._progress_ms.get(member, 0)
        if self._grace_until_ms is not None:
            progress_ms = min(progress_ms, self._grace_until_ms)
        return max(self._stage_since_ms, progress_ms) + job.terms.progress_deadline_ms

    def _late_reports(self, job: JobView, record: Record, now_ms: int) -> list[Late]:
        return [
            Late(job.id, record.training_round, record.phase, record.attempt, member)
            for member in sorted(self._awaited(record))
            if now_ms >= self._late_at(job, record, member)
        ]

    def _resubmissions(self, job: JobView, record: Record) -> list[tuple[str, object]]:
        """Reports to resubmit because an upgrade lowered the quorum. The contract only counts votes when called."""
        calls: list[tuple[str, object]] = []
        for report in [report for org, report in decisive_reports(record, _quorum(job, record)) if org == self._org]:
            match report:
                case Complaint(member):
                    calls.append(("late", Late(job.id, record.training_round, record.phase, record.attempt, member)))
                case HaveBy(_, model):
                    calls.append(("have", Have(job.id, record.training_round, model)))
                case PreparedBy(length=0):
                    why = self._failed.get(Prepare(record.candidates), "see the members' logs")
                    calls.append(("unable", Unable(job.id, record.attempt, _ledger_reason(why))))
                case PreparedBy():
                    calls.append(("prepared", Prepared(job.id, record.attempt, *report.result)))
                case _:
                    assert_never(report)
        return calls

    def _submissions(self, calls: list[tuple[str, object]], now_ms: int) -> list[Effect]:
        effects: list[Effect] = []
        for method, payload in calls:
            sent = self._sent.get((method, payload), _Sent(now_ms, now_ms, RESUBMIT_FIRST_MS))
            if now_ms >= sent.retry_ms:
                again = _Sent(sent.first_ms, now_ms + sent.wait_ms, min(2 * sent.wait_ms, RESUBMIT_MAX_MS))
                self._sent[method, payload] = again
                effects.append(Submit(method, payload))
        # If the ledger stalls, keep announcing progress so that the others do not report this member late.
        if any(now_ms >= moment for moment in self._pending_ms(calls)):
            effects += self._announce("waiting for the ledger", now_ms)
        return effects

    def _pending_ms(self, calls: list[tuple[str, object]]) -> list[int]:
        """When each of this member's submitted transactions is overdue on the ledger."""
        pending = [self._sent[call] for call in calls if call in self._sent and call[0] != "late"]
        return [sent.first_ms + ANNOUNCE_EVERY_MS for sent in pending]

    def _next_wake(self, job: JobView, record: Record, calls: list[tuple[str, object]]) -> int | None:
        reported = {payload.member for _, payload in calls if isinstance(payload, Late)}
        moments = [self._late_at(job, record, member) for member in self._awaited(record) if member not in reported]
        moments += [self._sent[call].retry_ms for call in calls if call in self._sent]
        if (have_at := self._have_at(job, record)) is not None and not any(method == "have" for method, _ in calls):
            moments.append(have_at)
        moments += [max(moment, self._announced_ms + ANNOUNCE_EVERY_MS) for moment in self._pending_ms(calls)]
        return min(moments, default=None)


def inputs_of(org: OrgId, ranges: Sequence[LeafRange], candidates: Sequence[OrgId]) -> list[FetchLeaves]:
    """The leaves that `org` fetches: every candidate's as a range's reducer, and the reducer's own as its backup."""
    inputs: list[FetchLeaves] = []
    for range_ in ranges:
        if range_.reducer == org:
            inputs += _inputs(org, range_, candidates)
        elif range_.second == org:
            inputs += _inputs(org, range_, (range_.reducer,))
    return inputs


def _inputs(org: OrgId, range_: LeafRange, owners: Sequence[OrgId]) -> list[FetchLeaves]:
    if range_.start == range_.stop:
        return []
    return [FetchLeaves(owner, range_.start, range_.stop) for owner in owners if owner != org]


def follows(org: OrgId, job: JobView, model: Digest) -> Record | None:
    """The next round, if `org` can start training for it on the assumption that this one closes with `model`."""
    expected = next_round(job, model)
    if expected is None or job.current is None or org not in job.current.cohort or org not in expected.cohort:
        return None
    return expected


def _quorum(job: JobView, record: Record) -> int:
    return round_quorum(record, job.terms, job.protocol)


def _gather(range_: LeafRange) -> FetchResult:
    return FetchResult(range_.start, range_.stop, range_.root or ZERO_DIGEST, range_.reducer, range_.second)


def _waited_for(record: Record) -> set[OrgId]:
    """Members that still have to act in this phase, by the rules of the contract."""
    match record.phase:
        case Phase.COMMITTING:
            return set(record.cohort) - {commitment.org for commitment in record.commitments} - set(record.dropped)
        case Phase.REDUCING:
            return {range_.reducer for range_ in record.ranges if range_.root is None}
        case _:
            return set()


def _finished_count(record: Record) -> int:
    """How many members have finished their part of the phase."""
    parties = record.candidates or tuple(commitment.org for commitment in record.commitments)
    return len(set(parties) - _waited_for(record))


def _ledger_reason(reason: str) -> str:
    """Shorten a reason to one printable line, as the contract requires."""
    return " ".join("".join(char if char.isprintable() else " " for char in reason).split())[:REASON_CHARACTERS_MAX]
