"""Taking consent back: at random moments, with restarts and ledger outages, and after a restore."""

import asyncio
import random
import shutil
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass
from typing import Any

import pytest
from structlog.testing import capture_logs

from node.api import Member
from node.app.folder.settings import Settings, write_settings
from node.app.folder.vaults import vault_of
from node.app.folder.web_users import WebUsers
from node.app.folder.withdrawals import Withdrawal, WithdrawalFiles
from node.base.codec import encode
from node.base.ports import LinkError
from node.base.types import OrgId
from node.edge.storage import KeyName
from node.engine.exchange import Server
from node.engine.exchange.requests import ask_for
from node.engine.submitter import VALID_MS, Submitter
from node.engine.transfer.requests import DigestsRequest, Fetching
from node.ledger.contracts import access, sharing, studies, training
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from node.testing.cluster import Cluster
from tests.tools.sharing import PURPOSE, add_rows, client, fetched, grant, say
from tests.tools.study_cluster import WAIT_S, Studies, study_cluster
from tests.tools.tree_jobs import tree_job, tree_members

M1, M2, M3 = OrgId("m1"), OrgId("m2"), OrgId("m3")
DATA = "m2/rows"
ROWS = "age,score\n" + "".join(f"{20 + row},{row % 7}\n" for row in range(50))
DERIVED_FROM_ROWS = ("commit", "prepared", "reduced", "have", "finish", "take", "seal")


@dataclass
class Scenario:
    """A use of m2's rows that is under way, and the call with which m2 takes its consent back."""

    cluster: Cluster
    call: tuple[str, str, Any]
    has_ended: Any
    provoke: Any = None


def state(cluster, contract):
    return view(cluster[M1].up.store.state, contract)


async def study_scenario(stack, tmp_path):
    bench = await stack.enter_async_context(study_cluster(3, analyst=False))
    study = await bench.start()
    await bench.ask()
    return Scenario(
        bench.cluster,
        ("studies", "withdraw", studies.Withdraw(study, "")),
        lambda: studies.study(state(bench.cluster, "studies"), study).ended_by == M2,
    )


async def job_scenario(stack, tmp_path):
    members = await stack.enter_async_context(tree_members(tmp_path))
    await members.approve(id_ := await members.propose(tree_job(rounds=200, held_out=False)))
    await members.connections[M2].aclose()
    job = bytes.fromhex(id_)
    await members.cluster.until(lambda: training.job(state(members.cluster, "training"), job).training_round, WAIT_S)
    return Scenario(
        members.cluster,
        ("training", "leave", training.Leave(job, "")),
        lambda: training.job(state(members.cluster, "training"), job).reason.startswith("m2"),
    )


async def task_scenario(stack, tmp_path):
    cluster = await stack.enter_async_context(Cluster(3, network="memory"))
    await add_rows(cluster, DATA, ROWS, tmp_path)
    request = await grant(cluster, DATA, M1, Operation.STATISTICS)
    file = tmp_path / "task.toml"
    file.write_text(f'program = "statistics"\npurpose = "{PURPOSE}"\ndata = ["{DATA}"]\n')
    async with client(cluster[M1]) as requester:
        await requester.tasks.run(file)
    return Scenario(
        cluster,
        ("access", "revoke", access.Revoke(request, "")),
        lambda: access.grant_refusal(cluster[M1].up.store.state, request, time_ms=0) is not None,
    )


async def download_scenario(stack, tmp_path):
    cluster = await stack.enter_async_context(Cluster(3, network="memory"))
    await add_rows(cluster, DATA, ROWS, tmp_path)
    await say(cluster, M2, "sharing", "authorize", sharing.Authorize(DATA, M1))
    request = encode(ask_for(DigestsRequest(Fetching(bytes.fromhex((await fetched(cluster[M1], DATA))["fetch"])))))
    assert await anext(cluster[M1].up.transport.fetch(M2, request))

    async def ask_again():
        with pytest.raises(LinkError, match="withdrawn"):
            await anext(cluster[M1].up.transport.fetch(M2, request))

    return Scenario(
        cluster,
        ("sharing", "unauthorize", sharing.Unauthorize(DATA, M1)),
        lambda: not sharing.may_receive(state(cluster, "sharing"), DATA, M1),
        ask_again,
    )


@pytest.fixture
def signed(monkeypatch):
    """The methods of the transactions that m2 signs."""
    methods, offer = [], Submitter._offer

    async def recording(self, signer, bodies):
        methods.extend(body.method for body in bodies if body.org == M2)
        return await offer(self, signer, bodies)

    monkeypatch.setattr(Submitter, "_offer", recording)
    return methods


