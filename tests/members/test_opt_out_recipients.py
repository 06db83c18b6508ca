"""What an opt-out means for the members that have fetched a version, and for exported files."""

from dataclasses import replace
from functools import partial

import pytest

from node.api import FindingError
from node.base.errors import ExplainedError
from node.core.permits import Refusal
from node.ledger.contracts import agreements, training
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from node.testing.cluster import Cluster
from tests.members.test_exact_studies import ACCEPT
from tests.members.test_fetched_data import BOOK, CLIENTS, JOB, stored, to_delete
from tests.members.test_grant_terms import network, settled, signed
from tests.members.test_opt_out import owner
from tests.members.test_stop_remains import fields
from tests.tools.forged_sharing import DATA as PATIENTS
from tests.tools.sharing import PURPOSE, add_rows, fetched, grant, held_vault
from tests.tools.study_cluster import study_cluster

DATA = "m2/book"
STUDY = {"disclosure": "exact", "columns": {"age": {"kind": "numeric"}}, "cohorts": {"all": {}}}


async def test_a_recipient_blocks_and_is_asked_to_delete_only_the_retired_versions_and_their_joins(tmp_path):
    async with (
        Cluster(2, network="memory") as cluster,
        owner(m1 := cluster["m1"]) as member,
        owner(cluster["m2"]) as insurer,
    ):
        await add_rows(cluster, "m1/clients", "id,age\n" + "".join(f"c{at},{at}\n" for at in range(9)), tmp_path)
        for month in range(3):
            await add_rows(cluster, DATA, f"id,income\nc{2 * month},5\nc{2 * month + 1},6\n", tmp_path)
            if not month:
                await grant(cluster, DATA, "m1", Operation.DOWNLOAD)
            await fetched(m1, DATA)
            await member.data.join("clients", DATA, on="id", name="joined", purpose=PURPOSE)
        watch, received = m1.up.transfers.retirements, held_vault(m1).received("m2")
        await watch.ask(everything=True)
        assert await to_delete(member) == []

        # The ledger shows nothing of this one, so only the periodic question finds it.
        await insurer.data.exclude("book", column="id", ids=["c0"])
        await watch.ask(everything=True)

        for name in (DATA, "joined"):
            with pytest.raises(ExplainedError, match="has retired that version"):
                await member.data.extract(name, tmp_path / "retired", version=1)
            await member.data.extract(name, tmp_path / name.replace("/", "-"), version=3)
        assert await to_delete(member) == [f"lepton data remove {DATA} --ended"]
        notes = []
        async with owner(m1, say=notes.append) as remover:
            await remover.data.remove(DATA, ended=True)
        assert [note for note in notes if "shares rows" in note] == []
        assert stored(m1) == {("m1/clients", 1), (DATA, 2), (DATA, 3), ("m1/joined", 2), ("m1/joined", 3)}

        await insurer.data.exclude("book", column="id", ids=["c4"])
        await cluster.until(lambda: received.is_retired_by_owner("book", received.version("book", 3).root))
        await member.data.remove(DATA, version=3, accept=["removal-keeps-derived"])

        assert await to_delete(member) == [f"lepton data remove {DATA} --ended"]
        assert (await member.data.remove(DATA, ended=True)).name == "joined"
        assert await to_delete(member) == []


async def test_a_recipient_learns_of_a_retirement_when_it_restarts(tmp_path):
    async with Cluster(2, network="memory") as cluster:
        m1 = cluster["m1"]
        await add_rows(cluster, DATA, "id\nc0\nc1\n", tmp_path)
        await grant(cluster, DATA, "m1", Operation.DOWNLOAD)
        root = held_vault(cluster["m2"]).records.version("book").root
        await fetched(m1, DATA)
        await add_rows(cluster, DATA, "id\nc2\nc3\n", tmp_path)
        await cluster.kill("m1")
        async with owner(cluster["m2"]) as insurer:
            # This changes nothing on the ledger.
            await insurer.data.exclude("book", column="id", ids=["c0"])

        await cluster.restart("m1")

        received = held_vault(m1).received("m2")
        await cluster.until(lambda: received.is_retired_by_owner("book", root), timeout_s=15)
        async with owner(m1) as member:
            with pytest.raises(ExplainedError, match="has retired that version"):
                await member.data.extract(DATA, tmp_path / "retired")


