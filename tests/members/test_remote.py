"""Studies and jobs from a laptop without a member's files, with real members over HTTP."""

import asyncio
import hashlib
import json
import re
import shlex
from contextlib import asynccontextmanager
from pathlib import Path

import numpy as np
import pytest
import torch
from typer.testing import CliRunner

import lepton
from node.api import InvalidArgument, Member, NotAccepted, QueryBlocked
from node.api.remote import Forbidden, RemoteMember, Unauthorized
from node.app.authoring.drafts.script import draft_script
from node.app.folder.settings import read_settings, write_settings
from node.app.folder.users import Users
from node.app.tasks.allowlist import ProgramRefused, Programs
from node.base.errors import ExplainedError
from node.cli.main import lepton as cli
from node.learning.spec.modelfile import write_start
from node.testing.cluster import Cluster
from tests.members.test_web import dashboard
from tests.members.test_web_studies import write_genesis
from tests.tools.remote_user import command, token_of, use_laptop
from tests.tools.scripts import new_model, write_data, write_script
from tests.tools.sharing import use_held_keys

SETTINGS = {"learning": {"unconfined": True}}


@pytest.fixture(autouse=True)
def laptop(monkeypatch, tmp_path):
    return use_laptop(monkeypatch, tmp_path / "laptop")


@asynccontextmanager
async def server(**tables):
    """The first member, its address, and its local client."""
    async with Cluster(members=1, network="memory", settings=SETTINGS | tables) as cluster:
        write_genesis(cluster)
        async with dashboard(cluster) as (member, login, _), Member(member.folder.root, say=print) as local:
            settings = read_settings(member.folder.root)
            learning = settings.learning.model_copy(update={"unconfined": True})
            write_settings(member.folder.root, settings.model_copy(update={"learning": learning}))
            use_held_keys(local, member)
            yield member, login.address, local


def write_table(path, wards=("a", "b")):
    random = np.random.default_rng(1)
    rows = (
        f"{20 + at % 60},{wards[at % len(wards)]},{int(random.random() < 0.2 + at % 60 / 100)}" for at in range(240)
    )
    Path(path).write_text("\n".join(["age,ward,disease", *rows]) + "\n")
    return Path(path)


async def register(local, table):
    await local.data.add(table, "patients", label="Patients", purpose="research")


def suggestion(output, verb):
    """The command that a message suggests, without `lepton`."""
    return shlex.split(re.search(rf"lepton (--remote \S+ \w+ {verb} .*)", output)[1])


@pytest.mark.tier("release")
async def test_an_analyst_and_an_approver_run_a_study_with_the_suggested_commands(laptop, tmp_path):
    async with server() as (member, url, local):
        await register(local, write_table(tmp_path / "patients.csv"))
        approver = {"LEPTON_TOKEN": token_of(member, "bea", "approver")}
        assert "as ana (analyst)" in await command("login", url, stdin=token_of(member, "ana", "analyst"))

        drafted = await command("--remote", url, "study", "new", write_table("sample.csv"))
        proposed = await command(*suggestion(drafted, "propose"))
        approve = [*suggestion(proposed, "approve")[:-1], "patients"]
        assert "needs the role approver" in await command(*approve, "--yes", fails=True)
        assert "One study waits for you." in await command("status", LEPTON_REMOTE=url, **approver)
        assert "add --yes" in await command(*approve, fails=True, **approver)
        await command(*approve, "--yes", **approver)
        glm = ("stats", "glm", "disease ~ age", "--family", "binomial", "--out", "fit.html", "--out", "fit.json")
        await command("--remote", url, *glm)

        result = json.loads((laptop / "fit.json").read_text())
        assert result == json.loads(json.dumps((await local.stats.result(result["id"])).json))
        assert "is valid" in await command("verify", "fit.html", "--genesis", member.folder.genesis, LEPTON_REMOTE=url)
        assert "1/" in await command("--remote", url, "study", "list")
        assert "disease ~ age" in await command("--remote", url, "study", "show")
        auditor = {"LEPTON_REMOTE": url, "LEPTON_TOKEN": token_of(member, "cy", "auditor")}
        assert "bea" in await command("audit", "--data", "patients", **auditor)
        await command("audit", "--csv", tmp_path / "trail.csv", **auditor)
        assert result["id"][:8] in (tmp_path / "trail.csv").read_text()
        Users(member.folder).revoke("ana", "token")
        assert "expired or revoked" in await command("--remote", url, "status", fails=True)
    assert {path.name for path in laptop.iterdir()} == {"sample.csv", "study.toml", "fit.html", "fit.json"}


