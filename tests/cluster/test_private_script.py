"""An image script trains privately on real daemons, one of which is killed, and spends each budget exactly once."""

import asyncio

import numpy as np
import pytest
import torch
from PIL import Image

from node.app.consent.datasets.memory_folders import MEMORY_ROOT
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder
from node.base.ml.accounting import cost_of
from node.core.permits.journal import data_account
from tests.cluster.test_statistics import Network

pytestmark = [pytest.mark.tier("release"), pytest.mark.timeout(600)]

ORGS, IMAGES, EPSILON, BUDGET = ("east", "north"), 200, 4, 5
DATA_SET = "striped-scans"
SCRIPT = """\
import os
import time
from pathlib import Path

import numpy as np
import torch
from PIL import Image
from torch import nn

import lepton


class Scans(torch.utils.data.Dataset):
    def __init__(self, folder):
        self.files = sorted(Path(folder).glob("*/*.png"))

    def __len__(self):
        return len(self.files)

    def __getitem__(self, index):
        pixels = torch.tensor(np.array(Image.open(self.files[index])))
        return pixels[None] / 127.5 - 1, int(self.files[index].parent.name == "upright")


def loss(model, batch):
    return nn.functional.cross_entropy(model(batch[0]), batch[1])


def validate():
    return {"loss": loss(model, torch.utils.data.default_collate(list(held_out)))}


scans, held_out = torch.utils.data.random_split(Scans(lepton.data_path()), [0.8, 0.2])
model = nn.Sequential(nn.Conv2d(1, 4, 3), nn.Tanh(), nn.Flatten(), nn.Linear(144, 2))
train = lepton.private(model, torch.optim.SGD(model.parameters(), 0.3), scans, loss)
counts = {"examples": len(scans), "validation_examples": len(held_out)}
for epoch in lepton.rounds(model, **counts, evaluate=validate, default=4):
    train()
    while epoch == 2 and os.path.exists("pause"):
        open("paused", "w").close()
        time.sleep(0.05)
"""


def scan(generator, is_upright):
    stripes = np.tile([60, 190], (8, 4))
    return np.clip((stripes if is_upright else stripes.T) + generator.normal(0, 40, (8, 8)), 0, 255).astype(np.uint8)


def write_scans(folder, seed):
    generator = np.random.default_rng(seed)
    for number in range(IMAGES):
        (path := folder / ("level", "upright")[number % 2] / f"{number}.png").parent.mkdir(parents=True, exist_ok=True)
        Image.fromarray(scan(generator, number % 2)).save(path)
    return folder


def accuracy(file):
    model = torch.nn.Sequential(torch.nn.Conv2d(1, 4, 3), torch.nn.Tanh(), torch.nn.Flatten(), torch.nn.Linear(144, 2))
    model.load_state_dict(torch.load(file))
    generator, labels = np.random.default_rng(9), torch.arange(100) % 2
    pixels = torch.tensor(np.array([scan(generator, label) for label in labels]))
    return (model(pixels[:, None] / 127.5 - 1).argmax(1) == labels).float().mean()


def decrypted_folders():
    return set(MEMORY_ROOT.glob(f"lepton-folder-*/{DATA_SET}"))


@pytest.fixture
def net(tmp_path, tools):
    site = tools.Site(tmp_path / "net", ORGS)
    try:
        site.found("scripts")
        asyncio.run(site.start())
        yield Network(site)
    finally:
        site.stop()
    tools.assert_clean(site.logs())


def test_an_image_script_spends_its_budget_once_across_a_restart(net, tools, tmp_path):
    site, file, east = net.site, tmp_path / "job.toml", net.site.folder("east")
    for seed, org in enumerate(ORGS):
        scans = write_scans(site.folder(org) / "scans", seed)
        net.run(org, "data", "add", scans, "--name", DATA_SET, "--label", "Scans", "--purpose", "train", "--yes")
        net.publish(org, "privacy", "budget", DATA_SET, "--epsilon", BUDGET, "--yes")
    (script := tmp_path / "train.py").write_text(SCRIPT)
    net.run("east", "job", "new", "--script", script, "--data", east / "scans", "--epsilon", EPSILON, "--out", file)
    file.write_text("minimum = 2\n" + file.read_text())
    assert "Differential privacy: ε = 4" in net.run("east", "job", "check", file, "--data", east / "scans")
    job = net.publish("east", "job", "propose", file)
    outputs = Folder(east).outputs / job[:16]
    for org in ORGS:
        net.run(org, "program", "allow", job)
    assert "scaler or vocabulary" in " ".join(net.run("north", "job", "show", job).replace("│", "").split())
    refusal = tools.raised("--dir", east, "job", "approve", job, "--data", east / "scans", "--yes")
    assert f"--dataset east/{DATA_SET}" in refusal

    net.publish("east", "job", "approve", job, "--dataset", DATA_SET, "--yes")
    (outputs / "pause").touch()
    net.publish("north", "job", "approve", job, "--dataset", DATA_SET, "--yes")
    tools.wait_for((outputs / "paused").exists, "east's third round, which it trains but doesn't send")
    assert len(decrypted_folders()) == 2
    site.kill("east")
    tools.wait_for(lambda: len(decrypted_folders()) == 1, "the deletion of the killed daemon's images")
    (outputs / "pause").unlink()
    site.launch("east")
    tools.wait_for(lambda: net.json("north", "job", "show", job)["state"] == "done", "the job")
    asyncio.run(site.same_head())

    for org in ORGS:
        (budget,) = net.json(org, "privacy", "show", DATA_SET)
        released = journal_of(Folder(site.folder(org))).read().total(data_account(f"{org}/{DATA_SET}"))
        assert budget["spent"] == released == cost_of(EPSILON)
    assert "private training clipped" in " ".join(net.json("north", "status")["notes"])
    versions = net.json("north", "model", "list", job)
    assert any(version["here"] for version in versions), "the member evaluates the models"
    assert not any(version["members"] for version in versions), "but publishes no scores"
    tools.wait_for(lambda: not decrypted_folders(), "the deletion of the decrypted images")
    net.run("north", "model", "export", job, "--out", tmp_path / "model.pt")
    assert accuracy(tmp_path / "model.pt") > 0.9
    again = net.publish("east", "job", "propose", file)
    assert "overdraw" in tools.raised("--dir", east, "job", "approve", again, "--dataset", DATA_SET, "--yes")
