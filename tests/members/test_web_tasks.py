"""Tasks, offers and studies in the dashboard: its controls, and that it shows what the commands show."""

import asyncio
import html
import re

import pytest

from node.api import InvalidArgument, resources
from node.api.compute.details import with_details
from node.api.programs import Programs
from node.app.tasks.submissions import Submissions
from node.app.text.task_text import task_progress, task_states
from node.base.sandbox import sandbox
from node.core.tasks import refusals
from node.engine.tasks import TaskStore
from node.learning.spec.models import Program
from node.ledger.contracts import tasks
from node.ledger.contracts.contract import view
from node.testing.cluster import Cluster
from tests.members.test_permit_commands import command
from tests.members.test_web import dashboard
from tests.members.test_web_access import signed_in
from tests.tools.sharing import use_held_keys

pytestmark = pytest.mark.tier("ci")

WAIT_S = 90
CHINESE = {"Accept-Language": "zh"}
PROGRAM = """
def run(item, data, config):
    print("reading <b>", item)
    if item == 1:
        raise ValueError("no feed")
    return item

def combine(results, config):
    return {"total": 40 + sum(results)}
"""


@pytest.fixture
def task_file(tmp_path):
    (tmp_path / "work.py").write_text(PROGRAM)
    (tmp_path / "task.toml").write_text('name = "sums"\nprogram = "work.py"\nsplit = 3\n')
    return tmp_path / "task.toml"


async def confirmed(browser, action, fields):
    """Submit a form and confirm its question. Returns the question's text and the status of the reply."""
    question = (await browser.open(f"/do/{action}", fields))[2]
    seen = re.search(r'name="_seen" value="(\w+)"', question)[1]
    status = (await browser.open(f"/do/{action}", {**fields, "_seen": seen}))[0]
    return html.unescape(question), status


def states_on(page):
    return re.findall(r'<span class="state ([\w-]+)">', page)


@pytest.mark.tier("release")
async def test_the_offer_form_sets_and_keeps_the_limits_per_lease_and_member(monkeypatch):
    monkeypatch.setattr(resources, "require_sandbox_for_others", lambda _: asyncio.sleep(0))
    async with Cluster(1, network="memory") as cluster, dashboard(cluster) as (m1, _, admin):
        offer = {"cpu": "8", "memory": "16 GB", "bandwidth": "100 Mbit/s", "per_member[=cpu]": "4"}
        offer |= {"per_lease[=cpu]": "2", "per_lease[=memory]": "3 GB", "per_lease[=bandwidth]": "10 Mbit/s"}

        too_much = (await admin.open("/do/resources.offer_machine", {**offer, "per_member[=cpu]": "9"}))[2]
        question, _ = await confirmed(admin, "resources.offer_machine", offer)

        (published,) = (await m1.client.resources.get())["offers"]
        page = (await admin.open("/resources"))[2]

    assert "cannot exceed the whole offer" in too_much
    assert "<dt>Limit per member</dt><dd>4 CPU" in question
    limits = [(published[name]["cpu"], published[name]["memory_mb"]) for name in ("most", "per_member")]
    assert (limits, published["bandwidth_mbit_s"]["most"]) == ([(2, 3000), (4, 8000)], 10)
    assert dict(re.findall(r'name="(per_[^"]+)"[^>]* value="([^"]+)"', page)) == {
        "per_lease[=cpu]": "2",
        "per_lease[=memory]": "3000 MB",
        "per_lease[=bandwidth]": "10 Mbit/s",
        "per_member[=cpu]": "4",
        "per_member[=memory]": "8000 MB",
    }


@pytest.mark.skipif(sandbox.why_not() is not None, reason="needs a sandbox")
async def test_lender_offers_its_machine_and_allows_a_program(task_file, monkeypatch):
    async with (
        Cluster(2, network="memory") as cluster,
        dashboard(cluster, org="m2") as (m2, login, admin),
        cluster["m1"].connect() as owner,
        m2.connect() as lender,
    ):
        use_held_keys(owner, cluster["m1"])
        approver = await signed_in(m2, login, "bo", roles=["approver"])
        # The owner leaves its items to the lender.
        monkeypatch.setattr(cluster["m1"].up.tasks, "_why_not", lambda *_: "busy")
        offer = {"cpu": "1", "memory": "2 GB", "orgs[]": "m1"}

        assert (await approver.open("/do/resources.offer_machine", offer))[0] == 403
        assert (await admin.open("/do/resources.offer_machine", {**offer, "hours": "late"}))[0] == 422
        assert (await admin.open("/do/resources.offer_machine", {**offer, "accept[]": "x"}))[0] == 422
        question, _ = await confirmed(admin, "resources.offer_machine", offer)

        assert "machine of m2" in question
        (published,) = (await lender.resources.get())["offers"]
        assert (published["total"]["memory_mb"], published["orgs"]) == (2000, ["m1"])
        assert 'value="2000 MB"' in (await admin.open("/resources"))[2]

        await cluster.until_height((await lender.status())["height"])
        task = (await owner.tasks.run(task_file)).id
        await cluster.until(lambda: list(m2.folder.tasks.glob(f"received/{task}/*")), WAIT_S)
        await cluster.until(lambda: has_declined(m2, task), WAIT_S)
        digest = (await lender.programs.get(task)).digest
        allowing = {"task": task, "digest": digest}

        assert [entry["id"] for entry in await lender.inbox() if entry["kind"] == "program"] == [task]
        assert "runs here only if you allow its program" in (await admin.open("/?fresh"))[2]
        assert "等待允许" in (await admin.open(f"/tasks/{task}", **CHINESE))[2]
        assert "reading &lt;b&gt;" in (await admin.open(f"/tasks/{task}/program"))[2]
        assert "needs the role admin" in (await approver.open(f"/tasks/{task}"))[2]
        assert (await approver.open(f"/tasks/{task}/program"))[0] == 403
        assert (await approver.open("/do/programs.allow_task", allowing))[0] == 403
        assert (await admin.open("/do/programs.allow_task", {**allowing, "digest": "0" * 64}))[0] == 422
        assert (await admin.open("/do/programs.allow_task", {**allowing, "task": str(task_file)}))[0] == 422
        assert lender.programs.allowed() == []

        question, _ = await confirmed(admin, "programs.allow_task", allowing)
        await cluster.until(lambda: owner.tasks.end(task), WAIT_S)
        await cluster.until_height((await owner.status())["height"])

        assert "task 'sums' from m1" in question
        assert f"SHA-256 is {digest}" in question
        assert owner.tasks.end(task)["runners"] == {"m2": 3}
        assert [entry for entry in await lender.inbox() if entry["kind"] == "program"] == []
        assert states_on((await admin.open(f"/tasks/{task}?fresh"))[2]) == ["ended"]
        assert "ended, failed" in await command(cluster, "task", "list")

        await confirmed(admin, "resources.withdraw", {})

        assert (await lender.resources.get())["offers"] == []


