"""Takes each kind of consent back at random moments, with restarts and ledger outages."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass
from typing import Any

import pytest
from structlog.testing import capture_logs

from node.api import Member
from node.app.daemon.consent import delivery
from node.app.folder.settings import Settings, write_settings
from node.app.tasks.allowlist import Programs
from node.base.codec import encode
from node.base.ports import LinkError
from node.base.types import OrgId
from node.engine.exchange import Server
from node.engine.exchange.requests import ask_for
from node.engine.submitter import VALID_MS, Submitter
from node.engine.transfer.requests import DigestsRequest, Fetching
from node.learning.program.catalog import builtin_programs
from node.learning.spec.models import Program
from node.ledger.contracts import access, agreements, sharing, studies, training
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from node.testing.cluster import Cluster
from tests.tools.forgery import forging
from tests.tools.sharing import PURPOSE, add_rows, fetched, grant, say, use_held_keys
from tests.tools.study_cluster import WAIT_S, study_cluster
from tests.tools.tree_jobs import tree_job, tree_members, tree_recipe
from tests.tools.unmasked import ACCEPT_UNMASKED

pytestmark = pytest.mark.tier("release")

M1, M2, M3 = OrgId("m1"), OrgId("m2"), OrgId("m3")
DATA = "m2/rows"
ROWS = "age,score\n" + "".join(f"{20 + row},{row % 7}\n" for row in range(50))
LOGISTIC = {"kind": "logistic"}
TRAINING = {"epochs": 1, "batch_rows": 32, "optimiser": "adam", "learning_rate": 0.01}
CONFIRM = {"confirm": lambda question: None}
NOT_FROM_ROWS = {"ReachRequest", "SnapshotsRequest"}
DERIVED_FROM_ROWS = (
    "commit",
    "prepared",
    "reduced",
    "have",
    "finish",
    "checkpoint",
    "checkpoint-withheld",
    "take",
    "seal",
)


@dataclass
class Scenario:
    """A use of m2's rows that is under way."""

    cluster: Cluster
    withdraw: Callable[[Member], Awaitable[Any]]
    """Takes m2's consent back, through its client."""
    has_ended: Callable[[], bool]
    """Whether the other members have drawn the consequence."""
    provoke: Callable[[], Awaitable[None]] | None = None
    pending: int = 1
    """The number of calls that the ledger needs."""


def state(cluster, contract):
    return view(cluster[M1].up.store.state, contract)


def submitting(contract, method, call):
    async def withdraw(member):
        assert (await member.submit(contract, method, call)).code == "pending"

    return withdraw


async def study(stack, tmp_path):
    bench = await stack.enter_async_context(study_cluster(3, analyst=False))
    id_ = await bench.start()
    await bench.ask()
    return Scenario(
        bench.cluster,
        submitting("studies", "withdraw", studies.Withdraw(id_, "")),
        lambda: studies.study(state(bench.cluster, "studies"), id_).ended_by == M2,
    )


async def running_job(stack, tmp_path, terms, prepare=None):
    """The cluster, the job's id and a function that reads the job. `prepare` returns how m2 names its data."""
    members = await stack.enter_async_context(tree_members(tmp_path))
    id_ = await members.propose(terms)
    own = await prepare(members) if prepare else {"data": members.files[M2]}
    data = {org: {"data": file} for org, file in members.files.items()} | {M2: own}
    await asyncio.gather(
        *(client.jobs.approve(id_, **data[org], accept=ACCEPT_UNMASKED) for org, client in members.clients.items())
    )

    def read():
        return training.job(state(members.cluster, "training"), bytes.fromhex(id_))

    await members.cluster.until(lambda: read().training_round > 1, WAIT_S)
    return members.cluster, bytes.fromhex(id_), read


def network_job(model, **fields):
    recipe = tree_recipe() | {"model": model, "training": TRAINING}
    return tree_job(rounds=1000, recipe=recipe, minimum=2, **fields)


async def leaving(stack, tmp_path, terms):
    cluster, id_, read = await running_job(stack, tmp_path, terms)
    return Scenario(cluster, submitting("training", "leave", training.Leave(id_, "")), lambda: read().is_left_out(M2))


