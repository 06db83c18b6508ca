"""The HTTP API of real members, used over HTTP without the Python client."""

import hashlib
import io
import json
import re
import tempfile
import zipfile
from contextlib import asynccontextmanager, closing
from datetime import UTC, datetime
from pathlib import Path

import httpx2
import pytest
from starlette.requests import Request

from node.analytics.data.drafting import draft_plan
from node.api import InvalidArgument, Member
from node.api.http.methods import BODY_BYTES_MAX, PREFIX, http_method, path_of
from node.api.shapes import Job, Study
from node.api.statistics.result_pages import verify_result
from node.app.authoring.files.jobfile import JobFile
from node.app.authoring.files.studyfile import new_study, study_text
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.users import Users
from node.app.operations.arguments import Texts
from node.app.operations.table import http_methods
from node.edge.rpc.actor import Actor, acting_as
from node.ledger.protocol import LATEST
from node.tables import file_source
from node.testing.cluster import Cluster
from node.web.api.operations import HANDLERS
from node.web.uploads import UploadFailed, Uploads
from tests.members.test_validation import RECIPE
from tests.members.test_web import dashboard, eventually
from tests.members.test_web_studies import write_genesis
from tests.tools.inline_statistics import inline_statistics, statistics_processes  # noqa: F401
from tests.tools.sharing import add_rows
from tests.tools.trial_rows import trial_rows, write_trial

pytestmark = pytest.mark.usefixtures("inline_statistics")

UNKNOWN = "f" * 64
QUERIES = {
    "stats.count": {},
    "stats.table1": {"variables": ["age", "sex"], "by": "arm"},
    "stats.crosstab": {"row": "sex", "column": "arm"},
    "stats.histogram": {"column": "age"},
    "stats.glm": {"formula": "disease ~ age + sex", "family": "binomial"},
    "stats.km": {"time": "days", "event": "died", "event_level": 1},
    "stats.cox": {"formula": "Surv(days, died) ~ arm"},
}
READING = {
    *("member.status", "member.whoami", "calls.wait", "studies.list", "studies.get", "studies.file"),
    *("stats.list", "stats.get", "jobs.list", "jobs.get", "models.list", "model_cards.create", "data.catalog"),
    *("linkages.list", "agreements.list", "agreements.get", "requests.list", "requests.get"),
    *("contracts.list", "contracts.get", "tasks.list", "tasks.get", "resources.get", "ledger.statement"),
}
ANALYSIS = {
    *(*QUERIES, "stats.validate", "stats.result", "stats.download", "stats.cancel", "studies.propose", "studies.amend"),
    "studies.refresh",
    *("tasks.run", "tasks.result", "tasks.download", "tasks.stop", "tasks.logs", "tasks.retry"),
    *("jobs.propose", "jobs.continue_from", "jobs.start", "jobs.stop", "jobs.withdraw"),
    *("jobs.propose_again", "jobs.abandon"),
    *("stats.repetitions", "stats.repeat", "stats.mixed", "stats.ordinal"),
    *("stats.correlation", "models.download", "programs.get", "jobs.changes", "uploads"),
}
DECISIONS = {
    *("agreements.withdraw", "requests.refuse", "requests.revoke", "requests.review", "contracts.check"),
    *("tasks.stop", "tasks.submissions", "tasks.approve", "tasks.refuse"),
    *("permits.list", "permits.show", "permits.stop", "permits.stop_data", "permits.confirm", "permits.accept"),
    *("linkages.get", "linkages.propose", "linkages.approve", "linkages.refuse", "linkages.stop"),
    *("member.waiting", "data.choices", "studies.review", "studies.approve", "studies.refuse", "studies.withdraw"),
    *("stats.approve", "stats.refuse", "jobs.approve", "jobs.refuse", "jobs.leave", "jobs.stop", "jobs.withdraw"),
    *(
        "jobs.abandon",
        "jobs.changes",
        "programs.get",
        "programs.allow",
        "privacy.charge_summary",
        "approvals.list",
        "approvals.confirm",
        "approvals.discard",
    ),
}
PERMITTED = {
    "viewer": READING,
    "auditor": READING | {"audit.trail", "audit.export", "permits.list"},
    "analyst": READING | ANALYSIS,
    "approver": READING | DECISIONS,
    "admin": {*http_methods(), "uploads"},
}


