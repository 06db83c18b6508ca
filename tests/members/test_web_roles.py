"""Roles and assignments, with a client that ignores what the pages offer."""

import asyncio
import json
import re
import tomllib
from http.client import HTTPConnection

import pytest

from node.api import Member
from node.app.folder.users import Users
from node.app.operations.roles import ROLES
from node.app.operations.table import OPERATIONS, form_actions, http_methods
from node.ledger.contracts.resources import Amount
from node.ledger.contracts.tasks import Propose
from node.testing.cluster import Cluster
from node.web import pages, permissions, server
from tests.members.test_validation import RECIPE
from tests.members.test_web import dashboard, served
from tests.members.test_web_access import PAGES, proposed, raw, signed_in
from tests.members.test_web_studies import confirmed, write_genesis
from tests.tools.sharing import add_rows, say
from tests.tools.study_cluster import study_cluster
from tests.tools.trial_rows import trial_rows, write_trial

FORMS = {
    "viewer": "",
    "auditor": "",
    "analyst": "studies.propose studies.new studies.propose_draft jobs.new jobs.propose_draft",
    "approver": "studies.approve studies.refuse studies.withdraw stats.approve stats.refuse jobs.approve jobs.refuse "
    "jobs.leave jobs.stop jobs.withdraw programs.allow requests.refuse requests.revoke agreements.withdraw "
    "jobs.abandon permits.stop permits.stop_data permits.confirm permits.accept "
    "linkages.propose linkages.approve linkages.refuse linkages.stop "
    "tasks.stop tasks.approve tasks.refuse",
}
"""What each role may submit without an assignment, written down independently of the table."""


async def upload(browser, name, content):
    def send():
        connection = HTTPConnection(browser.address, timeout=20)
        cookies = "; ".join(map("=".join, browser.cookies.items()))
        connection.request(
            "POST", f"/uploads/{name}", content, {"Cookie": cookies, "Origin": f"http://{browser.address}"}
        )
        token = connection.getresponse().read().decode()
        connection.close()
        return token

    return await asyncio.to_thread(send)


async def test_every_route_form_and_api_method_declares_its_roles_and_what_it_releases(monkeypatch):
    build, built = server.application, []
    monkeypatch.setattr(server, "application", lambda *arguments: built.append(build(*arguments)) or built[0])
    async with served():
        names = {route.name for route in built[0]._app.routes}

    on_server = {name for name, row in OPERATIONS.items() if row.rule is not None}
    assert {*names, *form_actions(), *http_methods()} - {*on_server, *permissions.PUBLIC} == set()
    assert not permissions.allows(ROLES, "models.predict", is_assigned=True)
    assert not permissions.allows(ROLES, "an.action.without.a.row", is_assigned=True)


@pytest.mark.parametrize(
    ("role", "is_assigned", "expected"),
    [
        ("viewer", True, {"metrics"}),
        ("auditor", True, {"metrics", "records"}),
        ("analyst", False, set()),
        ("analyst", True, {"metrics", "results"}),
        ("approver", True, {"metrics", "records", "values"}),
    ],
)
def test_each_role_gets_only_its_kinds_of_release(role, is_assigned, expected):
    allowed = [action for action in OPERATIONS if permissions.allows([role], action, is_assigned=is_assigned)]

    assert {OPERATIONS[action].releases for action in allowed} == {"nothing", "ledger", *expected}


async def test_each_role_can_submit_only_its_forms():
    async with study_cluster(1) as net, dashboard(net.cluster) as (m1, login, _):
        study, query, job = (await net.start()).hex(), (await net.ask()).hex(), await proposed(m1)
        terms = Propose("a", bytes(32), bytes(32), 0, (), "", Amount(1, 1), 1, 1)
        task = (await say(net.cluster, "m1", "tasks", "propose", terms)).hex()
        # No method takes all of these, so nothing changes.
        fields = {"study": study, "query": query, "job": job, "model": job, "task": task}

        for role, expected in FORMS.items():
            browser = await signed_in(m1, login, role, roles=[role])
            statuses = {}
            for action in form_actions():
                # An assignment is checked only in a valid form.
                subject = OPERATIONS[action].rule.assigned if role == "analyst" else None
                sent = {subject: fields[subject]} if subject else fields
                if subject and action == "stats.ask":
                    sent["kind"] = "count"
                if subject and action == "stats.repeat":
                    sent["query"] = query
                statuses[action] = (await browser.open(f"/do/{action}", sent))[0]

            permitted = {action for action, status in statuses.items() if status != 403}
            assert {action for action in permitted if not action.startswith("approvals.")} == set(expected.split())
            assert bool(permitted) == bool(expected)
            assert set(statuses.values()) <= {403, 422}
            for path in (f"/jobs/{job}/log.txt", f"/jobs/{job}/models/0", f"/queries/{query}/result.csv"):
                assert (await browser.open(path))[0] == 403, (role, path)
            assert (await browser.open("/uploads/rows.csv", {"a": 1}))[0] == (200 if role == "analyst" else 403)


