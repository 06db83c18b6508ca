"""Drafting and predicting in the dashboard, and whose rows each role can reach with them."""

import asyncio
import csv
import html
import json
import re
from contextlib import asynccontextmanager

import pytest

from node.api import Member
from node.api.remote.member import RemoteMember
from node.app.authoring.drafts.script import draft_script
from node.app.folder.users import Users
from node.base.errors import ExplainedError
from node.learning.worker.local_state import local_beside
from node.testing.cluster import Cluster
from node.web import scoring
from tests.members.test_web import EVIL, approve_job, dashboard
from tests.members.test_web_access import signed_in
from tests.members.test_web_roles import upload
from tests.tools.sharing import add_rows

pytestmark = pytest.mark.tier("release")

SETTINGS = {"learning": {"unconfined": True}}
STORED = "age,ward,ill\n" + "".join(
    f"{20 + at % 60},secret{at % 2},{int(at % 60 > 30 or at == 1)}\n" for at in range(300)
)
OWN = STORED.replace("secret", "own")
RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age"}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 2, "batch_rows": 32, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
}
PROGRAM = """
import torch

def build_model(config):
    return torch.nn.Linear(config["inputs"], config["outputs"])
"""
SCRIPT = """
import lepton, torch

open(lepton.data_path()).close()
model = torch.nn.Sequential(torch.nn.Linear(1, 1), torch.nn.Linear(1, 1))
optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
for epoch in lepton.rounds(model, examples=10, default=1, exclude=["1.*"]):
    model(torch.ones(1)).backward()
    optimizer.step()
"""


@asynccontextmanager
async def member_with_rows(tmp_path):
    """A member with the data set `m1/patients` and the file data/rows.csv, its admin, and the analyst ann."""
    async with Cluster(1, network="memory", settings=SETTINGS) as cluster, dashboard(cluster) as (m1, login, admin):
        m1.write_keys()
        await add_rows(cluster, "m1/patients", STORED, tmp_path)
        (m1.folder.root / "data").mkdir(exist_ok=True)
        (m1.folder.root / "data/rows.csv").write_text(STORED)
        yield cluster, login, admin, await signed_in(m1, login, "ann", roles=["analyst"])


async def trained(cluster, file, **approval):
    """Train the job, and assign ann to it."""
    m1 = cluster["m1"]
    async with Member(m1.folder.root, say=lambda _: None) as client:
        job = (await client.jobs.propose(file)).id
        await client.jobs.approve(job, "data/rows.csv", **approval)
        await client.users.assign("ann", jobs=[job])
    await cluster.until(lambda: m1.up.backend.jobs(None)[0]["state"] == "done", 180)
    return job


def job_file(tmp_path, **recipe):
    job = {"name": "Illness", "purpose": "tests", "rounds": 2, "recipe": RECIPE | recipe}
    (tmp_path / "job.json").write_text(json.dumps(job))
    return tmp_path / "job.json"


def job_text(page):
    return html.unescape(re.search(r'<textarea name="text"[^>]*>\n(.*?)</textarea>', page, re.S)[1])


def download_link(page):
    return re.search(r'href="(/predictions/[^"]+)"', page)[1]


async def submit(user, fields, action="jobs.new"):
    """Submit a draft's form, and follow the redirect. Returns the fields that name the draft, and its page."""
    status, headers, page = await user.open(f"/do/{action}", fields)
    assert status == 303, page
    status, _, page = await user.open(headers["Location"])
    assert status == 200, page
    return {"draft": headers["Location"].split("/")[3], "participants[]": "m1"}, page


async def reviewed(user):
    """The fields of a new draft's review."""
    form, page = await submit(user, {"upload@": await upload(user, "own.csv", OWN), "label": "ill"})
    return form | {"label": "ill", "text": job_text(page)}


def left_out(page):
    return re.findall(r'name="without\[\]" value="(\w+)"[^>]* checked', page)