class Person:
    def __init__(self, http, member, name, *roles):
        users = Users(member.folder)
        users.add(name, roles)
        self.http, self.headers = http, {"Authorization": f"Bearer {users.issue(name, 'token', 600)}"}
        self.received = []

    async def post(self, method, **arguments):
        reply = await self.http.post(path_of(method), json=arguments, headers=self.headers)
        self.received.append(reply.content)
        if reply.status_code == 202 and (poll := reply.json()["poll"])["method"] == "calls.wait":
            return await self.post(poll["method"], **poll["arguments"])
        return reply

    async def upload(self, content):
        return await self.http.post(f"{PREFIX}/uploads/file", content=content, headers=self.headers)

    async def call(self, method, **arguments):
        """The result, after confirming and polling."""
        reply = await self._polled(method, **arguments)
        if reply.status_code == 409:
            reply = await self._polled(method, **arguments, confirmed=reply.json()["error"]["digest"])
        assert reply.status_code == 200, reply.text
        return reply.content if http_method(method).result is bytes else reply.json()["result"]

    async def _polled(self, method, **arguments):
        reply = await self.post(method, **arguments)
        while reply.status_code == 202:
            reply = await self.post(reply.json()["poll"]["method"], **reply.json()["poll"]["arguments"])
        return reply

    async def error(self, method, **arguments):
        reply = await self._polled(method, **arguments)
        return reply.status_code, reply.json()["error"]["type"], reply.json()["error"]["message"]


class Site:
    """The member m1, with the data set `trial`."""

    def __init__(self, cluster, http, table):
        self.cluster, self.member, self.http, self.table = cluster, cluster["m1"], http, table
        self.analyst, self.other = self.person("ana", "analyst"), self.person("otto", "analyst")
        self.approver = self.person("abe", "approver")

    def person(self, name, role):
        return Person(self.http, self.member, name, role)

    def study_text(self):
        draft = draft_plan(file_source(self.table))
        return study_text(new_study("Trial", draft, ["m1"], ["m1"], datetime.now(UTC).date()))

    async def study(self, edit=lambda text: text):
        study = (await self.analyst.call("studies.propose", text=edit(self.study_text())))["id"]
        await self.approver.call("studies.approve", study=study, data_set="trial")
        return study

    def events(self, event):
        files = AuditTrail(self.member.folder).files()
        entries = [json.loads(line) for path in files for line in path.read_text().splitlines()]
        return [entry for entry in entries if entry["event"] == event]


@pytest.fixture
def site(tmp_path):
    @asynccontextmanager
    async def start(members=1, **web):
        table = write_trial(tmp_path / "table.csv", trial_rows(1))
        async with (
            Cluster(members, network="memory") as cluster,
            dashboard(cluster, **web) as (_, login, _),
            httpx2.AsyncClient(base_url=login.address, timeout=60, trust_env=False) as http,
        ):
            write_genesis(cluster)
            await add_rows(cluster, "m1/trial", table.read_text(), tmp_path)
            yield Site(cluster, http, table)

    return start


def job_file(**changes):
    recipe = {**RECIPE, "label": "disease"}
    return {"name": "Disease", "purpose": "tests", "participants": ["m1"], "rounds": 1, "recipe": recipe, **changes}


