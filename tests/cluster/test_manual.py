"""The manual's examples do what it says: `Reader` types its blocks as they stand, page by page."""

import asyncio
from pathlib import Path

import pytest

from node.app.practice.plan import member_names, partition_rows, read_scenario, write_job
from node.app.practice.study import start_study
from node.base.sandbox.sandbox import why_not
from tests.tools.manual.reader import Reader

pytestmark = [pytest.mark.timeout(600), pytest.mark.usefixtures("forked_tasks")]

ROOT = Path(__file__).resolve().parents[2]
PRACTISED = (
    "data",
    "catalog",
    "rules",
    "training",
    "model-selection",
    "audit",
    "statistics",
    "privacy",
    "remote",
    "programs",
    "tasks",
    "lending",
    "private-studies",
    "formats",
    "members",
    "operations",
    "confidential",
)
"""In the order in which one page may go on where another ended."""
ORGS = ("budapest", "cleveland", "long_beach", "zurich_basel")


def test_two_organisations_found_a_network_jointly(tmp_path, tools):
    site = tools.Site(tmp_path, ("oslo", "rome"))
    _, _, section = (ROOT / "docs" / "members.md").read_text().partition("\n## Found a network\n")
    page = tmp_path / "section.md"
    page.write_text(section.partition("\n## ")[0])
    try:
        assert Reader(site).type_page(page) >= 8
        asyncio.run(site.start())
    finally:
        site.stop()

    tools.assert_clean(site.logs())


@pytest.mark.timeout(1200)
def test_the_practice_network_does_what_the_other_pages_type_on_it(tmp_path, tools):
    site = tools.Site(tmp_path, ORGS)
    scenario, _ = write_job(read_scenario("heart"), tmp_path, seed=0)
    shares = partition_rows(scenario, member_names(scenario, None), tmp_path, seed=0)
    reader = Reader(site)
    try:
        site.found(scenario.name)
        if why_not() is not None:
            # As the manual tells those who have no bubblewrap.
            with (site.folder("cleveland") / "node.toml").open("a") as settings:
                settings.write("\n[learning]\nunconfined = true\n")
        asyncio.run(site.start())
        asyncio.run(start_study(site, scenario, shares))
        typed = {page: reader.type_page(ROOT / "docs" / f"{page}.md") for page in PRACTISED}
    finally:
        site.stop()

    assert min(typed.values()) >= 2, typed
    tools.assert_clean(site.logs())