async def test_an_approver_may_accept_a_private_draft_with_ranges_from_the_rows(tmp_path):
    async with member_with_rows(tmp_path) as (cluster, login, _, _):
        bo = await signed_in(cluster["m1"], login, "bo", roles=["analyst", "approver"])
        form, _ = await submit(bo, {"upload@": await upload(bo, "own.csv", OWN)})
        form |= {"label": "ill", "epsilon": 4}

        _, stopped = await submit(bo, form)
        _, review = await submit(bo, {**form, "accept[]": "ranges-from-rows"})

    assert 'type="checkbox" name="accept[]" value="ranges-from-rows"' in stopped
    assert "ε = 4" in review
    assert 'type="hidden" name="accept[]" value="ranges-from-rows"' in review


async def test_an_analyst_drafts_from_an_upload_and_is_assigned_to_the_proposal(tmp_path):
    (tmp_path / "own.csv").write_text(OWN.replace("ward", EVIL))
    async with member_with_rows(tmp_path) as (cluster, _, _, ann), Member(cluster["m1"].folder.root) as client:
        source = {"upload@": await upload(ann, "own.csv", (tmp_path / "own.csv").read_bytes())}

        form, labels = await submit(ann, source)
        _, mistaken = await submit(ann, {**form, "label": "illness"})
        _, private = await submit(ann, {**form, "label": "ill", "epsilon": 4})
        accepting = {**form, "label": "ill", "epsilon": 4, "accept[]": "ranges-from-rows"}
        assert (await ann.open("/do/jobs.new", accepting))[0] == 403
        _, trees = await submit(ann, {**form, "label": "ill", "model": "trees"})
        _, review = await submit(ann, {**form, "label": "ill"})
        fields = [*form.items(), ("label", "ill"), ("text", job_text(review)), ("without[]", EVIL)]
        _, empty = await submit(ann, [*fields, ("without[]", "age")], "jobs.propose_draft")
        await ann.open("/do/jobs.propose_draft", fields)

        assert '<option value="ill">' in labels
        assert "own.csv has no column 'illness'; the closest one is 'ill'" in html.unescape(mistaken)
        assert ["ranges-from-rows" in page for page in (private, review)] == [True, False]
        assert "Every sum needs all participants" in trees
        assert EVIL not in labels + review + empty
        assert job_text(review) == (await client.jobs.draft(tmp_path / "own.csv", label="ill")).text("job.toml")
        assert "at least one input" in empty
        (summary,) = await client.jobs.list()
        job = await client.jobs.get(summary["id"])
        assert [column["name"] for column in job["recipe"]["columns"]] == ["age"]
        assert (job["state"], Users(cluster["m1"].folder).get("ann").assigned) == ("proposed", (job["id"],))
        assert "the upload has expired" in (await ann.open("/do/jobs.new", source))[2]
        assert "has been proposed" in (await ann.open("/do/jobs.propose_draft", fields))[2]


@pytest.mark.tier("release")
async def test_a_draft_names_the_registered_purposes_and_leads_to_the_jobs_once_it_is_proposed(tmp_path):
    async with member_with_rows(tmp_path) as (cluster, _, _, ann):
        root = cluster["m1"].folder.root
        async with Member(root) as client:
            await client.data.add(root / "data/rows.csv", "visits", label="Visits", purpose="quality control")
        form, review = await submit(ann, {"upload@": await upload(ann, "own.csv", OWN), "label": "ill"})

        await ann.open("/do/jobs.propose_draft", form | {"label": "ill", "text": job_text(review)})
        status, _, gone = await ann.open(f"/jobs/new/{form['draft']}/review")

        assert "are registered for these purposes: quality control." in review
        assert (status, '<a href="/jobs">Back to the training jobs</a>' in gone) == (404, True)


