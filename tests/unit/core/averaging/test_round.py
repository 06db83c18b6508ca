"""Transcripts of one member's machine: what the ledger shows, what it is told, what it asks for."""

from dataclasses import replace

import pytest

from node.base.types import ZERO_DIGEST, Digest, Instant, OrgId, Tick
from node.core.averaging import (
    Announce,
    AveragingRound,
    BeginWork,
    CancelWork,
    FetchLeaves,
    FetchResult,
    FetchStatistics,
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
    WorkDone,
    WorkFailed,
    follows,
)
from node.core.averaging.round import ANNOUNCE_EVERY_MS, GRACE_FACTOR, GRACE_MS, HAVE_AFTER_MS, RESUBMIT_FIRST_MS
from node.ledger.contracts.training import (
    TRAINING,
    Approve,
    Commit,
    CommitFrom,
    Have,
    JobTerms,
    Late,
    Missing,
    Phase,
    Prepared,
    Reduced,
    Unable,
    job,
    training_round,
)
from node.testing.contract_bench import ContractBench

ORGS = [OrgId(f"m{at}") for at in range(4)]
M0, M1, M2, M3 = ORGS
DEADLINE_MS = 5_000
ROOT = Digest(b"r" * 32)
MODEL = Digest(b"m" * 32)
NEW = Digest(b"n" * 32)


class Story:
    """A ledger with a job of four, and the machine of m0 in one training round."""

    def __init__(self, number=1, length=2048, rounds=1):
        self.bench = ContractBench(TRAINING, ORGS)
        self.now_ms = 0
        self.id, _ = self.bench.call(M0, "propose", JobTerms("job", "tests", (), rounds, 1, b""))
        self.number = number
        for org in ORGS:
            self.bench.call(org, "approve", Approve(self.id, ROOT, 100))
        if number:
            for org in ORGS:
                self.bench.call(org, "commit", Commit(self.id, 0, ROOT, 0, 0))
            for org in ORGS[:3]:
                self.bench.call(org, "prepared", Prepared(self.id, 0, ROOT, MODEL, length))
        self.machine = AveragingRound(M0)

    def step(self, input_):
        return self.machine.step(input_, now=Instant(self.now_ms, 0))

    def see(self):
        found, record = job(self.bench.view, self.id), training_round(self.bench.view, self.id, self.number)
        return self.step(LedgerView(found, record))

    def call(self, org, method, payload):
        self.bench.call(org, method, payload)

    def done(self, work, outcome=None):
        return self.step(WorkDone(work, outcome))

    @property
    def record(self):
        return training_round(self.bench.view, self.id, self.number)

    def commit_all(self, orgs=ORGS):
        for org in orgs:
            self.call(org, "commit", Commit(self.id, self.number, ROOT, 0, 0))
        return self

    def reduce_all(self):
        for at, range_ in enumerate(self.record.ranges):
            self.call(range_.reducer, "reduced", Reduced(self.id, 1, self.record.attempt, at, ROOT))
        return self

    def drop(self, member):
        for org in [org for org in ORGS if org != member][:2]:
            self.call(org, "missing", Missing(self.id, self.number, self.record.attempt, member))

    def late(self, member, attempt=0):
        return Late(self.id, self.number, self.record.phase, attempt, member)


def obtains(start, stop, *owners):
    return [BeginWork(FetchLeaves(owner, start, stop)) for owner in owners]


def gather(index, reducer, second):
    return FetchResult(2 * index, 2 * index + 2, ROOT, reducer, second)


def test_a_whole_training_round():
    story = Story()
    assert story.see() == [BeginWork(Train(1, MODEL))]
    commit = CommitFrom(Commit(story.id, 1, ROOT, -1, 2), MODEL, None)
    assert story.done(Train(1, MODEL), TrainOutcome(ROOT, -1, 2)) == [Submit("commit-from", commit)]
    story.commit_all()
    # m0 sums leaves 0 and 1, and keeps a copy of m3's own leaves 6 and 7, whose second it is.
    assert story.see() == [*obtains(0, 2, M1, M2, M3), *obtains(6, 8, M3)]
    for owner in (M1, M2):
        assert story.done(FetchLeaves(owner, 0, 2)) == []
    reduce = Reduce(0, 2, tuple(ORGS))
    assert story.done(FetchLeaves(M3, 0, 2)) == [BeginWork(reduce)]
    assert story.done(reduce, ROOT) == []
    reduced = Reduced(story.id, 1, 0, 0, ROOT)
    assert story.done(FetchLeaves(M3, 6, 8)) == [Submit("reduced", reduced)]
    story.reduce_all()
    wanted = [gather(1, M1, M2), gather(2, M2, M3), gather(3, M3, M0)]
    assert story.see() == [BeginWork(work) for work in wanted]
    for work in wanted[:2]:
        assert story.done(work) == []
    assert story.done(wanted[2]) == [BeginWork(MakeModel(1))]
    assert story.done(MakeModel(1), MODEL) == [Submit("have", Have(story.id, 1, MODEL))]
    for org in ORGS[:3]:
        story.call(org, "have", Have(story.id, 1, MODEL))
    assert story.see() == []
    assert story.machine.wake_at is None


