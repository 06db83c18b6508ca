"""A task with files runs at home unless it names its lenders, whatever the ledger assigns."""

from dataclasses import replace

import pytest

from node.api import InvalidArgument
from node.core.permits import Kind, Name, Refusal
from node.core.tasks import refusals
from node.engine.tasks.inputs import NOT_NAMED
from node.engine.tasks.requests import TaskInput
from node.ledger.contracts import tasks
from node.ledger.contracts.contract import view
from node.testing.cluster import Cluster
from tests.members import test_remote_tasks
from tests.members.test_data_status import decided
from tests.tools.sharing import say, use_held_keys
from tests.tools.task_members import Echo

WAIT_S = 60
TASK = 'program = "work.py"\nsplit = 4\nneeds = { memory = "100 MB" }\n'
FILES = 'files = ["names.txt"]\n'

keys_in_memory = test_remote_tasks.keys_in_memory


@pytest.fixture
def write_task(tmp_path, monkeypatch):
    """Items start no process, and only the lenders are tested."""
    monkeypatch.setattr("node.app.daemon.assembly.engine_of", lambda *_: Echo(cores=2))
    (tmp_path / "work.py").write_text("def run(item, data, config):\n    return item\n")
    (tmp_path / "names.txt").write_text("canary")
    (tmp_path / "offer.toml").write_text('cpu = 1\nmemory = "1 GB"\n')

    def write(fields):
        (tmp_path / "task.toml").write_text(TASK + fields)
        return tmp_path / "task.toml"

    return write


async def test_only_named_lenders_get_the_inputs_and_the_owner_runs_the_rest(write_task, tmp_path, monkeypatch):
    async with Cluster(2, network="memory") as cluster, cluster["m1"].connect() as owner, cluster["m2"].connect() as m2:
        m1 = cluster["m1"].up
        use_held_keys(owner, cluster["m1"])
        await m2.programs.allow(tmp_path / "work.py")
        offer = await m2.resources.offer(tmp_path / "offer.toml", accept=["offer-without-sandbox"])
        await cluster.until_height(offer.height)
        with monkeypatch.context() as patch:
            # The owner leaves its items to others.
            patch.setattr(m1.tasks, "_why_not", lambda *_: "busy")
            named = (await owner.tasks.run(write_task(FILES + 'lenders = ["m2"]'))).id
            await cluster.until(lambda: owner.tasks.end(named), WAIT_S)
            home = (await owner.tasks.run(write_task(FILES))).id
            id_, book = bytes.fromhex(home), view(m1.store.state, tasks.NAME)
            await cluster.until(lambda: ("m2", NOT_NAMED) in refusals(book, id_), WAIT_S)

            # A lender that doesn't cooperate holds items, asks for each input, and makes up a result.
            held = next(iter(tasks.held(book, "m2")))
            asks = [TaskInput(id_, bytes.fromhex(digest)) for digest in m1.tasks._inputs.digests(id_)]
            assert [decided(m1.exits.declared["TaskInput"], ask) for ask in asks] == [Refusal.OTHER_RECIPIENT] * 2
            await say(cluster, "m2", "tasks", "take", tasks.Take((tasks.Report(id_, held.start, bytes(32)),), (), 0))
            await cluster.until(lambda: tasks.runner(book, id_, "m2").refused, WAIT_S)

        await cluster.until(lambda: owner.tasks.end(home), WAIT_S)
        assert owner.tasks.end(named)["runners"] == {"m2": 4}
        assert (owner.tasks.end(home)["runners"], owner.tasks.end(home)["error"]) == ({"m1": 4}, None)
        assert (await owner.permits.show(named))["terms"]["runs on"] == "this member's machines, m2"
        assert (await owner.tasks.sharing(write_task(FILES))).unused_providers == ("m2",)
        with pytest.raises(InvalidArgument, match="`lenders` has 'm9'"):
            await owner.tasks.run(write_task('lenders = ["m9"]'))


async def test_retry_keeps_the_lenders_and_an_earlier_permit_goes_on(write_task, keys_in_memory, monkeypatch):
    async with Cluster(2, network="memory") as cluster, cluster["m1"].connect() as owner:
        m1 = cluster["m1"].up
        use_held_keys(owner, cluster["m1"])
        monkeypatch.setattr(m1.tasks, "_why_not", lambda *_: "busy")
        keys_in_memory(cluster["m1"])

        def answers(task):
            id_ = bytes.fromhex(task)
            asks = (TaskInput(id_, bytes.fromhex(digest)) for digest in m1.tasks._inputs.digests(id_))
            return {decided(m1.exits.declared["TaskInput"], ask) for ask in asks}

        async def retried(fields):
            first = (await owner.tasks.run(write_task(fields))).id
            await owner.tasks.stop(first)
            await cluster.until(lambda: owner.tasks.end(first), WAIT_S)
            return (await owner.tasks.retry(first)).id

        assert answers(await retried(FILES + 'lenders = ["m2"]')) == {None}
        home = await retried(FILES)
        assert answers(home) == {Refusal.OTHER_RECIPIENT}
        assert answers((await owner.tasks.run(write_task("lenders = []"))).id) == {Refusal.OTHER_RECIPIENT}
        assert answers((await owner.tasks.run(write_task(""))).id) == {None}

        m1.journal.append(replace(m1.journal.read().permit(Name.of(Kind.TASK, home)), options=b""))
        assert answers(home) == {None}
