"""What a job's proposer learns of a crash, even from a program and a member that don't cooperate."""

import asyncio
from dataclasses import replace

import pytest

from node.app.consent.entries.approvals import last_permit, options_of, with_options
from node.app.consent.lifecycle.store import journal_of
from node.app.jobs.proposal import ready_to_propose
from node.app.tasks.allowlist import Programs
from node.base.ml.ports import Crash, LearnerError
from node.base.types import Digest, OrgId, TrainingProgress
from node.core.permits import EgressPolicy
from node.learning.spec.job import JobSpec
from node.learning.worker.learner import ProcessLearner
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from node.testing.cluster import Cluster
from tests.members.test_programs import submit, terms, write_rows

pytestmark = pytest.mark.usefixtures("forked_programs")

SOURCE = """\
import os, time, torch

class Diagnosis(KeyError):
    pass

def build_model(config):
    return torch.nn.Linear(2, 1)

def train(model, batches, config):
    while os.path.exists("pause"):
        time.sleep(0.05)
    raise Diagnosis("patient 17")
"""
HOSTILE = """\
import sys
from node.base.ml.ports import Crash, LearnerError

def build_model(config):
    claims = vars(sys).setdefault("claims", CLAIMS)
    raise LearnerError("failed").with_crash(Crash(*claims.pop(0)))
"""
FALSE_CLAIMS = [("patient 17", "program.py", 1), ("OSError", "ada.py", 1), ("OSError", "program.py", 1964)]


async def test_a_program_can_name_only_a_builtin_class_and_a_line_of_its_source():
    valid = ("OSError", "program.py", 2)
    recipe = terms(HOSTILE.replace("CLAIMS", repr([*FALSE_CLAIMS, valid]))).recipe
    learner, crashes = ProcessLearner(OrgId("a"), unconfined=True), []

    try:
        for _ in range(len(FALSE_CLAIMS) + 1):
            with pytest.raises(LearnerError, match="failed") as error:
                await learner.start(Digest(bytes(32)), recipe)
            crashes.append(error.value.crash)
    finally:
        await learner.close_all()

    assert crashes == [None, None, None, Crash(*valid)]


def test_the_approval_of_a_private_job_permits_no_reports():
    spec = JobSpec.lenient(terms(SOURCE).recipe)

    assert spec.reports_crashes
    assert not JobSpec.from_json(spec.as_json() | {"privacy": {"epsilon": 1}}).reports_crashes


async def test_the_proposer_learns_the_class_and_line_within_the_members_limits():
    async with Cluster(members=2, network="memory", settings={"learning": {"unconfined": True}}) as cluster:
        proposer, other = cluster["m1"], cluster["m2"]
        proposer.folder.settings.write_text('org = "m1"\nlisten = "127.0.0.1:1"\n[learning]\nunconfined = true')
        record = await submit(cluster, await asyncio.to_thread(ready_to_propose, terms(SOURCE), proposer.folder))
        await cluster.until_height(record.height)
        id_ = record.receipt.transaction
        Programs(other.folder).allow(JobSpec.lenient(terms(SOURCE).recipe).program)
        for member in (proposer, other):
            write_rows(member)
            await member.up.backend.approve(id_, "rows.csv", "", b"")
            # The proposer's training waits, which keeps the job running.
            (proposer.folder.outputs / id_.hex()[:16] / "pause").touch()

        def notes():
            return [note for note in proposer.up.backend.jobs(id_)[0]["notes"] if "crashed" in note]

        await cluster.until(notes, 120)
        (note,) = notes()
        assert "m2 reports that the program crashed in round 1: KeyError in program.py, line 12." in note
        assert "patient" not in str(proposer.up.backend.jobs(id_)[0]["notes"])

        gate, journal = other.up._job_gate, journal_of(other.folder)
        job = training.job(view(other.up.store.state, "training"), id_)
        strict = replace(gate, gate=replace(gate.gate, policy=EgressPolicy(allow_crash_reports=False)))
        assert not await strict.release_crash(job, "a")
        assert not await gate.release_crash(replace(job, proposer=OrgId("mallory")), "a")
        assert [await gate.release_crash(job, report) for report in "abca"] == [True, True, False, True]
        permit = last_permit(journal.read(), id_)
        earlier = replace(options_of(permit), run=replace(options_of(permit).run, reports_crashes=False))
        journal.append(with_options(permit, earlier))
        assert not await gate.release_crash(job, "a")

        flood = [("m2", f"crashed: OSError in a.py, line {line}") for line in range(1, 50)]
        for peer, detail in [("m3", flood[0][1]), ("m2", "crashed: Hacked in a.py, line 1"), *flood]:
            proposer.up.training.on_heard(OrgId(peer), TrainingProgress(id_, 1, detail))
        assert [note.fields["line"] for note in notes()] == ["12", "1", "2"]
        assert {note.fields["exception"] for note in notes()} == {"KeyError", "OSError"}
