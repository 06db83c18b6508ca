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
from tests.members.test_web import EVIL, dashboard
from tests.members.test_web_access import signed_in
from tests.members.test_web_roles import upload
from tests.tools.sharing import add_rows

pytestmark = pytest.mark.tier("release")

SETTINGS = {"learning": {"unconfined": True}}
STORED = "age,ward,ill\n" + "".join(f"{20 + at % 60},secret{at % 2},{int(at % 60 > 30)}\n" for at in range(300))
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
    return html.unescape(re.search(r'<textarea name="text"[^>]*>(.*?)</textarea>', page, re.S)[1])


def download_link(page):
    return re.search(r'href="(/predictions/[^"]+)"', page)[1]


async def test_an_analyst_drafts_from_an_upload_and_is_assigned_to_the_proposal(tmp_path):
    (tmp_path / "own.csv").write_text(OWN.replace("ward", EVIL))
    async with member_with_rows(tmp_path) as (cluster, _, _, ann), Member(cluster["m1"].folder.root) as client:
        source = {"upload@": await upload(ann, "own.csv", (tmp_path / "own.csv").read_bytes())}

        labels = (await ann.open("/do/jobs.new", source))[2]
        mistaken = (await ann.open("/do/jobs.new", {**source, "label": "illness"}))[2]
        private = (await ann.open("/do/jobs.new", {**source, "label": "ill", "epsilon": 4}))[2]
        trees = (await ann.open("/do/jobs.new", {**source, "label": "ill", "model": "trees"}))[2]
        review = (await ann.open("/do/jobs.new", {**source, "label": "ill"}))[2]
        fields = [*source.items(), ("text", job_text(review)), ("participants[]", "m1"), ("without[]", EVIL)]
        empty = await ann.open("/do/jobs.propose_draft", [*fields[1:], ("without[]", "age")])
        await ann.open("/do/jobs.propose_draft", fields)

        assert '<option value="ill">' in labels
        assert "own.csv has no column 'illness'; the closest one is 'ill'" in html.unescape(mistaken)
        assert ["ε = 4" in page for page in (private, review)] == [True, False]
        assert "must be public knowledge" in private
        assert "Every sum needs all participants" in trees
        assert EVIL not in labels + review
        assert job_text(review) == (await client.jobs.draft(tmp_path / "own.csv", label="ill")).text("job.toml")
        assert (empty[0], "at least one input" in empty[2]) == (422, True)
        (summary,) = await client.jobs.list()
        job = await client.jobs.get(summary["id"])
        assert [column["name"] for column in job["recipe"]["columns"]] == ["age"]
        assert (job["state"], Users(cluster["m1"].folder).get("ann").assigned) == ("proposed", (job["id"],))
        assert "the upload has expired" in (await ann.open("/do/jobs.new", source))[2]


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
            assert "secret0" in (await admin.open("/do/jobs.new", {"label": "ill", "stored": stored}))[2]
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
        assert ["age=777" in text for text in (page, (await predict(admin))[2])] == [False, True]
        status, _, error = await predict(ann, "height\n170\n180\n")
        assert (status, "age" in error, "lepton-uploads" in error) == (422, True, False)
        assert ["tab-predict" in (await user.open(f"/jobs/{job}"))[2] for user in (ann, ben)] == [True, False]
        assert ["AUC, this member" in (await user.open("/"))[2] for user in (ann, ben)] == [True, False]
        assert [(await predict(ben))[0], (await ben.open(link))[0]] == [403, 404]
        assert (await ann.open("/do/jobs.new", {"upload@": link.rpartition("/")[2]}))[0] == 422
        await client.users.unassign("ann", jobs=[job])
        assert (await ann.open(link))[0] == 404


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
