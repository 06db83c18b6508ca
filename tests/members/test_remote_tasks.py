"""Tasks, offers and leases from a laptop, and what the server refuses a client that skips its own checks."""

import json
import re
import sys
import zipfile
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace

import pytest

from node.api import DaemonRefused, InvalidArgument, Member
from node.api.remote import Forbidden, RemoteMember
from node.app.tasks.submissions import Submissions
from node.base.errors import ExplainedError
from node.base.extras import COMPLETE_MODULES
from node.base.sandbox import sandbox
from node.edge.compute.local import LocalEngine
from node.edge.compute.worker import Worker
from node.edge.storage import KeyName
from node.ledger.contracts import tasks
from node.ledger.contracts.contract import view
from node.testing.cluster import Cluster
from tests.members.test_web import dashboard
from tests.members.test_web_access import raw, signed_in
from tests.tools.remote_user import token_of, use_laptop
from tests.tools.sharing import PURPOSE, add_rows, use_held_keys
from tests.tools.small_client import Laptop

pytestmark = [pytest.mark.skipif(sandbox.why_not() is not None, reason="needs a sandbox")]

WAIT_S = 90
SCALE = """
def split(config):
    return [0, 1, 2, 3]

def run(item, data, config):
    if item == 2 and config.get("fails"):
        raise ValueError("<b>two</b>")
    with open(config["out"] + "/item.txt", "w") as file:
        file.write(str(item))
    return item * int(open(config["files"]["factor.txt"]).read())

def combine(results, config):
    return sum(results)
"""
READ = """
def run(item, data, config):
    rows = open(data).read()
    if config.get("fails"):
        raise ValueError(rows)
    return len(rows.splitlines())
"""
TASK = 'program = "scale.py"\nfiles = ["factor.txt"]\n'
ON_DATA = f'program = "read.py"\npurpose = "{PURPOSE}"\ndata = ["m1/rows"]\n'


@pytest.fixture(autouse=True)
def laptop(monkeypatch, tmp_path):
    folder = use_laptop(monkeypatch, tmp_path / "laptop")
    files = {"scale.py": SCALE, "read.py": READ, "factor.txt": "10", "task.toml": TASK, "data.toml": ON_DATA}
    for name, text in files.items():
        (folder / name).write_text(text)
    return folder


@dataclass
class Site:
    cluster: Cluster
    login: object
    local: Member

    def user(self, name, *roles, **options):
        return RemoteMember(self.login.address, token=token_of(self.cluster["m1"], name, *roles), say=print, **options)

    async def ended(self, user, task):
        """Wait for a task's end, and return its result as the user gets it."""
        await self.cluster.until(lambda: self.local.tasks.end(task), WAIT_S)
        return await user.tasks.result(task)


@asynccontextmanager
async def site(members=1, **settings):
    """A member that would let programs run without a sandbox."""
    settings = {"learning": {"unconfined": True}, **settings}
    async with (
        Cluster(members, network="memory", settings=settings) as cluster,
        dashboard(cluster) as (m1, login, _),
        m1.connect() as local,
    ):
        with m1.folder.settings.open("a") as file:
            file.writelines(
                f"[{name}]\n{key} = {json.dumps(value)}\n" for name in settings for key, value in settings[name].items()
            )
        use_held_keys(local, m1)
        yield Site(cluster, login, local)


async def waiting_id(user, file):
    with pytest.raises(InvalidArgument, match="the task has not started") as refused:
        await user.tasks.run(file)
    return re.search(r"task approve (\w+)", str(refused.value))[1]


async def approved_run(user, approver, file):
    await approver.tasks.approve(await waiting_id(user, file))
    return (await user.tasks.run(file)).id