@pytest.mark.tier("release")
async def test_a_running_job_and_a_study_stop_using_a_retired_copy(tmp_path):
    (job_file := tmp_path / "job.toml").write_text(JOB.replace("rounds = 1", "rounds = 900"))
    async with study_cluster(2, analyst=False) as net, owner(m1 := net.cluster["m1"]) as member:
        cluster = net.cluster
        await add_rows(cluster, "m1/clients", CLIENTS, tmp_path)
        await add_rows(cluster, DATA, BOOK, tmp_path)
        await grant(cluster, DATA, "m1", Operation.TRAIN)
        await fetched(m1, DATA)
        await member.data.join("clients", DATA, on="id", name="cohort", purpose=PURPOSE)
        await net.propose(STUDY, owners=("m1",))
        await net.approve("m1", "", data_set="m1/cohort", choices=ACCEPT)
        assert (await net.run())["result"]["rows"] == 200
        job = (await member.jobs.propose(job_file)).id
        await member.jobs.approve(job, data_set="cohort")
        await add_rows(cluster, DATA, "id,income,bad\nd1,1,0\n", tmp_path)
        rows = m1.up._gate.rows
        id_ = bytes.fromhex(job)
        shown = partial(training.job, view(m1.up.store.state, training.CONTRACT), id_)
        await cluster.until(lambda: shown().training_round > 1)
        assert id_ in rows._open

        async with owner(cluster["m2"]) as insurer:
            await insurer.data.exclude("book", column="id", ids=["c0"])
        await m1.up.transfers.retirements.ask(everything=True)

        await cluster.until(lambda: not rows._open)
        await cluster.until(lambda: shown().state is training.JobState.FAILED)
        with pytest.raises(AssertionError, match=r"m1 refused: .* retired that version"):
            await net.run()


async def test_a_limited_grant_covers_a_replacement_only_after_an_approver_accepts_the_risk(tmp_path):
    async with network(tmp_path) as (net, west, north):
        await add_rows(net.cluster, PATIENTS, "age\n40\n41\n", tmp_path)
        # The agreement is meant for next month's version, but the opt-out takes that number.
        await signed(net, replace(net.terms(), scope=agreements.Scope((agreements.DataVersions(PATIENTS, (3, 4)),))))
        first = await settled(net, north.requests.ask(PATIENTS, purpose=PURPOSE, operation="download"))
        await settled(net, west.requests.grant(first.hex(), until="2099-12-31"))
        assert (await fetched(net.cluster["north"], PATIENTS))["version"] == 3

        excluded = await west.data.exclude("patients", column="age", ids=[41])
        await net.cluster.until_height(excluded.outcome.height)

        assert await net.refusal(first, version=4) == Refusal.OTHER_VERSION.value
        second = await settled(net, north.requests.ask(PATIENTS, purpose=PURPOSE, operation="download"))
        with pytest.raises(FindingError, match="north has fetched version 3"):
            await west.requests.grant(second.hex(), versions=[4])
        await settled(net, west.requests.grant(second.hex(), versions=[4], accept=["shows-who-left"]))
        assert await net.refusal(second, version=4) is None


async def test_deletions_list_the_exports_of_the_deleted_versions(tmp_path, monkeypatch):
    notes = []
    monkeypatch.chdir(tmp_path)
    async with Cluster(1, network="memory") as cluster, owner(cluster["m1"], say=notes.append) as member:
        for month, rows in (("january", "1\n2\n"), ("february", "3\n4\n")):
            await add_rows(cluster, "m1/loans", f"id\n{rows}", tmp_path)
            await member.data.extract("loans", month)
        await member.data.exclude("loans", column="id", ids=[1])

        for _ in range(2):
            erased = await member.data.erase("loans")
            assert fields(erased.unreachable, "exported-file-remains", "path") == [(str(tmp_path / "january"),)]
        await member.data.remove("loans")

        assert fields(notes, "exported-file-remains", "path") == [(str(tmp_path / "february"),)]