async def test_drafting_again_keeps_the_ticks_and_replaces_edits_only_if_they_are_discarded(tmp_path):
    async with member_with_rows(tmp_path) as (_, _, _, ann):
        form = await reviewed(ann) | {"without[]": "ward", "name": "Second"}

        _, renamed = await submit(ann, form)
        form |= {"name": "Third", "text": job_text(renamed) + "# mine\n"}
        _, refused = await submit(ann, form)
        _, discarded = await submit(ann, form | {"discard_edits": "yes"})

        assert [left_out(page) for page in (renamed, refused, discarded)] == [["ward"]] * 3
        assert ["<dd>Second</dd>" in page for page in (renamed, refused, discarded)] == [True, True, False]
        assert (job_text(refused), "would replace your edits" in refused) == (form["text"], True)
        assert ("<dd>Third</dd>" in discarded, "# mine" in discarded) == (True, False)


async def test_an_edited_job_file_outlasts_a_typo_and_is_reviewed_before_it_is_proposed(tmp_path):
    (tmp_path / "program.py").write_text(PROGRAM)
    async with member_with_rows(tmp_path) as (cluster, _, _, ann), Member(cluster["m1"].folder.root) as client:
        form = await reviewed(ann) | {"without[]": "ward"}
        edited = form["text"].replace("Predict ill", "Edited")
        program = re.sub(r'(?m)^kind = "logistic"', f'kind = "program"\nfile = "{tmp_path}/program.py"', edited)

        _, typo = await submit(ann, form | {"text": edited + EVIL}, "jobs.propose_draft")
        _, with_file = await submit(ann, form | {"text": program})
        _, renamed = await submit(
            ann, form | {"text": edited.replace('name = "age"', 'name = "years"\nmissing = [-9]')}
        )
        _, review = await submit(ann, form | {"text": edited}, "jobs.propose_draft")
        before = await client.jobs.list()
        await ann.open("/do/jobs.propose_draft", form | {"text": edited})

        assert (job_text(typo), "job.toml is not valid TOML" in typo, EVIL in typo) == (edited + EVIL, True, False)
        assert '<input type="hidden" name="without[]" value="ward">' in typo
        assert "use the command line" in with_file
        assert ("has no column years" in renamed, "has no column" in review) == (True, False)
        assert re.search("years</bdi>.*Treated as missing: -9<.*Not used as inputs.*<bdi>age<", renamed, re.S)
        assert ("<dd>Edited</dd>" in review, "Nothing was proposed yet" in review, before) == (True, True, [])
        assert [job["name"] for job in await client.jobs.list()] == ["Edited"]


async def test_each_step_of_a_draft_has_an_address_that_only_its_user_can_open(tmp_path):
    async with member_with_rows(tmp_path) as (_, _, admin, ann):
        form = await reviewed(ann)
        await submit(ann, form | {"without[]": "ward", "text": form["text"] + "# mine\n"})
        steps = [f"/jobs/new/{form['draft']}/{step}" for step in ("label", "review")]

        labels = (await ann.open(steps[0]))[2]
        _, review = await submit(ann, {name: value for name, value in form.items() if name != "text"})

        assert '<option value="ill" selected>' in labels
        assert (left_out(review), "# mine" in review) == (["ward"], True)
        assert [(await admin.open(step))[0] for step in steps] == [404, 404]
        assert [(await admin.open(f"/do/jobs.{name}", form))[0] for name in ("new", "propose_draft")] == [422, 422]


async def test_proposing_and_approving_say_what_happened_and_who_is_awaited(tmp_path):
    async with Cluster(2, network="memory") as cluster, dashboard(cluster) as (m1, _, admin):
        m1.write_keys()
        await add_rows(cluster, "m1/patients", STORED + "999,secret0,1\n" * 20, tmp_path)
        form, review = await submit(admin, {"upload@": await upload(admin, "own.csv", OWN), "label": "ill"})
        fields = [*form.items(), ("participants[]", "m2"), ("label", "ill"), ("text", job_text(review))]

        proposed = (await admin.open("/do/jobs.propose_draft", [*fields, ("without[]", "ward")]))[2]
        job = re.search(r'href="/jobs/(\w+)">Open the job', proposed)[1]
        refused = (await approve_job(admin, {"job": job, "data_set": "m1/patients"}))[2]
        approved = (await approve_job(admin, {"job": job, "data_set": "m1/patients", "_either:age=999": "missing"}))[2]

        assert re.search("<h1>Proposed Predict ill</h1>.*approval from m1, m2. .* approve it too", proposed, re.S)
        assert re.findall(r'type="radio" name="_either:age=999" value="(\w+)"', refused) == ["missing", "real"]
        assert "--missing" not in refused
        assert "Nothing was approved yet. Lepton needs to know how to read your data." in refused
        assert re.search(f'<h1>Approved Predict ill</h1>.*approval from m2.</p>.*href="/jobs/{job}"', approved, re.S)


