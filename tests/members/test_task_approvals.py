"""The approval of a remote user's task on data is a permit, and a purge spares what a proposal needs."""

import ast
import json

import pytest

from node.api import DaemonRefused, InvalidArgument
from node.api.compute.machines import require_machine
from node.api.tasks import Tasks
from node.app.daemon.purge import task_files
from node.base.sandbox import sandbox
from node.core.permits import Kind, Stop
from node.edge.rpc.actor import Actor, acting_as
from node.testing.cluster import Cluster
from tests.members import test_remote_tasks
from tests.members.test_remote_tasks import ON_DATA, READ, TASK, WAIT_S, approved_run, site, waiting_id
from tests.members.test_web_access import signed_in
from tests.tools.sharing import add_rows

pytestmark = [pytest.mark.skipif(sandbox.why_not() is not None, reason="needs a sandbox")]

laptop = test_remote_tasks.laptop


async def test_approval_is_a_permit_for_one_run_on_the_version_that_the_approver_saw(laptop, tmp_path, monkeypatch):
    async with site() as net, net.user("ana", "analyst") as ana, net.user("bo", "approver") as bo:
        await add_rows(net.cluster, "m1/rows", "age\n40\n", tmp_path)
        await bo.tasks.approve(first := await waiting_id(ana, "data.toml"))
        (permit,) = [permit for permit in await bo.permits.list() if permit["kind"] == "run"]
        assert (permit["data"], permit["person"]) == (["m1/rows"], "bo")
        assert (await bo.permits.show(permit["id"]))["terms"]["version"] == "1 of m1/rows"
        await bo.permits.stop(permit["id"])
        await bo.tasks.approve(await waiting_id(ana, "data.toml"))
        await bo.tasks.refuse(first)
        await bo.tasks.approve(await waiting_id(ana, "data.toml"))

        await add_rows(net.cluster, "m1/rows", "age,name\n40,canary\n", tmp_path)

        await bo.tasks.approve(second := await waiting_id(ana, "data.toml"))
        assert second != first
        grants = Tasks._grants

        async def add_a_version_first(*arguments):
            await add_rows(net.cluster, "m1/rows", "age,name\n40,canary\n41,robin\n", tmp_path)
            return await grants(*arguments)

        monkeypatch.setattr(Tasks, "_grants", add_a_version_first)
        (failure,) = (await net.ended(ana, (await ana.tasks.run("data.toml")).id))["failures"]
        assert "has changed since the task was approved" in failure["why"]


async def test_stopping_the_approval_ends_its_running_task(laptop, tmp_path):
    (laptop / "read.py").write_text("import time\ndef run(item, data, config):\n    time.sleep(600)\n")
    async with site() as net, net.user("ana", "analyst") as ana:
        await add_rows(net.cluster, "m1/rows", "age\n40\n", tmp_path)
        id_ = await waiting_id(ana, "data.toml")
        task = await approved_run(ana, net.local, "data.toml")
        await net.cluster.until(lambda: net.cluster["m1"].up.tasks.status()["task_ranges"], WAIT_S)

        await net.local.tasks.refuse(id_)

        result = await net.ended(ana, task)
        assert (result["state"], result["items"]["done"]) == ("stopped", 0)


@pytest.mark.parametrize("ending", ["refuse", pytest.param("stop", marks=pytest.mark.tier("release"))])
async def test_no_output_leaves_after_the_approval_is_taken_back(laptop, tmp_path, ending):
    (laptop / "read.py").write_text(
        "def run(item, data, config):\n    open(config['out'] + '/rows', 'w').write(rows := open(data).read())\n"
        "    return rows\n"
    )
    async with site() as net, net.user("ana", "analyst") as ana:
        await add_rows(net.cluster, "m1/rows", "name\ncanary\n", tmp_path)
        id_ = await waiting_id(ana, "data.toml")
        task = await approved_run(ana, net.local, "data.toml")
        assert "canary" in json.dumps(await net.ended(ana, task))
        (approval,) = net.cluster["m1"].up.journal.read().permits(Kind.RUN)
        # The daemon records this a few blocks later.
        net.cluster["m1"].up.journal.append(Stop(approval.name, "its task has ended", keeps_results=True))
        assert "canary" in json.dumps(await ana.tasks.result(task))

        await (net.local.tasks.refuse(id_) if ending == "refuse" else net.local.permits.stop(approval.name.id))

        assert "canary" not in json.dumps([await ana.tasks.result(task), await ana.tasks.get(task)])
        for call in (ana.tasks.download, ana.tasks.logs):
            with pytest.raises(InvalidArgument, match="no longer in force"):
                await call(task)
        for user in (ana, net.local):
            with pytest.raises(InvalidArgument, match="each run on this member's data needs approval"):
                await user.tasks.retry(task)


