"""An unsupported version of a framework stops the proposer's draft and a member's approval."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from node.api import DaemonRefused
from node.app.authoring.drafts.script import draft_script
from node.learning.script.environment import ScriptError
from node.testing.cluster import Cluster

pytestmark = pytest.mark.tier("release")

SCRIPT = """
import lepton, pytorch_lightning as pl, torch

# The data stands in for the environment, which differs between machines.
pl.__version__ = open(lepton.data_path(None)).read()

class Module(pl.LightningModule):
    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters())

    def training_step(self, batch):
        return self.layer(batch).sum()

module = Module()
module.layer = torch.nn.Linear(1, 1)
trainer = pl.Trainer(max_epochs=1, devices=1, callbacks=[lepton.LightningCallback()])
trainer.fit(module, torch.utils.data.DataLoader(torch.ones(50, 1)))
"""
MESSAGE = r"LightningCallback needs pytorch-lightning>=.*, but 1\.9\.5 is installed"


async def test_drafting_and_approval_reject_an_unsupported_version(tmp_path):
    script, file, data = tmp_path / "train.py", tmp_path / "job.toml", tmp_path / "version.txt"
    script.write_text(SCRIPT)
    data.write_text("1.9.5")
    with pytest.raises(ScriptError, match=MESSAGE):
        await asyncio.to_thread(draft_script, script, file, data)

    data.write_text("2.6.0")
    await asyncio.to_thread(draft_script, script, file, data)
    async with Cluster(members=1, network="memory") as cluster, AsyncExitStack() as stack:
        client = await stack.enter_async_context(cluster["m1"].connect(say=print))
        job = await client.jobs.propose(file)
        await client.programs.allow(job.id)
        (own := cluster["m1"].folder.root / "version.txt").write_text("1.9.5")

        with pytest.raises(DaemonRefused, match=MESSAGE):
            await client.jobs.approve(job.id, own)
