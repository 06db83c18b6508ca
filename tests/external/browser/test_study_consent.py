"""The page of a study that is not exclusive, and an owner's consent on it. `scripts/test --with browser` runs it."""

import pytest

from tests.members.test_web import dashboard
from tests.tools.study_cluster import study_cluster


@pytest.mark.timeout(900)
async def test_an_owner_reads_the_waiver_and_later_consents_without_withdrawing(open_link):
    async with study_cluster(2, analyst=False) as net, dashboard(net.cluster) as (_, login, _):
        study = await net.propose({"exclusive": False}, name="Weight")
        owner = await open_link("owner", login.link())
        page = owner.page
        await page.goto(f"{owner.address}/studies/{study.hex()}")
        await page.get_by_text("This study is not exclusive").first.wait_for(state="attached")
        await net.activate(study, accept=["study-not-exclusive"])

        await page.get_by_text("Allow queries without you").click()
        await owner.look("study-consent")
        await page.get_by_role("button", name="Allow permanently").click()
        await page.get_by_role("button", name="Yes").wait_for()
        await owner.look("study-consent-confirmation")
        await page.get_by_role("button", name="Yes").click()

        await page.get_by_text("May be left out").wait_for()
        shown = net.read("m1", "study", study=study.hex())
        assert (shown["state"], shown["allow_without"]) == ("active", ["m1"])
        assert owner.faults == []
        await page.close()
