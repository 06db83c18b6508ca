"""Agreements, grants and contracts through the dashboard's forms, the HTTP API and the small client."""

import hashlib
import html
import json
import re
import sys
from contextlib import asynccontextmanager

import pytest

from node.api import DaemonRefused, InvalidArgument, Member
from node.api.remote import Forbidden, RemoteMember
from node.api.session import Session
from node.base.extras import COMPLETE_MODULES
from node.ledger.contracts import access
from node.testing.cluster import Cluster
from node.web import pages
from tests.members.test_web import EVIL, dashboard
from tests.members.test_web_access import signed_in
from tests.members.test_web_roles import upload
from tests.members.test_web_studies import write_genesis
from tests.tools.remote_user import token_of, use_laptop
from tests.tools.sharing import add_rows, held_vault
from tests.tools.small_client import Laptop, proposed_id

PRICES = b"Each row costs 3 cents."
CONTRACT = f"""name = "rows-access"
data = ["rows"]

[[rule]]
when = 'requester == "m2" && operation == "statistics"'
then = "allow"

[otherwise]
then = "refuse"
words = "{EVIL} 请先联系"
"""


class Site:
    """A member's dashboard, with an admin and an approver."""

    def __init__(self, cluster, member, login):
        self.cluster = cluster
        self.member = member
        self.login = login

    async def sign_in(self):
        self.admin = await signed_in(self.member, self.login, "admin", roles=["admin"])
        self.approver = await signed_in(self.member, self.login, "approver", roles=["approver"])
        return self

    def client(self, name, role):
        return RemoteMember(self.login.address, token=token_of(self.member, name, role), say=print)

    async def settle(self):
        await self.cluster.until_height(self.member.height)

    async def page(self, path):
        status, _, page = await self.admin.open(path)
        assert status == 200, page
        assert EVIL not in page
        return page

    async def submit(self, page, action, fields=(), browser=None):
        """Submit a page's form and confirm it. Returns the texts of the question and of the outcome."""
        browser = browser or self.admin
        status, _, question = await browser.open(f"/do/{action}", [*preset(page, action), *dict(fields).items()])
        outcome = question
        if 'name="_seen"' in question:
            status, _, outcome = await browser.open(f"/do/{action}", preset(question))
        assert status in (200, 303), text_of(outcome)
        await self.settle()
        return text_of(question), text_of(outcome)

    async def confirm_as_second(self):
        page = (await self.approver.open("/approvals"))[2]
        question, _ = await self.submit(page, "approvals.confirm", browser=self.approver)
        assert "m3, and any that join later" in question
        return question


def preset(page, action=""):
    """The fields that a form sends if the user changes nothing."""
    form = re.search(f'action="/do/{action}".*?</form>', page, re.S)[0] if action else page
    inputs = re.findall(r'<input (?:type="(\w+)" )?name="([^"]+)" value="([^"]*)"( checked)?', form)
    return [(name, html.unescape(value)) for kind, name, value, checked in inputs if kind != "checkbox" or checked]


def text_of(page):
    return html.unescape(" ".join(re.sub(r"<[^>]*>", " ", page).split()))


@pytest.fixture
def sites(tmp_path, monkeypatch):
    """The owner m1, with two versions of `rows`, and the recipient m2. m3 takes no part."""
    use_laptop(monkeypatch, tmp_path / "laptop")
    monkeypatch.setattr(pages, "FRESH_S", 0)

    @asynccontextmanager
    async def start(people):
        async def open_vault(session):
            return held_vault(cluster[session.settings.org])

        monkeypatch.setattr(Session, "vault", open_vault)
        async with (
            Cluster(3, network="memory", settings={"approvals": {"people": people}}) as cluster,
            dashboard(cluster) as first,
            dashboard(cluster, org="m2") as second,
        ):
            write_genesis(cluster)
            await add_rows(cluster, "m1/rows", "name,age\nx,1\n", tmp_path)
            await add_rows(cluster, "m1/rows", "age\n1\n", tmp_path)
            yield [await Site(cluster, member, login).sign_in() for member, login, _ in (first, second)]

    return start


