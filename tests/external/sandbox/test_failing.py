"""A program that fails at one of three members. Needs bubblewrap: `scripts/test --with sandbox` runs this file."""

import asyncio
import json
import random

import pytest

from node.app.authoring.files.job_proposal import JobProposal
from node.app.jobs.proposal import ready_to_propose
from node.app.tasks.allowlist import Programs
from node.learning.program.catalog import builtin_programs
from node.learning.spec.job import JobSpec
from node.ledger.contracts.training import JobOptions, JobTerms
from node.ledger.protocol import LATEST
from node.testing.cluster import Cluster
from tests.tools.unmasked import approve_unmasked

pytestmark = pytest.mark.tier("release")

FAILING = """
def loss(model, batch):
    inputs, targets = batch
    if inputs[:, 1].any():
        raise MemoryError("where a value is missing")
    return nn.functional.binary_cross_entropy_with_logits(model(inputs).squeeze(1), targets)
"""
"""Fails at the member that has gaps in the first column: the second feature tells of them."""


RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "a"}],
    "model": {"kind": "program", "source": builtin_programs()["perceptron"] + FAILING},
    "training": {"epochs": 5, "batch_rows": 32, "optimiser": "adam", "learning_rate": 0.01},
    "seed": 0,
}


def write_rows(member):
    chance = random.Random(member.org)
    ages = [chance.gauss(0, 1) for _ in range(300)]
    gaps = ",0\n" * 20 if member.org == "m3" else ""
    rows = "".join(f"{age},{int(age > 0)}\n" for age in ages)
    (member.folder.root / "rows.csv").write_text(f"a,ill\n{rows}{gaps}")


async def test_a_member_whose_training_fails_tells_its_owner_why_and_the_others_go_on():
    async with Cluster(members=3, network="memory") as cluster:
        terms = JobTerms("Illness", "tests", (), 4, 2, json.dumps(RECIPE).encode())
        ready = await asyncio.to_thread(ready_to_propose, terms, cluster["m1"].folder)
        record = await cluster["m1"].submit("training", *JobProposal(ready, JobOptions()).call(LATEST))
        await cluster.until_height(record.height)
        job = record.receipt.transaction
        for member in cluster.running:
            write_rows(member)
            Programs(member.folder).allow(JobSpec.lenient(terms.recipe).program)
            assert (await approve_unmasked(member, job)).accepted
        troubles = set()

        def ended():
            troubles.add(cluster["m3"].up.backend.status()["trouble"])
            return {member.up.backend.jobs(job)[0]["state"] for member in cluster.running} == {"done"}

        await cluster.until(ended, 120)

    assert any("failed in loss, line" in str(trouble) and "where a value is missing" in trouble for trouble in troubles)
