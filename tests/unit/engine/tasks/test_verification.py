"""What the owner of a task verifies of a lender's results, and what the result says about it."""

import asyncio
import time
from itertools import count

import pytest

from node.app.tasks.taskfile import TaskFile, prepare
from node.base.work import ItemResult, Resources, WorkError
from node.edge.compute.local import LocalEngine
from node.engine.tasks import TaskStore
from node.engine.tasks.documents import UNVERIFIED_FILES, read_inputs
from node.engine.tasks.engine import POLL_S
from node.ledger.contracts import tasks
from tests.tools.task_members import Echo

pytestmark = pytest.mark.tier("ci")


class Writer(Echo):
    """Its items return nothing, and write the files that `files_of(item)` returns, or fail if that is None."""

    def __init__(self, files_of):
        super().__init__()
        self._files_of = files_of

    async def run(self, work, on_result):
        if work.function != "run":
            return await super().run(work, on_result)
        for index, item in enumerate(work.items):
            if (files := self._files_of(item)) is None:
                on_result(ItemResult(index, 0.001, failure="A package is missing."))
                continue
            (work.out / str(index)).mkdir()
            for name, text in files.items():
                (work.out / str(index) / name).write_text(text)
            on_result(ItemResult(index, 0.001, files=tuple(files)))


@pytest.fixture
def start(members, monkeypatch):
    """bob runs all items, and ada verifies them."""

    def start(at_owner, at_lender):
        monkeypatch.setattr("node.engine.tasks.spot_checks.TIMESTAMP_S", 0)
        members.takers = {"bob"}
        members.start("ada", Writer(at_owner))
        members.start("bob", Writer(at_lender))

    return start


def hour(item):
    return {"hour.txt": str(item)}


async def result_after_exclusion(members, id_):
    await members.until(lambda: tasks.runner(members.bench.view, id_, "bob").refused)
    members.takers.add("ada")
    return await members.result(id_)


async def test_equal_files_count_as_verified(members, start):
    start(hour, hour)

    end = await members.result(members.propose(1))

    assert (end["verified"], end["unverified_files"], end["warnings"]) == ({"bob": 1}, [], [])


@pytest.mark.parametrize(
    "at_lender",
    [lambda item: hour(item + 9), lambda item: {}, lambda item: {**hour(item), "more.txt": ""}],
    ids=["other content", "missing", "extra"],
)
async def test_lender_with_different_files_is_excluded(members, start, at_lender):
    start(hour, at_lender)

    end = await result_after_exclusion(members, id_ := members.propose(2))

    assert (end["runners"], end["verified"], end["rejected"]) == ({"ada": 2}, {}, ["bob"])
    assert end["warnings"] == [f"The results of bob were rejected: {end['left_out']['bob']}"]
    assert end["left_out"]["bob"].endswith("list it under `unverified_files` in the task file")
    files = members.task_store("ada").results(id_).glob("files/*/*")
    assert sorted(path.read_text() for path in files) == ["0", "1"]


async def test_exempt_file_may_differ_and_is_reported(members, start):
    start(hour, lambda item: hour(item + 9))

    end = await members.result(members.propose(1, config={UNVERIFIED_FILES: ["*.txt"]}))

    assert (end["left_out"], end["verified"], end["unverified_files"]) == ({}, {"bob": 1}, ["hour.txt"])
    assert end["warnings"] == ["These files differed when an item was run again, and were not verified: hour.txt"]


@pytest.mark.parametrize("varies", ["content", "name"])
async def test_file_that_the_owner_does_not_reproduce_excludes_nobody(members, start, varies):
    clock = count()

    def stamped(item):
        log = {"log.txt": str(next(clock))} if varies == "content" else {f"log-{next(clock)}.txt": ""}
        return hour(item) | log

    start(stamped, stamped)

    end = await members.result(members.propose(2))

    assert (end["left_out"], end["runners"]) == ({}, {"bob": 2})
    assert {name[:3] for name in end["unverified_files"]} == {"log"}


async def test_unreproducible_file_does_not_excuse_a_wrong_one(members, start):
    clock = count()
    start(lambda item: hour(item) | {"a.log": str(next(clock))}, lambda item: hour(item + 9) | {"a.log": ""})

    end = await result_after_exclusion(members, members.propose(1))

    assert "wrote the file hour.txt differently" in end["left_out"]["bob"]


