"""Privacy budgets and the egress policy on in-process members, against peers that don't cooperate."""

import asyncio
import json

import pytest

from node.api import DaemonRefused, InvalidArgument, NotAccepted
from node.base.codec import encode
from node.base.ml.accounting import cost_of
from node.base.ports import LinkError
from node.base.types import ZERO_DIGEST, OrgId
from node.engine.exchange.requests import ask_for
from node.engine.tasks.requests import TaskResult
from node.engine.transfer.requests import ChunksRequest, EnvelopeRequest, Fetching
from node.ledger.audit import rows as audit_rows
from node.ledger.contracts import replicas
from node.ledger.contracts.access import Fetch, store
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import Aggregation, Approve, JobTerms, Stop, Used, job
from node.testing.cluster import WAIT_S, Cluster
from tests.tools.proposals import proposal
from tests.tools.sharing import PURPOSE, add_rows, fetched, grant, say

M1, M2, M3 = OrgId("m1"), OrgId("m2"), OrgId("m3")
DATA = "m1/patients"
ROWS = "age,ill\n" + "".join(f"{30 + at % 60},{int(at % 60 > 25)}\n" for at in range(300))
RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age", "range": [18, 110]}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": 64, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
}


async def propose(cluster, epsilon=None, *, delta=1e-5, rounds=2, calibrated=None, minimum=2, cost="honest"):
    """Propose a job as m2, which may misstate the cost or the number of rounds that the noise is `calibrated` for."""
    settings = {"privacy": {"epsilon": epsilon, "delta": delta, "rounds": calibrated or rounds}} if epsilon else {}
    if cost == "honest":
        cost = epsilon and cost_of(epsilon, delta)
    terms = JobTerms("study", PURPOSE, (M1, M2), rounds, minimum, json.dumps(RECIPE | settings).encode())
    aggregation = Aggregation(max_update_billionths=4 * 10**9 if cost else 0)
    return (await say(cluster, M2, "training", *proposal(terms, aggregation, privacy_cost=cost))).hex()


def job_of(cluster, id_):
    return job(view(cluster[M1].up.store.state, "training"), bytes.fromhex(id_))


async def ask(cluster, asker, source, request):
    """Send a request that the asker's own daemon would not."""
    return await anext(cluster[asker].up.transport.fetch(source, encode(ask_for(request))))


async def test_a_budget_is_charged_explained_and_audited(tmp_path):
    async with Cluster(2, network="memory") as cluster, cluster[M1].connect() as owner:
        await add_rows(cluster, DATA, ROWS, tmp_path)
        await owner.privacy.set_budget("patients", epsilon=8)
        id_ = await propose(cluster, 6)

        outcome = await owner.jobs.approve(id_, data_set="patients")

        (budget,) = await owner.privacy.show()
        largest = budget["next_epsilon"]
        assert (budget["epsilon"], budget["spent_epsilon"], budget["key_holders"]) == (8, 6, [])
        assert [(charge["job"], charge["epsilon"]) for charge in budget["charges"]] == [(id_, 6)]
        assert cost_of(6) + cost_of(largest) <= cost_of(8) < cost_of(6) + cost_of(largest + 0.001)
        assert f"a further job can have up to ε = {largest}" in outcome.notes[-1]
        with pytest.raises(DaemonRefused, match=f"needs ε = 5 .* overdraw .* spent ε = 6, .* up to ε = {largest}"):
            await owner.jobs.approve(await propose(cluster, 5), data_set="patients")
        with pytest.raises(DaemonRefused, match="would overdraw"):
            await owner.jobs.approve(await propose(cluster, 1, delta=0.4), data_set="patients")
        with pytest.raises(DaemonRefused, match="does not use differential privacy"):
            await owner.jobs.approve(await propose(cluster), data_set="patients")
        with pytest.raises(InvalidArgument, match="already spent ε = 6 "):
            await owner.privacy.set_budget("patients", epsilon=5)
        with pytest.raises(InvalidArgument, match=r"already spent ε = 7\.\d+ .* δ = 1e-08"):
            await owner.privacy.set_budget("patients", epsilon=7, delta=1e-8)
        await owner.privacy.charge_summary(await propose(cluster, largest), "patients")

        await owner.jobs.refuse(id_, "")
        assert (await owner.privacy.show("patients"))[0]["next_epsilon"] == 8
        (audit,) = owner.ledger.audit(data="patients")
        rows = {row.call: row for row in audit_rows(audit)}
        assert rows["privacy.set-budget"].words == "privacy budget: ε = 8, δ = 1e-05"
        assert "charged" in rows["training.approve"].events
        assert "refunded" in rows["training.refuse"].events


