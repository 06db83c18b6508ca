"""A program's job from review to result: its source, data, log and models. `scripts/test --with browser` runs it."""

import json

import pytest

from node.api import Member
from node.testing.cluster import Cluster
from tests.external.browser.test_charts import RECIPE, until_ended, write_rows
from tests.members.test_web import dashboard

PROGRAM = """
import torch

def build_model(config):
    return torch.nn.Linear(config["inputs"], config["outputs"])

def evaluate(model, batches, config):
    errors = torch.cat([(model(x).sigmoid().flatten() - y.flatten()).abs() for x, y in batches])
    print(*(f"<b>error</b> {error:.4f}" for error in errors[:20]), sep="\\n", flush=True)
    return {"worst error": errors.max(), "smallest_error": errors.min(), "mean_absolute_error_" * 3: errors.mean()}
"""
WIDTHS = (360, 720, 1090, 1440)


@pytest.mark.timeout(900)
async def test_a_program_is_reviewed_approved_with_a_local_file_and_watched(open_link, tmp_path):
    settings = {"learning": {"unconfined": True}}
    async with Cluster(members=2, network="memory", settings=settings) as cluster, dashboard(cluster) as (m1, login, _):
        (tmp_path / "program.py").write_text(PROGRAM)
        recipe = RECIPE | {"model": {"kind": "program", "file": "program.py"}}
        job = {"name": "Illness", "purpose": "tests", "rounds": 3, "recipe": recipe}
        (tmp_path / "job.json").write_text(json.dumps(job))
        async with Member(m1.folder.root) as member:
            proposed = await member.jobs.propose(tmp_path / "job.json", participants=["m1"], minimum=1)
            await member.programs.allow(proposed.id)
        write_rows(m1, 600)
        (data := m1.folder.root / "data").mkdir(exist_ok=True)
        (m1.folder.root / "rows.csv").rename(data / "our rows.csv")
        (data / "old.csv").touch()
        owner = await open_link("owner", login.link(), viewport={"width": 1440, "height": 900})
        page = owner.page

        await page.goto(f"{owner.address}/jobs/{proposed.id}")
        await page.get_by_text("Details", exact=True).click()
        await page.get_by_role("link", name="Program source").click()
        assert await page.locator("pre.source").text_content() == PROGRAM
        await owner.look("source")
        await page.get_by_role("link", name="Illness").click()

        # The choice survives a live update of the list.
        choice = page.get_by_label("Data in your member folder")
        await choice.select_option("data/our rows.csv")
        (data / "new.csv").touch()
        await choice.get_by_text("data/new.csv").wait_for(state="attached")
        assert await choice.input_value() == "data/our rows.csv"
        await page.get_by_text("Details", exact=True).click()
        await page.get_by_text("Features (2)").click()
        await owner.look("program-proposed")
        await page.get_by_role("button", name="Approve with this data").click()
        await page.get_by_role("button", name="Approve", exact=True).click(timeout=300_000)
        await page.get_by_role("link", name="Open the job").click()

        await until_ended(cluster, proposed.id)
        await page.get_by_role("link", name="Download model card").wait_for()
        await page.get_by_role("link", name="Notes and log").click()
        await page.locator(".log").get_by_text("<b>error</b>").wait_for()
        for width in WIDTHS:
            await page.set_viewport_size({"width": width, "height": 900})
            await page.goto(f"{owner.address}/jobs/{proposed.id}")
            await page.locator(".plot canvas").first.wait_for()
            await owner.look(f"program-{width}")
            await page.get_by_role("link", name="Models", exact=True).click()
            await owner.look(f"program-models-{width}")
            models = page.locator(".scroll:has(.models)")
            assert await models.evaluate("box => box.scrollWidth <= box.clientWidth"), width
        assert owner.faults == []
        await page.close()
