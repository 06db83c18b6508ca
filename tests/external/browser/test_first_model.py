"""From a CSV file to downloaded predictions on a practice network, by clicks. `scripts/test --with browser` runs it."""

import csv
import re

import pyarrow.compute as pc
import pytest

from node.app.folder.login import login_of
from node.app.folder.settings import Folder
from node.app.practice.examples import write_example
from node.app.practice.practice import place_data
from node.app.practice.processes import ProcessCluster
from node.learning.data.split import write_table

TRAINED_MS_MAX = 600_000
DESKTOP = {"width": 1200, "height": 800}
CHARTS_RESIZED = "() => [...plots].every(([box, plot]) => [0, plot.width].includes(box.clientWidth))"
PHONE = {"width": 360, "height": 740}


@pytest.fixture
async def practice(tmp_path):
    """The members' folders of the network that the table tutorial starts from patients.csv."""
    rows = write_example("heart", tmp_path / "patients.csv")
    cluster = ProcessCluster(tmp_path / "demo", pc.unique(rows["hospital"]).to_pylist())
    cluster.found("practice")
    for org in cluster.orgs:
        write_table(rows.filter(pc.equal(rows["hospital"], org)), tmp_path / f"{org}.csv")
        place_data(tmp_path / f"{org}.csv", cluster.folder(org))
    try:
        await cluster.start()
        yield {org: Folder(cluster.folder(org)) for org in cluster.orgs}
    finally:
        cluster.stop()


async def look(visitor, name):
    """Check the page at the widths of a phone and a desktop."""
    for suffix, size in (("-phone", PHONE), ("", DESKTOP)):
        await visitor.page.set_viewport_size(size)
        await visitor.page.wait_for_function(CHARTS_RESIZED)
        await visitor.look(name + suffix)