async def test_each_page_of_an_approval_can_be_reloaded_and_the_second_approver_sees_the_job(tmp_path):
    two = {"approvals": {"people": 2}}
    async with Cluster(1, network="memory", settings=two) as cluster, dashboard(cluster) as (m1, login, _):
        m1.write_keys()
        await add_rows(cluster, "m1/patients", STORED, tmp_path)
        eve = await signed_in(m1, login, "eve", roles=["analyst"])
        ana, ben = [await signed_in(m1, login, name, roles=["approver"]) for name in ("ana", "ben")]
        proposed = (await eve.open("/do/jobs.propose_draft", await reviewed(eve) | {"without[]": "ward"}))[2]
        job = re.search(r'href="/jobs/(\w+)">Open the job', proposed)[1]

        async def send(user, action, fields, key):
            status, headers, _ = await user.open(f"/do/{action}", fields | {"_key": key})
            assert (status, headers["Location"]) == (303, f"/do/{action}?call={key}")
            page, reloaded = [(await user.open(headers["Location"]))[2] for _ in range(2)]
            assert page == reloaded
            return page

        async def approve(user, action, fields):
            review = await send(user, action, fields, "review")
            seen = re.search(r'name="_seen" value="(\w+)"', review)[1]
            return review, await send(user, action, fields | {"_seen": seen}, "yes")

        _, first = await approve(ana, "jobs.approve", {"job": job, "data_set": "m1/patients", "missing[]": "age=777"})
        waiting = re.search(r'name="approval" value="(\w+)"', (await ben.open("/approvals"))[2])[1]
        review, second = await approve(ben, "approvals.confirm", {"approval": waiting, "_back": "/approvals"})

        assert "<h1>Waiting for a second approver</h1>" in first
        assert "In column age, 777 means that the value is missing" in review
        assert re.search(f'<h1>Approved Predict ill</h1>.*href="/jobs/{job}".*this job trains on', second, re.S)
        assert (await eve.open("/do/approvals.confirm?call=yes"))[0] == 404
        assert (await eve.open("/do/approvals.confirm", {"approval": waiting, "_key": "own"}))[0] == 403


async def test_only_an_admin_drafts_from_stored_data_or_predicts_for_it(tmp_path):
    async with member_with_rows(tmp_path) as (cluster, _, admin, ann):
        job = await trained(cluster, job_file(tmp_path))
        path = str(cluster["m1"].folder.root / "data/rows.csv")
        forms = {"/do/jobs.new": {"label": "ill"}, "/do/models.predict_here": {"model": job}}
        of_admin = await upload(admin, "rows.csv", STORED)

        for form, fields in forms.items():
            for source, expected in (
                ({"stored": "m1/patients"}, 403),
                ({"stored": "data/rows.csv"}, 403),
                ({"upload": "m1/patients"}, 422),
                ({"upload": path}, 422),
                ({"upload@": of_admin}, 422),
                ({}, 422),
            ):
                status, _, page = await ann.open(form, fields | source)
                assert (status, "secret" in page) == (expected, False), (form, source)
            assert (await admin.open(form, fields | {"stored": str(tmp_path / "job.json")}))[0] == 422
        for page in ("/jobs/new", f"/jobs/{job}"):
            assert ['name="stored"' in (await user.open(page))[2] for user in (admin, ann)] == [True, False]
        for stored in ("m1/patients", "data/rows.csv"):
            assert "secret0" in (await submit(admin, {"label": "ill", "stored": stored}))[1]
        link = download_link((await admin.open("/do/models.predict_here", {"model": job, "stored": "m1/patients"}))[2])

        assert "secret0" in (await admin.open(link))[2]
        assert (await ann.open(link))[0] == 404
        async with Member(cluster["m1"].folder.root) as client:
            trail = json.dumps(await client.audit.trail(), default=str)
        assert "data-exported" in trail