async def test_pages_show_each_role_only_its_forms_and_content(monkeypatch):
    monkeypatch.setattr(pages, "FRESH_S", 60)
    async with study_cluster(1) as net, dashboard(net.cluster) as (m1, login, owner):
        (m1.folder.root / "data").mkdir(exist_ok=True)
        (m1.folder.root / "rows.csv").rename(m1.folder.root / "data" / "oncology.csv")
        active = (await net.propose()).hex()
        await net.approve("m1", "data/oncology.csv")
        study, job, status = (await net.propose(name="b")).hex(), await proposed(m1), m1.up.backend.status
        private = {"worked_on": job, "trouble": "row 3: Jane", "notes": ["category Doe"]}
        private["warnings"] = [f"cannot read {m1.folder.root}/keys/data.key: restore it"]
        monkeypatch.setattr(m1.up.backend, "status", lambda: status() | private)
        paths = (*PAGES, f"/jobs/{job}", f"/studies/{study}", f"/studies/{active}")
        secrets = ("Jane", "Doe", "oncology", str(m1.folder.root), 'name="data@"', "allow_without_me")

        # Each user asks while the pages of the one before are in the cache.
        text = "".join([(await owner.open(path))[2] for path in paths])
        assert all(secret in text for secret in secrets[:-1])
        for role in ("approver", "analyst", "viewer"):
            browser = await signed_in(m1, login, role, roles=[role])
            replies = [await browser.open(path) for path in paths]
            text = "".join(page for _, _, page in replies)

            assert {code for code, _, _ in replies} == {200}
            # An approver sees notes, and which files are in use.
            assert [one for one in secrets if one in text] == (["Doe", "oncology"] if role == "approver" else []), role
            assert set(re.findall(r'action="/do/([\w.]+)"', text)) <= set(FORMS[role].split())
            assert ("/do/studies.refuse" in text) == (role == "approver")


async def test_an_approver_chooses_only_among_registered_data_sets(tmp_path):
    async with study_cluster(1) as net, dashboard(net.cluster) as (m1, login, _):
        (m1.folder.root / "data").mkdir(exist_ok=True)
        rows = (m1.folder.root / "rows.csv").rename(m1.folder.root / "data" / "rows.csv")
        await add_rows(net.cluster, "m1/registered", rows.read_text(), tmp_path)
        study = (await net.propose()).hex()
        both = await signed_in(m1, login, "carol", roles=["approver", "analyst"])
        fields = {"study": study, "data_set": "m1/registered"}

        for refused in (
            {"study": study, "data": "data/rows.csv"},
            {"study": study, "data@": await upload(both, "rows.csv", rows.read_bytes())},
            {"study": study, "data_set": "unregistered"},
            {"study": study, "data_set": "registered/../../data/rows.csv"},
            {**fields, "allow_without_me": "yes"},
        ):
            assert (await both.open("/do/studies.approve", refused))[0] == 403, refused
        assert (await both.open("/do/studies.approve", {"study": study, "data[]": "data/rows.csv"}))[0] == 422
        assert (await both.open("/do/studies.propose", {"file": str(m1.folder.settings)}))[0] == 403
        assert (await both.open("/do/programs.allow", {"which": str(rows.parent)}))[0] == 422
        await confirmed(both, "studies.approve", fields)

        assert net.read("m1", "study", study=study)["sites"]["m1"]["data_sets"] == ["m1/registered"]


async def test_an_analyst_gets_results_only_of_its_own_studies_in_all_their_versions():
    async with study_cluster(1) as net, dashboard(net.cluster) as (m1, login, _), Member(m1.folder.root) as admin:
        write_genesis(net.cluster)
        ann, ben = [await signed_in(m1, login, name, roles=["analyst"]) for name in ("ann", "ben")]
        first = await net.start()
        early = await net.ask()
        await net.ended(early)
        second = await net.start(amends=first, quota=50)
        late = await net.ask()
        await net.ended(late)

        async def sees(browser):
            downloads = [(await browser.open(f"/queries/{id_.hex()}/result.csv"))[0] for id_ in (early, late)]
            return [*downloads, "Rows used" in (await browser.open(f"/queries/{late.hex()}"))[2]]

        await admin.users.assign("ann", studies=[second.hex()[:8]])
        assert [await sees(ann), await sees(ben)] == [[200, 200, True], [403, 403, False]]
        await admin.users.unassign("ann", studies=[first.hex()])
        assert await sees(ann) == [403, 403, False]


