"""Flower apps give the same model file in the simulator as on members."""

import asyncio
import shutil
from pathlib import Path

import pytest

import lepton
from node.app.authoring.drafts.flower import draft_flower
from node.base.findings.acceptance import FindingError
from tests.tools.simulated_jobs import assert_same_model, make_reproducible

pytestmark = [pytest.mark.tier("release"), pytest.mark.timeout(900)]


@pytest.mark.parametrize("name", ["scikit-learn", "pytorch"])
async def test_the_simulator_matches_members(name, data, tmp_path):
    app, file = Path(__file__).parent / "apps" / name, tmp_path / "job.toml"
    await asyncio.to_thread(draft_flower, app, file)
    make_reproducible(file)

    await assert_same_model(file, [data] * 2, app)


WITH_TABLE = """\
from torch import nn


def network():
    model = nn.Sequential(nn.Linear(8, 2))
    model[0].customers = nn.Embedding(50, 2)
    return model
"""


def test_an_embedding_table_must_be_declared(data, tmp_path):
    app = shutil.copytree(Path(__file__).parent / "apps" / "pytorch", tmp_path / "app")
    (app / "demo" / "model.py").write_text(WITH_TABLE)
    declared = {"recipe.model.config.tables": ["0.customers.weight"]}

    with pytest.raises(FindingError, match=r"embedding table 0\.customers\.weight, which is not declared"):
        lepton.simulate(app, [data], rounds=1, quiet=True)
    result = lepton.simulate(app, [data], rounds=1, settings=declared, quiet=True)

    assert result.warnings == ()
