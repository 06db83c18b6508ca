"""Whole tasks between engines in one process: hostile terms, bugs, random programs, and what is left afterwards."""

import asyncio
import errno
import gc
import json
import traceback
from collections import deque

import pytest

from node.base.types import Digest, OrgId
from node.base.work import Resources
from node.edge.compute.local import LocalEngine
from node.engine.tasks import Inputs
from node.engine.tasks.requests import TaskInput
from node.ledger.contracts import tasks
from node.ledger.contracts.sharing import SHARING, Authorize, Register
from node.ledger.contracts.tasks import Propose, RangeId, Report, Source, Stop, Take, Verdict, Verify
from tests.tools.task_members import HOUR_MS, NEEDS, SOME, Echo

pytestmark = pytest.mark.tier("ci")

MARKER = b"Ann Smith,1961"


def processes():
    return LocalEngine(Resources(1, 2 << 30), needs_sandbox=lambda _program: False)


def start_owner_and_lender(members, engine=Echo):
    """bob runs all items, and ada verifies them."""
    members.takers = {"bob"}
    members.start("ada", engine())
    members.start("bob", engine())


def tracebacks(members, org):
    """The errors that were logged at this member, as (task id, exception)."""
    return [(task, error) for at, task, error in members.error_log.entries if at == org]


def stored_result(store, range_id):
    return store.cipher.read(store.run_result(range_id)).decode()


def has_marker(members, org):
    try:
        return any(MARKER in path.read_bytes() for path in (members.folder / org).rglob("*") if path.is_file())
    except FileNotFoundError:
        return True


@pytest.mark.parametrize("start", [-9, -1])
async def test_a_lender_fails_a_range_outside_the_task_also_after_a_restart(members, start):
    id_ = members.propose(["a", "b"])
    members.call("cid", "take", Take((), (id_,), 1))
    members.call("cid", "take", Take((Report(id_, 0, SOME),), (id_,), 1))
    members.call("cid", "take", Take((Report(id_, 1, SOME),), (), 0))
    members.call("ada", "judge", Verify(id_, (Verdict(0, OrgId("cid"), 1, ""),)))
    members.call("ada", "judge", Verify(id_, (Verdict(1, OrgId("cid"), 0, "wrong", ((start, 1),)),)))
    members.call("bob", "take", Take((), (id_,), 1))
    place = RangeId(id_, start)
    assert list(tasks.held(members.bench.view, "bob")) == [place]

    members.start("bob")
    await members.until(lambda: tasks.item_range(members.bench.view, place).runs[0].result)
    assert f"The task has no items {start}" in stored_result(members.task_store("bob"), place)
    await members.stop("bob")
    start_owner_and_lender(members)

    assert (await members.result(id_))["error"] == "1 of 2 items have no result"
    assert (await members.result(members.propose(2)))["value"] == "[0,1]"
    assert tracebacks(members, "ada") == tracebacks(members, "bob") == []


@pytest.mark.parametrize("error", [IndexError("secret"), FileExistsError(errno.EEXIST, "secret")])
async def test_a_bug_in_one_range_fails_it_with_a_logged_traceback_and_other_tasks_go_on(members, error):
    def value_of(work, item):
        if item == "bug":
            raise error
        return item

    lender = Echo()
    lender.value_of, members.takers = value_of, {"bob"}
    members.start("ada", Echo(cores=0))
    members.start("bob", lender)
    broken, fine = members.propose(["bug"]), members.propose(["fine"])

    (failure,) = (await members.result(broken))["failures"]

    assert (await members.result(fine))["error"] is None
    assert failure["why"] == "An unexpected error occurred at bob. Its daemon's log has the traceback."
    ((task, logged),) = tracebacks(members, "bob")
    text = "".join(traceback.format_exception(logged))
    assert (task, "in value_of" in text, type(error).__name__ in text) == (broken.hex(), True, True)
    assert "secret" not in text


async def test_a_bug_while_verifying_stops_that_task_and_blames_nobody(members):
    owner = Echo()
    owner.value_of, members.takers = lambda work, item: 1 // item, {"bob"}
    members.start("ada", owner)
    members.start("bob")
    broken, fine = members.propose([0]), members.propose([1])

    end = await members.result(broken)

    assert (end["state"], end["left_out"]) == ("stopped", {})
    assert str(tracebacks(members, "ada")[0][1]) == "ZeroDivisionError"
    assert (await members.result(fine))["value"] == "[1]"


