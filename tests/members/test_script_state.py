"""A script in its own environment keeps its state through a crash and a continuation."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from node.app.authoring.drafts.script import draft_script
from node.base.errors import ExplainedError
from node.base.sandbox.environments import Environment
from node.testing.cluster import Cluster
from tests.members.test_scripts import SETTINGS, finished, outputs
from tests.tools.environments import create_environment

pytestmark = pytest.mark.tier("release")

SCRIPT = """\
# /// script
# dependencies = ["ownlib==1.0"]
# ///
import os
import lepton, ownlib, torch
from opacus.accountants import RDPAccountant

model, kept, forgotten = torch.nn.Linear(1, 1), RDPAccountant(), RDPAccountant()
model.bias.requires_grad_(False)
optimizer = torch.optim.Adam(model.parameters())
for epoch in lepton.rounds(model, examples=10, default=3, keep=[optimizer, kept]):
    if epoch == 2 and not os.path.exists("crashed"):
        open("crashed", "w").close()
        os._exit(137)
    model(torch.ones(1)).backward()
    optimizer.step()
    for accountant in (kept, forgotten):
        accountant.step(noise_multiplier=1, sample_rate=0.1)
with open("result", "w") as file:
    print(ownlib.VERSION, int(optimizer.state[model.weight]["step"]), kept.history[0][2], file=file)
"""


async def test_a_script_keeps_its_state_in_its_own_environment(tmp_path):
    environment, file = create_environment(tmp_path / "venv", ownlib="2.0"), tmp_path / "job.toml"
    (script := tmp_path / "train.py").write_text(SCRIPT)
    (data := tmp_path / "rows").write_text("rows")
    await asyncio.to_thread(draft_script, script, file, data, environment=Environment("own", environment))

    async with Cluster(members=1, network="memory", settings=SETTINGS) as cluster, AsyncExitStack() as stack:
        member = cluster["m1"]
        client = await stack.enter_async_context(member.connect(say=print))
        with member.folder.settings.open("a") as settings:
            settings.write(f'[learning.environments]\nown = "{environment}"\n')
        (own := member.folder.root / "own").write_text("rows")
        job = await client.jobs.propose(file, environment="own")
        with pytest.raises(ExplainedError, match=r"ownlib \(not installed\)"):
            await client.jobs.approve(job.id, own)
        approval = await client.jobs.approve(job.id, own, environment="own")
        await finished(cluster, job)
        status, log = await client.status(), await client.jobs.logs(job.id)
        # The frozen bias makes the export run the script, in the approval's environment.
        await client.models.export(job.id, tmp_path / "model.pt")
        continued = await client.jobs.continue_from(job.id, rounds=1)
        await client.jobs.approve(continued.id, own, environment="own")
        await finished(cluster, continued)
        results = [(outputs(member, one) / "result").read_text().split() for one in (job, continued)]

    assert results == [["2.0", "3", "3"], ["2.0", "4", "4"]]
    assert "ownlib==1.0 (2.0 is installed)" in " ".join(approval.notes)
    assert "is too small" in " ".join(log)
    assert "is too small" in " ".join(status["notes"])


async def test_a_missing_module_is_not_blamed_on_the_data(tmp_path):
    environment, file = create_environment(tmp_path / "venv", ownlib="2.0"), tmp_path / "job.toml"
    script = tmp_path / "train.py"
    script.write_text(
        "import lepton, torch\n__import__('ownlib')\nlist(lepton.rounds(torch.nn.Linear(1, 1), examples=4))"
    )
    (data := tmp_path / "rows").write_text("rows")
    draft = await asyncio.to_thread(draft_script, script, file, data, environment=Environment("own", environment))

    async with Cluster(members=1, network="memory", settings=SETTINGS) as cluster, AsyncExitStack() as stack:
        client = await stack.enter_async_context(cluster["m1"].connect(say=print))
        (own := cluster["m1"].folder.root / "own").write_text("rows")
        job = await client.jobs.propose(file)
        with pytest.raises(ExplainedError, match=r"--environment .* own folder.*No module named 'ownlib'") as refusal:
            await client.jobs.approve(job.id, own)

    assert "does not fit" not in str(refusal.value)
    assert "A member needs at least 5 training examples, but you have 4." in draft.notes
