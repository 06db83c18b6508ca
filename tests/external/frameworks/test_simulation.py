"""The example scripts give the same model file in the simulator as on members."""

import asyncio

import pytest

from tests.external.frameworks.test_examples import EXAMPLES, ROUNDS, example  # noqa: F401 a fixture
from tests.tools.simulated_jobs import assert_same_model, make_reproducible

pytestmark = [pytest.mark.tier("release"), pytest.mark.timeout(900), pytest.mark.filterwarnings("ignore")]


async def test_the_simulator_matches_members(example, tmp_path):  # noqa: F811
    make_reproducible(file := await asyncio.to_thread(example.draft, tmp_path))
    data = [example.write_data(tmp_path / f"site-{part}", part) for part in range(2)]
    files = [tmp_path / "base"] if example.name == "trainer-lora" else []

    await assert_same_model(
        file, data, EXAMPLES / example.name / "train.py", arguments=["--epochs", ROUNDS], files=files
    )