@pytest.mark.timeout(1200)
async def test_a_new_user_goes_from_a_csv_file_to_predictions(practice, open_link, tmp_path):
    members = {org: await open_link(org, login_of(folder).link()) for org, folder in practice.items()}
    user = members["cleveland"]
    page = user.page

    await page.get_by_role("heading", name="Next step").wait_for()
    await look(user, "overview-new")
    await page.get_by_role("link", name="New job").click()
    await page.get_by_label("Table (CSV").set_input_files(tmp_path / "patients.csv")
    await look(user, "new-data")
    await page.get_by_role("button", name="Continue").click()
    await page.get_by_label("Column to predict").first.select_option("disease")
    await look(user, "new-label")
    await page.get_by_role("button", name="Draft the job").click()
    await page.get_by_text("Draft again with other choices").click()
    await page.get_by_label("In column cholesterol_mg_dl, 0 is a real value.").wait_for()
    await page.get_by_label("Leave out hospital").check()
    await page.get_by_label("Job name").fill("Heart risk")
    await look(user, "new-again")
    await page.get_by_role("button", name="Draft again").click()
    await page.get_by_role("definition").get_by_text("Heart risk").wait_for()
    await page.get_by_text("Edit the job file", exact=True).click()
    text = await page.locator("[name=text]").input_value()
    await page.locator("[name=text]").fill(text + "oops")
    await page.get_by_role("button", name="Propose the job").click()
    await page.get_by_role("alert").get_by_text("is not valid TOML").wait_for()
    await look(user, "new-typo")
    await page.locator("[name=text]").fill(text.replace("Heart risk", "Predict disease"))
    await page.get_by_role("button", name="Review the edits").click()
    await page.get_by_role("definition").get_by_text("Predict disease", exact=True).wait_for()
    review = page.url
    while page.url == review:
        await page.go_back()
    await page.get_by_role("button", name="Draft the job").click()
    await page.get_by_text("On. Participants see only sums of at least 3 updates").wait_for()
    assert await page.get_by_label("Leave out hospital").is_checked()
    await look(user, "new-review")
    await page.get_by_role("button", name="Propose the job").click()
    await page.get_by_role("heading", name="Proposed Predict disease").wait_for()
    await look(user, "proposed")
    await page.get_by_role("link", name="Open the job").click()
    await page.get_by_role("heading", name="Your decision").wait_for()
    await look(user, "job-proposed")

    for member in members.values():
        await member.page.get_by_role("link", name="Overview").click()
        await member.page.get_by_role("link", name="cleveland proposed a training job: Predict disease").click()
        await member.page.get_by_role("button", name="Approve with this data").click()
        await member.page.get_by_role("button", name="Approve", exact=True).click()
        await member.page.get_by_role("heading", name="Approved Predict disease").wait_for()
        await look(member, "approved")
        assert (await member.page.reload()).request.method == "GET"
        await member.page.get_by_role("link", name="Open the job").click()
        if member is not user:
            await member.page.close()

    await page.get_by_role("link", name="Use the model").wait_for(timeout=TRAINED_MS_MAX)
    await page.locator(".plot canvas").first.wait_for()
    await page.get_by_text("The number after ± is the standard error.").wait_for()
    await look(user, "job-result")
    assert await page.evaluate("document.documentElement.scrollHeight") < 1400
    for tab, heading in (("Models", "Models"), ("Terms", "Recipe")):
        await page.get_by_role("link", name=tab, exact=True).click()
        await page.get_by_role("heading", name=heading).wait_for()
        assert await page.get_by_role("heading", name="Metrics").is_hidden()
        await look(user, f"job-{tab.lower()}")

    # New patients have no label, and come from another hospital.
    with (tmp_path / "patients.csv").open() as file:
        patients = list(csv.DictReader(file))
    with (tmp_path / "new.csv").open("w") as file:
        inputs = [name for name in patients[0] if name not in ("disease", "hospital")]
        writer = csv.DictWriter(file, inputs, extrasaction="ignore")
        writer.writeheader()
        writer.writerows(patients)
    await page.get_by_role("link", name="Use the model").click()
    (tmp_path / "wrong.csv").write_text("height\n170\n180\n")
    await page.get_by_label("File to predict for").set_input_files(tmp_path / "wrong.csv")
    await look(user, "job-predict")
    await page.get_by_role("button", name="Predict", exact=True).click()
    await page.get_by_role("alert").wait_for()
    await look(user, "predict-again")
    # The browser logs the status of that page.
    assert all("status of 422" in fault for fault in user.faults)
    user.faults.clear()
    await page.get_by_label("Another file, instead of wrong.csv").set_input_files(tmp_path / "new.csv")
    await page.get_by_role("button", name="Predict", exact=True).click()
    await page.get_by_text("646 predictions for new.csv").wait_for()
    await look(user, "predictions")
    async with page.expect_download() as downloading:
        await page.get_by_role("link", name="Download predictions").click()
    assert (await downloading.value).suggested_filename == "new-predictions.csv"
    with (await (await downloading.value).path()).open(encoding="utf-8-sig") as file:
        predicted = list(csv.DictReader(file))

    assert list(predicted[0]) == [*inputs, "disease_probability", "disease_probability_0", "disease_probability_1"]
    pairs = zip(patients, predicted, strict=True)
    correct = sum((float(row["disease_probability"]) > 0.5) == (patient["disease"] == "1") for patient, row in pairs)
    assert correct > 0.75 * len(patients)
    await page.get_by_role("link", name="Overview").click()
    score_label = re.compile("AUC, (rounded )?mean of members")
    await page.get_by_role("region", name="Latest results").get_by_text(score_label).wait_for()
    await look(user, "overview-result")
    await page.get_by_role("link", name="Training", exact=True).click()
    await look(user, "jobs")
    await page.get_by_role("link", name="List the models and their scores").click()
    await page.get_by_role("row", name="Predict disease").get_by_text(score_label).wait_for()
    await look(user, "models")
    assert user.faults == []

    # The tabs need no JavaScript.
    plain = await open_link("plain", login_of(practice["cleveland"]).link(), java_script_enabled=False, locale="zh-CN")
    await plain.page.get_by_role("link", name="Predict disease").click()
    await plain.page.get_by_role("link", name="条款").click()
    await plain.page.get_by_role("heading", name="条款").wait_for()
    assert await plain.page.locator("#metrics").is_hidden()
    await plain.shoot("chinese-terms")
