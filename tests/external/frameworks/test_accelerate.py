"""The manual's script for Accelerate, on two ranks, against one process of plain PyTorch."""

import os
import re
import tomllib
from pathlib import Path

import pytest
import safetensors.torch
import torch

from node.app.authoring.drafts.script import draft_script
from node.learning.script import program
from node.learning.script.layout import Layout

pytestmark = pytest.mark.tier("release")

PAGE = Path(__file__).parents[3] / "docs" / "reference" / "topics" / "distributed-training.md"
(SCRIPT,) = (
    block for block in re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL) if "Accelerator" in block
)


def test_two_ranks_take_one_step_on_all_rows(tmp_path, monkeypatch):
    (script := tmp_path / "train.py").write_text(SCRIPT)
    (data := tmp_path / "rows.txt").write_text("1")
    draft = draft_script(script, tmp_path / "job.toml", data)
    environment = {**os.environ, "OMP_NUM_THREADS": "1"}
    monkeypatch.setattr(program, "site", program.Site(launch=(script, [], "data", environment), ranks=2))

    ranks = program._start_ranks(program.site.launch)
    try:
        state = [ranks.call({"do": "initial"})[1][0], b""]
        metrics = ranks.call({"do": "evaluate", "secret_seeds": True}, state)[0]["metrics"]
        request = {"do": "train", "round": 1, "secret_seeds": True, "first_round": 1, "is_alone": False}
        reply, parts = ranks.call(request, state)
    finally:
        ranks.stop()

    model = torch.nn.Linear(2, 1)
    model.load_state_dict(safetensors.torch.load(state[0]))
    loss = model(torch.arange(16.0).reshape(8, 2) / 16).square().mean()
    loss.backward()
    torch.optim.SGD(model.parameters(), lr=0.1).step()
    torch.testing.assert_close(safetensors.torch.load(parts[0]), dict(model.state_dict()))
    assert dict(metrics)["loss"] == pytest.approx(loss.item())
    assert not reply["warnings"]
    assert tomllib.loads((tmp_path / "job.toml").read_text())["recipe"]["model"]["config"]["torchrun"] == "optional"
    assert ranks.introduction.layout == Layout.decode((draft.program / "model.json").read_text())