async def test_every_method_is_permitted_to_exactly_its_roles(site):
    samples = {"format": "csv", "job": UNKNOWN, "participants": ["m1"], "data_set": "trial"}

    async with site() as net:
        for role, expected in PERMITTED.items():
            person, permitted = net.person(role, role), set()
            for name in http_methods():
                method = http_method(name)
                arguments = {key: samples.get(key, UNKNOWN) for key in method.required}
                arguments |= {key: ["m1"] for key, hint in method.required.items() if hint is Texts}
                arguments |= {"study": UNKNOWN} if "study" in method.optional else {}
                reply = await person.post(name, **(arguments | {"job": {}} if name == "jobs.propose" else arguments))
                asks = (409,) if name in ("sharing.authorize", "sharing.fetch") else ()
                assert reply.status_code in (200, 403, 404, 422, *asks), (name, reply.text)
                assert "invalid arguments" not in reply.text
                permitted |= {name} if reply.status_code != 403 else set()
            permitted |= {"uploads"} if (await person.upload(b"")).status_code != 403 else set()

            assert permitted == expected, role
            assert set((await person.call("member.whoami"))["methods"]) == expected - {"uploads"}

        for path in (*map(path_of, http_methods()), f"{PREFIX}/uploads/file", f"{PREFIX}/other"):
            assert (await net.http.post(path, json={})).json()["error"]["type"] == "Unauthorized"


@pytest.mark.usefixtures("statistics_processes")
async def test_an_analyst_proposes_queries_and_downloads_with_json_alone(site, tmp_path):
    async with site() as net:
        analyst, approver = net.analyst, net.approver
        study = (await analyst.call("studies.propose", text=net.study_text()))["id"]
        assert "is waiting for m1" in (await analyst.error("stats.count"))[2]
        assert [each["id"] for each in (await approver.call("member.waiting"))["studies"]] == [study]
        assert await approver.call("data.choices") == {"data_sets": ["m1/trial"], "files": []}
        unconfirmed = await approver.error("studies.approve", study=study, data_set="trial", confirmed="0" * 64)
        assert unconfirmed[:2] == (409, "Question")
        await approver.call("studies.approve", study=study[:8], data_set="trial")

        results = {method: await analyst.call(method, **arguments) for method, arguments in QUERIES.items()}
        mean = (await analyst.call("stats.glm", formula="age ~ 1", wait_s=0))["report"]["tables"][0]["rows"][0][1]
        fit = results["stats.glm"]["id"]
        files = {
            kind: await analyst.call("stats.download", query=fit, format=kind)
            for kind in ("html", "xlsx", "csv", "svg", "txt", "json")
        }

        assert {result["report"]["json"]["rows"] for result in results.values()} == {200}
        assert mean["value"] == pytest.approx(sum(row[0] for row in trial_rows(1)) / 200)
        assert json.loads(files["json"]) == results["stats.glm"]["report"]["json"]
        assert "xl/workbook.xml" in zipfile.ZipFile(io.BytesIO(files["xlsx"])).namelist()
        assert (b"<svg" in files["svg"], b"age" in files["csv"], b"age" in files["txt"]) == (True, True, True)
        (tmp_path / "fit.html").write_bytes(files["html"])
        verify_result(tmp_path / "fit.html", genesis=net.member.folder.genesis)
        downloads = [entry for entry in net.events("downloaded") if entry["fields"]["query"] == fit]
        assert [(entry["person"], entry["fields"]["study"]) for entry in downloads] == [("ana", study)] * 6
        assert [entry["fields"]["format"] for entry in downloads] == [*files]
        assert [entry["fields"]["query"] for entry in net.events("result-read")].count(fit) == 1
        assert "cholesterol" in (await analyst.error("stats.glm", formula="age ~ cholestrol"))[2]

        amendment = await analyst.call("studies.amend", text=await analyst.call("studies.file"), k=7)
        assert (await analyst.call("studies.get"))["awaited"] == ["m1"]
        await approver.call("studies.approve", study=amendment["id"])
        assert (await analyst.call("stats.count"))["report"]["json"]["rows"] == 200


async def test_an_amendment_to_an_exact_study_needs_acceptance_and_permits_conditions(site):
    async with site() as net:
        await net.study()
        assert "age >= 50" in (await net.analyst.error("stats.count", where=["age >= 50"]))[2]
        study = (await net.analyst.call("studies.amend", disclosure="exact"))["id"]

        assert "--accept-exact" in (await net.approver.error("studies.approve", study=study))[2]
        await net.approver.call("studies.approve", study=study, accept_exact=True)

        assert "not meeting age >= 50" in json.dumps(await net.analyst.call("stats.count", where=["age >= 50"]))


