"""What a user has entered survives errors, navigation and live updates, and stays with its object."""

import pytest

from node.testing.cluster import Cluster
from tests.members.test_opt_out_elsewhere import share_held_keys
from tests.members.test_web import dashboard
from tests.tools.sharing import add_rows

ROWS = {"name": "rows.csv", "mimeType": "text/csv", "buffer": b"age,ill\n61,yes\n48,no\n"}
STORED = "JSON.stringify(sessionStorage)"


def form_of(page, action):
    return page.locator(f"form[action='/do/{action}']")


async def open_form(page, action):
    form = form_of(page, action)
    await page.locator("details", has=form).locator("summary").first.click()
    return form


async def press(page, locator):
    async with page.expect_navigation():
        await locator.click()


async def update(page, html):
    """Swap the page's content as a live update does."""
    await page.evaluate("text => htmx.swap({text, target: main, sourceElement: main, swap: 'innerMorph'})", html)


@pytest.mark.timeout(300)
async def test_entries_and_an_upload_survive_until_the_action_is_done(open_link, monkeypatch):
    async with Cluster(members=2, network="memory") as cluster, dashboard(cluster) as (member, login, _):
        share_held_keys(monkeypatch, member)
        visitor = await open_link("m1", login.link())
        page = visitor.page
        await page.goto(f"{visitor.address}/data")
        form = await open_form(page, "data.add")
        name, send = form.locator("[name=name]"), form.locator("button")
        for field, text in (("name", "patients"), ("label", "Typed label"), ("purpose", "research")):
            await form.locator(f"[name={field}]").fill(text)

        await page.reload()
        assert await name.is_visible()
        assert await name.input_value() == "patients"

        # An interrupted upload can be sent again as it is.
        await form.locator("[type=file]").set_input_files(ROWS)
        await page.route("**/uploads/*", lambda route: route.abort(), times=1)
        await send.click()
        await form.get_by_text("The upload was interrupted").wait_for()
        await form.locator("[name=label]").fill("Typed \N{RIGHT-TO-LEFT OVERRIDE}label")
        await press(page, send)
        await page.get_by_role("heading", name="Action failed").wait_for()
        await press(page, page.get_by_role("link", name="Back to the form"))
        assert await form.get_by_label("Use rows.csv, which is already uploaded").is_checked()
        assert "61,yes" not in await page.evaluate(STORED)

        await form.locator("[name=label]").fill("Typed label")
        await press(page, send)
        await press(page, page.get_by_role("link", name="中文"))
        await page.get_by_text("Typed label").wait_for()
        await press(page, page.get_by_role("link", name="取消"))
        assert await name.input_value() == "patients"
        await press(page, page.get_by_role("link", name="English"))
        await form.get_by_label("Use rows.csv").wait_for()
        await press(page, send)
        await page.go_back()
        await form.get_by_label("Use rows.csv").wait_for()
        await press(page, send)
        question = page.url
        await press(page, page.get_by_role("button", name="Publish"))
        await page.goto(f"{visitor.address}/data")
        assert await name.input_value() == ""
        assert "Typed label" not in await page.evaluate(STORED)

        # Its upload is gone, so a second run would fail.
        await page.goto(question)
        await press(page, page.get_by_role("button", name="Publish"))
        assert await page.get_by_text("Action failed").count() == 0
        assert not [fault for fault in visitor.faults if "Failed to load resource" not in fault]


@pytest.mark.timeout(300)
async def test_a_live_update_keeps_a_choice_and_signing_out_ends_it(open_link, tmp_path):
    async with Cluster(members=2, network="memory") as cluster, dashboard(cluster) as (_, login, _):
        await add_rows(cluster, "m1/visits", "id\n1\n", tmp_path)
        visitor = await open_link("m1", login.link())
        page = visitor.page
        await page.goto(f"{visitor.address}/data")
        form = await open_form(page, "data.exclude")
        await form.locator("select[name=name]").select_option("visits")
        await form.locator("textarea").first.fill("4711")

        await add_rows(cluster, "m1/admissions", "id\n1\n", tmp_path)
        await form.locator("option", has_text="admissions").first.wait_for(state="attached")

        assert await form.locator("select[name=name]").input_value() == "visits"
        assert await form.locator("textarea").first.input_value() == "4711"

        other = await page.context.new_page()
        await other.goto(visitor.address)
        await other.get_by_role("button", name="Sign out").click()
        await other.get_by_role("heading", name="You are signed out").wait_for()
        await page.bring_to_front()

        await page.get_by_role("link", name="Sign in again").wait_for()
        assert not await page.get_by_text("Reconnecting").is_visible()
        assert "4711" not in await page.evaluate(STORED)


@pytest.mark.timeout(300)
async def test_entries_stay_with_their_object(open_link):
    def forms(*permits, options="ab", text="draft"):
        listed = "".join(f"<option>{option}</option>" for option in options)
        return "".join(
            f'<details><summary>{permit}</summary><form method="post" action="/do/permits.stop">'
            f'<input type="hidden" name="permit" value="{permit}"><input name="why"><input name="salt">'
            f'<input type="checkbox" name="with_derived"><select name="data">{listed}</select>'
            f'<textarea name="text">{text}</textarea></form></details>'
            for permit in permits
        )

    async def shown():
        return await page.evaluate(
            """[...main.querySelectorAll("form")].map((form) =>
                [form.parentNode.open, form.why.value, form.salt.value, form.with_derived.checked, form.data.value])"""
        )

    async with Cluster(members=1, network="memory") as cluster, dashboard(cluster) as (_, login, _):
        visitor = await open_link("m1", login.link())
        page = visitor.page
        await page.goto(f"{visitor.address}/jobs/new")
        await update(page, forms("first"))
        await page.get_by_text("first").click()
        await page.locator("[name=with_derived]").check()
        await page.locator("[name=salt]").fill("secret")
        await page.locator("[name=why]").fill("ended")

        await update(page, forms("new", "first", options="0ab"))
        await page.keyboard.type("!")
        assert await shown() == [[False, "", "", False, "0"], [True, "ended!", "secret", True, "a"]]
        assert "secret" not in await page.evaluate(STORED)

        await update(page, forms("first", options="0b"))
        assert await shown() == [[True, "ended!", "secret", True, ""]]

        # An edit of a text that the server has since replaced is outdated.
        await page.locator("[name=text]").fill("edited")
        for text, expected in (("draft", "edited"), ("newer", "newer")):
            await page.reload()
            await update(page, forms("first", text=text))
            assert await page.locator("[name=text]").input_value() == expected


@pytest.mark.timeout(300)
async def test_an_accepted_header_does_not_carry_over_to_another_file(open_link):
    async with Cluster(members=1, network="memory") as cluster, dashboard(cluster) as (_, login, _):
        visitor = await open_link("m1", login.link())
        await visitor.page.goto(f"{visitor.address}/data")
        form = await open_form(visitor.page, "data.add")
        file, tick = form.locator("[type=file]"), form.locator("[name=accept_header]")
        await file.set_input_files(ROWS)
        await tick.check()
        await form.locator("[name=name]").fill("patients")
        assert await tick.is_checked()

        await file.set_input_files({**ROWS, "name": "other.csv"})

        assert not await tick.is_checked()
        await visitor.page.reload()
        assert (await form.locator("[name=name]").input_value(), await tick.is_checked()) == ("patients", False)
