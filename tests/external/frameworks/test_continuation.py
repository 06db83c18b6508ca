"""A continued job with the `Trainer` or Lightning has the learning rates of a plain run."""

import asyncio

import pytest
import torch
import transformers

from node.app.authoring.drafts.script import draft_script
from node.testing.cluster import Cluster
from tests.members.test_scripts import SETTINGS, finished, outputs

pytestmark = pytest.mark.tier("release")

EPOCH_STEPS, WARMUP_STEPS = 3, 2
SCRIPT = f"""\
import argparse
import lepton, torch, transformers

parser = argparse.ArgumentParser()
parser.add_argument("--learning_rate", type=float)
options = parser.parse_args()
open(lepton.data_path()).close()


class Model(torch.nn.Linear):
    def forward(self, x):
        return {{"loss": super().forward(x).square().mean()}}


class Rates(transformers.TrainerCallback):
    def on_pre_optimizer_step(self, args, state, control, optimizer, **kwargs):
        with open("rates", "a") as file:
            print(optimizer.param_groups[0]["lr"], file=file)


args = transformers.TrainingArguments(
    "out", use_cpu=True, report_to=[], save_strategy="no", num_train_epochs=3, per_device_train_batch_size=2,
    learning_rate=options.learning_rate, lr_scheduler_type="cosine", warmup_steps={WARMUP_STEPS},
)
rows = [{{"x": torch.ones(1)}}] * 2 * {EPOCH_STEPS}
trainer = transformers.Trainer(Model(1, 1), args, train_dataset=rows, callbacks=[Rates()])
trainer.add_callback(lepton.TrainerCallback(trainer))
trainer.train()
"""


LIGHTNING_SCRIPT = f"""\
import argparse
import lepton, lightning, torch, transformers

parser = argparse.ArgumentParser()
parser.add_argument("--learning_rate", type=float)
options = parser.parse_args()
open(lepton.data_path()).close()


class Module(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.layer = torch.nn.Linear(1, 1)

    def training_step(self, batch):
        return self.layer(batch).square().mean()

    def on_before_optimizer_step(self, optimizer):
        with open("rates", "a") as file:
            print(optimizer.param_groups[0]["lr"], file=file)

    def configure_optimizers(self):
        optimizer = torch.optim.SGD(self.parameters(), options.learning_rate)
        steps = self.trainer.estimated_stepping_batches
        scheduler = transformers.get_cosine_schedule_with_warmup(optimizer, {WARMUP_STEPS}, steps)
        return [optimizer], [dict(scheduler=scheduler, interval="step")]


trainer = lightning.Trainer(max_epochs=3, accelerator="cpu", logger=False, callbacks=[lepton.LightningCallback()])
trainer.fit(Module(), torch.utils.data.DataLoader(torch.ones(2 * {EPOCH_STEPS}, 1), batch_size=2))
"""


def plain_rates(rate, rounds):
    optimizer, rates = torch.optim.SGD([torch.zeros(1, requires_grad=True)], lr=rate), []
    scheduler = transformers.get_cosine_schedule_with_warmup(optimizer, WARMUP_STEPS, rounds * EPOCH_STEPS)
    for _ in range(rounds * EPOCH_STEPS):
        rates.append(optimizer.param_groups[0]["lr"])
        optimizer.step()
        scheduler.step()
    return rates


async def run(cluster, client, job):
    (own := cluster["m1"].folder.root / "own").write_text("rows")
    await client.jobs.approve(job.id, own)
    await finished(cluster, job)
    return job


@pytest.mark.parametrize("source", [SCRIPT, LIGHTNING_SCRIPT], ids=["trainer", "lightning"])
async def test_the_schedule_starts_again_unless_it_is_resumed(source, tmp_path):
    (script := tmp_path / "train.py").write_text(source)
    (data := tmp_path / "rows.txt").write_text("rows")
    await asyncio.to_thread(draft_script, script, tmp_path / "job.toml", data, ["--learning_rate", "0.1"])

    async with Cluster(1, network="memory", settings=SETTINGS) as cluster, cluster["m1"].connect(say=print) as client:
        jobs = client.jobs
        first = await run(cluster, client, await jobs.propose(tmp_path / "job.toml"))
        changed = await jobs.continue_from(first.id, rounds=2, arguments=["--learning_rate", "0.05"], data=data)
        await run(cluster, client, changed)
        resumed = await run(cluster, client, await jobs.continue_from(first.id, rounds=2, resume_schedule=True))
        files = [outputs(cluster["m1"], job) / "rates" for job in (changed, resumed)]
        rates = [[*map(float, file.read_text().split())] for file in files]

    assert rates[0] == pytest.approx(plain_rates(0.05, 2))
    assert rates[1] == pytest.approx(plain_rates(0.1, 5)[3 * EPOCH_STEPS :])