async def test_an_analyst_cannot_use_another_analysts_study(site):
    async with site() as net:
        study = await net.study()
        query = (await net.analyst.call("stats.count"))["id"]
        own = (await net.other.call("studies.propose", text=net.study_text()))["id"]

        for length in (6, 64):
            for method, arguments in (
                *QUERIES.items(),
                ("stats.validate", {"model": "f"}),
                ("stats.repetitions", {}),
                ("stats.repeat", {"query": query}),
                ("studies.amend", {}),
            ):
                assert (await net.other.error(method, **arguments, study=study[:length].upper()))[0] == 403
            for method, arguments in (
                ("stats.result", {}),
                ("stats.cancel", {}),
                ("stats.download", {"format": "csv"}),
            ):
                assert (await net.other.error(method, **arguments, query=query[:length]))[0] == 403

        assert f"study {own[:8]} is waiting" in (await net.other.error("stats.count"))[2]
        assert (await net.analyst.call("studies.get"))["used"] == 1


async def test_a_result_that_cannot_be_recorded_is_withheld_without_naming_the_cause(site):
    async with site() as net:
        await net.study()
        query, trail = (await net.analyst.call("stats.count"))["id"], net.member.folder.audit
        trail.rename(trail.with_name("moved"))
        trail.write_text("")

        status, kind, message = await net.analyst.error("stats.result", query=query)
        assert (status, kind, "audit" in message) == (500, "ServerError", False)
        assert (await net.analyst.error("stats.download", query=query, format="csv"))[0] == 503


async def test_an_unlisted_query_of_an_analyst_waits_for_an_approver_of_its_own_member(site):
    async with site() as net:
        await net.study(lambda text: re.sub(r"queries = .*", 'queries = ["count"]', text))
        reply = await net.analyst.post("stats.histogram", column="age", wait_s=0)
        query = reply.json()["poll"]["arguments"]["query"]
        # The daemon looks at the older query first.
        await net.analyst.call("stats.count")

        assert (reply.status_code, (await net.analyst.call("stats.get", query=query))["state"]) == (202, "waiting")
        assert (await net.analyst.error("stats.approve", query=query))[0] == 403
        assert [each["id"] for each in (await net.approver.call("member.waiting"))["queries"]] == [query]
        await net.approver.call("stats.approve", query=query)
        assert (await net.analyst.call("stats.result", query=query))["report"]["json"]["rows"] == 200

        async with Member(net.member.folder.root, say=lambda _: None) as on_the_server:
            assert (await on_the_server.stats.within(60).histogram("age")).json["rows"] == 200


async def test_a_job_waits_for_an_approver_and_only_its_analyst_gets_the_model(site):
    async with site() as net:
        analyst, root = net.analyst, net.member.folder.root
        job = (await analyst.call("jobs.propose", job=job_file()))["id"]
        assert [each["approved"] for each in (await net.approver.call("member.waiting"))["jobs"]] == [[]]
        await net.approver.call("jobs.approve", job=job, data_set="trial")
        jobs = net.member.up.backend.jobs
        await net.cluster.until(lambda: jobs(None)[0]["state"] == "done" and jobs(None)[0]["model_path"], 120)

        details, model = await analyst.call("jobs.get", job=job), await analyst.call("models.download", model=job[:8])
        versions = await analyst.call("models.list", job=job)
        assert hashlib.sha256(model).hexdigest() == details["model"]
        assert b"Disease" in await analyst.call("model_cards.create", job=job)
        assert (details["model_path"], details["notes"]) == (None, [])
        assert {each["here"] for each in (*details["figures"], *versions)} == {None}
        assert any(each["here"] for each in await net.approver.call("models.list", job=job))
        assert [entry["fields"]["job"] for entry in net.events("downloaded")] == [job, job]
        for method in ("jobs.continue_from", "jobs.start", "jobs.stop", "jobs.withdraw", "model_cards.create"):
            assert (await net.other.error(method, job=job[:8]))[0] == 403
        for name in (job, f"{job[:8]}/1"):
            assert (await net.other.error("models.download", model=name))[0] == 403

        study = await net.study()
        assert (await analyst.call("stats.validate", model=job[:8]))["report"]["json"]["rows"] > 0
        Users(net.member.folder).assign("otto", "study", study)
        assert "not assigned to this job" in (await net.other.error("stats.validate", model=job[:8]))[2]

        assert (await analyst.error("jobs.continue_from", job=job, participants=["m2"]))[0] == 403
        continued = (await analyst.call("jobs.continue_from", job=job))["id"]
        assert (await analyst.call("jobs.get", job=continued))["approved"] == []
        await analyst.call("jobs.withdraw", job=continued)

        for path in root.rglob("*.safetensors"):
            path.write_bytes(b"damaged")
        assert (await analyst.error("models.download", model=job))[0] == 422
        await analyst.call("member.status")
        await analyst.call("jobs.list")
        assert not [reply for reply in analyst.received if str(root).encode() in reply]


