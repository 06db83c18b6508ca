"""The lists of contracts, tasks and queries show the journal's stops, even if the ledger lacks them."""

import pytest

from node.api import DaemonRefused, Member
from node.core.permits import Kind, Refusal
from node.ledger.contracts import rules, tasks
from node.ledger.contracts.access import Operation
from node.ledger.contracts.resources import Amount
from node.testing.cluster import Cluster
from tests.members.test_permit_commands import DATA, M1, M2, command, only, stop_locally
from tests.members.test_web import HOUR_MS, dashboard
from tests.tools.sharing import add_rows, grant, say
from tests.tools.study_cluster import study_cluster

RULES = rules.RuleSet("open", ("rows",), (), (), rules.Otherwise(rules.Outcome.ALLOW, "Open."))


def waiting_task(*sources, purpose=""):
    """No member has its program or its cores, so it stays active."""
    return tasks.Propose("large", bytes(32), bytes(32), 1, sources, purpose, Amount(10_000, 1), HOUR_MS, HOUR_MS)


def states(listed):
    return {bytes.fromhex(entry["id"]): (entry["state"], entry["stopped_here"]) for entry in listed}


async def is_contract_stopped(member):
    (contract,) = (await member.contracts.list())["contracts"]
    return contract["stopped_here"]


async def test_a_stopped_contract_is_marked_while_the_ledger_stalls(tmp_path):
    async with Cluster(2) as cluster, cluster[M1].connect() as member:
        await add_rows(cluster, DATA, "a,b\n1,2\n", tmp_path)
        await say(cluster, M1, "rules", "deploy", rules.Deploy(RULES))
        assert "stopped" not in await command(cluster, "contract", "list")
        await cluster.kill(M2)

        outcome = await member.permits.stop((await only(member, "rule"))["id"])

        assert outcome.code == "pending"
        assert await is_contract_stopped(member)
        for words in (["list"], ["history", "open"], ["show", "open"]):
            assert "stopped here" in await command(cluster, "contract", *words), words


async def test_a_new_version_reopens_a_stopped_contract(tmp_path):
    async with Cluster(1) as cluster, cluster[M1].connect() as member:
        await add_rows(cluster, DATA, "a,b\n1,2\n", tmp_path)
        await say(cluster, M1, "rules", "deploy", rules.Deploy(RULES))
        await member.permits.stop((await only(member, "rule"))["id"])
        await cluster.until(lambda: not cluster[M1].up.backend.status()["withdrawals"])
        assert await is_contract_stopped(member)

        await say(cluster, M1, "rules", "upgrade", rules.Upgrade(RULES, 0))

        assert not await is_contract_stopped(member)


async def test_a_stopped_task_is_marked_until_the_ledger_has_the_stop():
    async with Cluster(1) as cluster, dashboard(cluster) as (m1, _, browser), Member(m1.folder.root) as member:
        stopped = await say(cluster, M1, "tasks", "propose", waiting_task())
        other = await say(cluster, M1, "tasks", "propose", waiting_task(purpose="other"))

        stop_locally(cluster, Kind.TASK, stopped)

        assert states(await member.tasks.list()) == {stopped: ("active", True), other: ("active", False)}
        for words in (["list"], ["show", stopped.hex()]):
            assert "stopped here (active on the ledger)" in await command(cluster, "task", *words), words
        assert (await browser.open("/resources"))[2].count("stopped here") == 1
        await member.tasks.stop(stopped.hex())
        assert states(await member.tasks.list())[stopped] == ("stopped", False)


async def test_another_members_task_is_marked_once_its_grant_is_stopped(tmp_path):
    async with Cluster(2) as cluster, cluster[M1].connect() as member:
        await add_rows(cluster, DATA, "a,b\n1,2\n", tmp_path)
        basis = await grant(cluster, DATA, M2, Operation.COMPUTE)
        (request,) = await member.requests.list()
        terms = waiting_task(tasks.Source(DATA, basis), purpose=request["purpose"])
        task = await say(cluster, M2, "tasks", "propose", terms)
        await cluster.kill(M2)
        assert states(await member.tasks.list()) == {task: ("active", False)}

        stop_locally(cluster, Kind.GRANT, basis)

        assert states(await member.tasks.list()) == {task: ("active", True)}


async def test_a_query_is_marked_once_it_or_its_study_is_stopped():
    async with (
        study_cluster(2, analyst=False) as net,
        dashboard(net.cluster) as (m1, _, browser),
        Member(m1.folder.root) as member,
    ):
        study = (await net.start(kinds=("glm",))).hex()
        stopped = await net.ask()
        other = await net.ask()
        await net.cluster.kill(M2)

        stop_locally(net.cluster, Kind.QUERY, stopped)

        assert states(await member.stats.list(study)) == {stopped: ("waiting", True), other: ("waiting", False)}
        _, undecided = await member.studies.waiting()
        assert list(states(undecided)) == [other]
        with pytest.raises(DaemonRefused, match=Refusal.STOPPED.value):
            await member.stats.approve(stopped.hex())
        assert "stopped here (waiting on the ledger)" in await command(net.cluster, "study", "show", study)
        for path in (f"/studies/{study}", f"/queries/{stopped.hex()}"):
            assert (await browser.open(path))[2].count("stopped here") == 1, path

        stop_locally(net.cluster, Kind.STUDY, study)

        assert states(await member.stats.list(study))[other] == ("waiting", True)