@pytest.mark.real_exec
async def test_small_client_runs_a_task_after_its_approval_and_downloads_the_files(laptop, monkeypatch):
    small = Laptop(sys.executable, tuple(COMPLETE_MODULES))
    async with site() as net:
        m1 = net.cluster["m1"]
        monkeypatch.setenv("LEPTON_REMOTE", net.login.address)
        monkeypatch.setenv("LEPTON_TOKEN", token_of(m1, "ana", "analyst"))

        refusal = await small.lepton("task", "run", "--yes", "task.toml", fails=True)
        id_ = re.search(r"task approve (\w+)", refusal)[1]
        shown = await small.lepton("task", "approve", id_, "--yes", LEPTON_TOKEN=token_of(m1, "bo", "approver"))
        printed = await small.lepton("task", "run", "--yes", "task.toml")
        await small.lepton("task", "download", re.search(r"task download (\w+)", printed)[1], "--out", "all.zip")

    assert "def combine" in shown
    assert "4 of 4 items succeeded" in printed
    with zipfile.ZipFile(laptop / "all.zip") as archive:
        assert json.loads(archive.read("result.json"))["value"] == 60
        assert archive.read("files/3/item.txt") == b"3"


async def test_program_runs_only_when_allowed_and_only_in_the_sandbox(laptop, monkeypatch):
    starts, start = [], Worker.start

    async def observed(work, gpus, *, is_sandboxed):
        starts.append((work.function, is_sandboxed))
        return await start(work, gpus, is_sandboxed=is_sandboxed)

    monkeypatch.setattr(Worker, "start", observed)
    async with site() as net, net.user("ana", "analyst") as ana, net.user("bo", "approver") as bo:
        id_ = await waiting_id(ana, "task.toml")
        with pytest.raises(Forbidden):
            await ana.tasks.approve(id_)
        assert (starts, await ana.tasks.list()) == ([], [])
        assert [entry["kind"] for entry in (await bo.waiting())["inbox"]] == ["task"]
        await bo.tasks.approve(id_)
        # As if the sandbox had failed since the server tested it, which `unconfined` would accept.
        monkeypatch.setattr("node.edge.compute.local.uses_sandbox", lambda unconfined: False)

        assert (await net.ended(ana, (await ana.tasks.run("task.toml")).id))["value"] == 60

        assert set(starts) == {("split", True), ("run", True), ("combine", True)}
        monkeypatch.setenv("PATH", "")
        with pytest.raises(InvalidArgument, match="runs only in the sandbox"):
            await ana.tasks.run("task.toml")


async def test_forbidding_the_program_stops_the_task_at_all_members_and_its_retry(laptop, keys_in_memory):
    (laptop / "scale.py").write_text("import time\ndef run(item, data, config):\n    time.sleep(600)\n")
    (laptop / "task.toml").write_text('program = "scale.py"\nsplit = 1000\n')
    (laptop / "offer.toml").write_text('cpu = 1\nmemory = "2 GB"\n')
    async with site(2) as net, net.user("ana", "analyst") as ana, net.cluster["m2"].connect() as lender:

        def ranges():
            return [member.up.tasks.status()["task_ranges"] for member in net.cluster.running]

        await lender.programs.allow(laptop / "scale.py")
        await lender.resources.offer(laptop / "offer.toml")
        task = await approved_run(ana, net.local, "task.toml")
        await net.cluster.until(lambda: all(ranges()), WAIT_S)

        net.local.programs.forbid((await ana.tasks.get(task))["program"])

        result = await net.ended(ana, task)
        assert (result["why"], result["items"]["done"]) == ("its owner no longer allows the program", 0)
        await net.cluster.until(lambda: not any(ranges()), WAIT_S)
        with pytest.raises(InvalidArgument, match="program is not allowed here"):
            await ana.tasks.retry(task)
        keys_in_memory(net.cluster["m1"])
        await net.local.programs.allow(laptop / "scale.py")
        retry = await ana.tasks.get((await net.local.tasks.retry(task)).id)
        assert Submissions(net.cluster["m1"].folder).is_remote(bytes.fromhex(retry["inputs"]))