async def test_timestamp_in_seconds_of_a_real_program_excludes_nobody(members):
    source = "import time\ndef run(item, data, config): open(config['out'] + '/at', 'w').write(str(int(time.time())))"
    members.takers = {"bob"}
    members.start("ada", LocalEngine(Resources(1, 2 << 30), needs_sandbox=lambda _program: False))
    members.start("bob", Writer(lambda item: {"at": str(int(time.time()) - 5)}))

    end = await members.result(members.propose(1, source))

    assert (end["left_out"], end["verified"], end["unverified_files"]) == ({}, {"bob": 1}, ["at"])


class SlowRepeats(Writer):
    """Its repeats wait for `may_repeat`."""

    def __init__(self, files_of):
        super().__init__(files_of)
        self.repeats, self.may_repeat = [], asyncio.Event()

    async def run(self, work, on_result):
        if work.is_repeat:
            self.repeats.append(len(work.items))
            await self.may_repeat.wait()
        await super().run(work, on_result)


async def overdue_dispute(members, owner, at_lender):
    """A task whose only range is overdue, because ada is still repeating bob's item."""
    members.takers = {"bob"}
    members.start("ada", owner)
    members.start("bob", Writer(at_lender))
    id_ = members.propose(1)
    await members.until(lambda: owner.repeats)
    members.bench.time_ms += 60_000
    return id_


async def test_owner_does_not_duplicate_a_range_that_its_own_repeats_delay(members, monkeypatch):
    monkeypatch.setattr("node.engine.tasks.spot_checks.TIMESTAMP_S", 0)
    clock = count()

    def stamped(item):
        return {"stamp.txt": str(next(clock))}

    id_ = await overdue_dispute(members, owner := SlowRepeats(stamped), stamped)
    members.takers.add("ada")
    await asyncio.sleep(1.5 * POLL_S)
    assert tasks.runner(members.bench.view, id_, "ada").taken == 0
    members.takers.remove("ada")
    owner.may_repeat.set()

    end = await members.result(id_)

    assert (end["runners"], end["verified"], end["unverified_files"]) == ({"bob": 1}, {"bob": 1}, ["stamp.txt"])
    assert owner.repeats == [1]


async def test_rejection_is_reported_although_a_duplicate_ends_the_task_first(members, monkeypatch):
    monkeypatch.setattr("node.engine.tasks.spot_checks.TIMESTAMP_S", 0)
    id_ = await overdue_dispute(members, owner := SlowRepeats(hour), lambda item: hour(item + 9))
    # Like a duplicate that ada took just before the dispute.
    members.call("ada", "take", tasks.Take((), (id_,), 1))
    members.reporters.add("ada")
    await members.until(lambda: not tasks.is_active(members.bench.view, id_))
    await asyncio.sleep(0.2)
    owner.may_repeat.set()

    end = await members.result(id_)

    assert (end["error"], end["runners"], end["rejected"]) == (None, {"ada": 1}, ["bob"])
    (warning,) = end["warnings"]
    assert "hour.txt" in warning
    assert "unverified_files" in warning
    assert any(line.startswith("excluded bob from task") for line in members.logs["ada"])


def cannot_load(item):
    raise WorkError("The program cannot be loaded.")


@pytest.mark.parametrize("at_owner", [lambda item: None, cannot_load], ids=["item fails", "program fails"])
async def test_rerun_that_fails_at_the_owner_verifies_nothing(members, start, at_owner):
    start(at_owner, hour)

    end = await members.result(members.propose(2))

    assert (end["runners"], end["verified"]) == ({"bob": 2}, {"bob": 0})
    assert [warning.partition(":")[0] for warning in end["warnings"]] == ["No result of bob was verified"]


async def test_lender_is_checked_again_after_a_rerun_that_failed(members, start, monkeypatch):
    # Without spare capacity, only a lender that is still unchecked gets a check.
    monkeypatch.setattr("node.core.tasks.owner.CHECK_SLOTS_DIVISOR", -2)
    reruns = count()
    start(lambda item: hour(item) if next(reruns) else None, lambda item: hour(item + 9))

    end = await result_after_exclusion(members, members.propose(3))

    assert end["runners"] == {"ada": 3}


def test_exemptions_reach_the_document_in_a_key_that_earlier_lenders_accept(tmp_path):
    (tmp_path / "work.py").write_text("def run(item, data, config): pass")
    task_file = TaskFile(program="work.py", split=1, unverified_files=["*.png"])

    terms = prepare(tmp_path, tmp_path / "task.toml", task_file, {})

    document = TaskStore(tmp_path / "tasks").input(terms.inputs.hex()).read_bytes()
    assert read_inputs(document).unverified_files == ["*.png"]
    assert b'"unverified_files"' not in document
