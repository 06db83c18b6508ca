"""The dashboard can be used with a keyboard alone."""

import pytest

from node.testing.cluster import Cluster
from tests.members.test_web import dashboard
from tests.members.test_web_access import proposed

TABS_MAX = 60
HAS_OUTLINE = "element => getComputedStyle(element).outlineStyle !== 'none'"


async def tab_to(page, locator):
    """Press Tab until the element has the focus, which must be visible."""
    await locator.wait_for()
    for _ in range(TABS_MAX):
        await page.keyboard.press("Tab")
        if await locator.evaluate("element => element === document.activeElement"):
            assert await locator.evaluate(HAS_OUTLINE)
            return
    pytest.fail(f"Tab does not reach {locator}")


async def follow(page, locator):
    await tab_to(page, locator)
    async with page.expect_navigation():
        await page.keyboard.press("Enter")


@pytest.mark.timeout(300)
async def test_a_job_is_refused_and_its_terms_are_read_without_a_mouse(open_link):
    async with Cluster(members=2, network="memory") as cluster, dashboard(cluster) as (member, login, _):
        job = await proposed(member)
        visitor = await open_link("keyboard", login.link())
        page = visitor.page

        await follow(page, page.get_by_role("link", name="Training", exact=True))
        await follow(page, page.get_by_role("link", name="Skip to content"))
        await follow(page, page.get_by_role("link", name="heart"))
        await tab_to(page, page.get_by_text("Refuse the job", exact=True))
        await page.keyboard.press("Enter")
        await tab_to(page, page.get_by_label("Reason (visible to all members)"))
        await page.keyboard.type("not this ")
        # A live update keeps the focus and the cursor.
        await page.evaluate("htmx.swap({text: main.innerHTML, target: main, sourceElement: main, swap: 'innerMorph'})")
        await page.keyboard.type("year")
        await follow(page, page.get_by_role("button", name="Refuse", exact=True))
        await follow(page, page.get_by_role("main").get_by_role("button"))
        await page.goto(f"{visitor.address}/jobs/{job}")
        await follow(page, page.get_by_role("link", name="Terms", exact=True))

        await page.get_by_role("heading", name="Recipe").wait_for()
        assert member.up.backend.jobs(bytes.fromhex(job))[0]["reason"].endswith("not this year")
        assert visitor.faults == []