async def test_task_names_no_file_of_the_server_or_of_another_user(laptop, tmp_path):
    secret = tmp_path / "secret.py"
    secret.write_text("canary = 1\n")
    job = {"name": "a", "purpose": "b", "rounds": 1, "recipe": {"model": {"kind": "program", "file": str(secret)}}}
    async with site() as net, net.user("ana", "analyst") as ana, net.user("eve", "analyst") as eve:
        upload = eve._session.connection.upload

        async def refusal(text, **arguments):
            with pytest.raises(ExplainedError) as refused:
                await eve._session.call("tasks.run", text=text, **arguments)
            return str(refused.value)

        builtin = f'program = "statistics"\nsplit = 1\nfiles = ["{secret}"]\n'
        others = await ana._session.connection.upload(b"x\n1\n", "rows.csv")
        assert "reads none of its own" in await refusal(builtin)
        assert "upload has expired" in await refusal(builtin, files=[str(secret)[:64]])
        assert "upload has expired" in await refusal(builtin, files=[others])
        assert "send the program's `source`" in await refusal(f'program = "{secret}"\nsplit = 1\n')
        job_file = await upload(json.dumps(job).encode(), "job.json")
        assert "names other files" in await refusal('program = "validate"\nfiles = ["job.json"]\n', files=[job_file])
        assert await net.local.tasks.submissions() == await net.local.tasks.list() == []

        await eve._session.call("tasks.run", text=builtin, files=[await upload(b"x\n1\n", "rows.csv")])

        (task,) = await net.local.tasks.list()
        assert "canary" not in json.dumps(await net.ended(eve, task["id"]))


async def test_each_task_on_own_data_needs_an_approver_and_its_errors_stay(laptop, tmp_path):
    async with site(2) as net, net.user("ana", "analyst", "approver") as ana, net.user("bo", "approver") as bo:
        for org in ("m1", "m2"):
            await add_rows(net.cluster, f"{org}/rows", "name\ncanary\n", tmp_path)
        await net.local.programs.allow(laptop / "read.py")
        with pytest.raises(DaemonRefused, match="you proposed this"):
            await ana.tasks.approve(await waiting_id(ana, "data.toml"))

        assert (await net.ended(ana, await approved_run(ana, bo, "data.toml")))["value"] == [2]

        await bo.tasks.approve(await waiting_id(ana, "data.toml"))
        (laptop / "data.toml").write_text(ON_DATA + "config = { fails = true }\n")
        result = await net.ended(ana, await approved_run(ana, bo, "data.toml"))
        assert result["failed"] == 1
        assert "canary" not in json.dumps([result, await ana.tasks.logs(result["task"])])
        assert "canary" in json.dumps(await net.local.tasks.logs(result["task"]))
        with pytest.raises(InvalidArgument, match="each run on this member's data needs approval"):
            await ana.tasks.retry(result["task"])
        (laptop / "data.toml").write_text(ON_DATA.replace("m1/", "m2/"))
        with pytest.raises(DaemonRefused, match="you may not compute on m2/rows"):
            await ana.tasks.run("data.toml")


async def test_two_approvers_decide_and_a_result_can_be_held(tmp_path):
    async with (
        site(approvals={"people": 2}, tasks={"review": True}) as net,
        net.user("ana", "analyst") as ana,
        net.user("bo", "approver") as bo,
        net.user("cy", "approver") as cy,
    ):
        await add_rows(net.cluster, "m1/rows", "name\ncanary\n", tmp_path)
        id_ = await waiting_id(ana, "data.toml")
        assert not (await bo.tasks.approve(id_)).accepted
        assert await waiting_id(ana, "data.toml") == id_

        await cy.approvals.confirm(id_)

        task = (await ana.tasks.run("data.toml")).id
        await net.cluster.until(lambda: net.local.tasks.waiting(), 60)
        assert await ana.tasks.result(task) is None
        assert await ana.tasks.logs(task, 0) == []
        await ana.tasks.stop(task)
        assert (await net.ended(ana, task))["value"] is None


