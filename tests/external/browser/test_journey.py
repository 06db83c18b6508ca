"""The whole way in a browser, by clicks alone. `scripts/test --with browser` runs it."""

import asyncio
import hashlib
import json
import random
from urllib.parse import urljoin

import pytest

from node.api.model_cards import verify_card
from node.app.daemon.joining.invites import code_of
from node.app.folder.settings import Folder
from node.edge.storage import read_card

TRAINED_MS_MAX = 300_000
ORGS = ("east", "north", "south", "west")
JOB = {
    "name": "Who falls ill",
    "purpose": "health research",
    "rounds": 6,
    "recipe": {
        "label": "ill",
        "columns": [{"kind": "numeric", "name": "age"}, {"kind": "boolean", "name": "smokes"}],
        "model": {"kind": "logistic"},
        "training": {"epochs": 2, "batch_rows": 32, "optimiser": "sgd", "learning_rate": 0.1},
        "held_out": True,
        "seed": 0,
    },
}


def rows(org):
    """A table in which the old and those who smoke are ill more often; not the same at each member."""
    chance = random.Random(org)
    lines = ["age,smokes,ill"]
    for _ in range(600):
        age, smokes = chance.randint(20, 90), chance.random() < 0.3
        lines.append(f"{age},{int(smokes)},{int(chance.gauss(age / 20 + smokes, 1.2) > 3.4)}")
    return "\n".join(lines).encode()


def file(name, content):
    return {"name": name, "mimeType": "application/octet-stream", "buffer": content}


async def vote(page, button):
    """Vote, and return to the members. While the newcomer's daemon is starting, a page with a note comes first."""
    await page.get_by_role("button", name=button, exact=True).click()
    yes = page.get_by_role("button", name="Yes", exact=True)
    await yes.wait_for()
    async with page.expect_navigation():
        await yes.click()
    await page.goto(urljoin(page.url, "/members"))


