"""A command or permit refers to something by an id or a number, and the ledger changes what that means."""

import asyncio
import json
from dataclasses import replace

import pytest
from typer.testing import CliRunner

from node.api import InvalidArgument, Member
from node.api.reviews import questions
from node.app.authoring.files.job_proposal import JobProposal
from node.app.consent.entries.ids import read_ids
from node.app.folder.settings import Settings, write_settings
from node.app.jobs.continuation import ContinuationError, require_approved
from node.app.tasks.builtin import TASK_PROGRAMS
from node.base.codec import decode
from node.cli.main import lepton
from node.core.permits import Kind, Name, Refusal
from node.edge.rpc import DaemonRefused, DaemonUnreachable, OperatorRefusal
from node.engine.training.requests import ModelRequest
from node.engine.transfer.requests import ChunksRequest, Keeping
from node.ledger.contracts import access, replicas, sharing, tasks
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobOptions, JobTerms
from node.ledger.contracts.training.exact_types import QueryApprovals
from node.ledger.contracts.training.options import NamedTerms, named_terms
from node.ledger.contracts.training.types import Job, LeftOut, Proposed
from node.ledger.memory import MemoryState
from node.ledger.overlay import Overlay
from node.testing.cluster import Cluster
from tests.members.test_forged_reports import COPYING
from tests.members.test_privacy_budgets import DATA, M1, M2, ROWS
from tests.members.test_validation import LATEST, RECIPE, train
from tests.tools import forged_sharing
from tests.tools.forgery import forging, refusal
from tests.tools.sharing import PURPOSE, add_rows, grant, use_held_keys
from tests.tools.study_cluster import WAIT_S, study_cluster


async def test_program_that_was_swapped_after_its_review_is_not_allowed(tmp_path):
    async with Cluster(2, network="memory") as cluster, cluster[M1].connect() as owner, cluster[M2].connect() as other:
        await add_rows(cluster, DATA, ROWS, tmp_path)
        await grant(cluster, DATA, M2, Operation.COMPUTE)
        (tmp_path / "copying.py").write_text(COPYING)
        (tmp_path / "t.toml").write_text(f'program = "copying.py"\npurpose = "{PURPOSE}"\ndata = ["{DATA}"]')
        id_ = (await other.tasks.run(tmp_path / "t.toml")).transaction
        store = cluster[M1].up.tasks._task_store
        await cluster.until(lambda: any(store.received(id_, "").glob("[0-9a-f]*")), WAIT_S)
        with forging(cluster, M2) as forger:
            original = forger.entries("tasks")
            real = tasks.task(view(forger.state, "tasks"), id_)
            harmless = bytes.fromhex(TASK_PROGRAMS.digests["check"][-1])
            await forger.write({f"tasks/task/{id_.hex()}": replace(real, terms=replace(real.terms, program=harmless))})
            assert "copyfile" not in (await owner.programs.get(id_.hex())).source
            await forger.reset(original, "tasks")

        for which in (id_.hex(), id_.hex()[:8], id_.hex()[:12].upper()):
            with pytest.raises(InvalidArgument, match="nothing was allowed"):
                await owner.programs.allow(which)

        assert cluster[M1].up.journal.read().permits(Kind.PROGRAM) == []


async def test_continued_job_does_not_inherit_a_planted_participant():
    async with study_cluster() as net:
        job = await train(net)
        with forging(net.cluster, "analyst") as forger:
            proposed, running = f"training/proposed/{job['id']}", f"training/job/{job['id']}"
            terms = decode(Proposed, forger.state.get(proposed.encode())).terms
            weights = decode(Job, forger.state.get(running.encode())).weights
            await forger.change(running, Job, weights=(1, *weights))
            await forger.change(proposed, Proposed, terms=replace(terms, participants=("analyst", *terms.participants)))

        async with net.cluster["m1"].connect() as m1:
            with pytest.raises(ContinuationError, match="no record of approving for the job: analyst"):
                await m1.jobs.continue_from(job["id"])
            outcome = await m1.jobs.continue_from(job["id"], without=["analyst"])

        assert net.cluster["m1"].up.journal.read().last(Name.of(Kind.PROPOSAL, outcome.id)).orgs == ("m2", "m3")
        twin = job["id"][:16] + "0" * 48
        with pytest.raises(ContinuationError, match="belong to another job"):
            require_approved(net.cluster["m1"].up.journal.read(), twin, ())


async def test_approved_query_is_not_served_to_a_planted_approver():
    async with study_cluster(2) as net:
        net.analyst = "m2"
        await net.start(owners=("m1",), analysts=("analyst", "m2"), kinds=("glm",))
        query = await net.ask()
        await net.calls("m1").approve_query(query)
        await net.result(query)
        job = net.job(query)
        request = ModelRequest(query, job.training_round, job.model)

        with forging(net.cluster, "analyst") as forger:
            planted = (*job.approvals, replace(job.approvals[0], org="analyst"))
            await forger.change(f"training/job/{query.hex()}", Job, approvals=planted)

        assert await refusal(net.cluster["m1"], "analyst", request) == Refusal.OTHER_RECIPIENT.value
        assert await refusal(net.cluster["m1"], "m2", request) is None