async def test_results_questions_and_errors_are_those_of_the_local_client(laptop, tmp_path):
    questions = []
    async with (
        server() as (member, url, local),
        RemoteMember(url, token=token_of(member, "ana", "analyst"), confirm=questions.append) as analyst,
        RemoteMember(url, token=token_of(member, "bea", "approver"), confirm=questions.append) as approver,
    ):
        await register(local, table := write_table(tmp_path / "patients.csv", "ab" * 119 + "cc"))
        draft = await analyst.studies.draft(write_table("sample.csv"))
        (laptop / "study.toml").write_text(draft.text)
        study = await analyst.studies.propose("study.toml")
        amended = await analyst.studies.amend(study.id, data=write_table("more.csv", "abc"), cuts=["age=30,50"])
        assert ("ward" in str(questions[0].rows), "30" in str(questions[0].rows)) == (True, True)
        with pytest.raises(Forbidden):
            await approver.studies.approve(amended.id, table)
        await approver.studies.approve(amended.id, data_set="patients")
        assert questions[1].rows[0] == ("rows", "240")
        assert await analyst.studies.list() == await local.studies.list()

        for query in (analyst.stats.table1(np.array(["age"]), by="disease"), analyst.stats.histogram("age")):
            remote = await query
            here = await local.stats.result(remote.id)
            assert (remote.text(), remote.report.tables) == (here.text(), here.report.tables)
            assert remote.report.figure == here.report.figure
        with pytest.raises(QueryBlocked) as blocked:
            await analyst.stats.glm("disease ~ ward", family="binomial")
        with pytest.raises(QueryBlocked) as blocked_here:
            await local.stats.result(blocked.value.query)
        assert (blocked.value.rule, str(blocked.value)) == (blocked_here.value.rule, str(blocked_here.value))
        with pytest.raises(InvalidArgument, match="no study begins"):
            await analyst.studies.get("0123456789")
        with pytest.raises(NotAccepted) as refused:
            await analyst.stats.cancel(remote.id)
        assert refused.value.outcome.final

        def notebook(token):
            with lepton.connect(url, token=token) as blocking:
                result = blocking.stats.result(remote.id)
            result.save("histogram.html")
            return result.report.tables

        assert await asyncio.to_thread(notebook, token_of(member, "root", "admin")) == here.report.tables
        assert 'class="lepton-report"' in (laptop / "histogram.html").read_text()
        with pytest.raises(Unauthorized, match="expired"):
            await asyncio.to_thread(notebook, token_of(member, "late", "admin", valid_s=-1))


async def test_a_second_approver_confirms_remotely(laptop, tmp_path):
    async with (
        server(approvals={"people": 2}) as (member, url, local),
        RemoteMember(url, token=token_of(member, "bea", "approver")) as first,
        RemoteMember(url, token=token_of(member, "cy", "approver")) as second,
    ):
        await register(local, write_table(tmp_path / "patients.csv"))
        (laptop / "study.toml").write_text((await first.studies.draft(write_table("sample.csv"))).text)
        study = await local.studies.propose("study.toml")

        assert not (await first.studies.approve(study.id, data_set="patients", comment="checked")).accepted
        assert [(one["first"], one["comment"]) for one in await second.approvals.list()] == [("bea", "checked")]
        assert (await second.approvals.confirm(study.id)).accepted
        assert (await second.studies.get(study.id))["state"] == "active"


