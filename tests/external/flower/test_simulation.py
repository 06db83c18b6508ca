"""Flower apps give the same model file in the simulator as on members."""

import asyncio
from pathlib import Path

import pytest

from node.app.authoring.drafts.flower import draft_flower
from tests.tools.simulated_jobs import assert_same_model, make_reproducible

pytestmark = [pytest.mark.tier("release"), pytest.mark.timeout(900)]


@pytest.mark.parametrize("name", ["scikit-learn", "pytorch"])
async def test_the_simulator_matches_members(name, data, tmp_path):
    app, file = Path(__file__).parent / "apps" / name, tmp_path / "job.toml"
    await asyncio.to_thread(draft_flower, app, file)
    make_reproducible(file)

    await assert_same_model(file, [data] * 2, app)
