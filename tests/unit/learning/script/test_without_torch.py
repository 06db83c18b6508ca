"""Of a script's job, only the script imports torch: the other processes describe, check or move its model."""

import subprocess
import sys

import pytest
import safetensors.torch
import torch

from node.base.gpus import may_have_gpu
from node.learning.spec.recipe import DEVICE_VARIABLE, FILES_VARIABLE
from tests.tools.scripts import new_model, write_data, write_script

# An import then fails, with a traceback that names the importer.
NO_TORCH = "import sys; sys.modules['torch'] = None\n"
MODULES = (
    "node.app.authoring.drafts.script",
    "node.api.training.proposals",
    "node.api.training.model_exports",
    "node.api.training.script_exports",
    "node.learning.backends.scripts",
    "node.learning.backends.trained_export",
    "node.learning.worker.process",
)
JOB = """
import os
from pathlib import Path
from unittest.mock import Mock

from node.api.training.model_exports import _write_state
from node.app.authoring.drafts.script import draft_script
from node.app.authoring.files.jobfile import terms_from_file
from node.learning.program.start_recipe import with_start
from node.learning.script.program import stop
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import write_model
from node.learning.spec.recipe import canonical_json
from node.learning.spec.settings import PLAIN_PYTORCH_VERSION
from node.learning.worker import messages
from node.learning.worker.output_checks import prepared_model
from node.learning.worker.process import Worker

root, replies = Path.cwd(), []
worker = Worker(lambda header, parts: replies.append((header, parts)))

def ask(request, *parts, data=str(root / "rows.pt")):
    worker.serve(request.model_copy(update={"data": data}).model_dump(), list(parts))
    assert replies[-1][0]["kind"] == "done", replies[-1][0]
    return replies[-1][1]

draft_script(root / "script/train.py", root / "job.toml", root / "rows.pt", ["--data", str(root / "rows.pt")])
drafted = terms_from_file(root / "job.toml").recipe
(root / "outputs").mkdir()
os.chdir(root / "outputs")
request = messages.StartRequest(version=PLAIN_PYTORCH_VERSION)
(start,) = ask(request, drafted)
recipe = canonical_json(with_start(JobSpec.parse(drafted).recipe, start, request.version).model_dump())
(blob,) = ask(messages.StatisticsRequest(), recipe)
plan = prepared_model(recipe, {"a": blob}, start, None)
trained, *_ = ask(messages.TrainRequest(training_round=1, org="a"), plan.preprocessing, bytes(plan.initial))
ask(messages.FinishRequest(), plan.preprocessing, trained)
stop()
model = write_model(plan.preprocessing, trained)
(state,) = ask(messages.ExportRequest(target="STATE_DICT"), plan.preprocessing, model, data=None)
(root / "trained").write_bytes(model)
_write_state(Mock(), root / "trained", model, [], state, root / "model.safetensors")
"""


@pytest.mark.tier("ci")
def test_the_modules_of_commands_and_workers_import_no_torch():
    subprocess.run([sys.executable, "-c", f"{NO_TORCH}import {', '.join(MODULES)}"], check=True)


@pytest.mark.tier("release")
def test_a_script_is_drafted_proposed_approved_trained_and_exported_without_torch(tmp_path, monkeypatch):
    write_script(tmp_path / "script")
    write_data(tmp_path / "rows.pt")
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))
    monkeypatch.setenv(DEVICE_VARIABLE, "cpu" if may_have_gpu() else "auto")

    subprocess.run([sys.executable, "-c", NO_TORCH + JOB], cwd=tmp_path, check=True)

    exported = safetensors.torch.load_file(tmp_path / "model.safetensors")
    new_model().load_state_dict(exported)
    torch.testing.assert_close(exported, torch.load(tmp_path / "outputs/after-0.pt"), rtol=1e-6, atol=0)


@pytest.mark.skipif(sys.platform != "linux", reason="other systems may always have one")
@pytest.mark.parametrize("device", ["nvidia0", "kfd", "dxg", "nvmap", "null"])
def test_torch_is_asked_wherever_there_is_a_gpus_driver(tmp_path, device):
    (tmp_path / "dev").mkdir()
    (tmp_path / "dev" / device).touch()

    assert may_have_gpu(tmp_path) is (device != "null")