async def test_only_assigned_users_get_results_failures_and_downloads(laptop):
    (laptop / "task.toml").write_text(TASK + "config = { fails = true }\n")
    async with site() as net, net.user("ana", "analyst") as ana, net.user("eve", "analyst") as eve:
        m1 = net.cluster["m1"]
        approver, other = [await signed_in(m1, net.login, role, roles=[role]) for role in ("approver", "analyst")]
        id_ = await waiting_id(ana, "task.toml")
        assert "&lt;b&gt;two" in (await approver.open("/resources"))[2]
        assert id_ not in (await other.open("/resources"))[2]
        await approver.confirm("/do/tasks.approve", {"submission": id_})
        task = (await ana.tasks.run("task.toml")).id
        await net.ended(ana, task)

        with zipfile.ZipFile(await ana.tasks.download(task)) as archive:
            values = [json.loads(line) for line in archive.read("values.jsonl").splitlines()]
        assert values == [{"item": item, "value": item * 10} for item in (0, 1, 3)]
        for call in (eve.tasks.result, eve.tasks.download, eve.tasks.stop, eve.tasks.logs, eve.tasks.retry):
            with pytest.raises(Forbidden, match=f"lepton user assign eve --task {task[:8]}"):
                await call(task)
        assert (await eve.tasks.get(task))["error"] == "not all items succeeded"
        page = (await other.open(f"/tasks/{task}"))[2]
        assert ("4 / 4" in page, "two" in page, "results.zip" in page) == (True, False, False)
        assert (await other.open(f"/tasks/{task}/results.zip"))[0] == 403

        await net.local.users.assign("analyst", tasks=[task[:8]])

        page = (await other.open(f"/tasks/{task}"))[2]
        assert ("&lt;b&gt;two" in page, "results.zip" in page) == (True, True)
        async with raw(other, f"GET /tasks/{task}/results.zip") as (status, _):
            assert status == 200


async def test_a_retry_shows_no_log_of_an_earlier_item_on_own_data(laptop, tmp_path, keys_in_memory):
    (laptop / "read.py").write_text(
        "def run(item, data, config):\n    print(open(data).read())\ndef combine(results, config):\n    return 1 / 0\n"
    )
    async with site() as net, net.user("ana", "analyst") as ana:
        keys_in_memory(net.cluster["m1"])
        await add_rows(net.cluster, "m1/rows", "name\ncanary\n", tmp_path)
        first = (await net.local.tasks.run(laptop / "data.toml")).id
        await net.ended(net.local, first)
        retry = (await net.local.tasks.retry(first)).id
        await net.local.users.assign("ana", tasks=[retry])
        await net.ended(ana, retry)

        assert (await ana.tasks.get(retry))["data"] == []
        assert "canary" in json.dumps(await net.local.tasks.logs(retry, 0))
        assert await ana.tasks.logs(retry, 0) == []
        with zipfile.ZipFile(await ana.tasks.download(retry)) as archive:
            assert archive.namelist() == ["result.json"]
        with zipfile.ZipFile(await net.local.tasks.download(retry)) as archive:
            assert json.loads(archive.read("values.jsonl")) == {"item": 0, "value": None}


async def test_purge_deletes_a_task_and_its_retry_but_no_input_of_another_task(laptop, keys_in_memory):
    (laptop / "task.toml").write_text(TASK + "config = { fails = true }\nattempts = 1\n")
    (laptop / "hang.py").write_text("import time\ndef run(item, data, config):\n    time.sleep(600)\n")
    (laptop / "hang.toml").write_text('program = "hang.py"\nfiles = ["factor.txt"]\nsplit = 1\n')
    async with (
        site() as net,
        net.user("ana", "analyst") as ana,
        net.user("root", "admin", confirm=lambda _question: None) as admin,
    ):
        m1 = net.cluster["m1"]
        keys_in_memory(m1)
        await net.ended(ana, first := await approved_run(ana, admin, "task.toml"))
        await net.ended(ana, retry := (await ana.tasks.retry(first)).id)
        other = await approved_run(ana, admin, "hang.toml")
        with pytest.raises(Forbidden):
            await ana.purge(first)
        with pytest.raises(DaemonRefused, match="has not ended"):
            await admin.purge(other)
        await admin.purge(first, dry_run=True)
        assert (await ana.tasks.result(retry))["failed"] == 1

        covered, kept = (await admin.purge(first[:8]))["notes"]

        assert (retry[:12] in covered, other[:12] in kept) == (True, True)
        assert len(list(m1.folder.tasks.glob("inputs/*.sealed"))) == 2, "the other task's document and file"
        assert [task["is_purged"] for task in await ana.tasks.list()] == [False, True, True]
        for call in (ana.tasks.result, ana.tasks.logs, ana.tasks.retry, ana.tasks.download):
            with pytest.raises(InvalidArgument, match="was purged"):
                await call(retry)
        browser = await signed_in(m1, net.login, "boss", roles=["admin"])
        assert "Files purged" in (await browser.open(f"/tasks/{first}"))[2]
        await ana.tasks.stop(other)
        await net.ended(ana, other)
        await admin.purge(other)
        assert [*m1.folder.tasks.glob("inputs/*"), *m1.folder.tasks.glob("results/*")] == []