async def test_an_analyst_predicts_for_its_upload_only_while_it_is_assigned(tmp_path):
    async with member_with_rows(tmp_path) as (cluster, login, admin, ann), Member(cluster["m1"].folder.root) as client:
        # Too few rows to publish a score, so only those who may see exact metrics get one.
        (cluster["m1"].folder.root / "data/rows.csv").write_text("\n".join(STORED.splitlines()[:121]))
        job = await trained(cluster, job_file(tmp_path, held_out=True), missing=["age=777"])
        ben = await signed_in(cluster["m1"], login, "ben", roles=["analyst"])
        (tmp_path / "own.csv").write_text(OWN)

        async def predict(user, rows=OWN):
            return await user.open(
                "/do/models.predict_here", {"model": job, "upload@": await upload(user, "a.csv", rows)}
            )

        page = (await predict(ann))[2]
        link = download_link(page)
        rows = list(csv.DictReader((await ann.open(link))[2].splitlines()))
        expected = await client.models.predict(await client.models.file(job), tmp_path / "own.csv")

        assert [float(row["ill_probability"]) for row in rows] == pytest.approx(expected.answers, abs=1e-4)
        # The codes of an approval are values from the member's data.
        assert ["In column age, 777" in text for text in (page, (await predict(admin))[2])] == [False, True]
        status, _, error = await predict(ann, "height\n170\n180\n")
        assert (status, "age" in error, "lepton-uploads" in error) == (422, True, False)
        assert ["tab-predict" in (await user.open(f"/jobs/{job}"))[2] for user in (ann, ben)] == [True, False]
        assert ["AUC, this member" in (await user.open("/"))[2] for user in (ann, ben)] == [True, False]
        assert [(await predict(ben))[0], (await ben.open(link))[0]] == [403, 404]
        assert (await ann.open("/do/jobs.new", {"upload@": link.rpartition("/")[2]}))[0] == 422
        await client.users.unassign("ann", jobs=[job])
        assert (await ann.open(link))[0] == 404


async def test_a_failed_prediction_keeps_the_model_the_file_and_the_options(tmp_path):
    async with member_with_rows(tmp_path) as (cluster, _, admin, ann):
        job, form = await trained(cluster, job_file(tmp_path)), "/do/models.predict_here"
        wrong, right = await upload(ann, "wrong.csv", "height\n170\n180\n"), await upload(ann, "right.csv", OWN)
        fields = [("model", f"{job}/1"), ("keep[lines]", "ward"), ("missing[]", "age=777")]

        status, _, page = await ann.open(form, [*fields, ("upload@", wrong), ("threshold", "1=0.2")])
        typo = (await ann.open(form, [*fields, ("upload@", wrong), ("upload@", right), ("threshold", EVIL)]))[2]
        corrected = (await ann.open(form, [*fields, ("upload@", right)]))[2]
        stored = (await admin.open(form, {"model": job, "stored": "m1/patients", "threshold": "often"}))[2]

        assert status == 422
        assert re.search(r'role="alert">[^<]*\bage\b.*<form method="post" action="/do/models.predict_here"', page, re.S)
        kept = dict(re.findall(r'name="(model|upload@|threshold)" value="(.*?)"', page))
        assert kept == {"model": f"{job}/1", "upload@": wrong, "threshold": "1=0.2"}
        assert re.findall(r'name="(\w+)\[lines\]" rows="2">([^<]+)<', page) == [
            ("keep", "ward"),
            ("missing", "age=777"),
        ]
        assert ("instead of right.csv" in typo, EVIL in typo, "m1/patients" in typo) == (True, False, False)
        assert "300 predictions for right.csv" in corrected
        assert '<option value="m1/patients" selected>' in stored
        for token in (wrong, right):
            assert "the upload has expired" in (await ann.open(form, [*fields, ("upload@", token)]))[2]


