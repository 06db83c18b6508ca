"""Two people approve a study and a job without a terminal. `scripts/test --with browser` runs it."""

import json

import pytest

from node.api import Member
from node.app.folder.users import Users
from tests.members.test_web import dashboard
from tests.tools.coded_rows import LOGISTIC, coded_rows, job_of
from tests.tools.sharing import add_rows
from tests.tools.study_cluster import study_cluster

ABOUT = {"investigator": "Cardiology group", "ethics_reference": "EC-2026-114", "description": "Weight and illness."}
STUDY = 'name = "Weight"\npurpose = "research"\nexpires = 2099-01-01\n[columns.weight]\n[columns.age]\n'
LAPTOP = {"width": 1366, "height": 768}
NAME_LINES = """row => {
    const name = document.createRange();
    row.lastChild.textContent = "many values ".repeat(200);
    name.selectNodeContents(row.firstChild);
    return name.getClientRects().length;
}"""


async def fits_on_screen(page):
    return await page.evaluate("document.querySelector('.rest').getBoundingClientRect().bottom <= innerHeight")


async def approve(visitor, name):
    """Confirm a review, which names the data and fits on one screen."""
    await visitor.page.get_by_text("m1/patients, version 1.").wait_for()
    await visitor.look(name)
    assert await fits_on_screen(visitor.page)
    await visitor.page.get_by_role("button", name="Approve", exact=True).click()


@pytest.mark.timeout(900)
async def test_two_people_approve_after_resolving_a_missing_code(open_link, tmp_path):
    two = {"approvals": {"people": 2}}
    async with study_cluster(2, analyst=False, settings=two) as net, dashboard(net.cluster) as (m1, login, _):
        await add_rows(net.cluster, "m1/patients", coded_rows("999"), tmp_path)
        (tmp_path / "study.toml").write_text(STUDY + '[about]\ncontact = "research@m1.example"\n')
        (tmp_path / "job.json").write_text(json.dumps(job_of(LOGISTIC, about=ABOUT)))
        async with Member(m1.folder.root) as member:
            study = (await member.studies.propose(tmp_path / "study.toml")).id
            job = (await member.jobs.propose(tmp_path / "job.json")).id
        users, people = Users(m1.folder), []
        for name in ("ana", "ben"):
            users.add(name, ["approver"])
            link = f"{login.address}/enter?token={users.issue(name, 'link', 900)}"
            people.append(await open_link(name, link, viewport=LAPTOP))
        ana, ben = people

        for kind, path in (("study", f"/studies/{study}"), ("job", f"/jobs/{job}")):
            await ana.page.goto(ana.address + path)
            assert await fits_on_screen(ana.page)
            if kind == "study":
                await ana.page.get_by_text("Details", exact=True).click()
                assert await ana.page.locator(".features tr", has_text="weight").first.evaluate(NAME_LINES) == 1
                await ana.page.get_by_text("Leave out columns", exact=True).click()
                await ana.page.get_by_role("checkbox", name="age").check()
            await ana.page.get_by_label("Comment").fill("The ethics vote covers this.")
            await ana.look(f"{kind}-explained")
            await ana.page.get_by_role("button", name="Approve").click()
            if kind == "job":
                # The daemon reads a job's data only after the review. The remedy doesn't change that.
                await approve(ana, "job-review")
            await ana.page.get_by_label("In column weight, 999 means that the value is missing.").check()
            await ana.look(f"{kind}-remedies")
            await ana.page.get_by_role("button", name="Try again").click()
            if kind == "study":
                await approve(ana, "study-review")
            await ana.page.get_by_role("heading", name="Waiting for a second approver").wait_for()

            await ben.page.goto(ben.address)
            await ben.page.get_by_role("link", name=f"Waiting for a second approver: {kind}").click()
            await ben.page.get_by_text("The ethics vote covers this.").wait_for()
            await ben.look(f"{kind}-second-approver")
            await ben.page.goto(f"{ben.address}/approvals")
            await ben.look(f"{kind}-approvals")
            await ben.page.get_by_role("button", name="Approve as the second person").click()
            await approve(ben, f"{kind}-second-review")
            await ben.page.get_by_role("button", name="Approve", exact=True).wait_for(state="detached")

        assert net.read("m1", "study", study=study)["sites"]["m1"]["incomplete"] == ["age", "weight"]
        await ana.page.goto(f"{ana.address}/jobs/{job}")
        await ana.page.locator("summary", has_text="Refuse the job").click()
        await ana.page.get_by_label("Reason").fill("We changed our mind.")
        await ana.page.get_by_role("button", name="Refuse").click()
        await ana.page.get_by_role("button", name="Yes", exact=True).click()
        await ana.page.get_by_text("m1 refused: We changed our mind.").wait_for()