async def trees(stack, tmp_path):
    return await leaving(stack, tmp_path, tree_job(rounds=1000, held_out=False))


async def fedavg(stack, tmp_path):
    return await leaving(stack, tmp_path, network_job(LOGISTIC))


async def secure_fedavg(stack, tmp_path):
    return await leaving(stack, tmp_path, network_job(LOGISTIC, aggregation={"secure": True}) | {"minimum": 3})


async def deleted_data(stack, tmp_path):
    async def add_data_set(members):
        await add_rows(members.cluster, DATA, members.files[M2].read_text(), tmp_path)
        return {"data_set": DATA}

    async def remove(member):
        use_held_keys(member, cluster[M2])
        await member.data.remove("rows")

    cluster, _, read = await running_job(stack, tmp_path, tree_job(rounds=1000, held_out=False), add_data_set)
    # The notice of the removal waits too.
    return Scenario(cluster, remove, lambda: read().is_left_out(M2), pending=2)


async def forbidden_program(stack, tmp_path):
    program = Program(kind="program", source=builtin_programs()["perceptron"] + "# changed\n")

    async def allow(members):
        for member in members.cluster.running:
            Programs(member.folder).allow(program)
        return {"data": members.files[M2]}

    async def forbid(member):
        member.programs.forbid(program.digest)
        rounds.append(read().training_round)

    cluster, _, read = await running_job(
        stack, tmp_path, network_job({"kind": "program", "source": program.source}), allow
    )
    rounds = []

    def has_ended():
        job = read()
        # After the restarts, a closing round that counts m2's update waits for it. See docs/stopping.md.
        waits = job.training_round == rounds[0] and job.current.phase is training.Phase.CLOSING
        return job.training_round > rounds[0] + 2 or (waits and M2 in job.current.candidates)

    return Scenario(cluster, forbid, has_ended, pending=0)


async def granted_task(stack, tmp_path):
    cluster = await cluster_with_rows(stack, tmp_path)
    request = await grant(cluster, DATA, M1, Operation.STATISTICS)
    await run_statistics(cluster[M1], tmp_path)
    return Scenario(
        cluster,
        submitting("access", "revoke", access.Revoke(request, "")),
        lambda: access.grant_refusal(cluster[M1].up.store.state, request, time_ms=0) is not None,
    )


async def agreed_task(stack, tmp_path):
    cluster = await cluster_with_rows(stack, tmp_path)
    expires_ms = cluster.clock.now().wall_ms + 3_600_000
    terms = agreements.Terms("Study", (M1, M2), (DATA,), (PURPOSE,), (Operation.STATISTICS,), expires_ms, "")
    agreement = await say(cluster, M2, "agreements", "draft", terms)
    await say(cluster, M1, "agreements", "sign", agreements.Sign(agreement))
    request = await say(
        cluster, M1, "access", "request", access.Ask(DATA, PURPOSE, Operation.STATISTICS, agreement, "")
    )
    await say(cluster, M2, "access", "grant", access.Grant(request))
    await run_statistics(cluster[M1], tmp_path)
    return Scenario(
        cluster,
        submitting("agreements", "withdraw", agreements.Withdraw(agreement, "")),
        lambda: access.grant_refusal(cluster[M1].up.store.state, request, time_ms=0) is not None,
    )


async def download(stack, tmp_path):
    cluster = await cluster_with_rows(stack, tmp_path)
    await say(cluster, M2, "sharing", "authorize", sharing.Authorize(DATA, M1))
    request = encode(ask_for(DigestsRequest(Fetching(bytes.fromhex((await fetched(cluster[M1], DATA))["fetch"])))))
    assert await anext(cluster[M1].up.transport.fetch(M2, request))

    async def ask_again():
        with pytest.raises(LinkError, match="withdrawn"):
            await anext(cluster[M1].up.transport.fetch(M2, request))

    return Scenario(
        cluster,
        submitting("sharing", "unauthorize", sharing.Unauthorize(DATA, M1)),
        lambda: not sharing.may_receive(state(cluster, "sharing"), DATA, M1),
        ask_again,
    )


async def cluster_with_rows(stack, tmp_path):
    cluster = await stack.enter_async_context(Cluster(3, network="memory"))
    await add_rows(cluster, DATA, ROWS, tmp_path)
    return cluster