async def test_a_prediction_in_another_unit_offers_a_checkbox(tmp_path):
    async with member_with_rows(tmp_path) as (cluster, _, _, ann):
        job, form = await trained(cluster, job_file(tmp_path)), "/do/models.predict_here"
        months = "age\n" + "".join(f"{12 * years}\n" for years in range(20, 80))
        fields = [("model", job), ("upload@", await upload(ann, "months.csv", months))]

        status, _, page = await ann.open(form, fields)
        accepted = (await ann.open(form, [*fields, ("accept[]", "out-of-range:age"), ("accept[lines]", "")]))[2]

        assert status == 422
        assert '<input type="checkbox" name="accept[]" value="out-of-range:age">' in page
        assert "60 predictions for months.csv" in accepted


async def test_only_an_admin_scores_a_data_set_through_the_http_api(tmp_path):
    async with member_with_rows(tmp_path) as (cluster, login, _, _):
        job, users = await trained(cluster, job_file(tmp_path)), Users(cluster["m1"].folder)
        users.add("ada", ["admin"])

        async def score(name):
            async with RemoteMember(login.address, token=users.issue(name, "token", 600)) as remote:
                await remote.models.score(job, "patients", tmp_path / f"{name}.csv", keep=["ward"])

        await score("ada")
        with pytest.raises(ExplainedError, match="needs the role admin"):
            await score("ann")

    lines = (tmp_path / "ada.csv").read_text("utf-8-sig").replace('"', "").splitlines()
    assert (lines[0], len(lines)) == ("ward,ill_probability,ill_probability_0,ill_probability_1", 301)


async def test_a_file_that_is_no_table_gets_an_error_without_server_paths(tmp_path):
    async with member_with_rows(tmp_path) as (_, _, _, ann):
        for name, content in (("empty.csv", b""), ("scan.xlsx", bytes(range(256)))):
            status, _, page = await ann.open("/do/jobs.new", {"upload@": await upload(ann, name, content)})

            assert (status, name in page, "lepton-uploads" in page) == (422, True, False), page


async def test_a_program_predicts_only_in_the_sandbox(tmp_path, monkeypatch):
    (tmp_path / "program.py").write_text(PROGRAM)
    async with member_with_rows(tmp_path) as (cluster, _, _, ann), Member(cluster["m1"].folder.root) as client:
        job = await trained(cluster, job_file(tmp_path, model={"kind": "program", "file": "program.py"}))

        async def predict():
            fields = {"model": job, "upload@": await upload(ann, "a.csv", OWN)}
            return (await ann.open("/do/models.predict_here", fields))[2]

        assert ("300 predictions" if scoring.why_not() is None else "has no sandbox") in await predict()
        monkeypatch.setattr(scoring, "why_not", lambda: "bubblewrap is not installed")
        assert "has no sandbox" in await predict()
        for file in client.programs.allowed():
            file.unlink()
        assert "is not allowed at this member" in await predict()


async def test_an_analyst_cannot_reach_the_excluded_layers_of_a_script(tmp_path):
    (tmp_path / "train.py").write_text(SCRIPT)
    (tmp_path / "rows").write_text("rows")
    await asyncio.to_thread(draft_script, tmp_path / "train.py", tmp_path / "job.toml", tmp_path / "rows")
    async with member_with_rows(tmp_path) as (cluster, _, _, ann), Member(cluster["m1"].folder.root) as client:
        job = await trained(cluster, tmp_path / "job.toml")
        fields = {"model": job, "upload@": await upload(ann, "a.csv", OWN)}

        status, _, page = await ann.open("/do/models.predict_here", fields)

        assert local_beside(await client.models.file(job))
        assert (status, "cannot predict here" in page) == (422, True)
        assert "tab-predict" not in (await ann.open(f"/jobs/{job}"))[2]
