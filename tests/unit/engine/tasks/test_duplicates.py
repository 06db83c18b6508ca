"""No accepted item is lost when ranges run twice, runners are rejected, or verdicts arrive late."""

import asyncio

import pytest

from node.base.types import OrgId
from node.ledger.contracts import tasks
from node.ledger.contracts.resources import RESOURCES, Amount, Offer
from node.ledger.contracts.tasks import RangeId, Take
from tests.tools.task_members import HOUR_MS, Echo


class Gated(Echo):
    """Holds the first run of one item until `gate` is set."""

    def __init__(self, item):
        super().__init__(cores=8)
        self.item, self.is_waiting, self.gate = item, False, asyncio.Event()

    async def run(self, work, on_result):
        if list(work.items) == [self.item] and not self.is_waiting:
            self.is_waiting = True
            await self.gate.wait()
        await super().run(work, on_result)


def wrong_for(*items):
    work = Echo()
    work.value_of = lambda _work, item: "wrong" if item in items else item
    return work


@pytest.fixture
def members(members):
    """The test assigns the ranges. The engines only report them."""
    members.call("cid", "offer", Offer(Amount(1, 2_000), Amount(1, 2_000), HOUR_MS), RESOURCES)
    members.takers, members.reporters = set(), {"bob", "cid"}
    return members


def take(members, org, id_):
    members.call(org, "take", Take((), (id_,), 1))


def take_duplicate(members, org, id_):
    members.bench.time_ms += 120_000
    take(members, org, id_)


async def accepted(members, id_, count):
    await members.until(lambda: tasks.progress(members.bench.view, id_).accepted == count)


async def fault_recorded(members, id_, org):
    await members.until((members.task_store("ada").results(id_) / "faults" / org).exists)


async def verifications_ended(members):
    await members.until(lambda: not members.engines["ada"]._owner._collecting)


async def test_a_duplicate_that_is_verified_after_the_end_changes_no_result(members):
    owner = Gated(0)
    members.start("ada", owner)
    members.start("bob")
    members.start("cid")
    id_ = members.propose(1)
    take(members, "bob", id_)
    await members.until(lambda: owner.is_waiting)
    take_duplicate(members, "cid", id_)
    end = await members.result(id_)

    owner.gate.set()
    await verifications_ended(members)

    assert (end["error"], end["runners"]) == (None, {"cid": 1})
    assert [one.runner for one in members.task_store("ada").collected(id_)] == ["cid"]


async def test_a_rejection_that_comes_too_late_for_its_range_applies_to_the_runners_next_one(members):
    owner = Gated(1)
    members.start("ada", owner)
    members.start("bob", wrong_for(1))
    members.start("cid")
    id_ = members.propose(3)
    take(members, "bob", id_)
    await accepted(members, id_, 1)
    take(members, "bob", id_)
    await members.until(lambda: owner.is_waiting)
    members.reporters = {"cid"}
    take(members, "bob", id_)
    take_duplicate(members, "cid", id_)
    await accepted(members, id_, 2)
    assert tasks.item_range(members.bench.view, RangeId(id_, 1)) is None
    owner.gate.set()
    await fault_recorded(members, id_, "bob")

    members.reporters = {"bob", "cid"}
    await members.until(lambda: not list(tasks.held(members.bench.view, OrgId("bob"))))
    members.takers = {"cid"}
    end = await members.result(id_)

    assert (end["error"], end["value"], end["runners"]) == (None, "[0,1,2]", {"cid": 3})
    assert list(end["left_out"]) == ["bob"]


async def test_a_restart_before_a_rejection_is_on_the_ledger_still_reruns_the_runners_items(members):
    members.start("ada")
    members.start("bob", wrong_for(1))
    members.start("cid")
    id_ = members.propose(2)
    take(members, "bob", id_)
    await accepted(members, id_, 1)
    members.submits_verdicts = False
    take(members, "bob", id_)
    await fault_recorded(members, id_, "bob")
    await verifications_ended(members)
    await members.stop("ada")

    members.submits_verdicts = True
    members.start("ada")
    await members.until(lambda: tasks.runner(members.bench.view, id_, "bob").refused)
    members.takers = {"cid"}
    end = await members.result(id_)

    assert (end["error"], end["value"], end["runners"]) == (None, "[0,1]", {"cid": 2})


async def test_a_runner_that_can_no_longer_be_rejected_on_the_ledger_is_named_and_its_values_are_not_used(members):
    owner = Gated(1)
    members.start("ada", owner)
    members.start("bob", wrong_for(1))
    members.start("cid")
    id_ = members.propose(3)
    take(members, "bob", id_)
    await accepted(members, id_, 1)
    take(members, "bob", id_)
    await members.until(lambda: owner.is_waiting)
    members.reporters = set()
    take(members, "cid", id_)
    take_duplicate(members, "ada", id_)
    members.reporters = {"ada"}
    await accepted(members, id_, 2)
    owner.gate.set()
    await fault_recorded(members, id_, "bob")

    members.reporters = {"cid"}
    end = await members.result(id_)

    assert (end["error"], end["value"]) == ("1 of 3 items have no result", "[1,2]")
    assert end["left_out"] == {"bob": 'item 1 returned "wrong" at bob but 1 at ada'}