async def test_a_stopped_job_is_shown_with_what_it_spent(tmp_path):
    async with Cluster(2, network="memory") as cluster, cluster[M1].connect() as owner:
        await add_rows(cluster, DATA, ROWS, tmp_path)
        await owner.privacy.set_budget("patients", epsilon=8)
        id_ = await propose(cluster, 6)
        outcome = await owner.jobs.approve(id_, data_set="patients")
        # m2 has no rows, so the job stays in round 0.
        await say(cluster, M2, "training", "approve", Approve(bytes.fromhex(id_), ZERO_DIGEST, 10))

        await say(cluster, M2, "training", "stop", Stop(bytes.fromhex(id_)))

        (budget,) = await owner.privacy.show()
        assert "refunded when the job ends" in outcome.notes[-1]
        assert (budget["spent_epsilon"], budget["next_epsilon"], budget["uncharged_jobs"]) == (0, 8, [])
        assert [(charge["state"], charge["epsilon"]) for charge in budget["charges"]] == [("failed", 0)]


async def test_copies_of_budgeted_data_cannot_be_trained_on(tmp_path):
    async with Cluster(2, network="memory") as cluster, cluster[M1].connect() as owner:
        for data in (DATA, "m1/renamed"):
            await add_rows(cluster, data, ROWS, tmp_path)
        for name, rows in (("same.csv", ROWS), ("other.csv", ROWS.replace("31", "32"))):
            (cluster[M1].folder.root / name).write_text(rows)
        earlier = await propose(cluster, minimum=1)
        await owner.jobs.approve(earlier, "same.csv")
        await owner.privacy.set_budget("patients", epsilon=8)
        id_ = await propose(cluster, 4)

        for route in ({"data": "same.csv"}, {"data_set": "renamed"}):
            with pytest.raises(DaemonRefused, match=f"a copy of {DATA}, .* --dataset {DATA}"):
                await owner.jobs.approve(id_, **route)
        outcome = await owner.jobs.approve(id_, "other.csv")
        assert outcome.notes[-1] == "Nothing is charged for this job: a file has no privacy budget."

        await say(cluster, M2, "training", "approve", Approve(bytes.fromhex(earlier), ZERO_DIGEST, 10))
        await cluster.until(lambda: "a copy of" in cluster[M1].up.training.status()["trouble"])
        assert M1 not in [commitment.org for commitment in job_of(cluster, earlier).current.commitments]


@pytest.mark.parametrize(
    ("terms", "problem"),
    [
        ({"cost": 1}, "claims differential privacy, but its recipe has none"),
        ({"epsilon": 100, "cost": 1}, "declares a privacy cost of 1, but"),
        ({"epsilon": 1, "cost": None}, "declares no cost"),
        ({"epsilon": 1, "rounds": 500, "calibrated": 2}, "has 500 rounds, but its noise is calibrated for 2"),
    ],
)
async def test_a_job_that_misstates_its_privacy_is_neither_approved_nor_trained(tmp_path, terms, problem):
    async with Cluster(2, network="memory") as cluster, cluster[M1].connect() as owner:
        await add_rows(cluster, DATA, ROWS, tmp_path)
        id_ = await propose(cluster, **terms)

        with pytest.raises(DaemonRefused, match=problem):
            await owner.jobs.approve(id_, data_set="patients")

        for org in (M1, M2):
            await say(cluster, org, "training", "approve", Approve(bytes.fromhex(id_), ZERO_DIGEST, 10))
        await cluster.until(lambda: problem in cluster[M1].up.training.status()["trouble"])
        assert job_of(cluster, id_).current.commitments == ()


async def test_a_new_budget_stops_an_unpaid_job(tmp_path):
    questions = []
    async with Cluster(2, network="memory") as cluster, cluster[M1].connect(confirm=questions.append) as owner:
        await add_rows(cluster, DATA, ROWS, tmp_path)
        id_ = await propose(cluster)
        await say(cluster, M2, "training", "approve", Approve(bytes.fromhex(id_), ZERO_DIGEST, 10))
        await say(
            cluster, M1, "training", "approve", Approve(bytes.fromhex(id_), ZERO_DIGEST, 10, (Used(DATA, 1, None),))
        )

        await owner.privacy.set_budget("patients", epsilon=8)

        assert f"m1 is left out of further rounds of job {id_[:12]}" in dict(questions[-1].rows)["warning"]
        await cluster.until(lambda: "got a privacy budget" in cluster[M1].up.training.status()["trouble"])
        assert [use["job"] for use in (await owner.privacy.show())[0]["uncharged_jobs"]] == [id_]


