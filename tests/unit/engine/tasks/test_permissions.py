"""A range runs, and its results leave, only while the grant and the allowlist permit it."""

import asyncio
from contextlib import nullcontext
from pathlib import Path

import pytest

from node.base.types import OrgId
from node.engine.tasks.requests import TaskResult, TaskResultFile
from node.ledger.contracts import tasks
from node.ledger.contracts.sharing import SHARING, Authorize, Register, Unauthorize
from node.ledger.contracts.tasks import RangeId, Source, Take
from tests.tools.task_members import SOME, Echo

ADA, DATA = OrgId("ada"), "bob/rows"
FORBIDDEN = "The program is not allowed."


class DataOwner(Echo):
    """bob's data set, allowlist and work engine. He has granted ada access."""

    def __init__(self, members):
        super().__init__()
        self.members, self.events, self.is_allowed, self.may_finish = members, [], True, asyncio.Event()
        self.may_finish.set()
        members.takers, members.stops_tasks = {"bob"}, False
        members.call("bob", "register", Register("rows", SOME), SHARING)
        self.sources = (Source(DATA, members.call("bob", "authorize", Authorize(DATA, ADA), SHARING)),)

    def start(self, is_reviewed=False):
        self.members.start("bob", self, lambda _id, _task: None if self.is_allowed else FORBIDDEN, self, is_reviewed)

    def revoke(self):
        self.members.call("bob", "unauthorize", Unauthorize(DATA, ADA), SHARING)

    def forbid(self):
        self.is_allowed = False

    def opened(self, task, key, data):
        self.events.append("opened")
        return nullcontext(Path("rows.csv"))

    def has_budget(self, data):
        return False

    async def run(self, work, on_result):
        self.events.append("started")
        try:
            await self.may_finish.wait()
        except asyncio.CancelledError:
            self.events.append("cancelled")
            raise
        await super().run(work, on_result)

    def is_reported(self, id_):
        record = tasks.item_range(self.members.bench.view, RangeId(id_, 0))
        return record is not None and any(run.result for run in record.runs)

    async def held(self):
        """Wait until a result is held for review and marked as such, which is a second write. Returns its range."""
        store = self.members.task_store("bob")
        (range_id,) = await self.members.until(lambda: list(filter(store.was_held, store.waiting())))
        return range_id

    async def declined(self, id_):
        """Wait until bob declines the task or reports a result. Returns his reason."""
        view = self.members.bench.view
        await self.members.until(
            lambda: (
                tasks.runner(view, id_, "bob").declined
                or tasks.runner(view, id_, "bob").accepted
                or self.is_reported(id_)
            )
        )
        return tasks.runner(view, id_, "bob").declined


@pytest.fixture
def bob(members):
    return DataOwner(members)


@pytest.mark.parametrize("end", [DataOwner.revoke, DataOwner.forbid])
async def test_data_is_not_opened_when_withheld_inputs_arrive_after_the_permission_ended(
    members, bob, end, monkeypatch
):
    monkeypatch.setattr("node.engine.tasks.runner.POLL_S", 3_600)
    id_ = members.propose(1, sources=bob.sources)
    bob.start()
    await members.until(lambda: members.engines["bob"].status()["task_ranges"])

    end(bob)
    members.start("ada")

    assert await bob.declined(id_)
    assert bob.events == []


@pytest.mark.parametrize("end", [DataOwner.revoke, DataOwner.forbid])
async def test_a_range_taken_before_a_restart_is_checked_again(members, bob, end):
    id_ = members.propose(1, sources=bob.sources)
    members.call("bob", "take", Take((), (id_,), 1))
    end(bob)

    members.start("ada")
    bob.start()

    assert await bob.declined(id_)
    assert bob.events == []


@pytest.mark.parametrize("end", [DataOwner.revoke, DataOwner.forbid])
async def test_a_running_item_is_cancelled(members, bob, end):
    bob.may_finish.clear()
    id_ = members.propose(1, sources=bob.sources)
    members.start("ada")
    bob.start()
    await members.until(lambda: "started" in bob.events)

    end(bob)

    assert await bob.declined(id_)
    assert bob.events == ["opened", "started", "cancelled"]


async def test_the_result_of_an_item_that_ends_after_the_grant_is_discarded(members, bob):
    bob.value_of = lambda work, item: bob.revoke()
    id_ = members.propose(1, sources=bob.sources)
    members.start("ada")
    bob.start()

    assert await bob.declined(id_)
    assert not members.task_store("bob").run_result(RangeId(id_, 0)).exists()


async def test_a_lender_suspends_a_forbidden_program_and_resumes_when_it_is_allowed_again(members, bob):
    id_ = members.propose(1)
    members.call("bob", "take", Take((), (id_,), 1))
    bob.forbid()
    members.start("ada")
    bob.start()
    assert (await bob.declined(id_), bob.events) == (FORBIDDEN, [])

    bob.is_allowed = True

    end = await members.result(id_)
    assert (end["error"], end["runners"]) == (None, {"bob": 1})


async def test_a_held_result_is_deleted_when_the_grant_ends(members, bob):
    id_ = members.propose(1, sources=bob.sources)
    members.start("ada")
    bob.start(is_reviewed=True)
    await bob.held()
    await members.stop("ada")

    bob.revoke()

    assert await bob.declined(id_)
    assert members.task_store("bob").waiting() == []


async def test_a_held_result_can_be_released_after_its_program_is_forbidden(members, bob):
    id_ = members.propose(1, sources=bob.sources)
    members.start("ada")
    bob.start(is_reviewed=True)
    held = await bob.held()
    await members.stop("bob")
    bob.forbid()
    bob.start(is_reviewed=True)

    members.task_store("bob").release(held)

    assert (await members.result(id_))["value"] == "[0]"


async def test_a_held_result_exempts_no_other_item_from_a_forbidden_program(members, bob):
    id_ = members.propose(1, sources=bob.sources)
    members.start("ada")
    bob.start(is_reviewed=True)
    held = await bob.held()
    task = tasks.task(members.bench.view, id_)
    permissions, was_held = members.engines["bob"]._permissions, members.task_store("bob").was_held

    bob.forbid()

    assert permissions.why_not_sent(held, task, was_held) is None
    assert permissions.why_not_sent(RangeId(id_, 1), task, was_held) == FORBIDDEN


async def test_a_released_result_is_not_served_after_the_grant_ends_and_the_owner_stops_waiting(members, bob):
    id_ = members.propose(1, sources=bob.sources)
    members.start("ada")
    bob.start(is_reviewed=True)
    held = await bob.held()
    await members.stop("ada")
    members.task_store("bob").release(held)
    await members.until(lambda: bob.is_reported(id_))
    checks = {served.request: served.why_not for served in members.engines["bob"].served()}
    requests = TaskResult(id_, 0), TaskResultFile(id_, 0, 0, "plot.png")
    assert [checks[type(request)](ADA, request) for request in requests] == [None, None]

    bob.revoke()

    assert all(checks[type(request)](ADA, request) for request in requests)
    members.stops_tasks = True
    members.start("ada")
    end = await members.result(id_)
    assert (end["state"], end["value"]) == ("stopped", None)
    assert "grant" in end["why"]


async def test_a_task_on_data_cannot_run_on_its_own_files_instead(members, bob):
    id_ = members.propose(1, files={"mine.csv": b"a\n1\n"}, parts=["mine.csv"], sources=bob.sources)
    members.start("ada")
    bob.start()

    end = await members.result(id_)

    assert (end["failed"], bob.events) == (1, [])