async def test_forms_lead_from_an_agreement_to_the_deletion_statement(sites):
    async with sites(people=2) as (owner, recipient), recipient.client("api", "admin") as api:
        form = await owner.page("/agreements/new")
        salt = dict(preset(form))["salt"]
        terms = {"title": EVIL, "parties[]": "m2", "data[]": "m1/rows", "purposes[lines]": "scoring"}
        terms |= {"operations[]": "download", "until": "2099-12-31", "versions[lines]": "rows@1\r\nrows@2"}
        terms |= {"beneficiaries[]": "m3", "document@": await upload(owner.admin, "prices.txt", PRICES)}
        question, outcome = await owner.submit(form, "agreements.draft", terms)
        assert "on the ledger: m3, and any that join later" in question
        assert salt in outcome
        assert await api.agreements.list() == []
        await owner.page("/agreements/")
        assert "2099-12-31" in await owner.confirm_as_second()

        (agreement,) = await api.agreements.list()
        agreement_path = f"/agreements/{agreement['id']}"
        form = await recipient.page(agreement_path)
        assert "Until 2099-12-31 Beneficiaries m1, m2, m3" in text_of(form)
        assert "m1/rows · Versions: 1, 2" in text_of(form)
        with pytest.raises(InvalidArgument, match="don't match"):
            await api.agreements.sign(agreement["id"], document_sha256=hashlib.sha256(b"other").hexdigest(), salt=salt)
        copy = {"salt": salt, "document@": await upload(recipient.admin, "copy.txt", PRICES)}
        await recipient.submit(form, "agreements.sign", copy)
        await recipient.confirm_as_second()

        asked = {"data": "m1/rows", "purpose": "scoring", "operation[]": "download"}
        question, _ = await recipient.submit(await recipient.page("/data"), "requests.ask", asked)
        assert f"{agreement['title']} ({agreement['id'][:8]})" in question
        (request,) = await api.requests.list()
        path = f"/requests/{request['id']}"
        form = await owner.page(path)
        unticked = [field for field in preset(form, "requests.grant") if field[0] != "operations[]"]
        assert "tick at least one" in (await owner.admin.open("/do/requests.grant", unticked))[2]
        await owner.submit(form, "requests.grant", {"versions[]": 2, "until": "2098-12-31", "beneficiaries[]": "m2"})
        assert "2098-12-31" in await owner.confirm_as_second()
        form = await recipient.page(path)
        assert "download Versions 2 Until 2098-12-31 Beneficiaries m1, m2 Agreement" in text_of(form)
        for site in (owner, recipient):
            assert f'<a href="{path}">m2 for m1/rows</a>' in await site.page(agreement_path)

        question, outcome = await recipient.submit(form, "sharing.fetch")
        assert question != outcome
        (download,) = await api.sharing.arrivals()
        assert [step["state"] async for step in api.sharing.until_here(download)][-1] == "here"
        assert "Version 2: here" in text_of(await recipient.page("/data"))

        await recipient.submit(await recipient.page("/data"), "requests.ask", asked | {"operation[]": "statistics"})
        outside = (await api.requests.list())[0]["id"]
        form = await owner.page(f"/requests/{outside}")
        assert "only under an agreement in force" in text_of(form)
        await owner.submit(form, "requests.grant", {"outside_agreement": "yes"})
        await owner.confirm_as_second()
        _, outcome = await owner.submit(await owner.page(agreement_path), "agreements.withdraw", browser=owner.approver)
        assert outside[:8] in outcome
        assert "m2 has not stated" in await owner.page(path)
        assert "m2 for m1/rows lapsed" in text_of(await owner.page(agreement_path))

        question, outcome = await recipient.submit(await recipient.page("/data"), "data.remove")
        assert "Delete permanently" in question
        assert "Deleted version 2 of m1/rows" in outcome
        await owner.cluster.until(lambda: access.deletion(owner.member.up.store.state, bytes.fromhex(request["id"])))
        assert "m2 has signed a statement" in await owner.page(path)


async def test_forms_check_deploy_upgrade_and_stop_a_contract(sites):
    async with sites(people=2) as (owner, recipient), recipient.client("api", "admin") as api:

        async def check(text, browser=owner.admin):
            _, headers, _ = await browser.open("/contracts/edit", {"text": text})
            return (await browser.open(headers["Location"]))[2]

        async def decision(purpose):
            asked = await api.requests.ask("m1/rows", purpose=purpose, operation="statistics")
            return (await api.requests.get(asked.id))["state"]

        for text, error in (("name = ", "not valid TOML"), (CONTRACT.replace("m2", "m22"), "Line 5")):
            page = await check(text)
            assert error in page
            assert "/do/contracts" not in page
            assert "lepton-uploads" not in page
        assert "Only an admin can deploy" in await check(CONTRACT, owner.approver)
        form = await check(CONTRACT)
        assert "m2 m1/rows any refuse refuse allow refuse refuse m3" in text_of(form)
        question, _ = await owner.submit(form, "contracts.deploy", {"text": CONTRACT})
        assert 'requester == "m2"' in question
        assert await decision("before") == "waiting"
        assert 'requester == "m2"' in await owner.confirm_as_second()
        assert await decision("deployed") == "granted"

        assert CONTRACT in html.unescape(await owner.page("/contracts/edit?contract=m1/rows-access"))
        await owner.submit(await check(CONTRACT), "contracts.upgrade", {"text": CONTRACT.replace("m2", "m3")})
        await owner.confirm_as_second()
        assert await decision("upgraded") == "refused"

        path = "/contracts/m1/rows-access"
        assert "/do/permits.stop" not in await recipient.page(path)
        await owner.submit(await owner.page(path), "permits.stop", browser=owner.approver)
        assert "m1/rows-access closed" in text_of(await owner.page(path))
        assert await decision("stopped") == "waiting"