@pytest.fixture
def served(monkeypatch):
    """The kinds of requests for which m2 sends a chunk, directly or through a relay."""
    kinds, answer = set(), Server._answer

    async def recording(self, asker, ask):
        async with aclosing(answer(self, asker, ask)) as chunks:
            async for chunk in chunks:
                if self._org == M2:
                    kinds.add(ask.kind)
                yield chunk

    monkeypatch.setattr(Server, "_answer", recording)
    return kinds


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 10))])
@pytest.mark.parametrize("start", [study_scenario, job_scenario, task_scenario, download_scenario])
async def test_nothing_derived_from_the_rows_is_sent_after_a_withdrawal(start, seed, signed, served, tmp_path):
    chance, is_stopped = random.Random(f"{start.__name__} {seed}"), seed % 2
    async with AsyncExitStack() as stack:
        scenario = await start(stack, tmp_path)
        cluster, (contract, method, call) = scenario.cluster, scenario.call
        await asyncio.sleep(chance.uniform(0, 0.5))
        await cluster.kill(M3)
        await asyncio.sleep(chance.uniform(0, 0.2))

        if is_stopped:
            await cluster.kill(M2)
            write_settings(cluster[M2].folder.root, Settings(org=M2, listen=cluster[M2].listen))
            async with Member(cluster[M2].folder.root) as member:
                outcome = await member.submit(contract, method, call)
        else:
            outcome = await cluster[M2].up.backend.submit(contract, method, encode(call), None)
            await asyncio.sleep(0.05)
        signed.clear()
        served.clear()
        if is_stopped:
            await cluster.restart(M2)
        await asyncio.sleep(chance.uniform(0.2, 1))
        if scenario.provoke is not None:
            await scenario.provoke()
        pending = cluster[M2].up.backend.status()["withdrawals"]
        # Every copy of the first transaction is lost.
        for org in (M1, M2):
            await cluster.kill(org)
        for org in chance.sample([M1, M2, M3], 3):
            await cluster.restart(org)
        await cluster.until(lambda: scenario.has_ended() and not cluster[M2].up.backend.status()["withdrawals"], WAIT_S)

        assert (outcome.code, len(pending)) == ("pending", 1)
        assert served <= {"ReachRequest", "SnapshotsRequest"}
        assert not [method for method in signed if method.startswith(DERIVED_FROM_ROWS)]


async def test_an_expired_withdrawal_is_submitted_again_and_other_transactions_are_logged(signed):
    async with study_cluster(2, analyst=False) as bench:
        cluster, study = bench.cluster, await bench.start()
        await cluster.kill(M1)
        backend = cluster[M2].up.backend
        other = await backend.submit("sharing", "register", encode(sharing.Register("rows", bytes(32))), None)
        await backend.submit("studies", "withdraw", encode(studies.Withdraw(study, "")), None)
        await cluster.until(lambda: "withdraw" in signed)

        with capture_logs() as logs:
            cluster.clock.ahead_ms += VALID_MS + 10_000
            await cluster.until(lambda: signed.count("withdraw") == 2)
            await cluster.restart(M1)
            await cluster.until(lambda: studies.study(state(cluster, "studies"), study).ended_by == M2, WAIT_S)
            await cluster.until(lambda: not backend.status()["withdrawals"])

        assert other.id in [line["transaction"] for line in logs if line["event"] == "transaction expired"]


async def test_a_withdrawal_also_ends_an_amendment_that_this_member_has_approved():
    async with study_cluster(2, analyst=False) as bench:
        study = await bench.start()
        amendment = await bench.propose(amends=study)
        await bench.approve(M2)

        await bench.submit(M2, "studies", "withdraw", studies.Withdraw(study, ""))

        await bench.cluster.until(lambda: studies.study(state(bench.cluster, "studies"), amendment).ended_by == M2)


async def test_a_pending_refusal_leaves_a_query_that_has_started():
    async with study_cluster(2, analyst=False) as bench:
        await bench.start()
        hold = bench.hold(M1, "commit")
        query = await bench.ask()
        await hold.reached.wait()

        refusal = Withdrawal("training", "refuse", encode(training.Refuse(query, "Not covered by our approval.")))
        WithdrawalFiles(bench.cluster[M2].folder).add(refusal)

        assert (await bench.ended(query))["reason"].startswith("m2")


async def test_deleting_a_data_set_stops_its_worker_and_refuses_new_queries(tmp_path):
    async with study_cluster(2, analyst=False) as bench:
        cluster, owner = bench.cluster, bench.cluster[M2]
        await add_rows(cluster, DATA, (owner.folder.root / "rows.csv").read_text(), tmp_path)
        study = await bench.propose()
        await bench.approve(M1)
        await bench.approve(M2, "", data_set=DATA)
        await bench.run()
        vault = vault_of(owner.folder, M2, [key for key in owner.keys.held if key.name is KeyName.DATA])
        questions = []

        async with client(owner, confirm=questions.append) as member:

            async def open_vault():
                return vault

            member._session.__dict__["vault"] = open_vault
            await member.data.remove("rows")

        assert [study.hex()[:8] in note for note in questions[0].notes] == [True]
        await cluster.until(lambda: not owner.up.studies.data.workers)
        assert (await bench.ended(await bench.ask()))["state"] == "refused"


async def test_a_restored_member_voids_its_links_and_pauses_until_a_new_block():
    async with Cluster(4, network="memory") as cluster:
        bench = Studies(cluster)
        await bench.start(owners=(M1, M2))
        folder = cluster[M2].folder
        token = WebUsers(folder).issue("former-user", read_only=False, valid_s=3600)
        for org in (M2, M3):
            await cluster.kill(org)
        for path in (folder.votes, *folder.root.glob("ledger.sqlite*")):
            path.unlink()
        shutil.rmtree(folder.snapshots, ignore_errors=True)
        height = cluster[M1].height

        status = (await cluster.restart(M2)).up.backend.status
        await cluster.until(lambda: cluster[M2].height == height)

        assert WebUsers(folder).holder(token) is None
        assert "restored" in status()["paused_because"]
        await cluster.restart(M3)
        await cluster.until(lambda: status()["paused_because"] is None, WAIT_S)
        assert cluster[M2].height > height
        await bench.run()
