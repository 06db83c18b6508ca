"""A ledger that misreports this member's own work gets no held file, and cannot swallow a stop."""

import shutil
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from node.api import InvalidArgument
from node.app.consent.lifecycle.withdrawals import Withdrawal
from node.base.codec import encode
from node.base.ml.accounting import cost_of
from node.edge.rpc import DaemonRefused
from node.edge.rpc.actor import Actor, acting_as, caller
from node.engine.tasks.requests import TaskResultFile
from node.ledger.contracts import privacy, training
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.tasks import RangeId
from node.ledger.contracts.tasks.store import held_key
from node.ledger.contracts.tasks.types import ItemRange, Run
from node.ledger.contracts.training.options import NamedTerms, named_terms
from node.testing.cluster import Cluster
from tests.members.test_privacy_budgets import DATA, M1, M2, ROWS, job_of, propose
from tests.tools.forgery import forging, refusal
from tests.tools.sharing import PURPOSE, add_rows, grant, say, use_held_keys

WAIT_S = 120
COPYING = """
import shutil

def run(item, data, config):
    shutil.copyfile(data, config["out"] + "/rows.csv")
    return 1
"""


@asynccontextmanager
async def held_task(tmp_path):
    async with Cluster(2, network="memory") as cluster, cluster[M1].connect() as owner:
        await add_rows(cluster, DATA, ROWS, tmp_path)
        await owner.privacy.set_budget("patients", epsilon=8)
        await grant(cluster, DATA, M2, Operation.COMPUTE)
        (program := tmp_path / "copying.py").write_text(COPYING)
        await owner.programs.allow(program)
        (file := tmp_path / "task.toml").write_text(f'program = "copying.py"\npurpose = "{PURPOSE}"\ndata = ["{DATA}"]')
        async with cluster[M2].connect() as requester:
            id_ = (await requester.tasks.run(file)).transaction
        await cluster.until(owner.tasks.waiting, WAIT_S)
        yield cluster, owner, id_


async def test_held_result_cannot_be_replaced_by_running_the_task_again(tmp_path):
    async with held_task(tmp_path) as (cluster, owner, id_):
        store, range_id = owner.tasks._task_store, RangeId(id_, 0)
        assignment = f"tasks/{held_key(M1, range_id)}"
        with forging(cluster, M2) as forger:
            # The task itself goes on: once it had ended, its proposer would no longer serve the inputs.
            await forger.write({assignment: None})
            await cluster.until(lambda: not store.held_result(range_id).parent.exists(), WAIT_S)
            await forger.write({assignment: b""})

        await cluster.until(store.waiting, WAIT_S)

        (item,) = owner.tasks.waiting()[0].results
        assert (item["value"], item["files"]) == (None, [])
        assert "already held a result" in item["failure"]


async def test_release_waits_until_a_later_result_was_listed_too(tmp_path):
    async with held_task(tmp_path) as (_, owner, id_):
        store, later = owner.tasks._task_store, RangeId(id_, 1)
        shutil.copytree(store.run_file(RangeId(id_, 0), 0, ""), store.run_file(later, 0, ""))
        store.keep_run(later, store.cipher.read(store.held_result(RangeId(id_, 0))), is_held=True)
        with acting_as(Actor("colleague", "dashboard")):
            owner.tasks.waiting()

        for person in (caller(), Actor("never listed", "api")):
            with acting_as(person), pytest.raises(InvalidArgument, match="another result has arrived"):
                owner.tasks.release(id_.hex())

        assert owner.tasks.waiting() == owner.tasks.review(id_.hex(), release=True)


async def test_ledger_chooses_neither_the_unit_nor_the_delta_of_a_budget(tmp_path):
    async with Cluster(2, network="memory") as cluster, cluster[M1].connect() as owner:
        await add_rows(cluster, DATA, ROWS, tmp_path)
        with forging(cluster, M2) as forger:
            await forger.write({f"privacy/unit/{DATA}": "age", f"privacy/spent/{DATA}": 1})
            with pytest.raises(InvalidArgument, match="no record of that choice"):
                await owner.privacy.set_budget("patients", epsilon=1.2)
            await forger.reset({}, "privacy")
            await cluster.until_height((await owner.privacy.set_budget("patients", epsilon=1.2)).height)
            await forger.change(f"privacy/budget/{DATA}", privacy.Budget, delta="1e-02")

        await owner.privacy.set_budget("patients", epsilon=1)

        assert cluster[M1].up.journal.read().budget(DATA).limit == cost_of(1, 1e-5)


