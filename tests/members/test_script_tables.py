"""A member compares its script's embedding tables and classes with the proposal, whatever that claims."""

import asyncio

import pytest

from node.api.reviews.job import job_review
from node.app.authoring.drafts.script import draft_script
from node.base.errors import ExplainedError
from node.base.findings.acceptance import accepting
from node.testing.cluster import Cluster
from tests.members.test_scripts import SETTINGS

pytestmark = pytest.mark.tier("release")

TABLES = """\
import lepton, torch

open(lepton.data_path()).close()
model = torch.nn.ModuleDict({name: torch.nn.Embedding(50, 2) for name in ("customers", "products", "own")})
for epoch in lepton.rounds(model, examples=10, exclude="own.*"):
    pass
"""
CLASSES = """\
import lepton, torch

class Folder(torch.utils.data.Dataset):
    classes = open(lepton.data_path()).read().split()

images, model = Folder(), torch.nn.Linear(2, 3)
for epoch in lepton.rounds(model, examples=10):
    pass
"""


def write(path, text):
    path.write_text(text)
    return path


async def test_review_names_the_declared_tables_and_the_approval_stops_for_any_other(tmp_path):
    file = tmp_path / "job.toml"
    with accepting(["shared-table"]):
        await asyncio.to_thread(draft_script, write(tmp_path / "train.py", TABLES), file, write(tmp_path / "rows", "r"))
    listed = 'tables = ["customers.weight", "products.weight"]'
    assert listed in file.read_text()
    file.write_text(file.read_text().replace(listed, 'tables = ["products.weight"]'))

    async with Cluster(members=1, network="memory", settings=SETTINGS) as cluster, cluster["m1"].connect() as client:
        own = write(cluster["m1"].folder.root / "own", "rows")
        job = await client.jobs.propose(file)
        review = job_review(await client.jobs.get(job.id))
        with pytest.raises(ExplainedError) as refusal:
            await client.jobs.approve(job.id, own)
        state = (await client.jobs.get(job.id))["state"]
        approval = await client.jobs.approve(job.id, own, accept=["shared-table:customers.weight"])

    assert ["tables: products.weight. " in line for line in review.warnings if "embedding" in line] == [True]
    assert [remedy.value for remedy in refusal.value.message.remedies] == ["shared-table:customers.weight"]
    assert state == "proposed"
    assert approval.accepted


async def test_approval_stops_if_the_data_set_numbers_its_classes_differently(tmp_path):
    file, script = tmp_path / "job.toml", write(tmp_path / "train.py", CLASSES)
    draft = await asyncio.to_thread(draft_script, script, file, write(tmp_path / "rows", "cat dog hen"))

    async with Cluster(members=1, network="memory", settings=SETTINGS) as cluster, cluster["m1"].connect() as client:
        root = cluster["m1"].folder.root
        job = await client.jobs.propose(file)
        with pytest.raises(ExplainedError, match="class 1 is `hen` here, but `dog` in the proposal"):
            await client.jobs.approve(job.id, write(root / "shifted", "cat hen rat"))
        approval = await client.jobs.approve(job.id, write(root / "fewer", "cat dog"))

    assert draft.classes == "cat, dog, hen"
    assert approval.accepted
