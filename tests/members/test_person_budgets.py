"""Person-level budgets and egress limits on in-process members, against a proposer that doesn't cooperate."""

import asyncio
import json
from dataclasses import replace
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from node.api import DaemonRefused, InvalidArgument
from node.app.consent.datasets.approved_data import ApprovedRows
from node.base.ml.accounting import cost_of
from node.base.types import ZERO_DIGEST, OrgId
from node.cli.main import lepton
from node.ledger.audit import rows as audit_rows
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import Aggregation, Approve, JobState, JobTerms, Used, job
from node.testing.cluster import Cluster
from tests.members.test_web import dashboard
from tests.tools.proposals import proposal
from tests.tools.sharing import PURPOSE, add_rows, say

M1, M2 = OrgId("m1"), OrgId("m2")
DATA, ID = "m1/visits", "patient_id"
ROWS = f"{ID},visit_id,age,ill\n" + "".join(
    f"p{at // 3},{at},{30 + at % 60},{int(at % 60 > 25)}\n" for at in range(300)
)
RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age", "range": [18, 110]}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": 32, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
}
PROGRAM = {"columns": [], "model": {"kind": "program", "source": "pass"}}
PRIVATE = Aggregation(max_update_billionths=4 * 10**9)


def terms_with(unit):
    privacy = {"epsilon": 4, "delta": 1e-5, "rounds": 2} | ({"unit": unit} if unit else {})
    recipe = RECIPE | (PROGRAM if unit == "group_ids" else {}) | {"privacy": privacy}
    return JobTerms("visits", PURPOSE, (M1, M2), 2, 2, json.dumps(recipe).encode())


async def propose(cluster, unit, declared="honest"):
    """Propose a job as m2, which may declare another unit to the ledger than its recipe has."""
    declared = unit if declared == "honest" else declared
    call = proposal(terms_with(unit), PRIVATE, privacy_cost=cost_of(4), privacy_unit=declared)
    return (await say(cluster, M2, "training", *call)).hex()


def job_of(cluster, id_):
    return job(view(cluster[M1].up.store.state, "training"), bytes.fromhex(id_))


async def force_start(cluster, id_):
    """Approve the job on the ledger without either daemon's checks."""
    for org in (M1, M2):
        await say(cluster, org, "training", "approve", Approve(bytes.fromhex(id_), ZERO_DIGEST, 10))


async def test_a_person_level_job_is_charged_trained_and_audited(tmp_path):
    async with (
        Cluster(2, network="memory", settings={"egress": {"unit": ID}}) as cluster,
        cluster[M1].connect() as owner,
        cluster[M2].connect() as other,
    ):
        await add_rows(cluster, DATA, ROWS, tmp_path)
        (cluster[M2].folder.root / "rows.csv").write_text(ROWS)
        first = await owner.privacy.set_budget("visits", epsilon=6, unit=ID)
        second = await owner.privacy.set_budget("visits", epsilon=8)
        id_ = await propose(cluster, ID)

        outcome = await owner.jobs.approve(id_, data_set="visits")
        await cluster.until_height(outcome.height)
        await other.jobs.approve(id_, "rows.csv")
        await cluster.until(lambda: job_of(cluster, id_).state is JobState.DONE)

        assert f"size ({len(ROWS):,} bytes)" in first.notes[0]
        assert second.notes == (f"The budget remains per person ({ID}).",)
        assert f"charges ε = 4 at δ = 1e-05 per person ({ID})" in outcome.notes[-1]
        (budget,) = await owner.privacy.show()
        assert (budget["unit"], budget["epsilon"], budget["spent_epsilon"]) == (ID, 8, 4)
        shown = await owner.jobs.get(id_)
        assert (shown["privacy_unit"], shown["rows"]) == (ID, {M1: 100, M2: 100})
        assert f"each person, as the column {ID} identifies them" in shown["protections"]["privacy"]
        assert "your number of persons" in shown["protections"]["learned"]
        (audit,) = owner.ledger.audit(data="visits")
        assert [row.words for row in audit_rows(audit) if ID in row.words] == [
            f"privacy budget: ε = 6, δ = 1e-05, per person ({ID})",
            f"privacy budget: ε = 8, δ = 1e-05, per person ({ID})",
            f"differential privacy per person ({ID})",
        ]
        continued = await owner.jobs.continue_from(id_)
        assert job_of(cluster, continued.id).privacy_unit == ID


@pytest.mark.tier("release")
async def test_the_commands_set_and_show_the_unit(tmp_path):
    async with Cluster(1, network="memory") as cluster, cluster[M1].connect():
        await add_rows(cluster, DATA, ROWS, tmp_path)

        async def run(*words):
            command = ["--dir", str(cluster[M1].folder.root), "privacy", *words]
            return await asyncio.to_thread(CliRunner().invoke, lepton, command)

        done = await run("budget", "visits", "--epsilon", "8", "--unit", ID, "--yes")
        removal = await run("budget", "visits", "--remove", "--unit", ID, "--yes")
        shown = await run("show", "visits")

    assert f"to ε = 8 per person ({ID})." in done.stdout
    assert "specify either" in str(removal.exception)
    assert f"{DATA}: budget ε = 8 at δ = 1e-05 per person ({ID})" in shown.stdout


