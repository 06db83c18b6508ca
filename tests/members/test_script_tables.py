"""An approver learns of a script's averaged embedding tables, even if the proposer doesn't name them."""

import asyncio

import pytest

from node.api.reviews.job import job_review
from node.app.authoring.drafts.script import draft_script
from node.testing.cluster import Cluster
from tests.members.test_scripts import SETTINGS

pytestmark = pytest.mark.tier("release")

SCRIPT = """\
import lepton, torch

model = torch.nn.ModuleDict({name: torch.nn.Embedding(50, 2) for name in ("customers", "products", "own")})
for epoch in lepton.rounds(model, examples=10, exclude="own.*"):
    pass
"""


async def test_review_names_the_listed_tables_and_the_approval_any_others(tmp_path):
    file = tmp_path / "job.toml"
    (script := tmp_path / "train.py").write_text(SCRIPT)
    (data := tmp_path / "rows").write_text("rows")
    await asyncio.to_thread(draft_script, script, file, data)
    listed = 'tables = ["customers.weight", "products.weight"]'
    assert listed in file.read_text()
    file.write_text(file.read_text().replace(listed, 'tables = ["products.weight"]'))

    async with Cluster(members=1, network="memory", settings=SETTINGS) as cluster, cluster["m1"].connect() as client:
        (own := cluster["m1"].folder.root / "own").write_text("rows")
        job = await client.jobs.propose(file)
        review = job_review(await client.jobs.get(job.id))
        approval = await client.jobs.approve(job.id, own)

    assert ["tables: products.weight. " in line for line in review.warnings if "embedding" in line] == [True]
    assert ["tables: customers.weight. " in line for line in approval.notes if "embedding" in line] == [True]
