"""The unedited drafts of a table beyond the limits are checked, proposed, approved and run."""

import asyncio

import numpy as np
import pyarrow as pa
import pytest
from pyarrow import csv

from lepton.testing import Network

pytestmark = [pytest.mark.tier("release"), pytest.mark.timeout(600)]


@pytest.fixture
async def network(tmp_path):
    rng = np.random.default_rng(0)
    columns = {"ill": rng.integers(0, 2, 200), "病区": rng.choice(["东区", "西区", "南区"], 200)}
    columns |= {f"指标{number}": rng.normal(50, 12, 200).round(2) for number in range(520)}
    csv.write_csv(pa.table(columns), tmp_path / "rows.csv")
    async with Network(tmp_path, data={"a": tmp_path / "rows.csv"}, timeout_s=600) as running:
        yield running


async def test_the_widest_job_trains_and_can_be_continued(network, tmp_path):
    member, file = network["a"], tmp_path / "job.toml"
    draft = await member.jobs.draft(network.data("a"), label="ill")
    await asyncio.to_thread(file.write_text, draft.text(file))

    await member.jobs.try_out(file, network.data("a"), rounds=1)
    job = await network.wait_for_job(await network.start_job(file, rounds=1))
    continued = await member.jobs.get((await member.jobs.continue_from(job["id"], rounds=1)).id)

    assert job["state"] == "done"
    assert len(job["recipe"]["columns"]) == 512
    assert continued["recipe"]["columns"] == job["recipe"]["columns"]


async def test_the_widest_study_is_approved(network, tmp_path):
    member, file = network["a"], tmp_path / "study.toml"
    draft = await member.studies.draft(network.data("a"))
    await asyncio.to_thread(file.write_text, draft.text)

    study = (await member.studies.propose(file)).id
    await member.studies.approve(study, network.data("a"))

    shown = await member.studies.get(study)
    assert shown["state"] == "active"
    assert len(shown["plan"]["columns"]) == 256
