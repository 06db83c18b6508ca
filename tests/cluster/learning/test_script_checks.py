"""The checks of a script's behaviour, its undefined scores and its exported totals, through the commands."""

import json
import subprocess
import sys

import pytest
import torch

import lepton
from node.base.findings.acceptance import FindingError
from node.learning.script import sums

FLAWED = """\
import copy, pathlib
import torch
from torch import nn
import lepton

class DualAveraging(torch.optim.Optimizer):
    @torch.no_grad()
    def step(self):
        for value in self.param_groups[0]["params"]:
            value.copy_(self.state[value].setdefault("own", value.clone()).sub_(0.1 * value.grad))

open(lepton.data_path()).close()
with open("starts", "a") as file:
    file.write("x")
print("started")
x = 5 + torch.randn(64, 1)
model = nn.Sequential(nn.BatchNorm1d(1), nn.Linear(1, 1))
model.register_buffer("steps", torch.tensor(0))
model.wide = nn.Parameter(torch.ones(64))
average, optimizer = copy.deepcopy(model), DualAveraging(model.parameters(), {})

def evaluate():
    return {"loss": (average.eval()(x) - x).square().mean() + model.steps}

for epoch in lepton.rounds(model, examples=64, evaluate=evaluate, validation_examples=64, default=2):
    model[0].running_var.fill_(1e-3)
    optimizer.zero_grad()
    ((model(x) - x).square().mean() + model.wide @ torch.randn(64)).backward()
    optimizer.step()
    average[1].bias.data.lerp_(model[1].bias.data, 0.5)
    model.steps += 1
"""
SOUND = """\
import torch
from torch import nn
import lepton

site = int(open(lepton.data_path(default="0")).read())
source = torch.Generator().manual_seed(site)
masks = (torch.rand(60, 1, generator=source) < [0.5, 0.1, 0, 0][site]).float()
x = 5 + 2 * masks + 0.6 * torch.randn(60, 1, generator=source)
mean = lepton.sum("brightness", x.double().sum()) / lepton.sum("scans", len(x))
x_val, masks_val = (x, masks) if site < 3 else (x[:0], masks[:0])
net = nn.Sequential(nn.BatchNorm1d(1), nn.Linear(1, 1))
model = nn.DataParallel(net) if site == 1 else net
optimizer = torch.optim.SGD(model.parameters(), 0.5)

def evaluate():
    predicted = torch.cat([model(row[None]) > 0 for row in x_val])
    return {"dice": (2 * (predicted * masks_val).sum(), predicted.sum() + masks_val.sum())}

for epoch in lepton.rounds(model, examples=60, evaluate=evaluate, validation_examples=len(x_val), default=3):
    for _ in range(40):
        net[0].momentum = 0.1
        model(x)
        net[0].momentum = 0.0
        optimizer.zero_grad()
        nn.functional.binary_cross_entropy_with_logits(model(x), masks).backward()
        optimizer.step()
"""
HEALTHY = """\
import torch
import lepton

open(lepton.data_path()).close()
model = torch.nn.Linear(1, 1)
torch.nn.init.constant_(model.bias, 0.5)
evaluate = lambda: {"dice": (0, (model(torch.zeros(64, 1)) > 0).sum())}
for epoch in lepton.rounds(model, examples=64, evaluate=evaluate, validation_examples=64, default=2):
    model.bias.data -= 1
"""
BINARIZED = """\
import torch
import lepton

site = int(open(lepton.data_path()).read())
model = torch.nn.Sequential(torch.nn.Linear(1, 1))
weight = model[0].weight

def evaluate():
    return {"loss": 2 + vars(weight).setdefault("latent", weight.data.clone()).sign()} if site < 2 else {}

for epoch in lepton.rounds(model, examples=[90, 60, 10][site], evaluate=evaluate, validation_examples=64 * (site < 2)):
    weight.latent = torch.full((1, 1), -0.5 if site == 1 else 0.5)
    weight.data = weight.latent.sign()
"""
RANDOM = """\
import torch
import lepton

open(lepton.data_path()).close()
model = torch.nn.ModuleDict({"body": torch.nn.Linear(1, 1), "head": torch.nn.Linear(1, 1)})
evaluate = lambda: {"loss": model["head"].bias + 0.01 * torch.rand(1)}
for epoch in lepton.rounds(model, examples=64, evaluate=evaluate, validation_examples=64, exclude="head.*"):
    for value in model.parameters():
        value.data -= 1
"""
RELOADING = """\
import copy
import torch
import lepton

open(lepton.data_path()).close()
x = torch.randn(64, 8)
model = torch.nn.Linear(8, 8)
optimizer = torch.optim.SGD(model.parameters(), 0.5)
best = (float("inf"), None)
for epoch in lepton.rounds(model, examples=64, default=20):
    optimizer.zero_grad()
    (model(x) - x).square().mean().backward()
    optimizer.step()
    if (loss := (model(x) - x).square().mean().item()) < best[0]:
        best = (loss, copy.deepcopy(model.state_dict()))
    model.load_state_dict(best[1])
"""
CUSTOMERS = """\
import torch
import lepton

site = int(open(lepton.data_path()).read())
model = torch.nn.ModuleDict({"customers": torch.nn.Embedding(100, 4), "products": torch.nn.Embedding(30, 4)})
optimizer = torch.optim.AdamW(model.parameters())
for epoch in lepton.rounds(model, examples=64):
    (model.customers(torch.arange(20) + 15 * site) @ model.products.weight.T).square().mean().backward()
    optimizer.step()
"""
LABELLED = """\
import types
import torch
import lepton

site = int(open(lepton.data_path()).read())
model = torch.nn.Linear(1, 3)
model.config = types.SimpleNamespace(id2label={index: str(site + index) for index in range(3)})
optimizer = torch.optim.SGD(model.parameters(), 0.1)
for epoch in lepton.rounds(model, examples=64):
    model(torch.ones(1)).sum().backward()
    optimizer.step()
"""