async def test_a_bug_in_deciding_about_one_task_declines_it(members):
    members.takers = {"bob"}
    members.start("ada")
    members.start("bob", why_not=lambda _id, task: [None, None][task.terms.items])
    broken, fine = members.propose(5), members.propose(1)

    assert (await members.result(fine))["error"] is None
    assert "unexpected error" in tasks.runner(members.bench.view, broken, "bob").declined
    assert len(tracebacks(members, "bob")) == 1


async def test_damaged_results_fail_the_task_and_a_full_disk_ends_the_engine(members):
    id_ = members.propose(1)
    (members.task_store("ada").results(id_) / "0000007").write_text("damaged")
    owner = Echo()
    members.start("ada", owner)
    assert "could not be combined" in (await members.result(id_))["error"]

    def fill_disk(work, item):
        raise OSError(errno.ENOSPC, "No space left on device")

    owner.value_of = fill_disk
    with pytest.raises(ExceptionGroup) as raised:
        await members.result(members.propose(1))

    assert raised.group_contains(OSError, match="No space")
    members.forget("ada")


@pytest.mark.tier("release")
async def test_a_monte_carlo_task_is_verified_and_combine_reads_the_files(members):
    source = """
import random
def run(item, data, config):
    return random.random()
def combine(results, config):
    return dict(zip(open(config["files"]["names.txt"]).read().split(), results))
"""
    start_owner_and_lender(members, processes)

    end = await members.result(members.propose([None] * 3, source, {"names.txt": b"oak birch elm"}))

    assert (end["error"], end["left_out"], end["unreproducible"]) == (None, {}, False)
    assert end["runners"] == {"bob": 3}
    assert list(end["value"]) == ["oak", "birch", "elm"]
    assert len(set(end["value"].values())) == 3


@pytest.mark.parametrize(
    "source",
    [
        "import os\ndef run(item, data, config): return os.urandom(8).hex()",
        "import os\nDRAWN = os.urandom(8).hex()\ndef run(item, data, config): return DRAWN",
    ],
    ids=["in each item", "at import"],
)
async def test_nobody_is_blamed_for_a_result_that_the_owner_cannot_reproduce(members, source):
    start_owner_and_lender(members, processes)
    id_ = members.propose(2, source)

    await members.until(
        lambda: members.task_store("ada").end(id_) or tasks.runner(members.bench.view, id_, "bob").refused
    )

    end = members.task_store("ada").end(id_)
    assert (end["error"], end["runners"], end["unreproducible"]) == (None, {"bob": 2}, True)


async def test_a_lender_with_made_up_results_is_still_excluded(members):
    liar = Echo()
    liar.value_of, members.takers = lambda work, item: "made up", {"bob"}
    members.start("ada")
    members.start("bob", liar)
    id_ = members.propose(2)

    await members.until(lambda: tasks.runner(members.bench.view, id_, "bob").refused)
    members.takers.add("ada")
    end = await members.result(id_)

    assert (end["value"], end["runners"], end["unreproducible"]) == ("[0,1]", {"ada": 2}, False)


async def test_a_value_that_the_owner_would_reject_fails_its_item_at_the_lender(members):
    lender = Echo()
    lender.value_of, members.takers = lambda work, item: json.loads("[" * 200 + "]" * 200), {"bob"}
    members.start("ada", Echo(cores=0))
    members.start("bob", lender)

    end = await members.result(members.propose(1))

    assert (end["failed"], end["left_out"]) == (1, {})


@pytest.mark.parametrize("ending", ["done", "stopped while the lender is down", "overdue and never stopped"])
async def test_a_lender_deletes_the_inputs_when_the_task_is_over(members, ending):
    lender, seen = Echo(), asyncio.Event()
    run = lender.run

    async def run_when_seen(work, on_result):
        await seen.wait()
        await run(work, on_result)

    lender.run, members.takers = run_when_seen, {"bob"}
    members.start("ada")
    members.start("bob", lender)
    id_ = members.propose(1, files={"rows.csv": MARKER})
    await members.until(lambda: has_marker(members, "bob"))

    if ending.startswith("stopped"):
        await members.stop("bob")
        members.call("ada", "stop", Stop(id_, ""))
        members.start("bob")
    elif ending.startswith("overdue"):
        await members.stop("ada")
        members.bench.time_ms += 2 * HOUR_MS
    seen.set()

    await members.until(
        lambda: not has_marker(members, "bob") and not members.task_store("bob").received(id_, "").exists()
    )
    assert tasks.is_active(members.bench.view, id_) == ending.startswith("overdue")


