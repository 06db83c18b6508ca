"""No other member can fill a disk with a task's inputs or results."""

import shutil
from hashlib import sha256
from types import SimpleNamespace

import pytest

from node.base.free_space import FREE_BYTES_MIN
from node.base.work import ItemResult
from node.ledger.contracts import tasks
from tests.tools.task_members import Echo

pytestmark = pytest.mark.tier("ci")

FILE_BYTES = 100_000
DECLINED = "It has too little free disk space."


def used_bytes(folder):
    """Files may be deleted meanwhile."""
    while True:
        try:
            return sum(path.stat().st_size for path in folder.rglob("*") if path.is_file())
        except FileNotFoundError:
            continue


def give_disk(monkeypatch, folder, files):
    """Make a member's folder a disk with room for this many files above the floor."""
    real = shutil.disk_usage

    def disk_usage(path):
        if not path.is_relative_to(folder):
            return real(path)
        return SimpleNamespace(free=FREE_BYTES_MIN + int(files * FILE_BYTES) - used_bytes(folder))

    folder.mkdir(exist_ok=True)
    monkeypatch.setattr(shutil, "disk_usage", disk_usage)


def files_named(count):
    return {f"{number}.csv": bytes([number]) * FILE_BYTES for number in range(count)}


class LargeOutput(Echo):
    async def run(self, work, on_result):
        (work.out / "0").mkdir()
        (work.out / "0" / "large").write_bytes(bytes(3 * FILE_BYTES))
        on_result(ItemResult(0, 0.001, files=("large",)))


async def test_lender_deletes_an_items_file_when_the_item_ends(members):
    lender, ended, kept = Echo(), set(), set()

    def value_of(work, item):
        kept.update(one for one in ended if members.task_store("bob").received(id_, digests[one]).exists())
        ended.add(item)
        return [path.read_bytes()[0] for path in work.files.values()]

    lender.value_of, members.takers = value_of, {"bob"}
    members.start("ada", Echo(cores=0))
    members.start("bob", lender)
    files = files_named(12)
    digests = [sha256(content).hexdigest() for content in files.values()]
    # The last item's file has the same content as one that all items read.
    id_ = members.propose(12, files={**files, "shared": files["11.csv"]}, parts=files)

    end = await members.result(id_)

    assert end["value"].replace(" ", "") == str([[item, 11] for item in range(12)]).replace(" ", "")
    assert kept <= {11}


async def test_lender_declines_inputs_that_do_not_fit_and_deletes_them(members, monkeypatch):
    give_disk(monkeypatch, members.folder / "bob", files=4.5)
    members.takers = {"bob"}
    members.start("ada")
    members.start("bob")
    id_ = members.propose(1, files=files_named(5))

    reason = await members.until(lambda: tasks.runner(members.bench.view, id_, "bob").declined)

    assert reason == DECLINED
    assert used_bytes(members.folder / "bob") < FILE_BYTES
    members.takers.add("ada")
    members.bench.time_ms += 120_000
    end = await members.result(id_)
    assert (end["error"], end["runners"], members.error_log.entries) == (None, {"ada": 1}, [])


async def test_lender_declines_a_task_whose_output_reaches_the_floor(members, monkeypatch):
    give_disk(monkeypatch, members.folder / "bob", files=2)
    members.start("ada", Echo(cores=0))
    members.start("bob", LargeOutput())
    id_ = members.propose(1)

    reason = await members.until(lambda: tasks.runner(members.bench.view, id_, "bob").declined)

    assert reason == DECLINED
    assert used_bytes(members.folder / "bob") < FILE_BYTES


async def test_owner_stops_its_task_if_a_result_does_not_fit(members, monkeypatch):
    give_disk(monkeypatch, members.folder / "ada", files=2)
    members.start("ada", Echo(cores=0))
    members.start("bob", LargeOutput())

    end = await members.result(members.propose(1))

    assert end["error"] == "the task was stopped: its owner has too little free disk space for the results"
    assert (end["left_out"], members.error_log.entries) == ({}, [])
    assert used_bytes(members.folder / "ada") < FILE_BYTES
