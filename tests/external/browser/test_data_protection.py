"""The steps of docs/tutorials/data-protection.md. `scripts/test --with browser` runs them.

To retake the page's screenshots, run `LEPTON_RECORD=1 scripts/test --with browser -k data_protection`.
"""

import asyncio
import csv
import io
import os
import re

import pytest
from PIL import Image

from node.app.practice.practice import stop_network
from tests.cluster.conftest import lepton, lepton_json
from tests.tools.manual import ROOT

PAGE = ROOT / "docs" / "tutorials" / "data-protection.md"
STUDY = """
name = "Risk factors of heart disease"
purpose = "heart research"
expires = 2035-12-31
quota = 50
queries = ["count", "table1", "glm"]

[about]
investigator = "Cardiology research group, Cleveland"
contact = "research@cleveland.example"
ethics_reference = "EC-2026-114"

[columns]
age = {}
sex = { levels = ["Female", "Male"] }
cholesterol_mg_dl = { missing = ["0"] }
disease = { levels = ["0", "1"] }
"""


@pytest.fixture
def hospitals(tmp_path):
    """A practice network. Budapest has registered its data."""
    rows, demo = tmp_path / "patients.csv", tmp_path / "demo"
    lepton("practice", "data", "heart", "--out", rows)
    lepton("practice", "start", demo, "--data", rows, "--split-by", "hospital")
    try:
        own = demo / "budapest" / "data" / "rows.csv"
        lepton(
            "--dir",
            demo / "budapest",
            "data",
            "add",
            own,
            "--name",
            "patients",
            "--label",
            "Patients",
            "--purpose",
            "heart research",
            "--yes",
        )
        yield demo
    finally:
        asyncio.run(stop_network(demo))


class Officer:
    """Uses only the controls and headings that the tutorial names in bold."""

    def __init__(self, visitor):
        self.page = visitor.page
        self.unused = set(re.findall(r"\*\*([^*.]+)\*\*", " ".join(PAGE.read_text().split())))
        self.images = set()
        self._named = frozenset(self.unused)
        self._visitor = visitor

    def named(self, text):
        assert text in self._named, f"the tutorial does not name {text!r}"
        self.unused.discard(text)
        return text

    async def press(self, role, text):
        await self.page.get_by_role(role, name=self.named(text), exact=True).click()

    async def open(self, text):
        await self.page.locator("summary", has_text=self.named(text)).click()

    async def read(self, *texts):
        for text in texts:
            await self.page.get_by_text(self.named(text), exact=True).first.wait_for()

    async def picture(self, name, top, bottom):
        """Check the page, and record the part from one element to another."""
        await self.page.locator(bottom).last.wait_for()
        await self._visitor.look(name)
        self.images.add(f"images/{name}.png")
        if os.environ.get("LEPTON_RECORD"):
            await self.page.evaluate("scrollTo(0, 0)")
            first, last = (
                await self.page.locator(top).first.bounding_box(),
                await self.page.locator(bottom).last.bounding_box(),
            )
            y = max(0, first["y"] - 12)
            clip = {
                "x": 0,
                "y": y,
                "width": self.page.viewport_size["width"],
                "height": last["y"] + last["height"] + 6 - y,
            }
            image = Image.open(io.BytesIO(await self.page.screenshot(full_page=True, clip=clip))).convert("RGB")
            small = image.quantize(64, Image.Quantize.MAXCOVERAGE, kmeans=1)
            small.save(PAGE.parent / "images" / f"{name}.png", optimize=True)


def propose(hospitals):
    """Cleveland proposes the study, and all but Budapest approve it."""
    (file := hospitals / "study.toml").write_text(STUDY)
    study = lepton_json("--dir", hospitals / "cleveland", "study", "propose", file, "--yes")["transaction"]
    for org in ("cleveland", "long_beach", "zurich_basel"):
        lepton("--dir", hospitals / org, "study", "approve", study, "--data", "data/rows.csv", "--yes")


@pytest.mark.timeout(900)
async def test_an_officer_reviews_approves_audits_and_stops_a_study(hospitals, open_link, tmp_path):
    propose(hospitals)
    added = lepton("--dir", hospitals / "budapest", "user", "add", "dana", "--role", "approver", "--role", "auditor")
    dana = Officer(await open_link("dana", added.stdout.strip(), viewport={"width": 900, "height": 700}))
    page, query = dana.page, ("--dir", hospitals / "cleveland", "stats", "table1", "age", "sex", "--by", "disease")

    await page.get_by_role("link", name=dana.named("cleveland proposed a study")).click()
    await dana.read("Who asks", "Your decision", "Refuse the study")
    await dana.picture("review", "h1", ".rest")
    await dana.open("Details")
    await dana.read("Plan")

    await page.get_by_label(dana.named("Data set")).select_option(index=0)
    await dana.open("Leave out columns")
    await page.get_by_role("checkbox", name="cholesterol_mg_dl").check()
    await page.get_by_label(dana.named("Comment")).fill("Ethics vote EC-2026-114 does not cover cholesterol.")
    await dana.press("button", "Approve with this data set")
    await page.get_by_text("Left out: cholesterol_mg_dl.").wait_for()
    await dana.picture("approve", "h1", ".rest")
    await dana.press("button", "Approve")
    await page.get_by_text("No queries yet").wait_for()

    lepton(*query)
    await dana.press("link", "History")
    await dana.press("link", "Data access audit")
    await dana.read("Use of your data", "Audit trail")
    await page.get_by_role("row", name=dana.named("Query answered")).filter(has_text="dana").wait_for()
    await dana.picture("audit", "#used", "[aria-labelledby=trail] tbody tr:nth-child(2)")
    async with page.expect_download() as download:
        await dana.press("link", "Download all as CSV")
    await (await download.value).save_as(trail := tmp_path / "trail.csv")
    assert any(
        "does not cover cholesterol" in cell for row in csv.reader(trail.read_text().splitlines()) for cell in row
    )

    await dana.press("link", "Studies")
    await page.get_by_role("link", name="Risk factors of heart disease").click()
    await dana.open("Withdraw from the study")
    await page.get_by_label("Reason").fill("The ethics approval has ended.")
    await dana.picture("stop", ".acts", ".acts")
    await dana.press("button", "Withdraw")
    await dana.press("button", "Yes")
    await dana.press("link", "Continue")
    await page.get_by_text("The ethics approval has ended.").wait_for()

    assert lepton(*query, check=False).returncode == 1
    assert dana.unused == set()
    assert dana.images == set(re.findall(r"\((images/[^)]+)\)", PAGE.read_text()))