def refusal(members, asker, id_, content):
    """What ada's server answers to a request that no client has checked."""
    (served,) = (one for one in members.engines["ada"].served() if one.request is TaskInput)
    return served.why_not(OrgId(asker), TaskInput(id_, Digest(bytes.fromhex(content))))


async def test_files_go_only_to_members_that_run_items(members):
    members.takers = set()
    members.start("ada")
    members.call("bob", "register", Register("rows", SOME), SHARING)
    grant = members.call("bob", "authorize", Authorize("bob/rows", OrgId("ada")), SHARING)
    plain = members.propose(9, files={"rows.csv": MARKER})
    on_data = members.propose(1, files={"rows.csv": MARKER}, sources=(Source("bob/rows", grant),))
    file = members.task_store("ada").keep_input(MARKER)
    document = tasks.task(members.bench.view, on_data).terms.inputs.hex()

    for id_ in (plain, on_data):
        members.call("bob", "take", Take((), (id_,), 1))

    assert [refusal(members, "bob", id_, file) for id_ in (plain, on_data)] == [None, None]
    assert "only members that run" in refusal(members, "cid", plain, file)
    assert "only the owners" in refusal(members, "cid", on_data, file)
    assert "only the owners" in refusal(members, "cid", on_data, document)


async def test_a_task_cannot_read_a_lenders_file_by_naming_its_digest(members):
    secret = members.task_store("bob").keep_input(MARKER)
    inputs = Inputs(name="p", source="", files={"stolen": secret})
    digests = map(
        bytes.fromhex, (inputs.program.digest, members.task_store("ada").keep_input(inputs.model_dump_json().encode()))
    )
    members.task_store("ada").input(secret).write_bytes(b"ada does not have it")
    lender = Echo()
    lender.value_of, members.takers = lambda work, item: work.files["stolen"].read_text(), {"bob"}
    members.start("ada", Echo(cores=0))
    members.start("bob", lender)

    end = await members.result(
        members.call("ada", "propose", Propose("t", *digests, 1, (), "", NEEDS, HOUR_MS, HOUR_MS))
    )

    assert (end["value"], end["failed"]) == (None, 1)


def entries(value, seen):
    """The number of entries in all containers that the task engine's own objects hold."""
    if id(value) in seen:
        return 0
    seen.add(id(value))
    if isinstance(value, dict | list | set | frozenset | tuple | deque):
        inner = [*value, *value.values()] if isinstance(value, dict) else value
        return len(value) + sum(entries(one, seen) for one in inner)
    if type(value).__module__.startswith(("node.engine.tasks", "node.core.tasks")):
        fields = vars(value).values() if hasattr(value, "__dict__") else gc.get_referents(value)
        return sum(entries(one, seen) for one in fields)
    return 0


@pytest.mark.tier("release")
async def test_nothing_stays_in_memory_of_tasks_that_have_ended(members):
    start_owner_and_lender(members)
    await members.stop("bob")
    members.start("bob", why_not=lambda _id, task: "not allowed" if task.terms.items > 2 else None)

    async def run_tasks(number):
        await members.result(members.propose([number, number], files={"f": b"%d" % number}))
        # One that bob declines, and whose document he never gets.
        declined = members.propose([number] * 3)
        members.task_store("ada").input(tasks.task(members.bench.view, declined).terms.inputs.hex()).unlink()
        await members.until(lambda: tasks.runner(members.bench.view, declined, "bob").declined)
        members.call("ada", "stop", Stop(declined, ""))
        await members.result(declined)

    def held():
        fetches = [one for one in asyncio.all_tasks() if one.get_coro().__name__ == "_show"]
        return len(fetches) + entries(list(members.engines.values()), set())

    empty = held()
    for number in range(12):
        await run_tasks(number)

    # Locks and counters by member remain.
    await members.until(lambda: held() <= empty + 5)
    # The files are deleted on a thread, after the memory is freed.
    await members.until(lambda: members.task_store("bob").stored_tasks() == set())