async def test_an_analyst_cannot_end_the_members_part_in_another_members_job(site):
    async with site(members=2) as net:
        proposal = JobFile.read(Path("job"), job_file(participants=["m1", "m2"])).check(Path("job")).call(LATEST)
        proposed = await net.cluster["m2"].submit("training", *proposal)
        await net.cluster.until_height(proposed.height)
        Users(net.member.folder).assign("ana", "job", job := proposed.receipt.transaction.hex())

        for method in ("jobs.withdraw", "jobs.stop"):
            assert (await net.analyst.error(method, job=job))[:2] == (403, "Forbidden")


async def test_notes_on_the_data_reach_approvers_but_not_analysts(site):
    async with site() as net:
        study = (await net.analyst.call("studies.propose", text=net.study_text()))["id"]
        await net.approver.call("studies.approve", study=study, data_set="trial", omit=["cholesterol"])

        assert (await net.approver.call("studies.get", study=study))["notes"]
        assert (await net.analyst.call("studies.get"))["notes"] == []
        assert not {"trouble", "notes", "failures", "warnings", "keys"} & set(await net.analyst.call("member.status"))


async def test_no_path_in_a_request_is_opened(site, tmp_path):
    (secret := tmp_path / "secret.py").write_text("SECRET = 1\n")
    async with site() as net:
        admin, study = net.person("root", "admin"), await net.study()
        program = {"kind": "program", "file": str(secret)}
        attempts = (
            ("studies.propose", {"file": str(secret)}),
            ("studies.amend", {"file": str(secret)}),
            ("studies.amend", {"data": str(net.table)}),
            ("studies.approve", {"study": study, "data": str(net.table)}),
            ("studies.review", {"study": study, "data": "data/../node.toml"}),
            ("jobs.approve", {"job": UNKNOWN, "data": str(net.table)}),
            ("jobs.propose", {"job": job_file(recipe={**RECIPE, "model": program})}),
            ("jobs.propose", {"job": job_file(), "start": "/etc/hostname"}),
            ("stats.validate", {"model": "model.safetensors"}),
            ("models.download", {"model": "../model.safetensors"}),
            ("programs.get", {"job": str(secret)}),
        )

        for method, arguments in attempts:
            status, _, message = await admin.error(method, **arguments)
            assert status == 422
            assert re.search("invalid arguments|is in data/|cannot name a file|upload has expired", message), message


async def test_bad_requests_get_json_errors(site):
    async with site() as net:
        headers = net.analyst.headers
        for content in (b"{", b"[]", b"[" * 100_000, b'{"study": "\\ud800"}', b'{"wait_s": 41}', b'{"wait_s": NaN}'):
            reply = await net.http.post(path_of("stats.count"), content=content, headers=headers)
            assert (reply.status_code, reply.json()["error"]["type"]) == (422, "InvalidArgument")
        large = await net.analyst.error("studies.propose", text="#" * BODY_BYTES_MAX)
        invalid = await net.analyst.error("studies.propose", text="=")

        assert large[:2] == (413, "TooLarge")
        assert invalid[2].startswith("study.toml is not valid TOML")
        assert "robust: must be a boolean" in (await net.analyst.error("stats.glm", formula="a ~ b", robust="no"))[2]
        assert (await net.analyst.error("data.export"))[:2] == (404, "NotFound")
        assert (await net.http.get(path_of("jobs.list"), headers=headers)).status_code == 405