class Early(Story):
    """m0 has the new model of training round 1, which still closes, and begins with round 2."""

    def __init__(self, length=2048):
        super().__init__(length=length, rounds=2)
        self.commit_all().reduce_all()
        self.number = 2

    def see(self):
        found = job(self.bench.view, self.id)
        if found.training_round == 2:
            return super().see()
        expected = follows(M0, found, NEW)
        ahead = replace(found, training_round=2, model=NEW, current=expected)
        return self.step(LedgerView(ahead, expected, closing=found.current))


def test_who_has_the_new_model_trains_from_it_at_once_and_commits():
    story = Early()
    assert story.see() == [BeginWork(Train(2, NEW))]
    commit = CommitFrom(Commit(story.id, 2, ROOT, 0, 0), NEW, 25)
    assert story.done(Train(2, NEW), TrainOutcome(ROOT, 0, 0, 25)) == [Submit("commit-from", commit)]
    for org in ORGS[:3]:
        story.call(org, "commit-from", commit)
        assert story.see() == []
    assert [made.org for made in story.record.commitments] == ORGS[:3]
    # The others' deadlines begin now.
    assert story.machine.wake_at == DEADLINE_MS


def test_a_long_training_holds_back_no_word_of_the_new_model():
    story = Early()
    story.see()
    assert story.machine.wake_at == HAVE_AFTER_MS
    story.now_ms = HAVE_AFTER_MS
    assert story.step(Tick()) == [Submit("have", Have(story.id, 1, NEW))]
    story.call(M0, "have", Have(story.id, 1, NEW))
    assert story.see() == []
    assert story.machine.wake_at is None


def test_a_large_model_is_reported_without_waiting_for_the_training():
    story = Early(length=1 << 22)
    assert story.see() == [BeginWork(Train(2, NEW)), Submit("have", Have(story.id, 1, NEW))]


def test_training_begins_anew_when_the_round_closed_with_another_model():
    story = Early()
    story.see()
    story.done(Train(2, NEW), TrainOutcome(ROOT, 0, 0))
    for org in (M1, M2, M3):
        story.call(org, "have", Have(story.id, 1, MODEL))
    assert story.see() == [BeginWork(Train(2, MODEL))]


def test_the_preparation():
    story = Story(0)
    assert story.see() == [BeginWork(Train(0, ZERO_DIGEST))]
    story.commit_all()
    assert story.see() == [
        CancelWork(Train(0, ZERO_DIGEST)),
        *[BeginWork(FetchStatistics(org)) for org in (M1, M2, M3)],
    ]
    for org in (M1, M2):
        assert story.done(FetchStatistics(org)) == []
    assert story.done(FetchStatistics(M3)) == [BeginWork(Prepare(tuple(ORGS)))]
    outcome = PrepareOutcome(ROOT, MODEL, 2048)
    prepared = Prepared(story.id, 0, ROOT, MODEL, 2048)
    assert story.done(Prepare(tuple(ORGS)), outcome) == [Submit("prepared", prepared)]


def test_a_preparation_under_way_is_brought_to_its_end_when_the_others_are_faster():
    story = Story(0)
    story.commit_all()
    story.see()
    for org in (M1, M2, M3):
        story.done(FetchStatistics(org))
    for org in (M1, M2, M3):
        story.call(org, "prepared", Prepared(story.id, 0, ROOT, MODEL, 2048))
    assert story.see() == []
    assert story.done(Prepare(tuple(ORGS)), PrepareOutcome(ROOT, MODEL, 2048)) == []