async def test_restore_revives_no_used_approval(laptop, tmp_path):
    async with Cluster(1, network="memory") as cluster:
        m1 = cluster["m1"]
        await add_rows(cluster, "m1/rows", "age\n40\n", tmp_path)

        async def run(member):
            with acting_as(Actor("ana", "api")):
                return await member.tasks.run_uploaded(laptop / "data.toml", READ)

        async with m1.connect() as member:
            with pytest.raises(InvalidArgument, match="has not started"):
                await run(member)
            await member.tasks.approve((await member.tasks.submissions())[0]["id"])
            backup = m1.folder.permits.read_bytes()
            await run(member)

        await cluster.kill("m1")
        m1.folder.permits.write_bytes(backup)
        m1.folder.votes.unlink()
        await cluster.restart("m1")

        async with m1.connect() as member:
            with pytest.raises(InvalidArgument, match="has not started"):
                await run(member)


async def test_approver_reads_the_uploads_and_nothing_is_parsed_before(laptop, tmp_path, monkeypatch):
    (laptop / "read.py").write_text("import helper\n" + READ)
    (laptop / "helper.py").write_text("LIMIT = 3\n")
    (laptop / "ids.txt").write_text("<b>p17</b>\n")
    (laptop / "model.bin").write_bytes(b"\xff\x00")
    (laptop / "data.toml").write_text(ON_DATA + 'files = ["helper.py", "ids.txt", "model.bin"]\n')
    parsed, parse = [], ast.parse
    async with site() as net, net.user("ana", "analyst") as ana, net.user("bo", "approver") as bo:
        m1 = net.cluster["m1"]
        await add_rows(net.cluster, "m1/rows", "age\n40\n", tmp_path)
        with monkeypatch.context() as patch:
            patch.setattr(
                ast, "parse", lambda text, *more, **options: parsed.append(text) or parse(text, *more, **options)
            )
            await waiting_id(ana, "data.toml")

        (submission,) = await bo.tasks.submissions()
        page = (await (await signed_in(m1, net.login, "cy", roles=["approver"])).open("/resources"))[2]

        assert not any("helper" in str(text) or "LIMIT" in str(text) for text in parsed)
        assert "==> helper.py <==" in submission["source"]
        assert submission["texts"] == {"helper.py": "LIMIT = 3\n", "ids.txt": "<b>p17</b>\n"}
        assert all(text in page for text in ("&lt;b&gt;p17", "m1/rows (version 1)", "This file is not shown"))
        assert b"p17" not in (m1.folder.tasks / "submissions/waiting" / submission["id"]).read_bytes()


async def test_purge_spares_the_inputs_of_a_proposal_and_finishes_after_an_interruption(laptop, monkeypatch):
    (laptop / "task.toml").write_text(TASK + "config = { fails = true }\nattempts = 1\nsplit = [2]\n")
    monkeypatch.setattr("node.app.daemon.purge.purger.SWEEP_AFTER_S", 0.1)
    async with site() as net:
        m1, reports = net.cluster["m1"], []
        await net.ended(net.local, first := (await net.local.tasks.run(laptop / "task.toml")).id)

        async def purge_meanwhile(*arguments):
            reports.append(await net.local._session.client.purge(bytes.fromhex(first)))
            await require_machine(*arguments)

        monkeypatch.setattr("node.api.tasks.require_machine", purge_meanwhile)
        (laptop / "task.toml").write_text(TASK + "split = [1]\n")
        assert (await net.ended(net.local, (await net.local.tasks.run(laptop / "task.toml")).id))["value"] == 10
        assert [report["waits_for"] for report in reports] == [["a task that is being proposed"]]

        def fail_once(_stored):
            monkeypatch.setattr(task_files, "delete", delete)
            raise OSError("interrupted")

        delete = task_files.delete
        monkeypatch.setattr(task_files, "delete", fail_once)
        with pytest.raises(DaemonRefused, match="interrupted"):
            await net.local._session.client.purge(bytes.fromhex(first))

        await net.cluster.until(lambda: not net.local.tasks.results(first).exists(), WAIT_S)
        assert list(m1.folder.tasks.glob("inputs/*")) == []