async def test_uploads_are_private_bounded_for_each_user_and_deleted_after_their_call(site, tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))

    def staged():
        return sorted(path.read_bytes() for path in tmp_path.glob("lepton-uploads-*/*"))

    async with site(upload_bytes=10) as net:
        token = (await net.analyst.upload(b"ana")).json()["result"]
        assert (await net.other.upload(b"x" * 11)).json()["error"]["type"] == "TooLarge"
        for digit in b"123456":
            await net.other.upload(bytes([digit]) * 10)
        assert "expired" in (await net.other.error("jobs.propose", job=job_file(), start=token))[2]
        assert staged() == [b"3" * 10, b"4" * 10, b"5" * 10, b"6" * 10, b"ana"]

        await net.analyst.error("jobs.propose", job={}, files=[token])
        await net.analyst.error("studies.propose", text="=")
        assert len(staged()) == 4

        async def interrupted():
            yield b"half"
            await eventually(lambda: len(list(tmp_path.glob("lepton-uploads-*"))) == 5)
            raise ConnectionAbortedError

        with pytest.raises((ConnectionAbortedError, httpx2.TransportError)):
            await net.analyst.upload(interrupted())
        await eventually(lambda: len(list(tmp_path.glob("lepton-uploads-*"))) == 4)


async def test_the_files_of_a_users_proposals_are_bounded_for_a_day():
    uploads = Uploads(bytes_max=10)

    async def propose(error=None):
        async def receive():
            return {"type": "http.request", "body": b"x" * 10}

        token = await uploads.store(Request({"type": "http", "headers": [], "path_params": {"name": "f"}}, receive))
        with uploads.charging([token]):
            if error is not None:
                raise error

    with closing(uploads):
        with acting_as(Actor("ana", "api")):
            with pytest.raises(InvalidArgument):
                await propose(InvalidArgument("a failed proposal stores nothing"))
            for _ in range(4):
                await propose()
            with pytest.raises(UploadFailed, match="at most 40 bytes"):
                await propose()
        with acting_as(Actor("otto", "api")):
            await propose()


async def test_a_user_who_is_removed_during_a_call_gets_no_reply(site, monkeypatch):
    async with site() as net:

        def remove_then_answer(request, member):
            Users(net.member.folder).remove("ana")
            return member.status()

        monkeypatch.setitem(HANDLERS, "member.status", remove_then_answer)

        assert (await net.analyst.error("member.status"))[:2] == (401, "Unauthorized")


async def test_a_result_on_a_page_is_in_the_audit_trail(site):
    async with site() as net:
        await net.study()
        query = (await net.analyst.call("stats.count"))["id"]
        await net.http.get("/enter", params={"token": Users(net.member.folder).issue("ana", "link", 600)})

        assert (await net.http.get(f"/queries/{query}")).status_code == 200
        assert (await net.http.get("/requests/ff?live")).status_code == 404
        entry = net.events("result-read")[-1]
        assert (entry["via"], entry["fields"]["query"]) == ("dashboard", query)


async def test_the_openapi_document_has_every_method_and_resolves_its_references(site):
    async with site() as net:
        reply = await net.http.get(f"{PREFIX}/openapi.json", headers=net.analyst.headers)
    paths, schemas = reply.json()["paths"], reply.json()["components"]["schemas"]

    assert {PREFIX + path for path in paths} == {*map(path_of, http_methods()), f"{PREFIX}/uploads/{{name}}"}
    assert set(re.findall(r'"#/components/schemas/([^"]+)"', reply.text)) == set(schemas)
    assert schemas["StatsGlmArguments"]["required"] == ["formula"]
    # A new field needs a decision on who may see it: see `http_shapes`.
    assert set(schemas["Job"]["properties"]) == set(Job.__annotations__)
    assert set(schemas["Study"]["properties"]) == set(Study.__annotations__)