@pytest.mark.usefixtures("forked_programs")
async def test_a_script_is_proposed_remotely_allowed_after_review_and_trained(laptop, monkeypatch):
    monkeypatch.setenv("LEPTON_UNCONFINED", "1")
    data, script = write_data(laptop / "rows.pt"), write_script(laptop / "script")
    torch.save(torch.nn.Linear(4, 6).state_dict(), weights := laptop / "first.pt")
    arguments = ["--data", str(data), "--frozen", str(weights)]
    await asyncio.to_thread(draft_script, script, laptop / "job.toml", data, arguments, files=[weights])

    async with (
        server() as (member, url, local),
        RemoteMember(url, token=token_of(member, "ana", "analyst"), say=print) as analyst,
        RemoteMember(url, token=token_of(member, "root", "admin"), say=print) as admin,
    ):
        (member.folder.root / "data").mkdir(exist_ok=True)
        write_data(member.folder.root / "data" / "own.pt")
        job = await analyst.jobs.propose("job.toml", rounds=2)
        weights.unlink()

        assert Programs(member.folder).allowed() == []
        with pytest.raises(ProgramRefused):
            await admin.jobs.approve(job.id, "data/own.pt")
        with pytest.raises(Forbidden):
            await analyst.programs.allow(job.id)
        approver = {"LEPTON_REMOTE": url, "LEPTON_TOKEN": token_of(member, "bea", "approver")}
        review = await command("program", "show", job.id[:8], **approver)
        assert ("lepton.rounds" in review, bool(re.search(r"allowed\W+no", review))) == (True, True)
        await command("program", "allow", job.id[:8], **approver)
        await admin.jobs.approve(job.id, "data/own.pt")
        states = [(details["state"], details["training_round"]) async for details, _ in analyst.jobs.watch(job.id)]
        await analyst.models.download(job.id, "model.safetensors")

        assert states[-1] == ("done", 2)
        assert (laptop / "model.safetensors").read_bytes() == (await local.models.show(job.id)).path.read_bytes()


@pytest.mark.tier("release")
async def test_a_table_job_is_drafted_trained_and_used_from_the_command_line(laptop, tmp_path, monkeypatch):
    async with server() as (member, url, local):
        await register(local, write_table(tmp_path / "patients.csv"))
        monkeypatch.setenv("LEPTON_REMOTE", url)
        monkeypatch.setenv("LEPTON_TOKEN", token_of(member, "ana", "analyst"))
        approver = {"LEPTON_TOKEN": token_of(member, "bea", "approver")}

        options = ("--label", "disease", "--model", "trees", "--purpose", "research")
        await command("job", "new", write_table("sample.csv"), *options)
        await command("job", "check", "job.toml", "--data", "sample.csv", "--rounds", 2)
        job = re.search(r"Proposed job (\w+)", await command("job", "propose", "job.toml", "--rounds", 2))[1]
        await command("job", "approve", job, "--yes", "--dataset", "patients", **approver)
        assert f"lepton model download {job}" in await command("job", "watch", job)
        for words in (("job", "list"), ("job", "show", job), ("model", "list"), ("model", "list", job)):
            assert job in await command(*words)
        await command("model", "predict", job, "--data", "sample.csv", "--json", "predictions.json")
        await command("model", "export", job, "--out", "xgboost.json")
        await command("model", "download", job, "--out", "model.safetensors")
        await command("model", "card", job)

        verify = ("verify", "card.html", "--model", "model.safetensors", "--genesis", member.folder.genesis)
        assert "this exact model file" in await command(*verify)
        expected = await local.models.predict(job, laptop / "sample.csv")
        assert json.loads((laptop / "predictions.json").read_text()) == pytest.approx(expected.answers)


