"""What every page has around its content: the header, and the notice of a lost connection."""

import pytest

from node.app.folder.users import Users
from node.testing.cluster import Cluster
from tests.members.test_web import dashboard


@pytest.mark.timeout(300)
async def test_two_roles_fit_the_header_and_a_silent_daemon_is_reported(open_link):
    async with Cluster(members=1, network="memory") as cluster, dashboard(cluster) as (member, login, _):
        users = Users(member.folder)
        users.add("alexandra", ["analyst", "approver"])
        link = login.link(users.issue("alexandra", "link", 600))
        page = (await open_link("two-roles", link, viewport={"width": 1280, "height": 800})).page

        logo = await page.locator(".home").bounding_box()
        button = await page.get_by_role("button", name="Sign out").bounding_box()
        await page.route("**/*?live", lambda route: route.abort())
        await page.reload()

        assert button["y"] < logo["y"] + logo["height"]
        await page.get_by_text("If it was restarted, sign in again.").wait_for()
        assert not await page.get_by_text("Reconnecting").is_visible()