def has_declined(member, task):
    book = view(member.up.store.state, tasks.NAME)
    return member.org in dict(refusals(book, bytes.fromhex(task)))


async def test_nothing_is_offered_or_allowed_without_a_sandbox(task_file, monkeypatch):
    async with Cluster(1, network="memory") as cluster, cluster["m1"].connect() as member:
        use_held_keys(member, cluster["m1"])
        monkeypatch.setattr(cluster["m1"].up.tasks, "_why_not", lambda *_: "busy")

        async def failure():
            return {"reason": "it is missing", "fix": "install it"}

        monkeypatch.setattr(member._session.client, "sandbox_failure", failure)
        task = (await member.tasks.run(task_file)).id
        program = Program(kind="program", source=PROGRAM)
        monkeypatch.setattr(Programs, "get", lambda *_: asyncio.sleep(0, program))

        with pytest.raises(InvalidArgument, match="no sandbox"):
            await member.resources.offer_machine(1)
        with pytest.raises(InvalidArgument, match="no sandbox"):
            await member.programs.allow_task(task, program.digest)


@pytest.mark.tier("release")
@pytest.mark.skipif(sandbox.why_not() is not None, reason="needs a sandbox")
async def test_admin_reads_and_retries_a_task_that_a_command_started(task_file):
    async with (
        Cluster(1, network="memory") as cluster,
        dashboard(cluster) as (m1, login, admin),
        m1.connect() as member,
    ):
        use_held_keys(member, m1)
        analyst = await signed_in(m1, login, "ana", roles=["analyst"])
        task = (await member.tasks.run(task_file)).id
        await cluster.until(lambda: member.tasks.end(task), WAIT_S)

        page = html.unescape((await admin.open(f"/tasks/{task}"))[2])
        assert '"total": 42' in page
        assert ", ".join(states_on(page)) == "ended, failed"
        assert "ended, failed" in await command(cluster, "task", "show", task)
        assert "3 个条目中有 1 个失败" in (await admin.open(f"/tasks/{task}", **CHINESE))[2]
        assert "reading &lt;b&gt; 1" in (await admin.open(f"/tasks/{task}/logs"))[2]
        assert "reading &lt;b&gt; 2" in (await admin.open(f"/tasks/{task}/logs?item=2"))[2]
        assert (await admin.open(f"/tasks/{task}/logs?item=x"))[0] == 404
        assert "&#34;total" not in (await analyst.open(f"/tasks/{task}"))[2]
        assert (await analyst.open(f"/tasks/{task}/logs"))[0] == 403

        await member.users.assign("ana", tasks=[task])
        assert "program is not allowed here" in (await analyst.confirm("/do/tasks.retry", {"task": task}))[2]
        await admin.confirm("/do/tasks.retry", {"task": task})

        retry, _ = await member.tasks.list()
        assert not Submissions(m1.folder).is_remote(bytes.fromhex(retry["inputs"]))
        await cluster.until(lambda: member.tasks.end(retry["id"]), WAIT_S)
        # The ledger counts only the retry's one item, as it counts too few after a stop.
        assert (await member.tasks.get(retry["id"]))["accepted"] == 1
        assert "</progress> 3 / 3" in (await admin.open(f"/tasks/{retry['id']}"))[2]
        assert (await admin.open("/resources"))[2].count("</progress> 3 / 3") == 2
        assert (await command(cluster, "task", "list")).count("3 of 3") == 2


def test_stopped_task_counts_the_items_of_its_result(tmp_path):
    store, id_ = TaskStore(tmp_path), bytes(32)
    on_ledger = {"id": id_.hex(), "state": "stopped", "why": "", "items": 40, "accepted": 21}
    on_ledger |= {"runners": {"m2": 21}, "left_out": {}}
    at_lender = with_details(store, on_ledger)
    failures = [{"item": 0, "runner": "m2", "why": "no feed"}]
    result = {"state": "stopped", "why": "", "items": {"all": 40, "done": 25}, "runners": {"m2": 26}}
    store.keep_end(id_, {**result, "failures": failures, "combining_failed": None})

    at_owner = with_details(store, on_ledger)

    assert task_progress(at_owner) == {"finished": 26, "total": 40, "runners": {"m2": 26}}
    assert task_states(at_owner) == task_states(at_lender) == ["stopped"]
