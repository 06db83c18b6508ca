"""One member's round machine in an exact job."""

import pytest

from node.base.types import Instant, Tick
from node.core.averaging import (
    AveragingRound,
    BeginWork,
    CancelWork,
    FetchLeaves,
    FinalState,
    InputStatus,
    LedgerView,
    MakeModel,
    Submit,
    Train,
    Veto,
    WorkDone,
    WorkFailed,
)
from node.core.averaging.round import RESUBMIT_FIRST_MS
from node.ledger.contracts.training import Ending, Late, Leave, Phase, training_round
from tests.tools.study_bench import STAGES, StudyBench, digest_of

TRAIN = Train(1, digest_of(9))


class Story:
    """The machine of m0 in a query with four participants."""

    def __init__(self, stage, **view):
        self.world = StudyBench(protocol=4).activate().to(stage)
        self.machine = AveragingRound("m0")
        self.now_ms = 0
        self.first = self.step(LedgerView(self.world.job, self.world.job.current, **view))

    def step(self, input_):
        return self.machine.step(input_, now=Instant(self.now_ms, 0))

    def leave(self, rule):
        return Submit("leave", Leave(self.world.query, rule))


def submitted(effects):
    return [effect for effect in effects if isinstance(effect, Submit)]


@pytest.mark.parametrize("stage", STAGES[1:])
def test_nobody_is_reported_late_or_missing(stage):
    story = Story(stage)
    fetches = [effect.work for effect in story.first if type(effect.work).__name__.startswith("Fetch")]

    effects = [effect for work in fetches for effect in story.step(WorkFailed(work, "unreachable"))]
    for story.now_ms in range(1_000, 4_000_000, 500_000):
        effects += story.step(Tick())

    assert submitted(effects) == []
    assert story.machine.wake_at is None


def test_a_member_that_left_the_network_is_reported_at_once():
    story = Story("reducing", parted=frozenset({"m2"}))
    assert submitted(story.first) == [Submit("late", Late(story.world.query, 1, Phase.REDUCING, 0, "m2"))]


@pytest.mark.parametrize(
    ("result", "rule"),
    [(WorkDone(TRAIN, Veto("effective-rows")), "effective-rows"), (WorkFailed(TRAIN, "row 7"), "computation-failed")],
)
def test_a_member_that_cannot_contribute_commits_nothing_and_leaves(result, rule):
    story = Story("committing")
    assert story.step(result) == [story.leave(rule)]

    story.now_ms += RESUBMIT_FIRST_MS
    assert submitted(story.step(Tick())) == [story.leave(rule)]
    story.world.call("m0", "leave", story.leave(rule).payload)


def test_a_restarted_member_does_not_recompute_a_round_that_has_closed():
    story = Story("closing")
    world = story.world.by_all(story.world.have())

    effects = story.step(LedgerView(world.job, training_round(world.jobs, world.query, 1)))

    assert effects == [CancelWork(effect.work) for effect in story.first]


@pytest.mark.parametrize("stage", ["preparing", "reducing", "closing"])
def test_a_member_that_lost_its_committed_input_leaves(stage):
    story = Story(stage, own=InputStatus.LOST)
    assert story.first == [story.leave("input-lost")]


@pytest.mark.parametrize(("withheld", "ending"), [(False, Ending.FINAL), (True, Ending.WITHHELD)])
def test_a_final_state_is_reported_with_finish(withheld, ending):
    story = Story("closing")
    pending = [effect.work for effect in story.first]
    while pending != [MakeModel(1)]:
        effects = story.step(WorkDone(pending.pop(0)))
        pending = [work for work in pending if not isinstance(work, FetchLeaves)]
        pending += [effect.work for effect in effects if isinstance(effect, BeginWork)]

    effects = story.step(WorkDone(MakeModel(1), FinalState(digest_of(99), withheld)))

    assert effects == [Submit(*story.world.finish(ending))]
