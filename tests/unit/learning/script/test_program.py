"""The worker's side of a script: what it takes from the job's settings, and what it exports."""

import json

import numpy as np
import pytest
import safetensors.torch
import torch

from node.base.ml.ports import LearnerError
from node.base.sandbox.bundle import pack
from node.learning.backends import scripts
from node.learning.data.examples import read_rows
from node.learning.script import program
from node.learning.script.environment import ScriptError
from node.learning.script.layout import Layout
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import DEVICE_VARIABLE, FILES_VARIABLE
from node.learning.spec.variables import ROUNDS_VARIABLE, WORKERS_VARIABLE
from tests.members.test_folder_programs import write
from tests.tools.simulated_kernels import V100, WORKING, install_gpu

NAME = "_orig_mod.weight"
SCRIPT = """
import lepton, torch
model, head = torch.nn.ModuleDict({"_orig_mod": torch.nn.Linear(1, 1, bias=False)}), torch.nn.Linear(1, 1)
for _ in lepton.rounds(model, examples=5):
    head(torch.ones(1)).backward()
    torch.optim.SGD(head.parameters(), 0.1).step()
"""
FAILING_RANK = """
import os, sys, lepton, torch
def fail(place):
    assert os.environ.get("RANK") != "1" or place not in sys.argv, "only here"
if "RANK" in os.environ:
    torch.distributed.init_process_group("gloo")
model = torch.nn.ModuleDict({"_orig_mod": torch.nn.Linear(1, 1, bias=False)})
fail("before")
for _ in lepton.rounds(model, examples=5):
    fail("in")
    model["_orig_mod"].weight.data += 1
fail("after")
"""
STEPPING = """
import lepton, torch
model = torch.nn.ModuleDict({"_orig_mod": torch.nn.Linear(1, 1, bias=False)})
for epoch in lepton.rounds(model, examples=5):
    model["_orig_mod"].weight.data += [STEPS][epoch]
"""
IMPOSTOR = """
from node.learning.data.selection import Placeholders
from node.learning.script.program import ScriptProgram
class Own(ScriptProgram):
    def check_private(self): ...
script = CLASS(__file__)
build_model = script.build_model
def load_data(path, config):
    return Placeholders(50, 0, 0)
"""
CONFIG = {"script": "train.py", "files": {}, "initial_arrays": "initial", "round": 1}


@pytest.fixture
def script(tmp_path, monkeypatch):
    layout = Layout({NAME: "float32[1, 1]"}, {}, {}, [], [], None, True)
    folder = write(tmp_path / "program", {"model.json": layout.encode(), "training-script/train.py": SCRIPT})
    monkeypatch.setattr(program, "site", program.Site())
    monkeypatch.chdir(tmp_path)
    yield program.ScriptProgram(str(folder / "program.py"))
    program.stop()


def new_state():
    return {NAME: np.ones((1, 1), np.float32)}


@pytest.mark.parametrize(("kind", "is_started"), [("ScriptProgram", False), ("Own", True)])
def test_a_private_job_refuses_a_program_that_bypasses_its_script(kind, is_started, script, tmp_path, monkeypatch):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))
    monkeypatch.setattr(scripts, "site", program.Site(is_private=is_started))
    source = pack("program.py", {"program.py": IMPOSTOR.replace("CLASS", kind), "model.json": script.layout.encode()})
    config = {"script": "train.py", "initial_arrays": "initial"}
    model = {"kind": "program", "source": source, "config": config, "files": {"initial": "0" * 64}}
    training = {"epochs": 1, "learning_rate": 1.0, "optimiser": "sgd", "batch_rows": None}
    fields = {"model": model, "seed": 0, "training": training, "privacy": {"epsilon": 4, "rounds": 1}}
    recipe = JobSpec.parse(json.dumps(fields).encode()).recipe
    rows = read_rows(recipe, tmp_path, labelled=True)

    with pytest.raises(LearnerError, match="runs no training script"):
        scripts.BACKEND.check(recipe, rows)


def test_an_export_without_the_script_has_the_names_before_compilation(script):
    assert list(safetensors.torch.load(script.state_dict(new_state()))) == ["weight"]


@pytest.mark.parametrize("names", [["../model.json"], ["/train.py"], [1], "train.py"])
def test_only_the_scripts_own_files_can_appear_in_the_working_directory(names, script):
    with pytest.raises(ScriptError, match="`working_files` must be a list of files"):
        script.load_data("data", CONFIG | {"working_files": names})


@pytest.mark.tier("ci")
def test_parameters_outside_the_model_fail_only_a_job_from_a_new_draft(script):
    script.load_data("data", CONFIG)

    script.train(new_state(), CONFIG)
    program.stop()

    with pytest.raises(ScriptError, match=r"An optimizer trains `head\.weight`, `head\.bias`"):
        script.train(new_state(), CONFIG | {"script_version": 2})


@pytest.mark.tier("ci")
@pytest.mark.parametrize(
    ("steps", "reported"), [("0, 1, 0, 0", [False] * 4), ("0, 0, 0, 1", [False, True, True, False])]
)
def test_only_a_script_that_has_never_trained_is_reported_as_idle(steps, reported, script, tmp_path, monkeypatch):
    (tmp_path / "program/training-script/train.py").write_text(STEPPING.replace("STEPS", steps))
    monkeypatch.setenv(ROUNDS_VARIABLE, "4")
    script.load_data("data", CONFIG)

    for number, is_reported in enumerate(reported, 1):
        script.train(new_state(), CONFIG | {"round": number})

        assert (program.UNCHANGED in program.site.warnings) is is_reported


@pytest.mark.tier("release")
@pytest.mark.parametrize("place", ["before", "in", "after"])
def test_one_process_takes_over_from_a_callbacks_failed_ranks(place, script, tmp_path, monkeypatch):
    (tmp_path / "program/training-script/train.py").write_text(FAILING_RANK)
    monkeypatch.setenv(WORKERS_VARIABLE, "2")
    config, model = CONFIG | {"torchrun": "callback", "arguments": [place]}, new_state()

    script.load_data("data", config)
    script.train(model, config)
    script.finish(model)

    assert model[NAME].item() == 2
    assert program.site.ranks == 1
    assert "Rank 1 of 2: The script failed: AssertionError: only here" in program.site.why_one_rank


@pytest.mark.cpu_only
@pytest.mark.parametrize(
    ("kernel", "variables", "settings", "expected"),
    [
        (WORKING, {}, {}, ["0"]),
        (WORKING, {WORKERS_VARIABLE: "2", "CUDA_VISIBLE_DEVICES": "3,1,0"}, {}, ["3,1"]),
        (WORKING, {WORKERS_VARIABLE: "2"}, {"torchrun": "callback"}, ["0,1", "0"]),
        (WORKING, {DEVICE_VARIABLE: "cpu"}, {}, [""]),
        (V100, {}, {}, [""]),
    ],
    ids=["default", "chosen", "ranks and their fallback", "cpu", "V100"],
)
def test_a_script_sees_only_its_workers_gpus(script, tmp_path, monkeypatch, kernel, variables, settings, expected):
    install_gpu(monkeypatch, tmp_path, kernel)
    monkeypatch.setattr(torch.cuda, "device_count", lambda: 4)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    seen = []

    def record(*arguments):
        seen.append(arguments[-1]["CUDA_VISIBLE_DEVICES"])
        raise ScriptError("not started")

    monkeypatch.setattr(program, "ScriptProcess", record)
    monkeypatch.setattr(program, "ScriptRanks", record)

    with pytest.raises(ScriptError, match="not started"):
        script.load_data("data", CONFIG | settings)

    assert seen == expected
