"""What becomes of the worker that has checked a data set of the vault for an approval."""

import pytest

from node.app.consent.datasets import approved_data
from node.learning.worker.learner import ProcessLearner
from node.testing.cluster import Cluster
from tests.members.test_fetched_data import BOOK, JOB
from tests.members.test_opt_out import owner
from tests.tools.sharing import add_rows

pytestmark = pytest.mark.tier("release")


@pytest.fixture
def learners(monkeypatch):
    """Those that have had a request."""
    found, call = set(), ProcessLearner.call

    async def recording(learner, *arguments, **options):
        found.add(learner)
        return await call(learner, *arguments, **options)

    monkeypatch.setattr(ProcessLearner, "call", recording)
    return found


@pytest.mark.parametrize("event", ["exclusion", "time"])
async def test_the_worker_and_the_decrypted_rows_end_while_the_job_waits(tmp_path, monkeypatch, learners, event):
    (job_file := tmp_path / "job.toml").write_text(JOB.replace('["m1"]', '["m1", "m2"]'))
    monkeypatch.setattr(approved_data, "AWAITS_START_MS", 0 if event == "time" else 3_600_000)
    async with Cluster(members=2, network="memory") as cluster, owner(cluster["m1"]) as member:
        await add_rows(cluster, "m1/book", BOOK, tmp_path)
        job = await member.jobs.propose(job_file)

        await member.jobs.approve(job.id, data_set="book")

        (learner,), rows, id_ = learners, cluster["m1"].up._gate.rows, bytes.fromhex(job.id)
        if event == "exclusion":
            assert id_ in rows._open
            assert learner.process_id(id_) is not None
            await member.data.exclude("book", column="id", ids=["c0"])
        await cluster.until(lambda: not rows._open)
        assert learner.process_id(id_) is None