async def test_task_file_is_served_only_after_its_review(tmp_path):
    async with held_task(tmp_path) as (cluster, owner, id_):
        request = TaskResultFile(id_, 0, 0, "rows.csv")

        with forging(cluster, M2) as forger:
            await forger.change(f"tasks/range/{id_.hex()}/0000000", ItemRange, runs=(Run(M1, False, bytes(32)),))

        assert "has not released it" in await refusal(cluster[M1], M2, request)
        await cluster.kill(M2)
        owner.tasks.release(id_.hex())
        assert await refusal(cluster[M1], M2, request) is None


async def test_job_stop_is_a_withdrawal_although_the_ledger_calls_the_job_exact(tmp_path):
    async with Cluster(2, network="memory") as cluster, cluster[M2].connect() as proposer:
        await add_rows(cluster, "m2/patients", ROWS, tmp_path)
        job = await propose(cluster)
        id_ = bytes.fromhex(job)
        await proposer.jobs.approve(job, data_set="patients")
        await say(cluster, M1, "training", "approve", training.Approve(id_, bytes(32), 10))
        exact = NamedTerms(named_terms(replace(job_of(cluster, job).options, exact=True)))
        with forging(cluster, M1) as forger:
            await forger.write({f"training/terms/{job}": exact})

        stop = Withdrawal("training", "stop", encode(training.Stop(id_)))

        assert job_of(cluster, job).exact
        assert not cluster[M2].up._recorder.is_request_to_finish(stop)


async def test_hidden_budget_still_refuses_the_approval_of_a_job_without_privacy(tmp_path):
    async with Cluster(2, network="memory") as cluster, cluster[M1].connect() as owner:
        await add_rows(cluster, DATA, ROWS, tmp_path)
        await owner.privacy.set_budget("patients", epsilon=1)
        await cluster.until_height(cluster[M1].height)
        with forging(cluster, M2) as forger:
            await forger.reset({}, "privacy")
        job = await propose(cluster)

        with pytest.raises(DaemonRefused, match="has a privacy budget"):
            await owner.jobs.approve(job, data_set="patients")

        assert job_of(cluster, job).approvals == ()


async def test_forged_fingerprint_does_not_drop_the_hints_of_an_approval(tmp_path):
    async with Cluster(2, network="memory") as cluster, cluster[M1].connect() as owner:
        await add_rows(cluster, DATA, ROWS, tmp_path)
        job = await propose(cluster)
        id_ = bytes.fromhex(job)
        with forging(cluster, M2) as forger:
            before = forger.entries("training")
            await cluster.until_height(
                (await owner.jobs.approve(job, data_set="patients", read_as=["day-first"])).height
            )
            await forger.reset(before, "training")
            await forger.call(M1, "training", "approve", training.Approve(id_, bytes(32), 10))

        assert "day-first" in await cluster[M1].up._gate.rows.read_as(id_)


async def test_ledger_cannot_make_an_approval_take_an_earlier_version(tmp_path):
    async with Cluster(2, network="memory") as cluster, cluster[M1].connect() as owner:
        use_held_keys(owner, cluster[M1])
        await add_rows(cluster, DATA, ROWS, tmp_path)
        (newer := tmp_path / "newer.csv").write_text("\n".join(ROWS.splitlines()[:-9]))
        with forging(cluster, M2) as forger:
            before = forger.entries("sharing")
            await owner.data.add(newer, "patients", label="rows", purpose=PURPOSE)
            await cluster.until_height(cluster[M1].height)
            await forger.reset(before, "sharing")

        with pytest.raises(DaemonRefused, match="you have registered version 2"):
            await owner.jobs.approve(await propose(cluster), data_set="patients")