BACKTEST = """
import time

def run(item, data, config):
    if config["is_down"] and item % 100 == 7:
        raise OSError("the price feed is busy")
    if config["is_down"] and item == 500:
        print("waiting for the feed")
        time.sleep(600)
    return item * item % 13
"""


@pytest.fixture
def keys_in_memory(monkeypatch):
    """Let `retry` find the keys of an in-process member."""

    def use(member):
        keys = [key for key in member.keys.held if key.name is KeyName.DATA]
        monkeypatch.setattr("node.api.tasks.member_passphrase", lambda *_: "")
        monkeypatch.setattr("node.api.tasks.load_data_keys", lambda *_: keys)

    return use


def has_declined(member):
    """Whether the member has declined every active task."""
    book = view(member.up.store.state, tasks.NAME)
    return all(tasks.runner(book, id_, member.org).declined for id_ in tasks.active(book))


@pytest.mark.tier("release")
async def test_backtest_with_a_broken_lender_is_diagnosed_and_retried(laptop, monkeypatch, keys_in_memory):
    (laptop / "backtest.py").write_text(BACKTEST)
    (laptop / "task.toml").write_text('program = "backtest.py"\nsplit = 1000\nitem_run_at_most = "2 s"\nattempts = 1\n')
    (laptop / "offer.toml").write_text('cpu = 1\nmemory = "2 GB"\n')
    run, confined, feed = LocalEngine.run, set(), {"is_down": True}

    async def with_faults(engine, work, on_result):
        if work.is_foreign:
            work = replace(work, program=replace(work.program, source="import absent_package\n"))
        else:
            confined.add(work.requires_sandbox)
            # Otherwise the owner could finish before the lender has tried.
            await net.cluster.until(lambda: not feed["is_down"] or has_declined(net.cluster["m2"]), WAIT_S)
        await run(engine, replace(work, config=dict(feed)), on_result)

    monkeypatch.setattr(LocalEngine, "run", with_faults)
    async with site(2) as net, net.user("ana", "analyst") as ana, net.cluster["m2"].connect() as lender:
        keys_in_memory(net.cluster["m1"])
        await lender.resources.offer(laptop / "offer.toml")
        await lender.programs.allow(laptop / "backtest.py")
        first = await net.ended(ana, await approved_run(ana, net.local, "task.toml"))
        (hung,) = await ana.tasks.logs(first["task"], 500)

        feed["is_down"] = False
        result = await net.ended(ana, (await ana.tasks.retry(first["task"], item_run_at_most="1 min")).id)

        assert "waiting for the feed" in hung["log"]
        assert {failure["item"] for failure in first["failures"]} == {500, *range(7, 1000, 100)}
        assert "m2" in first["left_out"]
        assert result["value"] == [item * item % 13 for item in range(1000)]
        assert confined == {True}


@pytest.mark.tier("release")
@pytest.mark.real_exec
async def test_admin_offers_and_leases_from_a_laptop(laptop, monkeypatch):
    small = Laptop(sys.executable, tuple(COMPLETE_MODULES))
    (laptop / "offer.toml").write_text("cpu = 2\nper_member = { cpu = 1 }\n")
    async with site(2) as net, net.user("root", "admin") as admin, net.cluster["m2"].connect() as m2:
        await m2.resources.offer(laptop / "offer.toml")
        await admin.resources.offer("offer.toml")
        lease = await admin.resources.lease("1h", cpu=1, wait="1min")
        await net.cluster.until_height((await admin.resources.renew(lease["id"][:8], "2h")).height)
        variables = {"LEPTON_REMOTE": net.login.address, "LEPTON_TOKEN": token_of(net.cluster["m1"], "vi", "viewer")}

        listed = await small.lepton("resource", "list", COLUMNS="200", **variables)

        assert "m2 leases at most 1 core, 1 GB memory to one member" in listed
        assert "0.0 cores" in listed
        await admin.resources.release(lease["id"])
        await admin.resources.offer(None)
        assert [offer["org"] for offer in (await admin.resources.get())["offers"]] == ["m2"]
