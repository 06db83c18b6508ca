"""A study from approval to a downloaded result. `scripts/test --with browser` runs it."""

import pytest

from node.analytics.spec.descriptive import Histogram, Table1
from node.analytics.spec.formula.models import glm_query
from node.api import Member
from node.api.statistics.result_pages import verify_result
from tests.members.test_web import dashboard
from tests.members.test_web_studies import write_genesis
from tests.tools.study_cluster import PLAN, rows_of, study_cluster

WIDTHS = (360, 1200)


@pytest.mark.timeout(900)
async def test_a_study_is_approved_and_its_results_are_read(open_link, tmp_path):
    async with study_cluster(3) as net, dashboard(net.cluster) as (m1, login, _):
        write_genesis(net.cluster)
        study = await net.propose(name="Risk factors of heart disease")
        (data := m1.folder.root / "data").mkdir(exist_ok=True)
        (m1.folder.root / "rows.csv").rename(data / "our rows.csv")
        owner = await open_link("owner", login.link())
        page = owner.page

        await page.get_by_role("link", name="analyst proposed a study").click()
        form = page.locator("form", has_text="Data in your member folder")
        await form.get_by_text("If your data doesn't fit the plan").click()
        await form.get_by_label("Drop rows with a missing value in").select_option("score")
        # The form survives a live update.
        await net.approve("m2")
        await page.get_by_text("Waiting for: m1, m3").wait_for()
        await owner.look("study-proposed")
        await page.get_by_role("button", name="Approve with this data").click()
        await page.get_by_role("button", name="Approve", exact=True).wait_for()
        await owner.look("study-confirmation")
        await page.get_by_role("button", name="Approve", exact=True).click()
        await page.get_by_text("Waiting for: m3").wait_for()
        await net.approve("m3")

        histogram = await net.ask(Histogram(column="age", by="sex"))
        await page.get_by_role("link", name="histogram age, by: sex").click()
        await owner.look("query-waiting")
        await page.get_by_role("button", name="Approve").click()
        await page.get_by_role("button", name="Yes").click()
        for org in ("m2", "m3"):
            await net.calls(org).approve_query(histogram)
        # The result arrives as a live update.
        await page.get_by_role("img", name="Histogram of age").wait_for()
        assert await page.locator("dt:text('Rows excluded') + dd").text_content() == "fewer than 5"

        table = await net.run(Table1(variables=("age", "sex"), by="disease"))
        fit = await net.run(glm_query("disease ~ age * sex", net.plans[study][0], family="binomial"))
        pages = {"studies": "/studies", "study": f"/studies/{study.hex()}"}
        pages |= {"table1": f"/queries/{table['id']}", "glm": f"/queries/{fit['id']}"}
        for width, scheme, language in zip(WIDTHS, ("dark", "light"), ("zh", "en"), strict=True):
            await page.set_viewport_size({"width": width, "height": 800})
            await page.emulate_media(color_scheme=scheme)
            for name, path in pages.items():
                await page.goto(f"{owner.address}{path}?language={language}")
                await owner.look(f"{name}-{width}")
        await page.goto(owner.address + pages["study"])
        await page.locator(".queries code.query").first.evaluate("code => code.append(' + age:sex'.repeat(50))")
        assert await page.locator(".queries").evaluate("table => table.offsetWidth <= table.parentElement.clientWidth")
        await page.goto(owner.address + pages["glm"])
        async with page.expect_download() as download:
            await page.get_by_role("link", name="Download verifiable page").click()
        await (await download.value).save_as(saved := tmp_path / "fit.html")
        assert verify_result(saved, genesis=m1.folder.genesis).query == fit["id"]
        await page.goto(saved.as_uri())
        await owner.look("saved-result")
        assert owner.faults == []
        await page.close()


@pytest.mark.timeout(900)
async def test_a_study_is_proposed_and_approved_with_an_upload_and_with_a_data_set(network, visit, tmp_path):
    lines = [PLAN["columns"], *rows_of("m9")]
    (rows := tmp_path / "rows.csv").write_text("".join(",".join(map(str, line)) + "\n" for line in lines))
    async with Member(network.folder("north")) as member:
        await member.data.add(rows, "patients", label="Patients", purpose="tests")
        draft = await member.studies.draft(rows, name="Heart", owners=["east", "north"])
    (tmp_path / "study.toml").write_text(draft.text)
    east, north = await visit("east"), await visit("north")

    await east.page.get_by_role("link", name="Studies").click()
    await east.page.get_by_text("Propose a study file").click()
    await east.page.get_by_label("Study file").set_input_files(tmp_path / "study.toml")
    await east.page.get_by_role("button", name="Propose").click()
    await east.page.get_by_role("button", name="Yes", exact=True).click()
    await east.page.get_by_text("the catalog has no table of east").wait_for()
    await east.page.get_by_role("link", name="Continue").click()
    await east.page.get_by_label("Data file").set_input_files(rows)
    await east.page.get_by_role("button", name="Upload and approve").click()
    await north.page.get_by_role("link", name="east proposed a study").click()
    await north.page.get_by_role("button", name="Approve with this data set").click()
    await north.page.get_by_text("north/patients is registered for “tests”").wait_for()
    await north.page.get_by_label("I have read the finding purpose-differs").check()
    await north.page.get_by_role("button", name="Try again").click()
    for visitor in (east, north):
        await visitor.page.get_by_role("button", name="Approve", exact=True).click()
        await visitor.page.get_by_role("heading", name="Heart").wait_for()

    await east.page.get_by_text("No queries yet").wait_for()
    await east.look("study-active")
    assert east.faults == []
    (stop,) = north.faults
    assert "status of 422" in stop