@pytest.mark.tier("release")
async def test_a_request_that_cannot_be_granted_can_still_be_refused(sites):
    async with sites(people=1) as (owner, recipient), recipient.client("api", "admin") as api:
        request = (await api.requests.ask("m1/rows", purpose="scoring", operation="train")).id
        await recipient.settle()
        async with Member(owner.member.folder.root, say=print) as local:
            for version in (1, 2):
                await local.data.remove("rows", version=version)

        page = await owner.page(f"/requests/{request}")
        await owner.submit(page, "requests.refuse", {"why": "It is gone."})

        assert "you have removed m1/rows" in page
        assert "/do/requests.grant" not in page
        assert (await api.requests.get(request))["state"] == "refused"


async def test_a_grant_needs_two_people_who_approve_the_same_terms(sites):
    async with (
        sites(people=2) as (owner, recipient),
        recipient.client("api", "admin") as requester,
        owner.client("first", "admin") as first,
        owner.client("second", "admin") as second,
        owner.client("third", "approver") as approver,
    ):
        request = (await requester.requests.ask("m1/rows", purpose="scoring", operation=["download", "train"])).id
        await recipient.settle()
        terms = {"versions": [2], "operations": ["train"], "until": "2098-12-31", "beneficiaries": ["m2"]}
        changes = {"versions": [1, 2], "operations": ["download"], "until": "2099-12-31", "beneficiaries": ["m3"]}

        for name, value in changes.items():
            assert not (await second.requests.grant(request, **terms | {name: value})).accepted
            (replaced,) = await approver.approvals.list()
            assert not (await first.requests.grant(request, **terms)).accepted
            assert (await approver.approvals.list())[0]["terms"] != replaced["terms"]
        with pytest.raises(InvalidArgument, match="no first approval"):
            await approver.approvals.confirm(replaced["id"])
        with pytest.raises(DaemonRefused, match="another approver"):
            await first.approvals.confirm(request)
        with pytest.raises(Forbidden):
            await approver.requests.grant(request, **terms)
        assert "Approve as the second person" in await owner.page(f"/requests/{request}")
        assert (await approver.approvals.confirm(request)).accepted

        (granted,) = await approver.requests.list("m1/rows")
        assert {name: granted["terms"][name] for name in terms} == terms | {"beneficiaries": ["m1", "m2"]}
        for name in ("rows", "m1/rows", "/rows"):
            with pytest.raises(InvalidArgument, match="only on the server"):
                await first.data.remove(name)


@pytest.mark.tier("release")
@pytest.mark.real_exec
@pytest.mark.timeout(600)
async def test_the_small_client_shares_data_and_deploys_a_contract(sites, tmp_path):
    laptop = Laptop(sys.executable, tuple(COMPLETE_MODULES))
    (tmp_path / "laptop/prices.txt").write_bytes(PRICES)
    (tmp_path / "laptop/access.toml").write_text(CONTRACT, "utf-8-sig", newline="\r\n")
    document = f"--document prices.txt --salt {'5a' * 16}"

    async with sites(people=1) as (owner, recipient):
        tokens = {site: token_of(site.member, "laptop", "admin") for site in (owner, recipient)}

        async def run(site, line):
            output = await laptop.lepton(*line.split(), LEPTON_REMOTE=site.login.address, LEPTON_TOKEN=tokens[site])
            await site.settle()
            return output

        use = "--purpose scoring --operation train --yes"
        draft = f"agreement draft --title Scores --party m2 --data rows --until 2099-12-31 {use} {document}"
        agreement = proposed_id(await run(owner, draft))
        assert "in force" in await run(recipient, f"agreement sign {agreement} {document} --yes")
        request = proposed_id(await run(recipient, f"data request m1/rows {use}"))
        await run(owner, f"data grant {request} --version 1 --yes")
        assert "Version 1 of m1/rows is in your vault" in await run(recipient, "data fetch m1/rows --yes")
        assert "fetched data sets" in await run(recipient, "data list")
        await run(owner, f"agreement withdraw {agreement}")
        assert "Deleted version 1 of m1/rows" in await run(recipient, "data remove m1/rows --ended --yes")

        await run(owner, "contract new limits.toml --template purpose-limits --data rows")
        assert "test cases passed" in await run(owner, "contract test limits.toml")
        assert re.search("m3 .* refuse", await run(owner, "contract deploy access.toml --yes"))
        shown = json.loads(await run(recipient, "contract show m1/rows-access --json"))
        assert shown["otherwise"]["words"] == f"{EVIL} 请先联系"
