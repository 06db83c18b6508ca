"""One page of each kind, from the crawl's network, at a laptop's and a phone's width."""

import re
from dataclasses import replace

import pytest

from tests.tools.crawl.crawler import Crawler
from tests.tools.crawl.dashboards import dashboard_of
from tests.tools.crawl.equivalence import ID, Equivalence
from tests.tools.crawl.history import network_with_history
from tests.tools.crawl.history.network import OWNER

pytestmark = [pytest.mark.tier("release"), pytest.mark.timeout(1_800)]

SCREENS = {
    "laptop": {"viewport": {"width": 1280, "height": 800}},
    "phone": {"viewport": {"width": 390, "height": 844}, "locale": "zh-CN"},
}


async def pages_of(network, dashboard):
    """The crawl's own test reports its faults."""
    brief = replace(await Equivalence.at(network[OWNER]), is_thorough=False)
    crawler = Crawler(dashboard.app, dashboard.login.address, dashboard.users["admin"], "en", brief, lambda *_: None)
    await crawler.sign_in(dashboard.links["admin"])
    await crawler.follow_links("/")
    return crawler.pages


async def test_each_kind_of_page_is_accessible_and_fits_the_screen(tmp_path, open_link):
    faults = []
    async with network_with_history(tmp_path) as network, dashboard_of(network, OWNER) as dashboard:
        pages = await pages_of(network, dashboard)
        for screen, options in SCREENS.items():
            visitor = await open_link(screen, dashboard.links["admin"], **options)
            for page in pages:
                name = re.sub(r"\W+", "-", ID.sub("id", page)).strip("-") or "overview"
                await visitor.page.goto(visitor.address + page)
                try:
                    await visitor.look(name)
                except AssertionError as error:
                    faults.append(f"{name} on a {screen}: {error}")
            faults += visitor.faults
            await visitor.page.close()

    assert not faults, "\n".join(faults)