async def test_an_analyst_is_assigned_to_its_proposal_which_still_needs_an_approver():
    async with study_cluster(1, analyst=False) as net, dashboard(net.cluster) as (m1, login, _):
        ann = await signed_in(m1, login, "ann", roles=["analyst"])
        async with Member(m1.folder.root) as admin:
            text = await admin.studies.file((await net.propose()).hex())

        _, _, error = await ann.open("/do/studies.propose", {"file@": await upload(ann, "bad.toml", b"{")})
        _, _, question = await ann.open("/do/studies.propose", {"file@": await upload(ann, "s.toml", text)})
        _, headers, _ = await ann.confirm(
            "/do/studies.propose", {"file@": await upload(ann, "s.toml", text), "_back": "/{id}"}
        )

        study = headers["Location"][1:]
        assert ">bad.toml is not valid TOML" in error
        shown = dict(re.findall("<dt>(.*?)</dt><dd>(.*?)</dd>", question))
        terms = tomllib.loads(text)
        assert shown["Columns"].split(", ") == list(terms["columns"])
        assert (shown["Purpose"], shown["Expires"]) == (terms["purpose"], str(terms["expires"]))
        assert (shown["Data owners"], shown["Disclosure rules"]) == ("m1", "guarded")
        assert Users(m1.folder).get("ann").assigned == (study,)
        assert net.read("m1", "study", study=study)["awaited"] == ["m1"]
        assert (await ann.open("/do/studies.approve", {"study": study}))[0] == 403
        assert (await ann.open("/do/jobs.propose", {"file@": await upload(ann, "job.toml", b"")}))[0] == 403


async def test_an_analyst_acts_only_on_its_own_jobs():
    async with served() as (m1, login, _), Member(m1.folder.root) as admin:
        job, ann = await proposed(m1), await signed_in(m1, login, "ann", roles=["analyst"])
        status, _, text = await ann.open("/do/jobs.withdraw", {"job": job})
        assert (status, f"this job ({job[:8]}). The operator can assign ann" in text) == (403, True)
        assert "/do/jobs.withdraw" not in (await ann.open(f"/jobs/{job}"))[2]

        await admin.users.assign("ann", jobs=[job[:8]])

        assert "/do/jobs.withdraw" in (await ann.open(f"/jobs/{job}"))[2]
        assert (await ann.open(f"/jobs/{job}/models/0"))[0] == 404
        assert (await ann.confirm("/do/jobs.withdraw", {"job": job[:8]}))[0] in (200, 303)
        assert (await admin.jobs.get(job))["state"] == "withdrawn"


async def test_losing_a_role_ends_open_streams_and_applies_to_the_session(monkeypatch):
    monkeypatch.setattr(pages, "FRESH_S", 0.02)
    async with served() as (m1, login, _):
        bob = await signed_in(m1, login, "bob", roles=["admin"])

        async with raw(bob, "GET /jobs?live") as (_, stream):
            await stream.readuntil(b"No jobs yet")
            Users(m1.folder).set_roles("bob", ["auditor"])
            job = await proposed(m1)
            assert b"heart" not in await stream.read()

        assert [(await bob.open(*request))[0] for request in (["/"], ["/do/jobs.withdraw", {"job": job}])] == [200, 403]


async def test_only_an_assigned_analyst_gets_a_jobs_model_and_exact_metrics(tmp_path):
    job_file = {"name": "a", "purpose": "tests", "rounds": 2, "recipe": {**RECIPE, "label": "disease"}}
    (tmp_path / "job.json").write_text(json.dumps(job_file))
    async with Cluster(1, network="memory") as cluster, dashboard(cluster) as (m1, login, _):
        await add_rows(cluster, "m1/trial", write_trial(tmp_path / "table.csv", trial_rows(1)).read_text(), tmp_path)
        ann, ben = [await signed_in(m1, login, name, roles=["analyst"]) for name in ("ann", "ben")]
        async with Member(m1.folder.root, say=lambda _: None) as admin:
            job = (await admin.jobs.propose(tmp_path / "job.json")).id
            await admin.jobs.approve(job, data_set="trial")
            await admin.users.assign("ann", jobs=[job])
        await cluster.until(lambda: m1.up.backend.jobs(None)[0]["state"] == "done", 120)

        for browser, is_assigned in ((ann, True), (ben, False)):
            page, comparison = [(await browser.open(path))[2] for path in (f"/jobs/{job}", f"/jobs/compare?job={job}")]
            assert [", this member" in page, "/models/" in page, "local%3A" in comparison] == [is_assigned] * 3
            models = (await browser.open("/jobs/models"))[2]
            own_score = re.search(r'<td>[\d.]+ <span class="quiet">AUC</span></td>', models)
            assert (own_score is not None) == is_assigned
            async with raw(browser, f"GET /jobs/{job}/models/1") as (status, _):
                assert status == (200 if is_assigned else 403)