@pytest.mark.tier("release")
async def test_the_owner_is_told_why_a_unit_is_rejected(tmp_path):
    async with Cluster(2, network="memory") as cluster, cluster[M1].connect() as owner:
        await add_rows(cluster, DATA, ROWS, tmp_path)
        for unit, problem in (("patient", f"did you mean {ID}"), ("group_ids", "proposer's program"), ("", "1 to 128")):
            with pytest.raises(InvalidArgument, match=problem):
                await owner.privacy.set_budget("visits", epsilon=8, unit=unit)
        await owner.privacy.set_budget("visits", epsilon=8)
        with pytest.raises(DaemonRefused, match=r"is per row, but the job's ε is per person .* no \[privacy\] unit"):
            await owner.jobs.approve(await propose(cluster, ID), data_set="visits")
        per_row = await propose(cluster, None)
        with pytest.raises(DaemonRefused, match=f"--accept persons-unprotected:{ID}"):
            await owner.jobs.approve(per_row, data_set="visits")
        await owner.jobs.approve(per_row, data_set="visits", accept=[f"persons-unprotected:{ID}"])

        with pytest.raises(InvalidArgument, match="per row, which cannot be converted"):
            await owner.privacy.set_budget("visits", epsilon=8, unit=ID)

        await add_rows(cluster, "m1/persons", ROWS, tmp_path)
        await owner.privacy.set_budget("persons", epsilon=8, unit=ID)
        for unit in (None, "visit_id"):
            with pytest.raises(DaemonRefused, match=rf'Ask m2 to propose it with \[privacy\] unit = "{ID}"'):
                await owner.jobs.approve(await propose(cluster, unit), data_set="persons")
        with pytest.raises(DaemonRefused, match="a copy of m1/persons"):
            await owner.jobs.approve(await propose(cluster, None), data_set="visits")
        await owner.jobs.approve(await propose(cluster, ID), data_set="persons")


@pytest.mark.parametrize(("unit", "declared"), [(None, ID), ("visit_id", ID), (ID, None)])
async def test_a_job_that_misstates_its_unit_is_neither_approved_nor_trained(tmp_path, unit, declared):
    async with Cluster(2, network="memory") as cluster, cluster[M1].connect() as owner:
        await add_rows(cluster, DATA, ROWS, tmp_path)
        await owner.privacy.set_budget("visits", epsilon=8, unit=declared)
        id_ = await propose(cluster, unit, declared)

        with pytest.raises(DaemonRefused, match="inconsistent: it declares privacy per"):
            await owner.jobs.approve(id_, data_set="visits")
        assert (await owner.jobs.get(id_))["protections"]["privacy"].startswith("Invalid.")

        await force_start(cluster, id_)
        await cluster.until(lambda: "declares privacy per" in cluster[M1].up.training.status()["trouble"])
        assert job_of(cluster, id_).current.commitments == ()


async def test_the_daemon_compares_the_units_even_if_the_ledger_has_charged_the_job(tmp_path):
    async with Cluster(2, network="memory") as cluster, cluster[M1].connect() as owner:
        await add_rows(cluster, DATA, ROWS, tmp_path)
        await owner.privacy.set_budget("visits", epsilon=8, unit=ID)
        id_ = await propose(cluster, ID)
        approval = Approve(bytes.fromhex(id_), ZERO_DIGEST, 10, (Used(DATA, 1, None),))
        await say(cluster, M1, "training", "approve", approval)
        rows = ApprovedRows(cluster[M1].up.gate, cluster[M1].folder, cluster[M1].up.store.state, SimpleNamespace)
        honest = job_of(cluster, id_)

        # What a snapshot from a dishonest quorum could contain.
        forged = replace(honest, terms=terms_with(None), options=replace(honest.options, privacy_unit=None))

        assert rows.why_not(honest) is None
        assert "unit differs from the budget's" in rows.why_not(forged)


@pytest.mark.parametrize(("unit", "shown"), [(None, "row"), ("visit_id", "person"), ("group_ids", "group")])
async def test_the_egress_policy_requires_its_unit(unit, shown):
    async with (
        Cluster(2, network="memory", settings={"egress": {"unit": ID}}) as cluster,
        cluster[M1].connect() as owner,
    ):
        id_ = await propose(cluster, unit)

        with pytest.raises(DaemonRefused, match=f"egress.unit is {ID}, but the job's ε is per {shown}"):
            await owner.jobs.approve(id_, "rows.csv")

        await force_start(cluster, id_)
        await cluster.until(lambda: M1 in job_of(cluster, id_).absent or not job_of(cluster, id_).active)
        assert job_of(cluster, id_).current.commitments == ()


async def test_the_owner_confirms_a_unit_that_no_budget_fixes(tmp_path):
    async with Cluster(2, network="memory") as cluster, cluster[M1].connect() as owner:
        await add_rows(cluster, DATA, ROWS, tmp_path)
        (cluster[M1].folder.root / "rows.csv").write_text(ROWS)
        probe, honest = await propose(cluster, "visit_id"), await propose(cluster, ID)

        for data in ({"data": "rows.csv"}, {"data_set": "visits"}):
            with pytest.raises(DaemonRefused, match=r"exact number of distinct values.* --unit=visit_id$"):
                await owner.jobs.approve(probe, **data)
        with pytest.raises(DaemonRefused, match=r"per person \(visit_id\), not per person \(patient_id\)"):
            await owner.jobs.approve(probe, "rows.csv", unit=ID)
        await owner.jobs.approve(honest, "rows.csv", unit=ID)

        assert [(await owner.jobs.get(id_))["rows"] for id_ in (probe, honest)] == [{}, {M1: 100}]


@pytest.mark.tier("release")
async def test_the_dashboard_asks_to_confirm_the_unit():
    async with Cluster(2, network="memory") as cluster, dashboard(cluster) as (_, _, browser):
        page = (await browser.open(f"/jobs/{await propose(cluster, ID)}"))[2]

    assert f'name="unit" value="{ID}" required> {ID} identifies a person in my data' in page
