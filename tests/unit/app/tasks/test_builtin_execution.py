"""What runs under a released digest is the current built-in program, and model files keep their meaning."""

import json
from pathlib import Path
from types import SimpleNamespace

import pytest
import torch

from node.app.folder.settings import Settings
from node.app.tasks.builtin import statistics
from node.app.tasks.engines import cluster_of, engine_of
from node.base.work import WorkRange
from node.learning.program.loader import variables_of
from node.learning.spec.recipe import FILES_VARIABLE
from tests.unit.app.tasks.released_programs import released_task, released_training

ROWS = Path(__file__).parents[4] / "node/app/practice/scenarios/heart/cleveland.csv"
CLUSTER = {"cluster": "distributed.LocalCluster", "arguments": {"n_workers": 1}, "cpu": 1, "memory_mb": 2048}


@pytest.mark.tier("release")
@pytest.mark.parametrize("compute", [{}, CLUSTER], ids=["local", "dask"])
async def test_an_engine_runs_the_current_task_program(tmp_path, compute):
    settings = Settings.model_validate({"org": "ada", "listen": "127.0.0.1:1", "compute": compute})
    engine = engine_of(settings, tmp_path, cluster_of(settings, tmp_path))
    results = []

    try:
        await engine.run(WorkRange(released_task("statistics"), [None], data=ROWS), results.append)
    finally:
        await engine.close()

    assert [result.value for result in results] == [json.loads(json.dumps(statistics.run(None, str(ROWS), {})))]


@pytest.mark.parametrize(
    ("name", "shape", "tensors", "logits"),
    [
        ("perceptron", (1, 3), "0.weight 0.bias 1.weight 1.bias 4.weight 4.bias", [11.3443534, 9.12252497]),
        (
            "digits",
            (1, 1, 28, 28),
            "0.weight 0.bias 3.weight 3.bias 7.weight 7.bias 9.weight 9.bias",
            [7.5953037, -6.28806592],
        ),
    ],
)
def test_released_tensors_give_the_released_outputs(monkeypatch, tmp_path, name, shape, tensors, logits):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))
    recipe = SimpleNamespace(model=released_training(name), seed=0, family=SimpleNamespace(is_resident=False))
    model = variables_of(recipe)["build_model"]({"inputs": 3, "outputs": 2}).double().eval()
    with torch.no_grad():
        for parameter in model.parameters():
            parameter.copy_(_wave(parameter.shape))

    assert " ".join(dict(model.named_parameters())) == tensors
    assert model(_wave(shape))[0].tolist() == pytest.approx(logits)


def _wave(shape):
    return torch.arange(torch.Size(shape).numel(), dtype=torch.float64).sin().reshape(shape)