FLAWS = [f"--accept={code}" for code in ("average-differs", "optimizer-discards-model", "score-not-repeated")]


def run(folder, *arguments):
    command = [sys.executable, "-m", "node.cli", *arguments]
    result = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    return result


def write(folder, script, sites=1):
    (folder / "train.py").write_text(script)
    for site in range(sites):
        (folder / str(site)).write_text(str(site))
    return [f"--data=site{site}=./{site}" for site in range(sites)]


def assert_names_each_flaw(notes):
    for flaw in (
        "would not have the trained values of `0.running_mean`",
        "Probably the optimizer DualAveraging keeps a copy",
        "The file lacks `steps`, `average.1.bias`.",
    ):
        assert [note for note in notes if flaw in note and "WARNING" in note], notes


@pytest.mark.tier("release")
def test_a_simulation_names_each_flaw_and_its_checks_leave_no_trace(tmp_path):
    data = write(tmp_path, FLAWED)

    result = run(
        tmp_path, "simulate", "train.py", *data, *FLAWS, "--json", "--outputs=files", "--out=model.safetensors"
    )

    assert_names_each_flaw(json.loads(result.stdout)["notes"])
    assert result.stderr.count("[site0] started") == 1
    assert {path.name: path.read_text() for path in (tmp_path / "files" / "site0").iterdir()} == {"starts": "x"}
    accept = ["--accept=state-not-in-file"]
    evaluation = json.loads(run(tmp_path, "simulate", "model.safetensors", *data, *accept, "--json").stdout)
    assert [note for note in evaluation["notes"] if "WARNING: the model file lacks `average`, which" in note]
    assert [note for note in evaluation["notes"] if "the model file lacks the buffers `steps`" in note]


@pytest.mark.tier("release")
def test_job_check_names_each_flaw(tmp_path):
    write(tmp_path, FLAWED)
    run(tmp_path, "job", "new", "--script=train.py", "--data=./0")

    result = run(tmp_path, "job", "check", "job.toml", "--data=./0", *FLAWS, "--json")

    assert_names_each_flaw(json.loads(result.stdout)["notes"])


@pytest.mark.tier("release")
def test_job_check_finds_reloaded_best_weights_although_one_member_always_improves(tmp_path):
    write(tmp_path, RELOADING)
    run(tmp_path, "job", "new", "--script=train.py", "--data=./0")

    result = run(tmp_path, "job", "check", "job.toml", "--data=./0", "--accept=weights-reloaded", "--json")

    notes = json.loads(result.stdout)["notes"]
    assert ["sets `weight`, `bias` back" in note for note in notes if "WARNING" in note] == [True]


