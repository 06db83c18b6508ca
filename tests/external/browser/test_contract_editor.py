"""The contract editor and the draft of an agreement keep what was typed."""

from node.testing.cluster import Cluster
from tests.members.test_sharing_remotely import CONTRACT
from tests.members.test_web import dashboard
from tests.tools.sharing import add_rows


async def test_cancel_and_failure_return_to_the_typed_form(browser, tmp_path):
    async with Cluster(2, network="memory") as cluster, dashboard(cluster) as (_, login, _):
        await add_rows(cluster, "m1/rows", "age\n1\n", tmp_path)
        page = await browser.new_page(locale="en-GB")
        await page.goto(login.link())
        await page.get_by_role("link", name="Data", exact=True).click()
        await page.get_by_role("link", name="Write a contract").click()
        text = page.get_by_label("Contract (TOML)")
        edited = CONTRACT.replace("statistics", "evaluate")

        await text.fill(CONTRACT)
        await page.get_by_role("button", name="Check").click()
        await page.get_by_text("The contract is valid").wait_for()
        await text.fill(edited)
        await page.get_by_role("button", name="Deploy").click()
        await page.get_by_role("link", name="Cancel").click()
        await page.get_by_text("The contract is valid").wait_for()
        await page.wait_for_load_state()
        assert await text.input_value() == edited

        await page.get_by_role("button", name="Deploy").click()
        await page.get_by_role("link", name="Cancel").wait_for()
        await page.go_back()
        assert await text.input_value() == edited

        await page.get_by_role("button", name="Deploy").click()
        await page.get_by_role("button", name="Publish").click()
        await page.get_by_role("link", name="m1/rows-access").click()
        await page.get_by_text('operation == "evaluate"').wait_for()

        await page.goto(f"{login.address}/agreements/new")
        await page.get_by_label("Title").fill("Too late")
        await page.get_by_role("group", name="Other parties").get_by_label("m2").check()
        await page.get_by_role("checkbox", name="m1/rows").check()
        await page.get_by_label("Purposes").fill("research")
        await page.get_by_label("train", exact=True).check()
        await page.get_by_label("Until").fill("2020-01-01")
        await page.get_by_role("button", name="Sign and publish").click()
        await page.get_by_text("is in the past").wait_for()
        await page.get_by_role("link", name="Back to the form").click()
        await page.wait_for_url("**/agreements/new")
        assert await page.get_by_label("Title").input_value() == "Too late"