@pytest.mark.tier("release")
async def test_the_other_commands_work_without_a_folder(laptop, tmp_path):
    async with server() as (member, url, local):
        await register(local, write_table(tmp_path / "patients.csv"))
        ana, bea = token_of(member, "ana", "analyst"), token_of(member, "bea", "approver")

        async def run(line, token=ana):
            words, environment = ["--remote", url, *shlex.split(line)], {"LEPTON_TOKEN": token}
            result = await asyncio.to_thread(CliRunner().invoke, cli, words, env=environment, catch_exceptions=False)
            assert result.exit_code == 0, result.output
            return result.stdout

        async def proposed(line):
            # The daemon logs to the same stream.
            return re.search(r'"transaction": "(\w+)"', await run(f"{line} --json"))[1]

        await run(f"job new {write_table('sample.csv')} --label disease --model trees --purpose research")
        await run(f"job withdraw {await proposed('job propose job.toml')}")
        await run(f"job refuse {await proposed('job propose job.toml')} --why no", bea)
        job = await proposed("job propose job.toml --rounds 2")
        await run(f"job approve {job} --dataset patients --yes", bea)
        await run(f"job watch {job} --json")
        await run(f"job compare {job} {await proposed(f'job continue {job} --rounds 1')}")
        assert "contributors" in await run(f"model show {job}")
        assert "AUC" in await run(f"model evaluate {job} --data sample.csv")
        await run(f"model features {job} --data sample.csv --out features.parquet")
        with pytest.raises(InvalidArgument, match="--data FILE"):
            await run(f"model evaluate {job}")
        with pytest.raises(InvalidArgument, match="no such file on this machine"):
            await run(f"model predict {job} --data patients")

        await run("study new sample.csv")
        await run(f"study refuse {await proposed('study propose study.toml')} --why no", bea)
        study = await proposed("study propose study.toml")
        await run(f"study show {study} --out edited.toml")
        amended = await proposed(f"study amend {study} --file edited.toml --cohort older --where 'age >= 50'")
        await run(f"study approve {amended} --dataset patients --accept purpose-differs --yes", bea)
        assert '"rows": 120' in await run("stats count --cohort older --out count.xlsx --json")
        assert '"rows": 240' in await run("stats count --data sample.csv --json")
        await run(f"study withdraw {amended}", bea)


async def test_an_uploaded_proposal_is_hostile_input(laptop):
    marker, start, extra = laptop / "ran", laptop / "start", laptop / "extra"
    source = f"open({str(marker)!r}, 'w')\ndef build_model(config): ...\ndef load_data(path, config): ...\n"
    start.write_bytes(write_start({"weight": np.zeros(3, "<f4")}, None))
    extra.write_bytes(b"weights")
    digest = hashlib.sha256(b"weights").hexdigest()
    shares = {"source": source, "files": {"w.pt": digest}, "shared": {"w.pt": 7}}
    training = {"epochs": 1, "batch_rows": 8, "optimiser": "adam", "learning_rate": 0.1}

    def job(model, **more):
        recipe = {"label": "label", "columns": [], "seed": 0, "training": training, **more}
        return {"name": "a", "purpose": "b", "rounds": 1, "recipe": recipe | {"model": {"kind": "program", **model}}}

    def file(content):
        (path := laptop / hashlib.sha256(content).hexdigest()).write_bytes(content)
        return path

    async with server() as (member, url, local), RemoteMember(url, token=token_of(member, "ana", "analyst")) as analyst:
        torch.save(new_model().state_dict(), pickled := laptop / "pickled")
        for arguments, message in (
            ((job({"file": str(member.folder.settings)}), start), "cannot name a file on the server"),
            ((job({"sha256": digest}), start), "must include its program's source"),
            ((job({"source": source}, start={"sha256": digest, "values": 3}), start), "cannot name an initial model"),
            ((job({"source": source}), None), "needs its initial parameters"),
            ((job({"source": source}), pickled), "not in safetensors format"),
            ((job({"source": source}), file(start.read_bytes()[:-4])), "truncated"),
            ((job({"source": source}), file(write_start({}, None))), "empty"),
            ((job({"source": source}), file(write_start({"w": np.full(3, np.nan, "<f4")}, None))), "must be finite"),
            ((job({"source": source}), start, [extra]), "not among those that the job shares"),
            ((job({"source": source + "# \u202e"}), start), "invisible character"),
            ((job(shares), start), "no upload has the SHA-256"),
            ((job(shares), start, [file(b"another")]), "no upload has the SHA-256"),
            ((job(shares | {"shared": {"w.pt": 1}}), start, [extra]), "no upload has the SHA-256"),
            ((job({"source": source, "files": {"../w.pt": digest}}), start), "files"),
            ((job({"source": source}) | {"secure": True}, start), r"\[aggregation\]"),
            (({"name": "a", "purpose": "b", "rounds": 1, "recipe": []},), "recipe"),
        ):
            with pytest.raises(ExplainedError, match=message):
                await analyst.jobs.propose_prepared(*arguments)
        assert await local.jobs.list() == []
        assert not member.folder.programs.exists()

        proposed = await analyst.jobs.propose_prepared(job(shares), start, [extra])

        assert (await local.jobs.get(proposed.id))["approved"] == []
        assert (Programs(member.folder).allowed(), marker.exists()) == ([], False)