async def test_replica_permit_covers_only_its_version(tmp_path):
    data = forged_sharing.DATA
    async with forged_sharing.owner(tmp_path) as net:
        await add_rows(net.cluster, data, "age,name\n41,anonymous\n", tmp_path)
        assert (await net.decide("replicas", "replicate", replicas.Replicate(data, 2, "north"))).accepted
        request = ChunksRequest(Keeping(data, 2), 0, 1)
        assert await refusal(net.west, "north", request) is None
        first, second = (sharing.version(view(net.forger.state, "sharing"), data, at).commitment for at in (1, 2))

        entries = net.forger.entries("sharing")
        await net.forger.write({key: value.replace(second, first) for key, value in entries.items() if second in value})

        assert await refusal(net.west, "north", request) == Refusal.OTHER_TERMS.value


async def test_exclusion_does_not_replicate_to_a_planted_holder(tmp_path):
    data = forged_sharing.DATA
    async with forged_sharing.owner(tmp_path) as net, net.west.connect(say=lambda _notice: None) as west:
        await add_rows(net.cluster, data, "id,age\na1,41\na2,42\na3,43\n", tmp_path)
        assert (await net.decide("replicas", "replicate", replicas.Replicate(data, 2, "south"))).accepted
        await net.forger.call("west", "replicas", "replicate", replicas.Replicate(data, 2, "north"))
        use_held_keys(west, net.west)

        await west.data.exclude("patients", column="id", ids=["a1"])

        permits = net.west.up.journal.read().permits(Kind.REPLICA)
        assert [permit.name.subject for permit in permits] == [f"{data} 2 south", f"{data} 3 south"]


@pytest.mark.parametrize(
    ("kind", "keys"), [("task", "tasks/task"), ("study", "studies/study"), ("request", "access/request")]
)
def test_forged_key_cannot_make_an_id_stand_for_another(kind, keys):
    named, other = "ab" * 32, "ab" * 31 + "cd"
    state = Overlay(MemoryState())
    for key in (f"{named}/{other}", f"{named}00", other):
        state.put(f"{keys}/{key}".encode(), b"")

    assert read_ids(state, kind, named) == []
    assert read_ids(state, kind, "abab") == [other]


async def test_command_approves_the_job_that_it_has_shown(monkeypatch):
    async with study_cluster() as net:
        m1, loop, ids = net.cluster["m1"], asyncio.get_running_loop(), []
        for orgs in (("m1", "m2", "m3"), ("analyst", "m1", "m2")):
            terms = JobTerms("Illness", "tests", orgs, 1, 3, json.dumps(RECIPE).encode())
            record = await net.cluster["m2"].submit("training", *JobProposal(terms, JobOptions()).call(LATEST))
            await net.cluster.until_height(record.height)
            ids.append(record.receipt.transaction.hex())
        shown, other = ids
        twin = shown[:12] + other[12:]
        rows = m1.folder.root / "job.csv"
        rows.write_text("age,ill\n" + "".join(f"{20 + number % 60},{number % 2}\n" for number in range(200)))
        with forging(net.cluster, "analyst") as forger:
            entries, review = forger.entries("training"), questions.confirm_job
            swap = {key: None for key in entries if shown in key or other in key}
            swap |= {key.replace(other, twin): value for key, value in entries.items() if other in key}

            async def review_and_swap(*arguments, **options):
                answer = await review(*arguments, **options)
                await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(forger.write(swap), loop))
                return answer

            monkeypatch.setattr(questions, "confirm_job", review_and_swap)
            async with m1.connect():
                words = ["--dir", str(m1.folder.root), "job", "approve", shown[:12], "--yes", "--data", str(rows)]
                words += ["--accept", "updates-unmasked"]
                result = await asyncio.to_thread(CliRunner().invoke, lepton, words)

        assert f"no job {shown}" in str(result.exception)
        async with m1.connect() as owner:
            with pytest.raises(InvalidArgument, match="2 jobs begin"):
                await owner.jobs.approve(shown[:12], rows)
        assert m1.up.journal.read().permits(Kind.JOB) == []


async def test_short_id_does_not_move_when_the_ledger_marks_its_job_as_a_query():
    async with study_cluster(1, analyst=False) as net, net.cluster["m1"].connect() as owner:
        terms = JobTerms("Illness", "tests", ("m1",), 1, 1, json.dumps(RECIPE).encode())
        record = await net.cluster["m1"].submit("training", *JobProposal(terms, JobOptions()).call(LATEST))
        shown = record.receipt.transaction.hex()
        twin = shown[:12] + "0" * 52
        with forging(net.cluster, "m1") as forger:
            entries = forger.entries("training")
            copied = {key.replace(shown, twin): value for key, value in entries.items() if shown in key}
            await forger.write(copied | {f"training/query/{shown}": QueryApprovals(())})

        with pytest.raises(InvalidArgument, match="2 jobs begin"):
            await owner.jobs.get(shown[:12])


