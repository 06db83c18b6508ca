"""Searching the catalog, and excluding persons on the Data page."""

import pytest

from node.api import Member

SCHEMA = """
name = "codebook"
column = [
  { name = "age", type = "integer", unit = "years", least = 0, most = 120, meaning = "Age at admission" },
  { name = "sex", type = "text", categories = ["Female", "Male"] },
  { name = "patient_id", type = "integer" },
  { name = "chol", type = "number", unit = "mg/dL", meaning = "<b>Total</b> cholesterol", required = false },
]
"""
FULL = "patient_id,age,sex,chol\n7,61,Female,201.5\n8,48,Male,180.5\n"
TABLES = {
    ("east", "patients"): FULL,
    ("east", "visits"): "patient_id,age,sex\n7,62,Female\n9,30,Male\n",
    ("north", "patients"): FULL,
    ("west", "patients"): "patient_id,age,sex\n1,70,Male\n",
}


async def until_height(network, height):
    await network.until(
        lambda statuses: all(status["height"] >= height for status in statuses.values()), "a block", 120
    )


@pytest.mark.timeout(900)
async def test_an_admin_finds_a_variable_and_excludes_a_person(network, visit, tmp_path):
    (tmp_path / "schema.toml").write_text(SCHEMA)
    async with Member(network.folder("east")) as member:
        height = (await member.schemas.register(tmp_path / "schema.toml")).height
    for (org, name), rows in TABLES.items():
        (file := tmp_path / "rows.csv").write_text(rows)
        await until_height(network, height)
        async with Member(network.folder(org), say=print) as member:
            added = await member.data.add(file, name, label=name.title(), purpose="research", schema="east/codebook")
            height = added.height
    await until_height(network, height)
    east = await visit("east")
    page = east.page

    await page.goto(f"{east.address}/data")
    await page.get_by_role("link", name="Find variables in the data catalog").click()
    await page.get_by_text("Versions and descriptions").first.click()
    await east.look("catalog")
    await page.get_by_role("textbox").fill("cholesterol")
    await page.get_by_role("button", name="Search").click()
    await page.wait_for_url("**/catalog?word=cholesterol")
    cells = await page.locator("tbody").first.locator("th, td").all_inner_texts()
    assert cells == ["chol", "number", "mg/dL", "", "<b>Total</b> cholesterol", "east, north"]

    await page.goto(f"{east.address}/data")
    await page.get_by_text("Exclude persons who have opted out").click()
    await page.locator("#excluded-data").select_option("patients")
    await page.get_by_label("Column that identifies persons").fill("patient_id")
    await page.get_by_label("Their ids").fill("7\n")
    stored = await page.evaluate("JSON.stringify(sessionStorage)")
    assert "data.exclude" in stored
    assert "ids[lines]" not in stored
    await east.look("exclusion-form")
    await page.get_by_role("button", name="Review the exclusion").click()
    await page.get_by_text("visits has 1 id of these persons in column patient_id, so it is paused").wait_for()
    await east.look("exclusion-question")
    await page.get_by_role("button", name="Yes").click()
    await page.get_by_text("Removed 1 row. Version 2 of patients").wait_for()
    assert east.faults == []
