"""What leaves a member when another one's program runs on its data."""

import json
from contextlib import nullcontext
from pathlib import Path

import pytest

from node.api.compute.held_results import to_review
from node.base.types import Digest, OrgId
from node.base.work import Resources
from node.edge.compute.local import LocalEngine
from node.engine.tasks.documents import Inputs
from node.engine.tasks.inputs import InputStore
from node.engine.tasks.journal import gather_remains
from node.engine.tasks.logs import read_logs
from node.engine.tasks.permissions import Permissions
from node.engine.tasks.runner import PoolSpec, RangeRunner, ReleasePolicy
from node.engine.tasks.store import TaskStore
from node.ledger.contracts.resources import Amount
from node.ledger.contracts.tasks import Propose, RangeId, Source, Task

RANGE, MACHINE, BOB = RangeId(Digest(bytes(32)), 0), Amount(1, 500), OrgId("bob")
COPY = "shutil.copy(data, config['out'])"


class Hospital:
    """The member bob, with one data set."""

    def __init__(self, folder):
        self.task_store, self.log, self._rows = TaskStore(folder), [], folder / "rows.csv"
        self._rows.write_text("Ann Smith\n" * 100)

    def opened(self, task, key, data):
        return nullcontext(self._rows)

    def has_budget(self, data):
        return False

    async def run(self, body, bytes_max=1 << 20, pool=MACHINE):
        """Run ada's program, and return the result that she can fetch."""
        inputs = Inputs(name="p", version=2, source=f"import random, shutil\ndef run(item, data, config):\n    {body}")
        digests = map(
            bytes.fromhex, (inputs.program.digest, self.task_store.keep_input(inputs.model_dump_json().encode()))
        )
        task = Task(OrgId("ada"), Propose("p", *digests, 1, (Source("bob/rows", None),), "", MACHINE, 1, 60_000), 0)
        self.task_store.keep_received(RANGE.task, task.terms.inputs.hex(), inputs.model_dump_json().encode())
        engine = LocalEngine(Resources(), needs_sandbox=lambda _program: False)
        store = InputStore(BOB, self.task_store, None, lambda _id: task)
        permissions = Permissions(BOB, None, lambda: 0, lambda _id, _task: None)
        runner = RangeRunner(
            BOB, engine, store, self.task_store, self, permissions, ReleasePolicy(bytes_max, False), self.log.append
        )
        try:
            await runner.run(RANGE, 1, task, PoolSpec("own", pool), lambda _ms: None)
        finally:
            await engine.close()
        return self.task_store.run_result(RANGE).read_text()


@pytest.fixture
def hospital(tmp_path):
    return Hospital(tmp_path)


async def test_an_error_that_quotes_a_row_stays_with_the_data(hospital):
    result = await hospital.run("return float(open(data).readline())")

    assert "failed in run, line 3" in result
    assert "Ann" not in result
    assert "Ann" not in hospital.log[0]
    assert "Ann Smith" in hospital.task_store.logs(RANGE.task)[0].failure


async def test_files_beyond_the_limit_cannot_be_fetched(hospital):
    assert "bob releases at most 500" in await hospital.run(COPY, bytes_max=500)
    assert not hospital.task_store.run_file(RANGE, 0, "rows.csv").exists()


async def test_the_operator_sees_files_and_withholds_them_with_the_result(hospital):
    task_store, file = hospital.task_store, hospital.task_store.run_file(RANGE, 0, "rows.csv")
    task_store.keep_run(RANGE, (await hospital.run(COPY)).encode(), is_held=True)
    (shown,) = to_review(task_store, RANGE)
    assert list(map(Path, shown["files"])) == [file]
    assert file.exists()

    task_store.withhold(RANGE)

    assert not file.exists()
    assert json.loads(task_store.run_result(RANGE).read_text())["items"][0]["seconds"] == 0


async def test_noise_added_to_a_result_cannot_be_predicted_from_the_task(tmp_path):
    values = set()
    for name in ("first", "second"):
        (tmp_path / name).mkdir()
        values.add(json.loads(await Hospital(tmp_path / name).run("return random.random()"))["items"][0]["value"])

    assert len(values) == 2


async def test_a_member_that_leased_out_more_than_it_has_says_that_an_item_does_not_fit(hospital):
    assert "An item needs 1 core" in await hospital.run("return 1", pool=Amount(-3, -500))
    assert hospital.log == []


async def test_the_running_time_on_data_is_not_released(hospital):
    (item,) = json.loads(await hospital.run("__import__('time').sleep(0.01)"))["items"]

    assert (item["failure"], item["seconds"]) == (None, 0)


@pytest.mark.parametrize("ending", ["return 1", "raise ValueError", "__import__('os')._exit(0)"])
async def test_what_an_item_on_data_prints_stays_with_the_data(hospital, ending):
    result = await hospital.run(f"print(open(data).readline()); {ending}")

    (logged,) = read_logs(hospital.task_store, BOB, RANGE.task, 0)
    assert "Ann" not in result
    assert "Ann Smith" in logged.outcome.log
    assert gather_remains(hospital.task_store, RANGE.task).strip() == b'{"items":[]}'