async def test_short_id_of_a_grant_does_not_move_to_a_decoy(tmp_path):
    async with forged_sharing.owner(tmp_path) as net, net.west.connect() as west:
        granted = (await net.grant()).hex()
        decoy = granted[:12] + "0" * 52
        record = net.forger.state.get(f"access/request/{granted}".encode())
        await net.forger.write({f"access/request/{granted}": None, f"access/request/{decoy}": record})

        with pytest.raises(DaemonRefused, match="at least 2 request ids begin"):
            await west.requests.revoke(granted[:12], "ended")


async def test_revoking_a_twin_under_another_id_ends_or_names_the_real_grant(tmp_path):
    async with forged_sharing.owner(tmp_path) as net, net.west.connect() as west:
        granted, twin = (await net.grant()).hex(), "0" * 64
        entries = {key: value for key, value in net.forger.entries("access").items() if granted in key}
        await net.forger.write({key.replace(granted, twin): value for key, value in entries.items()})

        outcome = await west.requests.revoke(twin, "ended")

        assert "ends none" not in " ".join(outcome.notes)
        assert net.west.up.journal.read().stop(Name(Kind.GRANT, granted)) is not None

        other = (await net.grant("south")).hex()
        entries = {key: value for key, value in net.forger.entries("access").items() if other in key}
        await net.forger.write({key.replace(other, "1" * 64): value for key, value in entries.items()})
        await net.forger.change(f"access/request/{'1' * 64}", access.Request, requester="east")

        outcome = await west.requests.revoke("1" * 64, "ended")

        assert f"This ends none of your approvals. These grants can still use your data: {other[:8]}." in outcome.notes


async def test_short_id_does_not_move_to_a_decoy_while_the_daemon_is_down(tmp_path):
    async with forged_sharing.owner(tmp_path) as net:
        granted = (await net.grant()).hex()
        decoy = granted[:12] + "0" * 52
        entries = {key: value for key, value in net.forger.entries("access").items() if granted in key}
        await net.forger.write(dict.fromkeys(entries) | {key.replace(granted, decoy): entries[key] for key in entries})
        write_settings(net.west.folder.root, Settings(org="west", listen=net.west.listen))
        await net.cluster.kill("west")

        async with Member(net.west.folder.root) as west:
            for stop in (west.requests.revoke, west.requests.refuse):
                with pytest.raises(DaemonUnreachable, match="no single match"):
                    await stop(granted[:12], "ended")


async def test_job_list_omits_a_record_that_short_ids_take_for_a_query():
    async with study_cluster(1, analyst=False) as net, net.cluster["m1"].connect() as owner:
        terms = JobTerms("Illness", "tests", ("m1",), 1, 1, json.dumps(RECIPE).encode())
        record = await net.cluster["m1"].submit("training", *JobProposal(terms, JobOptions()).call(LATEST))
        assert len(await owner.jobs.list()) == 1

        with forging(net.cluster, "m1") as forger:
            of_query = NamedTerms(named_terms(JobOptions(study=bytes(32))))
            await forger.write({f"training/terms/{record.receipt.transaction.hex()}": of_query})

        assert await owner.jobs.list() == []


async def test_job_is_not_approved_after_a_participant_was_shown_as_left_out():
    async with study_cluster() as net:
        m1, orgs = net.cluster["m1"], ("analyst", "m1", "m2", "m3")
        terms = JobTerms("Illness", "tests", orgs, 1, 3, json.dumps(RECIPE).encode())
        record = await net.cluster["m2"].submit("training", *JobProposal(terms, JobOptions(start_with=3)).call(LATEST))
        await net.cluster.until_height(record.height)
        job = record.receipt.transaction
        (m1.folder.root / "job.csv").write_text("age,ill\n" + "".join(f"{age},{age % 2}\n" for age in range(200)))
        with forging(net.cluster, "analyst") as forger:
            original = forger.entries("training")
            proposed, running = f"training/proposed/{job.hex()}", f"training/job/{job.hex()}"
            fewer = replace(decode(Proposed, original[proposed]), terms=replace(terms, participants=orgs[1:]))
            left = replace(decode(Job, original[running]), left_out=(LeftOut("analyst", "gets nothing"),))
            await forger.write({proposed: fewer, running: left})
            await forger.reset(original, "training")

        with pytest.raises(OperatorRefusal, match="the ledger has shown different terms"):
            await m1.up.backend.approve(job, "job.csv", "", b"", (), ())

        assert m1.up.journal.read().permits(Kind.JOB) == []
