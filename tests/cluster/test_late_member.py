"""On four real daemons, a script's secure job closes its rounds without a member that exceeds the time limit.

A file holds up the late member's training, so the test does not depend on the machine's speed.
"""

import asyncio

import numpy as np
import pytest
import torch

from node.app.folder.settings import Folder
from tests.cluster.test_statistics import Network

pytestmark = [pytest.mark.tier("release"), pytest.mark.timeout(600)]

ROWS = dict.fromkeys(("east", "north", "south", "west"), 50)
"""Equal counts, because a job rounds unequal weights."""
LATE = "west"
ROUNDS, STEPS, RATE = 6, 5, 0.1
SCRIPT = f"""\
import os
import time

import numpy as np
import torch

import lepton

data = np.load(lepton.data_path())
inputs, targets = torch.from_numpy(data["inputs"]), torch.from_numpy(data["targets"])
model = torch.nn.Linear(3, 1, bias=False)
torch.nn.init.zeros_(model.weight)
optimizer = torch.optim.SGD(model.parameters(), {RATE})
for _ in lepton.rounds(model, examples=len(inputs), default={ROUNDS}):
    for _ in range({STEPS}):
        optimizer.zero_grad()
        torch.nn.functional.mse_loss(model(inputs), targets).backward()
        optimizer.step()
    while os.path.exists("pause"):
        time.sleep(0.05)
"""


def rows_of(org):
    """Each member's targets follow other weights."""
    generator = np.random.default_rng(list(ROWS).index(org))
    inputs = generator.normal(size=(ROWS[org], 3)).astype(np.float32)
    return inputs, inputs @ generator.normal(size=(3, 1)).astype(np.float32)


def plain_fedavg(contributors_by_round):
    weight = np.zeros((3, 1))
    for contributors in contributors_by_round:
        trained = [gradient_descent(weight, *rows_of(org)) for org in contributors]
        weight = np.average(trained, axis=0, weights=[ROWS[org] for org in contributors])
    return weight.T


def gradient_descent(weight, inputs, targets):
    for _ in range(STEPS):
        weight = weight - RATE * 2 * inputs.T @ (inputs @ weight - targets) / len(inputs)
    return weight


@pytest.fixture
def net(tmp_path, tools):
    site = tools.Site(tmp_path / "net", tuple(ROWS))
    try:
        site.found("late")
        asyncio.run(site.start())
        yield Network(site)
    finally:
        site.stop()
    tools.assert_clean(site.logs())


def test_rounds_close_without_a_late_member_and_job_show_names_it(net, tools, tmp_path):
    site = net.site
    data = {org: site.folder(org) / "rows.npz" for org in ROWS}
    for org, path in data.items():
        inputs, targets = rows_of(org)
        np.savez(path, inputs=inputs, targets=targets)
    script = tmp_path / "train.py"
    script.write_text(SCRIPT)
    file = tmp_path / "job.toml"
    net.run("east", "job", "new", "--script", script, "--data", data["east"], "--out", file)
    file.write_text(f"{file.read_text()}\n[recipe.time_limit]\nseconds = 2\n")
    job = net.publish("east", "job", "propose", file)
    for org in ROWS:
        net.run(org, "program", "allow", job)
    pause = Folder(site.folder(LATE)).outputs / job[:16] / "pause"

    net.publish(LATE, "job", "approve", job, "--data", data[LATE], "--yes")
    pause.touch()
    for org in sorted(ROWS.keys() - {LATE}):
        net.publish(org, "job", "approve", job, "--data", data[org], "--yes")
    tools.wait_for(lambda: net.json("east", "job", "show", job)["state"] == "done", "the job")

    shown = " ".join(net.run("east", "job", "show", job).replace("│", "").split())
    assert "west has been late in every round since round 1" in shown
    records = [site.training_round("east", bytes.fromhex(job), number) for number in range(1, ROUNDS + 1)]
    assert {record.candidates for record in records} == {("east", "north", "south")}
    net.run("east", "model", "export", job, "--out", tmp_path / "model.pt")
    expected = plain_fedavg(record.candidates for record in records)
    np.testing.assert_allclose(torch.load(tmp_path / "model.pt")["weight"], expected, atol=1e-5)