async def test_the_egress_policy_is_enforced_at_approval(tmp_path):
    egress = {"require_secure": True, "epsilon_max": 4, "contributors_min": 3}
    async with Cluster(2, network="memory", settings={"egress": egress}) as cluster, cluster[M1].connect() as owner:
        with pytest.raises(DaemonRefused, match=r"require_secure .* ε = 5 at .* the job's minimum is 2\. Ask m2"):
            await owner.jobs.approve(await propose(cluster, 5), "rows.csv")


async def test_no_key_or_chunk_is_served_until_the_owner_releases_the_key(tmp_path):
    notes = []
    async with Cluster(3, network="memory") as cluster, cluster[M1].connect(say=notes.append) as owner:
        await add_rows(cluster, DATA, ROWS, tmp_path)
        await owner.sharing.replicate("patients", M3)
        state = cluster[M1].up.store.state
        await cluster.until(lambda: replicas.replica(view(state, replicas.NAME), DATA, 1, M3).held_ms)
        # m2 prepares a download before the budget exists.
        basis = await grant(cluster, DATA, M2, Operation.DOWNLOAD)
        fetch = await say(cluster, M2, "access", "fetch", Fetch(basis, 1))
        await cluster.until(lambda: store.sealed(view(state, "access"), basis, 1) is not None)
        await ask(cluster, M2, M1, EnvelopeRequest(fetch))

        outcome = await owner.privacy.set_budget("patients", epsilon=8)
        await cluster.until_height(outcome.height)

        assert outcome.notes == ("The budget cannot bind members that already have the rows or a key: m2.",)
        chunks = ChunksRequest(Fetching(fetch), 0, 1)
        for source, request in ((M1, EnvelopeRequest(fetch)), (M1, chunks), (M3, chunks)):
            with pytest.raises(LinkError, match="has a privacy budget"):
                await ask(cluster, M2, source, request)

        # m3 has the chunks, and lacks only the key.
        request = await grant(cluster, DATA, M3, Operation.DOWNLOAD)
        await owner.sharing.authorize("patients", M3)
        assert notes[-1].endswith(f"lepton privacy release-key {DATA} --to m3")
        assert (await cluster[M3].submit("access", "fetch", encode(Fetch(request, 1)))).receipt.code == "key-withheld"
        assert store.sealed(view(state, "access"), request, 1) is None

        await cluster.until_height((await owner.privacy.release_key("patients", M3)).height)
        assert (await fetched(cluster[M3], DATA))["state"] == "here"
        assert (await owner.privacy.show())[0]["key_holders"] == [M2, M3]


async def test_key_is_not_held_if_its_grant_was_revoked_before_any_fetch(tmp_path):
    async with Cluster(2, network="memory") as cluster, cluster[M1].connect() as owner:
        await add_rows(cluster, DATA, ROWS, tmp_path)
        basis = await grant(cluster, DATA, M2, Operation.TRAIN)
        await cluster.until(lambda: store.sealed(view(cluster[M1].up.store.state, "access"), basis, 1) is not None)
        await owner.requests.revoke(basis.hex(), "")

        await owner.privacy.set_budget("patients", epsilon=8)

        assert (await owner.privacy.show())[0]["key_holders"] == []
        with pytest.raises(NotAccepted, match="already withheld"):
            await owner.privacy.withhold_key("patients", M2)


async def test_task_results_on_budgeted_data_wait_for_review(tmp_path):
    async with Cluster(2, network="memory") as cluster, cluster[M1].connect() as owner, cluster[M2].connect() as other:
        await add_rows(cluster, DATA, ROWS, tmp_path)
        await owner.privacy.set_budget("patients", epsilon=8)
        await grant(cluster, DATA, M2, Operation.STATISTICS)
        file = tmp_path / "task.toml"
        file.write_text(f'program = "statistics"\npurpose = "{PURPOSE}"\ndata = ["{DATA}"]\n')

        task = await other.tasks.run(file)

        async with asyncio.timeout(WAIT_S):
            while not owner.tasks.waiting():  # noqa: ASYNC110 files give no event
                await asyncio.sleep(0.02)
        with pytest.raises(LinkError, match="no such result"):
            await ask(cluster, M2, M1, TaskResult(task.transaction, 0))
        assert owner.tasks.waiting()[0].results[0]["value"]
