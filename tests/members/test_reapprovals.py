"""An approval that the ledger has and the journal lacks is confirmed by approving again."""

import pytest

from node.app.consent.entries.shown import Shown
from node.app.consent.entries.spending import missed_releases
from node.app.consent.lifecycle.store import journal_of
from node.core.permits import Journal, Kind, Name, Stop
from node.core.permits.slots import InputSlot
from node.edge.rpc import OperatorRefusal
from node.ledger.contracts.training import JobState
from tests.members.test_approved_terms import propose_job
from tests.members.test_two_approvers import ANA, BEN, TWO, by
from tests.tools.approvals import lose_approval
from tests.tools.study_cluster import WAIT_S, rows_of, study_cluster, write_rows

LOST = ["approval-record-lost"]


async def test_a_study_answers_again_after_its_lost_or_stopped_approval_is_repeated():
    async with study_cluster(1, analyst=False) as net, net.cluster["m1"].connect() as owner:
        study, m1 = await net.start(), net.cluster["m1"]
        write_rows(m1, rows_of("m3"), "other.csv")
        lose_approval(m1.folder, study)
        assert (await net.ended(await net.ask()))["state"] == "refused"

        with pytest.raises(OperatorRefusal, match="counts 60 rows or persons, but this one 80"):
            await net.approve("m1", "other.csv")
        assert (
            await owner.studies.approve(
                study.hex(), "rows.csv", omit=["score"], accept=[*LOST, "versions-not-compared"]
            )
        ).accepted
        assert (await net.run())["result"]["rows"] == 60

        journal_of(m1.folder).append(Stop(Name.of(Kind.STUDY, study)))
        assert (await net.ended(await net.ask()))["state"] == "refused"
        outcome = await owner.studies.approve(study.hex())
        assert "these options of your earlier approval still apply: --omit score" in outcome.notes
        assert (await net.run())["result"]["rows"] == 60
        with pytest.raises(OperatorRefusal, match="you have approved this study"):
            await net.approve("m1")


async def test_a_running_job_trains_after_its_lost_approval_is_repeated():
    async with study_cluster(2, analyst=False) as net, net.cluster["m1"].connect() as owner:
        job, m1 = await propose_job(net, 1, minimum=2), net.cluster["m1"]
        await owner.jobs.approve(job.hex(), "rows.csv")
        assert (await owner.permits.show(job.hex()))["terms"] == {"file": "rows.csv", "options": "none"}
        lose_approval(m1.folder, job)
        await net.cluster["m2"].up.backend.approve(job, "rows.csv", "", b"")
        await net.cluster.until(lambda: m1.up.training.status()["trouble"], WAIT_S)
        assert net.job(job).training_round == 0

        assert (await owner.jobs.approve(job.hex(), "rows.csv")).accepted

        await net.cluster.until(lambda: not net.job(job).active, WAIT_S)
        assert net.job(job).state is JobState.DONE, net.job(job).reason


async def test_replaced_approval_that_the_ledger_accepts_can_be_repeated():
    async with study_cluster(1, analyst=False) as net:
        job, m1 = await propose_job(net, 1), net.cluster["m1"]
        write_rows(m1, rows_of("m1")[:50], "other.csv")
        first = await m1.up.backend._approvals.with_file(net.job(job), "rows.csv")
        await m1.up.backend._approvals.with_file(net.job(job), "other.csv")
        await net.submit("m1", "training", "approve", first.approve)
        await net.cluster.until(lambda: m1.up.training.status()["trouble"], WAIT_S)

        assert (await m1.up.backend.approve(job, "rows.csv", "", b"")).accepted

        await net.cluster.until(lambda: not net.job(job).active, WAIT_S)
        assert net.job(job).state is JobState.DONE, net.job(job).reason


async def test_a_repeated_approval_needs_both_approvers():
    async with study_cluster(1, settings=TWO) as net, net.cluster["m1"].connect() as owner:
        study = (await net.propose()).hex()
        await by(ANA, owner.studies.approve(study, "rows.csv"))
        await by(BEN, owner.approvals.confirm(study))
        lose_approval(net.cluster["m1"].folder, net.id)

        await by(ANA, owner.studies.approve(study, "rows.csv", accept=LOST))
        assert (await owner.permits.show(study))["state"] == "unconfirmed"
        await by(BEN, owner.approvals.confirm(study, accept=LOST))

        permit = await owner.permits.show(study)
        assert (permit["state"], permit["person"], permit["terms"]["file"]) == ("active", BEN.name, "rows.csv")
        assert await owner.approvals.list() == []


async def test_the_rounds_of_a_job_stay_used_if_its_approval_is_lost():
    async with study_cluster(1, analyst=False) as net:
        job, m1 = await propose_job(net, 500), net.cluster["m1"]
        await m1.up.backend.approve(job, "rows.csv", "", b"")
        await net.cluster.until(lambda: net.job(job).training_round > 1, WAIT_S)

        restored = Journal(missed_releases(Shown("m1", m1.up.store.state, Journal())))

        assert (
            restored.release(InputSlot(job, 1).key).digest == m1.up.journal.read().release(InputSlot(job, 1).key).digest
        )
