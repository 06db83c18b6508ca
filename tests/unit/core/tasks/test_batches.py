"""Runners and owners batch their transactions, without delaying what others wait for."""

import pytest

from node.base.crypto import digest
from node.base.types import Digest, OrgId
from node.core.tasks import Collect, Owner, Pool, RunRange, Submission, Worker, pools
from node.core.tasks.worker import BATCH_MS
from node.ledger.contracts import tasks
from node.ledger.contracts.resources import RESOURCES, Amount, Offer
from node.ledger.contracts.tasks import TASKS, Propose, RangeId, Report, Take, Verdict, Verify
from node.testing.contract_bench import ContractBench
from tests.tools.lending import Village

pytestmark = pytest.mark.tier("ci")

ADA, BOB, CID = OrgId("ada"), OrgId("bob"), OrgId("cid")
RESULT = Digest(digest("result"))
HOUR_MS = 3_600_000
MACHINE = Amount(1, 1_000)
ITEM_MS = 20


class Scenario:
    """ada's task, of which bob has had one item accepted. Members poll at `now_ms`, the start of a period."""

    def __init__(self, items=10_000):
        self.bench = ContractBench(TASKS, (ADA, BOB, CID))
        for org in (BOB, CID):
            self.bench.call(org, "offer", Offer(MACHINE, MACHINE, HOUR_MS), contract=RESOURCES)
        terms = Propose("t", RESULT, RESULT, items, (), "", MACHINE, HOUR_MS, HOUR_MS)
        self.id, _ = self.bench.call(ADA, "propose", terms)
        self.now_ms = (self.bench.time_ms // BATCH_MS + 10) * BATCH_MS
        self.worker, self.ranges = Worker(BOB), []
        self.poll()
        self.poll()
        self.finish()
        self.poll()
        self.bench.call(ADA, "judge", Verify(self.id, (Verdict(0, BOB, ITEM_MS, ""),)))

    def poll(self, worker=None):
        """Execute a worker's takes, and return them."""
        worker, takes = worker or self.worker, []
        available = pools(self.bench.state, worker.org, MACHINE, time_ms=self.now_ms)
        for effect in worker.poll(self.bench.state, available, lambda _id, _task: None, time_ms=self.now_ms):
            if isinstance(effect, RunRange):
                self.ranges.append(effect)
            elif isinstance(effect, Submission):
                self.bench.time_ms = self.now_ms
                self.bench.call(worker.org, effect.method, effect.payload)
                takes.append(effect.payload)
        return takes

    def finish(self):
        """Finish bob's oldest range."""
        run = self.ranges.pop(0)
        for _ in range(run.count):
            self.worker.item_ended(run.range_id, ITEM_MS)
        self.worker.range_ended(run.range_id, RESULT)

    def report(self, org, ranges):
        """Take and report ranges without a worker."""
        for _ in range(ranges):
            self.bench.call(org, "take", Take((), (self.id,), 9))
        reports = tuple(Report(*range_id, RESULT) for range_id in tasks.held(self.bench.view, org))
        self.bench.call(org, "take", Take(reports, (), 0))

    def poll_owner(self, owner):
        """The results that ada starts to collect, and the verdicts that she submits."""
        effects = owner.poll(self.bench.state, Pool(Amount(0, 0), ADA), time_ms=self.now_ms)
        verdicts = [one for effect in effects if isinstance(effect, Submission) for one in effect.payload.verdicts]
        return [effect.due for effect in effects if isinstance(effect, Collect)], verdicts


def accept(owner, due, fault=""):
    owner.record_verdict(due, Verdict(due.start, due.runner, ITEM_MS, fault))


@pytest.mark.parametrize("seed", range(3))
def test_a_thousand_quick_items_need_few_blocks(seed):
    village = Village(seed, orgs=4, cores=1, block_ms=20)
    # A slow machine's ranges are rightly duplicated.
    for machine in village.machines.values():
        machine.speed = 1
    id_ = village.propose(village.orgs[0], items=1_000, item_ms=50)

    spent_ms = village.run(lambda: village.is_done(id_))

    runners = [runner for _, runner in tasks.runners(village.bench.view, id_)]
    assert village.blocks <= 40
    assert sum(runner.taken for runner in runners) <= 1_050
    assert spent_ms < 1.3 * village.least_ms(id_)


def test_a_runner_takes_three_seconds_of_work_at_once():
    scenario = Scenario()

    takes = scenario.poll()

    assert len(takes) == 4
    assert scenario.poll() == []
    assert [run.count for run in scenario.ranges] == [50] * 4


@pytest.mark.parametrize("step_ms", [BATCH_MS, -1], ids=["next period", "clock set back"])
def test_reports_wait_for_the_next_period(step_ms):
    scenario = Scenario()
    scenario.poll()
    scenario.poll()
    scenario.finish()
    scenario.finish()
    assert scenario.poll() == []

    scenario.now_ms += step_ms

    assert [len(take.reports) for take in scenario.poll()] == [2, 0]


def test_a_runner_that_is_low_on_work_does_not_wait():
    scenario = Scenario()
    scenario.poll()
    scenario.poll()
    for _ in range(3):
        scenario.finish()

    assert [len(take.reports) for take in scenario.poll()] == [3, 0, 0]


def test_a_restarted_runner_resumes_the_ranges_that_it_had_not_reported():
    scenario = Scenario()
    scenario.poll()
    scenario.poll()
    taken = [run.range_id for run in scenario.ranges]
    scenario.finish()
    assert scenario.poll() == []
    scenario.ranges.clear()

    scenario.poll(Worker(BOB))

    assert [run.range_id for run in scenario.ranges] == taken


def test_the_last_result_is_reported_at_once():
    scenario = Scenario(items=2)
    scenario.poll()
    scenario.poll()
    scenario.finish()

    assert scenario.poll() == [Take((Report(scenario.id, 1, RESULT),), (), 0)]


@pytest.mark.parametrize("has_reported", [False, True])
def test_the_range_of_a_silent_runner_is_duplicated_one_period_after_it_is_overdue(has_reported):
    scenario, other = Scenario(items=2), Worker(CID)
    scenario.poll()
    if has_reported:
        scenario.report(BOB, 0)
    scenario.now_ms = tasks.item_range(scenario.bench.view, RangeId(scenario.id, 1)).again_ms + BATCH_MS - 1
    assert scenario.poll(other) == []

    scenario.now_ms += 1
    scenario.poll(other)

    assert list(tasks.held(scenario.bench.view, CID)) == [RangeId(scenario.id, 1)]


def test_a_rejected_range_is_taken_again_at_once():
    scenario = Scenario(items=2)
    scenario.report(BOB, 1)
    scenario.bench.call(ADA, "judge", Verify(scenario.id, (Verdict(1, BOB, 0, "wrong"),)))
    scenario.now_ms = scenario.bench.time_ms

    assert len(scenario.poll(Worker(CID))) == 1


def test_verdicts_wait_for_the_other_reported_results():
    scenario, owner = Scenario(), Owner(ADA)
    scenario.report(BOB, 2)
    (first, second), _ = scenario.poll_owner(owner)
    accept(owner, first)
    assert scenario.poll_owner(owner) == ([], [])

    accept(owner, second)

    assert [verdict.start for verdict in scenario.poll_owner(owner)[1]] == [first.start, second.start]


def test_a_runner_that_never_delivers_delays_other_verdicts_by_one_period_at_most():
    scenario, owner = Scenario(), Owner(ADA)
    scenario.report(BOB, 1)
    scenario.report(CID, 1)
    (honest, _), _ = scenario.poll_owner(owner)
    accept(owner, honest)
    assert scenario.poll_owner(owner) == ([], [])

    scenario.now_ms += BATCH_MS

    assert [verdict.runner for verdict in scenario.poll_owner(owner)[1]] == [BOB]


@pytest.mark.parametrize(("org", "fault"), [(BOB, "wrong"), (CID, "")], ids=["rejection", "first result"])
def test_urgent_verdicts_do_not_wait(org, fault):
    scenario, owner = Scenario(), Owner(ADA)
    scenario.report(org, 2)
    (first, _), _ = scenario.poll_owner(owner)

    accept(owner, first, fault)

    assert [verdict.start for verdict in scenario.poll_owner(owner)[1]] == [first.start]
