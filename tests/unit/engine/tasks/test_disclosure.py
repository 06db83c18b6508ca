"""The ledger learns nothing about the values and errors of a task's items."""

import hashlib
import json
from functools import partial
from types import SimpleNamespace

import pytest

from node.api import Member
from node.app.folder.settings import Folder
from node.app.tasks.file_keys import providing_keys
from node.base.work import ItemResult
from node.ledger.contracts import tasks
from node.ledger.contracts.tasks import RangeId, Report, Take
from tests.tools.task_members import DATA_KEY, Echo

SECRET = "Ann Smith"


class Fixed(Echo):
    """Every item has this value or failure."""

    def __init__(self, **outcome):
        super().__init__()
        self._outcome = outcome

    async def run(self, work, on_result):
        for index in range(len(work.items)):
            on_result(ItemResult(index, 0.001, **self._outcome))


def published(members):
    return b"".join(value for _, value in members.bench.state.scan(b"tasks/"))


async def shown_at_owner(members, id_):
    """`left_out` as `lepton task show` gets it."""

    async def query(_topic, task):
        refused = tasks.runner(members.bench.view, id_, "bob").refused
        return [{"id": task, "state": "active", "why": "", "left_out": {"bob": refused}}]

    root = members.folder / "member"
    root.mkdir()
    (root / "node.toml").write_text('org = "ada"\nlisten = "127.0.0.1:7400"\n')
    (root / "tasks").symlink_to(members.folder / "ada")
    member = Member(root, connect=lambda _folder: SimpleNamespace(query=query))
    with providing_keys(Folder(root), lambda: [DATA_KEY]):
        return (await member.tasks.get(id_.hex()))["left_out"]


@pytest.mark.parametrize(
    ("at_owner", "at_lender"),
    [({"value": SECRET}, {"value": 0}), ({"value": 0}, {"value": SECRET}), ({"value": 0}, {"failure": SECRET})],
    ids=["the owner's value", "the lender's value", "the lender's error"],
)
async def test_the_details_of_a_failed_verification_stay_with_the_owner(members, at_owner, at_lender):
    members.takers = {"bob"}
    members.start("ada", Fixed(**at_owner))
    members.start("bob", Fixed(**at_lender))
    id_ = members.propose(1)

    await members.until(lambda: tasks.runner(members.bench.view, id_, "bob").refused)

    assert SECRET.encode() not in published(members)
    assert SECRET in (await shown_at_owner(members, id_))["bob"]
    members.takers.add("ada")
    assert SECRET in (await members.result(id_))["left_out"]["bob"]


async def test_the_parser_error_for_an_invalid_result_stays_with_the_owner(members):
    members.takers = set()
    id_, content = members.propose(1), json.dumps({SECRET: 1}).encode()
    members.task_store("bob").keep_run(RangeId(id_, 0), content, is_held=False)
    members.call("bob", "take", Take((), (id_,), 1))
    members.call("bob", "take", Take((Report(id_, 0, hashlib.sha256(content).digest()),), (), 0))
    members.start("bob")
    members.start("ada")

    await members.until(lambda: tasks.runner(members.bench.view, id_, "bob").refused)

    assert SECRET.encode() not in published(members)
    assert SECRET in (await shown_at_owner(members, id_))["bob"]


async def test_a_task_whose_items_fail_is_stopped_with_a_fixed_reason(members):
    members.start("ada", Fixed(failure=f"No row for {SECRET}."))

    end = await members.result(members.propose(1_000))

    assert end["state"] == "stopped"
    assert SECRET.encode() not in published(members)
    assert SECRET in end["failures"][0]["why"]


async def test_a_result_cannot_be_guessed_from_its_digest_on_the_ledger(members):
    members.takers = {"bob"}
    members.start("bob", Fixed(value=1))
    digests = set()
    for _ in range(2):
        id_ = members.propose(1)
        document = tasks.task(members.bench.view, id_).terms.inputs.hex()
        members.task_store("bob").keep_received(id_, document, members.task_store("ada").input(document).read_bytes())
        digests.add(await members.until(partial(reported, members, id_)))

    assert len(digests) == 2


def reported(members, id_):
    record = tasks.item_range(members.bench.view, RangeId(id_, 0))
    return record and record.runs[0].result