def test_statistics_that_the_others_no_longer_need_are_given_up():
    story = Story(0)
    story.commit_all()
    story.see()
    story.done(FetchStatistics(M1))
    for org in (M1, M2, M3):
        story.call(org, "prepared", Prepared(story.id, 0, ROOT, MODEL, 2048))
    assert story.see() == [CancelWork(FetchStatistics(M2)), CancelWork(FetchStatistics(M3))]


@pytest.mark.parametrize("privacy_cost", [None, 1])
def test_the_reason_for_a_failed_preparation_stays_off_the_ledger(privacy_cost):
    story = Story(0).commit_all()
    story.step(LedgerView(replace(job(story.bench.view, story.id), privacy_cost=privacy_cost), story.record))
    for org in (M1, M2, M3):
        story.done(FetchStatistics(org))
    effects = story.step(WorkFailed(Prepare(tuple(ORGS)), "The training process was killed by SIGKILL: age 63"))
    assert effects == [Submit("unable", Unable(story.id, 0, "see the members' logs"))]


def test_training_that_fails_gives_up_at_once():
    story = Story()
    story.see()
    assert story.step(WorkFailed(Train(1, MODEL), "not finite")) == [Submit("late", story.late(M0))]


def test_the_silent_are_called_late_after_one_deadline_each():
    story = Story()
    story.see()
    story.done(Train(1, MODEL), TrainOutcome(ROOT, 0, 0))
    story.call(M0, "commit", Commit(story.id, 1, ROOT, 0, 0))
    story.call(M1, "commit", Commit(story.id, 1, ROOT, 0, 0))
    story.now_ms = 1_000
    story.see()
    story.now_ms = 3_000
    story.step(PeerProgressed(M2))
    assert story.machine.wake_at == DEADLINE_MS
    story.now_ms = DEADLINE_MS - 1
    assert story.step(Tick()) == []
    story.now_ms = DEADLINE_MS
    assert story.step(Tick()) == [Submit("late", story.late(M3))]
    story.call(M0, "late", story.late(M3))
    story.see()
    assert story.machine.wake_at == 3_000 + DEADLINE_MS
    story.now_ms = 3_000 + DEADLINE_MS
    assert story.step(Tick()) == [Submit("late", story.late(M2))]


def hear(story, until_ms, *members):
    """Once a second each gives a sign of progress; returns the first thing that is done for it."""
    while story.now_ms < until_ms:
        story.now_ms += 1_000
        effects = [effect for member in members for effect in story.step(PeerProgressed(member))] + story.step(Tick())
        if effects:
            return effects
    return []


