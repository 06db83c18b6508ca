"""A browser, and a network of which one organisation is not a member yet."""

import os
import shutil
from pathlib import Path

import pytest

from node.app.folder.login import login_of
from node.app.folder.settings import Folder
from node.app.practice.processes import ProcessCluster

FOUNDERS = ("east", "north", "west")
AXE = Path("build/node_modules/axe-core/axe.min.js")
SEVERE = ("serious", "critical")
# Without them Chromium asks for hosts of its maker at every start.
QUIET = ("--disable-background-networking", "--disable-component-update", "--disable-sync", "--no-first-run")


def pytest_addoption(parser):
    parser.addoption("--shots", type=Path, help="Keep a picture of each page in this folder.")


@pytest.fixture
async def network(tmp_path):
    cluster = ProcessCluster(tmp_path, FOUNDERS)
    cluster.found("study")
    try:
        await cluster.start()
        yield cluster
    finally:
        cluster.stop()


@pytest.fixture
async def browser():
    # Only the browser suite installs it.
    from playwright.async_api import async_playwright

    path = shutil.which("chromium") or shutil.which("google-chrome")
    assert path, "no Chromium is on the PATH; on Debian: apt install chromium"
    async with async_playwright() as playwright:
        chromium = await playwright.chromium.launch(
            executable_path=path, args=QUIET, chromium_sandbox=os.geteuid() != 0
        )
        yield chromium
        await chromium.close()


class Visitor:
    """A member's operator at the dashboard."""

    def __init__(self, page, org, address, shots):
        self.page = page
        self.address = address
        self.faults = []
        page.on("pageerror", lambda error: self.faults.append(str(error)))
        page.on("console", lambda said: self.faults.append(said.text) if said.type == "error" else None)
        self._org = org
        self._shots = shots
        self._looked_at = set()

    async def look(self, name):
        """Check the page as it is; a picture for each name."""
        if name in self._looked_at:
            return
        self._looked_at.add(name)
        # A click returns once its navigation has begun, when the browser may have parsed only part of the page.
        await self.page.wait_for_load_state()
        await self.shoot(name)
        found = await self.page.evaluate("axe.run()")
        faults = [fault for fault in found["violations"] if fault["impact"] in SEVERE]
        assert not faults, [(fault["id"], fault["nodes"][0]["html"]) for fault in faults]
        assert await self.page.evaluate("document.documentElement.scrollWidth <= innerWidth"), "the page overflows"

    async def shoot(self, name):
        """Keep a picture of the page as it is."""
        if self._shots is None:
            return
        self._shots.mkdir(exist_ok=True)
        await self.page.screenshot(path=self._shots / f"{self._org}-{name}.png", full_page=True)


@pytest.fixture
async def open_link(browser, request):
    """Opens a login link in a new browser context."""
    shots = request.config.getoption("shots")
    visitors = []

    async def opened(name, link, **kind):
        context = await browser.new_context(**{"locale": "en-GB", "viewport": {"width": 1200, "height": 800}, **kind})
        await context.add_init_script(path=AXE)
        context.set_default_timeout(60_000)
        visitor = Visitor(await context.new_page(), name, link.partition("/enter")[0], shots)
        visitors.append(visitor)
        await visitor.page.goto(link)
        await visitor.page.wait_for_url(f"{visitor.address}/")
        return visitor

    yield opened
    for visitor in visitors if shots is not None else ():
        print(visitor.address, visitor.faults)
        if not visitor.page.is_closed():
            await visitor.shoot("end")


@pytest.fixture
def visit(network, open_link):
    """Opens a member's dashboard with the link that `lepton web` prints."""
    return lambda org, **kind: open_link(org, login_of(Folder(network.folder(org))).link(), **kind)