@pytest.mark.timeout(900)
async def test_four_members_go_the_whole_way_by_clicks(network, visit, tmp_path):
    founders = [await visit(org) for org in ("east", "north", "west")]
    east, north, west = founders

    # A fourth organisation is invited and admitted.
    await north.look("now")
    await north.page.get_by_role("link", name="Members").click()
    await north.page.get_by_text("Invite an organisation").click()
    await north.page.get_by_role("button", name="Create invite").click()
    await north.page.get_by_role("heading", name="Invite created").wait_for()
    await north.page.get_by_text("Expires").wait_for()
    await north.page.get_by_text("lepton network join").wait_for()
    await north.page.get_by_role("link", name="Continue").click()
    network.enrol("south")
    network.launch("south")
    await north.page.get_by_text("Admit an organisation by its card").click()
    card = Folder(network.folder("south")).card
    await north.page.get_by_label("Card file").set_input_files(card)
    await north.page.get_by_label("Verification code").fill(code_of(read_card(card).body.organisation_key))
    await north.look("members")
    await vote(north.page, "Vote to admit")
    await north.page.get_by_text("1 of 3 votes").wait_for()
    for member in (east, west):
        # The page of an open browser says so by itself.
        await member.page.get_by_role("link", name="north asks for your vote").click()
        await vote(member.page, "Vote in favour")
    await north.page.get_by_role("row", name="south").get_by_text("member", exact=True).wait_for()
    members = [east, north, await visit("south"), west]

    # Everybody adds data.
    for org, member in zip(ORGS, members, strict=True):
        page = member.page
        await page.get_by_role("link", name="Data", exact=True).click()
        await page.get_by_text("Add data").click()
        await page.get_by_label("File: CSV").set_input_files(file("rows.csv", rows(org)))
        await page.get_by_label("Name (a-z").fill("patients")
        await page.get_by_label("Short description").fill(f"Patients of {org}")
        await page.get_by_label("Permitted use").fill("health research")
        await member.look("data")
        await page.get_by_role("button", name="Encrypt and register").click()
        await page.get_by_role("heading", name="Publish this permanently to all members?").wait_for()
        await member.look("question")
        await page.get_by_role("button", name="Publish").click()
        await page.get_by_text("Added patients to your vault").wait_for()
        await page.get_by_role("link", name="Continue").click()
        await page.get_by_role("row", name=f"Patients of {org}").first.wait_for()

    # Two sign an agreement.
    page = north.page
    await page.get_by_text("Draft an agreement").click()
    form = page.locator("form[action='/do/agreements.draft']")
    await form.get_by_label("Title").fill("Health study")
    await form.get_by_role("group", name="Other parties").get_by_label("east").check()
    await form.get_by_label("north/patients").check()
    await form.get_by_label("Purpose").fill("health research")
    await form.get_by_label("train", exact=True).check()
    await form.get_by_label("Until").fill("2100-01-31")
    await form.get_by_role("button", name="Sign and publish").click()
    await page.get_by_role("button", name="Publish").click()
    await page.get_by_text("Not signed yet").wait_for()
    await east.page.get_by_role("link", name="Overview").click()
    await east.page.get_by_role("link", name="north asks you to sign: Health study").click()
    await east.look("agreement")
    await east.page.get_by_role("button", name="Sign", exact=True).click()
    await east.page.get_by_role("button", name="Publish").click()
    await page.get_by_text("in force").wait_for()

    # A job is proposed, and all take part.
    await page.get_by_role("link", name="Training", exact=True).click()
    await page.get_by_text("Propose a job file").click()
    await page.get_by_label("Job file").set_input_files(file("job.json", json.dumps(JOB).encode()))
    await page.get_by_role("button", name="Propose").click()
    await page.get_by_role("button", name="Yes", exact=True).click()
    await page.get_by_role("heading", name="Who falls ill").wait_for()
    for org, member in zip(ORGS, members, strict=True):
        await member.page.get_by_role("link", name="Overview").click()
        await member.page.get_by_role("link", name="north proposed a training job: Who falls ill").click()
        await member.page.get_by_label("Data set to train on").select_option(f"{org}/patients")
        await member.look("job-proposed")
        await member.page.get_by_role("button", name="Approve and join", exact=True).click()
        await member.page.get_by_role("button", name="Approve", exact=True).click()
        # The approval's notes have a page of their own, which has no live updates.
        await member.page.get_by_text("this job trains on").wait_for()
        await member.page.get_by_role("link", name="Open the job").click()
        await member.page.get_by_role("heading", name="Who falls ill").wait_for()

    # They watch it; nobody loads a page anew.
    await asyncio.gather(
        *(
            member.page.get_by_role("link", name="Download model card").wait_for(timeout=TRAINED_MS_MAX)
            for member in members
        )
    )
    await page.locator("figure canvas").first.wait_for()
    await north.look("job-done")
    async with page.expect_download() as downloading:
        await page.get_by_role("link", name="Download model", exact=True).click()
    download = await downloading.value
    await download.save_as(tmp_path / "model.safetensors")
    async with network.client("north") as client:
        (job,) = await client.jobs()
    assert hashlib.sha256((tmp_path / "model.safetensors").read_bytes()).hexdigest() == job["model"]
    async with page.expect_download() as downloading:
        await page.get_by_role("link", name="Download model card").click()
    await (await downloading.value).save_as(tmp_path / "card.html")
    genesis = Folder(network.folder("north")).genesis
    assert verify_card(tmp_path / "card.html", genesis=genesis, model=tmp_path / "model.safetensors").job == job["id"]

    # What happened can be looked up and proven.
    await page.get_by_role("link", name="History").click()
    await north.look("history")
    await page.get_by_label("Block height, or the ID").fill(job["id"])
    await page.get_by_role("button", name="Search").click()
    await page.get_by_role("heading", name="Who falls ill").wait_for()
    await page.get_by_role("link", name="History").click()
    await page.get_by_role("link", name="Data access audit").click()
    await page.get_by_label("Data set (owner/name)").fill("north/patients")
    await page.get_by_role("button", name="Show").click()
    await page.get_by_text("Download with proofs").wait_for()
    await north.look("audit")
    assert [member.faults for member in members] == [[], [], [], []]

    # The same pages for other eyes.
    for member in members:
        await member.page.close()
    kinds = {
        "dark": {"color_scheme": "dark"},
        "phone": {"viewport": {"width": 390, "height": 844}},
        "chinese": {"locale": "zh-CN"},
    }
    for name, kind in kinds.items():
        other = await visit("north", **kind)
        for page in ("", "data", "resources", "members", "history", f"jobs/{job['id']}"):
            await other.page.goto(f"{other.address}/{page}")
            await other.look(f"{name}-{page.partition('/')[0] or 'now'}")
        await other.page.close()