@pytest.mark.tier("release")
def test_each_embedding_table_is_declared_once(tmp_path):
    data = write(tmp_path, CUSTOMERS, sites=2)
    sites = [tmp_path / "0", tmp_path / "1"]
    products = "shared-table:products.weight"
    with pytest.raises(FindingError, match=r"table customers\.weight, which is not declared") as stop:
        lepton.simulate(tmp_path / "train.py", sites, accept=[products], quiet=True)
    write(tmp_path, CUSTOMERS.replace("examples=64", 'examples=64, exclude="customers.*"'))

    drafted = run(tmp_path, "job", "new", "--script=train.py", "--data=./0", f"--accept={products}")
    checked = json.loads(run(tmp_path, "job", "check", "job.toml", "--data=./0", "--json").stdout)["notes"]
    simulated = json.loads(run(tmp_path, "simulate", "job.toml", *data, "--json").stdout)["notes"]

    assert "products.weight" not in str(stop.value)
    assert [note for note in (drafted.stderr, *checked, *simulated) if "WARNING" in note] == []


@pytest.mark.tier("release")
def test_job_check_and_simulation_stop_for_other_class_names(tmp_path):
    write(tmp_path, LABELLED, sites=2)
    run(tmp_path, "job", "new", "--script=train.py", "--data=./0")
    difference = "class 0 is `1` here, but `0` in the proposal"

    command = [sys.executable, "-m", "node.cli", "job", "check", "job.toml", "--data=./1"]
    checked = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    with pytest.raises(FindingError, match=difference):
        lepton.simulate(tmp_path / "job.toml", [tmp_path / "0", tmp_path / "1"], quiet=True)

    assert checked.returncode == 1
    assert difference in " ".join(checked.stderr.split())


@pytest.mark.tier("release")
def test_excluded_layers_and_a_random_score_are_no_flaw(tmp_path):
    result = run(tmp_path, "simulate", "train.py", *write(tmp_path, RANDOM), "--json")

    assert "WARNING" not in result.stderr + result.stdout


def test_a_sound_script_gets_the_pooled_dice_and_exports_its_totals(tmp_path, monkeypatch):
    data = write(tmp_path, SOUND, sites=4)

    result = json.loads(run(tmp_path, "simulate", "train.py", *data, "--json", "--out=model.pt").stdout)

    model = torch.nn.Sequential(torch.nn.BatchNorm1d(1), torch.nn.Linear(1, 1)).eval()
    model.load_state_dict(torch.load(tmp_path / "model.pt"))
    monkeypatch.chdir(tmp_path)
    sites = [{"site": site, "torch": torch} for site in range(4)]
    for variables in sites:
        exec("\n".join(SOUND.splitlines()[5:8]), variables)
    x, masks = (torch.cat([site[name] for site in sites]) for name in ("x", "masks"))
    predicted, scored = model(x[:180]) > 0, masks[:180]
    assert result["score"] == pytest.approx(float(2 * (predicted * scored).sum() / (predicted.sum() + scored.sum())))
    assert result["best"]["round"] > 0
    assert model[0].running_mean.item() == pytest.approx(x.mean().item(), abs=0.1)
    assert [note.split(":")[0] for note in result["notes"] if "WARNING" in note] == ["site3"]
    monkeypatch.setattr(sums, "_loaded", [])
    assert lepton.load_sums("model.sums.json") == {"brightness": pytest.approx(x.sum().item()), "scans": 240}
    assert lepton.sum("scans", 0) == 240
    with pytest.raises(lepton.ScriptError, match=r"no total scans \(integer\[2\]\)"):
        lepton.sum("scans", [0, 0])
    with pytest.raises(lepton.ScriptError, match="has no totals"):
        lepton.load_sums("model.pt")


@pytest.mark.tier("release")
def test_rounded_scores_that_become_undefined_do_not_select_the_untrained_model(tmp_path):
    data = write(tmp_path, HEALTHY, sites=2)

    result = json.loads(run(tmp_path, "simulate", "train.py", *data, "--json").stdout)

    assert [one["score"] for one in result["rounds"]] == [0, None, None]
    assert result["best"]["round"] == 2
    assert "The result has no score: dice is undefined for it." in result["notes"]
    assert any(note.startswith("This job does not pool dice") for note in result["notes"])


@pytest.mark.tier("release")
def test_unsaved_weights_are_named_although_the_average_scores_like_the_largest_site(tmp_path):
    data = write(tmp_path, BINARIZED, sites=3)
    # The job's only round leaves the weight's sign as it is at some sites.
    accept = ["--accept=score-not-repeated", "--accept=model-unchanged"]

    notes = json.loads(run(tmp_path, "simulate", "train.py", *data, *accept, "--json").stdout)["notes"]

    assert [note for note in notes if note.startswith("site1") and "The file lacks `0.weight.latent`." in note], notes