def test_who_only_says_that_it_goes_on_does_not_keep_the_others_waiting_for_ever():
    story = Story()
    story.see()
    story.done(Train(1, MODEL), TrainOutcome(ROOT, 0, 0))
    story.now_ms = 1_000
    story.commit_all((M0, M1))
    story.see()
    # Two of four have trained: perhaps all rows are many.
    assert hear(story, GRACE_MS // 4, M2, M3) == []
    story.commit_all((M2,))
    story.see()
    ready_ms = story.now_ms
    # The others took long, so it may as well.
    assert hear(story, ready_ms + GRACE_FACTOR * ready_ms, M3) == []
    assert hear(story, 100 * ready_ms, M3) == [Submit("late", story.late(M3))]


def test_a_reducer_that_only_says_that_it_goes_on_is_late_as_well():
    story = Story()
    story.commit_all()
    story.see()
    for at in range(3):
        story.call(ORGS[at], "reduced", Reduced(story.id, 1, 0, at, ROOT))
    story.see()
    assert hear(story, GRACE_MS, M3) == []
    assert hear(story, 2 * GRACE_MS, M3) == [Submit("late", story.late(M3))]


def test_who_waits_for_the_ledger_is_heard():
    story = Story()
    story.see()
    story.done(Train(1, MODEL), TrainOutcome(ROOT, 0, 0))
    waiting = [Announce(1, "waiting for the ledger")]
    assert story.machine.wake_at == ANNOUNCE_EVERY_MS
    story.now_ms = ANNOUNCE_EVERY_MS
    assert story.step(Tick()) == waiting
    assert story.machine.wake_at == 2 * ANNOUNCE_EVERY_MS
    story.now_ms = 2 * ANNOUNCE_EVERY_MS
    assert story.step(Tick()) == waiting
    story.call(M0, "commit", Commit(story.id, 1, ROOT, 0, 0))
    story.see()
    story.now_ms = 3 * ANNOUNCE_EVERY_MS
    assert story.step(Tick()) == []


def test_a_member_that_was_stopped_itself_calls_nobody_late_for_it():
    story = Story()
    story.see()
    story.done(Train(1, MODEL), TrainOutcome(ROOT, 0, 0))
    story.commit_all((M0, M1, M2))
    story.see()
    story.now_ms = 60_000
    assert story.step(Tick()) == []
    story.now_ms += DEADLINE_MS - 1
    assert story.step(Tick()) == []
    story.now_ms += 1
    assert story.step(Tick()) == [Submit("late", story.late(M3))]


def test_what_the_ledger_does_not_show_is_said_again():
    story = Story()
    story.see()
    submitted = story.done(Train(1, MODEL), TrainOutcome(ROOT, 0, 0))
    assert story.see() == []
    story.now_ms = RESUBMIT_FIRST_MS
    assert story.step(Tick())[:1] == submitted
    story.now_ms = 2 * RESUBMIT_FIRST_MS
    assert story.step(Tick())[:1] != submitted
    story.now_ms = 3 * RESUBMIT_FIRST_MS
    assert submitted[0] in story.step(Tick())


def test_a_late_reducers_range_goes_to_its_second_and_all_sums_are_made_again_from_what_is_held():
    story = Story()
    story.commit_all()
    story.see()
    for owner in (M1, M2, M3):
        story.done(FetchLeaves(owner, 0, 2))
    story.done(FetchLeaves(M3, 6, 8))
    story.done(Reduce(0, 2, tuple(ORGS)), ROOT)
    for org in (M0, M1, M2):
        story.call(org, "late", story.late(M3))
    left = (M0, M1, M2)
    # Leaves 0 and 1 are here already. It is m2's second now, and of 6 and 7 it had m3's copy only.
    assert story.see() == [*obtains(4, 6, M2), *obtains(6, 8, M1, M2), BeginWork(Reduce(0, 2, left))]


def test_the_second_of_a_vanished_reducer_asks_for_what_it_lacks():
    story = Story()
    story.commit_all()
    story.see()
    story.drop(M3)
    effects = story.see()
    assert BeginWork(FetchLeaves(M1, 6, 8)) in effects
    assert BeginWork(FetchLeaves(M2, 6, 8)) in effects
    assert {effect.work for effect in effects if isinstance(effect, CancelWork)} == {
        FetchLeaves(M3, 0, 2),
        FetchLeaves(M3, 6, 8),
    }


def test_a_contributor_that_cannot_be_got_is_reported_once():
    story = Story()
    story.commit_all()
    story.see()
    missing = Missing(story.id, 1, 0, M2)
    assert story.step(WorkFailed(FetchLeaves(M2, 0, 2), "nobody has it")) == [Submit("missing", missing)]
    story.call(M0, "missing", missing)
    assert story.see() == []
    # It came after all: nothing more is said of it.
    assert story.done(FetchLeaves(M2, 0, 2)) == []


def test_a_result_that_cannot_be_got_is_made_again_by_the_second_alone():
    story = Story()
    story.commit_all()
    story.see()
    story.done(FetchLeaves(M3, 6, 8))
    story.reduce_all()
    story.see()
    assert story.step(WorkFailed(gather(1, M1, M2), "gone")) == []
    assert story.step(WorkFailed(gather(3, M3, M0), "gone")) == obtains(6, 8, M1, M2)
    story.done(FetchLeaves(M1, 6, 8))
    assert story.done(FetchLeaves(M2, 6, 8)) == [BeginWork(Reduce(6, 8, tuple(ORGS)))]
    # With the sum here the range need not be gathered any more.
    assert story.done(Reduce(6, 8, tuple(ORGS)), ROOT) == [CancelWork(gather(3, M3, M0))]


def in_closing_without(lost):
    """The story where m0 holds all sums but one, which cannot be got."""
    story = Story()
    story.commit_all()
    story.see()
    story.done(FetchLeaves(M3, 6, 8))
    story.reduce_all()
    story.see()
    for work in (gather(0, M0, M1), gather(1, M1, M2), gather(2, M2, M3), gather(3, M3, M0)):
        if work != lost:
            story.done(work)
    story.step(WorkFailed(lost, "nobody has it"))
    return story


def test_the_second_says_at_once_that_a_reported_sum_is_none_and_reports_its_own():
    story = in_closing_without(gather(3, M3, M0))
    story.done(FetchLeaves(M1, 6, 8))
    story.done(FetchLeaves(M2, 6, 8))
    own = Digest(b"s" * 32)
    assert story.done(Reduce(6, 8, tuple(ORGS)), own) == [Submit("late", story.late(M3))]
    for org in (M0, M1, M2):
        story.call(org, "late", story.late(M3))
    assert story.see() == [CancelWork(gather(3, M3, M0)), Submit("reduced", Reduced(story.id, 1, 1, 3, own))]
    story.call(M0, "reduced", Reduced(story.id, 1, 1, 3, own))
    assert story.see() == [BeginWork(MakeModel(1))]


def test_others_say_of_a_sum_that_it_cannot_be_had_once_its_second_does_or_after_a_long_time():
    story = in_closing_without(gather(1, M1, M2))
    late = [Submit("late", story.late(M1))]
    assert story.machine.wake_at == GRACE_MS
    story.call(M2, "late", story.late(M1))
    assert story.see() == late
    story = in_closing_without(gather(1, M1, M2))
    story.now_ms = GRACE_MS
    assert story.step(Tick()) == [Submit("late", story.late(M1))]


def test_a_model_of_a_sum_that_is_made_again_is_made_again():
    story = in_closing_without(gather(1, M1, M2))
    story.done(gather(1, M1, M2))
    story.done(MakeModel(1), MODEL)
    for org in (M1, M2, M3):
        story.call(org, "late", story.late(M1))
    assert story.see() == []
    again = Digest(b"s" * 32)
    story.call(M2, "reduced", Reduced(story.id, 1, 1, 1, again))
    new = FetchResult(2, 4, again, M2, M2)
    assert story.see() == [BeginWork(new)]
    assert story.done(new) == [BeginWork(MakeModel(1))]


@pytest.mark.parametrize("phase", [Phase.COMMITTING, Phase.REDUCING, Phase.CLOSING])
def test_a_restart_follows_from_the_ledger(phase):
    story = Story()
    if phase is not Phase.COMMITTING:
        story.commit_all()
    if phase is Phase.CLOSING:
        story.reduce_all()
    expected = {
        Phase.COMMITTING: [BeginWork(Train(1, MODEL))],
        Phase.REDUCING: [*obtains(0, 2, M1, M2, M3), *obtains(6, 8, M3)],
        Phase.CLOSING: [
            # It lost its own sum: whoever gathered it may have it, else it is made again.
            BeginWork(gather(0, M0, M1)),
            *obtains(0, 2, M1, M2, M3),
            *[BeginWork(work) for work in (gather(1, M1, M2), gather(2, M2, M3), gather(3, M3, M0))],
        ],
    }
    assert story.see() == expected[phase]


def test_who_has_committed_does_not_train_again_after_a_restart():
    story = Story()
    story.call(M0, "commit", Commit(story.id, 1, ROOT, 0, 0))
    assert story.see() == []


def test_a_dropped_member_exchanges_nothing_and_still_makes_the_new_model():
    story = Story()
    story.commit_all()
    story.drop(M0)
    assert story.see() == []
    story.reduce_all()
    effects = story.see()
    assert [type(effect.work) for effect in effects] == [FetchResult] * 4


def test_progress_is_announced_once_a_second_and_not_at_all_by_who_is_quicker():
    story = Story()
    story.see()
    assert story.step(OwnProgress("epoch 1 of 5")) == []
    story.now_ms = ANNOUNCE_EVERY_MS
    assert story.step(OwnProgress("epoch 2 of 5")) == [Announce(1, "epoch 2 of 5")]
    story.now_ms = 2 * ANNOUNCE_EVERY_MS - 1
    assert story.step(OwnProgress("epoch 3 of 5")) == []
    story.now_ms = 2 * ANNOUNCE_EVERY_MS
    assert story.step(OwnProgress("epoch 4 of 5")) == [Announce(1, "epoch 4 of 5")]


def test_nothing_happens_before_the_ledger_is_seen():
    story = Story()
    assert story.step(Tick()) == []
    assert story.step(OwnProgress("x")) == []


def test_an_empty_range_is_reported_without_inputs():
    story = Story(length=1)
    story.commit_all()
    effects = story.see()
    assert effects == [BeginWork(FetchLeaves(M3, 0, 1)), BeginWork(Reduce(0, 0, tuple(ORGS)))]
    assert story.done(Reduce(0, 0, tuple(ORGS)), ROOT) == []
    assert story.done(FetchLeaves(M3, 0, 1)) == [Submit("reduced", Reduced(story.id, 1, 0, 0, ROOT))]