async def run_statistics(member, tmp_path):
    file = tmp_path / "task.toml"
    file.write_text(f'program = "statistics"\npurpose = "{PURPOSE}"\ndata = ["{DATA}"]\n')
    async with member.connect() as requester:
        await requester.tasks.run(file)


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


QUICK = {study: (1,), trees: (0,), granted_task: (0,), agreed_task: (1,), download: (1,), deleted_data: (0,)}
"""The seeds that run in CI. With an odd seed, the daemon is stopped at the withdrawal."""


@pytest.mark.parametrize(
    ("start", "seed"),
    [
        pytest.param(start, seed, marks=() if seed in QUICK.get(start, ()) else pytest.mark.tier("release"))
        for start in (*QUICK, fedavg, secure_fedavg, forbidden_program)
        for seed in range(4)
    ],
)
async def test_nothing_derived_from_the_rows_is_sent_after_a_withdrawal(
    start, seed, signed, served, tmp_path, monkeypatch
):
    # The command returns at once, so that the recording starts right after the withdrawal.
    monkeypatch.setattr(delivery, "QUORUM_WAIT_S", 0.01)
    rng, is_stopped = random.Random(f"{start.__name__} {seed}"), seed % 2
    async with AsyncExitStack() as stack:
        scenario = await start(stack, tmp_path)
        cluster, owner = scenario.cluster, scenario.cluster[M2]
        await asyncio.sleep(rng.uniform(0, 0.5))
        await cluster.kill(M3)
        await cluster.until(lambda: M3 not in owner.up.transport.connected())
        await asyncio.sleep(rng.uniform(0, 0.2))

        if is_stopped:
            await cluster.kill(M2)
            write_settings(owner.folder.root, Settings(org=M2, listen=owner.listen))
        async with Member(owner.folder.root, **CONFIRM) if is_stopped else owner.connect(**CONFIRM) as member:
            await scenario.withdraw(member)
        signed.clear()
        served.clear()
        if is_stopped:
            await cluster.restart(M2)
        await asyncio.sleep(rng.uniform(0.2, 1))
        if scenario.provoke is not None:
            await scenario.provoke()
        pending = owner.up.backend.status()["withdrawals"]
        # Every copy of the first transaction is lost.
        for org in (M1, M2):
            await cluster.kill(org)
        for org in rng.sample([M1, M2, M3], 3):
            await cluster.restart(org)
        await cluster.until(lambda: scenario.has_ended() and not owner.up.backend.status()["withdrawals"], WAIT_S)

        assert len(pending) == scenario.pending
        assert served <= NOT_FROM_ROWS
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


async def test_withdrawal_ends_all_versions_even_if_the_ledger_calls_the_amendment_the_owners():
    async with study_cluster(1) as net:
        first = await net.start()
        amendment = await net.propose(amends=first)
        with forging(net.cluster, net.analyst) as forger:
            await forger.change(f"studies/study/{amendment.hex()}", studies.types.Study, proposer=M1)

        await net.submit(M1, "studies", "withdraw", studies.Withdraw(amendment, ""))

        assert "withdrawn its consent" in (await net.ended(await net.ask(study=first)))["reason"]


async def test_withdrawal_that_ends_no_approval_names_the_studies_that_remain():
    async with study_cluster(1) as net:
        approved = await net.start()
        unrelated = encode(studies.Withdraw(await net.propose(), ""))

        outcome = await net.cluster[M1].up.backend.submit("studies", "withdraw", unrelated, WAIT_S)

        assert outcome.notes[-1].endswith(f"can still use your data: {approved.hex()[:8]}.")


async def test_active_amendment_ends_the_earlier_version_even_if_the_ledger_keeps_that_open():
    async with study_cluster(2) as net:
        first = await net.start()
        amendment = await net.propose(amends=first, quota=1)
        await net.approve(M1)

        with forging(net.cluster, net.analyst) as forger:
            await forger.change(
                f"studies/study/{amendment.hex()}", studies.types.Study, state=studies.StudyState.ACTIVE
            )

        assert "has expired" in (await net.ended(await net.ask(study=first)))["reason"]
