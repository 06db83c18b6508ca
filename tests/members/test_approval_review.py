"""The command line, a laptop and the dashboard show one review, and programs approve a job without it."""

import html
import json
import re

import pytest

from node.api import FindingError, InvalidArgument, Member
from node.api.remote import RemoteMember
from node.api.reviews.summary import LABELS
from node.app.folder.login import login_of
from node.testing.cluster import Cluster
from tests.members.test_remote import register, server, write_table
from tests.members.test_web import dashboard
from tests.members.test_web_access import signed_in
from tests.tools.coded_rows import LOGISTIC, coded_rows, job_of
from tests.tools.remote_user import command, token_of, use_laptop
from tests.tools.sharing import add_rows

STUDY = 'name = "Ages"\npurpose = "<b>pricing</b>"\nexpires = 2099-01-01\n[columns.age]\n'
RECIPE = LOGISTIC | {"label": "disease", "columns": [{"kind": "numeric", "name": "age"}]}
ACCEPT = ["purpose-differs"]
WARNING = "m1/patients is registered for “research”, but would be used for “<b>pricing</b>”."


def words_of(output):
    return " ".join(output.replace("│", " ").split())


def refuse(question):
    raise LookupError(question)


async def propose_job(local, folder):
    (file := folder / "job.json").write_text(json.dumps(job_of(RECIPE, purpose="<b>pricing</b>")))
    return (await local.jobs.propose(file)).id


async def test_every_client_shows_the_same_review_with_both_purposes(tmp_path, monkeypatch):
    use_laptop(monkeypatch, tmp_path / "laptop")
    async with server() as (member, url, local):
        await register(local, write_table(tmp_path / "first.csv"))
        await register(local, write_table(tmp_path / "second.csv", "abc"))
        (tmp_path / "study.toml").write_text(STUDY)
        study, job = (await local.studies.propose(tmp_path / "study.toml")).id, await propose_job(local, tmp_path)
        token = token_of(member, "bea", "approver")

        async with (
            Member(member.folder.root, confirm=refuse) as here,
            RemoteMember(url, token=token, confirm=refuse) as away,
        ):
            reviews = {}
            for client in (here, away):
                with pytest.raises(FindingError, match=WARNING):
                    await client.studies.approve(study, data_set="patients@1")
                with pytest.raises(LookupError) as of_study:
                    await client.studies.approve(study, data_set="patients@1", accept=ACCEPT)
                with pytest.raises(LookupError) as of_job:
                    await client.jobs.approve(job, data_set="patients", ask=True, accept=ACCEPT)
                reviews[client] = [asked.value.args[0].review for asked in (of_study, of_job)]
            assert reviews[here][1] == reviews[away][1]
            assert reviews[here][0].summary == reviews[away][0].summary
            assert (await local.jobs.get(job))["approved"] == []

            second_job = await propose_job(local, tmp_path)

        assert [dict(review.summary)["Data"] for review in reviews[here]] == [
            "m1/patients, version 1. Columns: age.",
            "m1/patients, version 2. Columns: age, disease.",
        ]
        printed = [
            await command(
                "--remote",
                url,
                "study",
                "approve",
                study,
                "--dataset",
                "patients@1",
                "--yes",
                "--accept",
                *ACCEPT,
                LEPTON_TOKEN=token,
            ),
            await command("--remote", url, "job", "approve", job, "--yes", "--dataset", "patients", LEPTON_TOKEN=token),
        ]
        for output, review in zip(printed, reviews[here], strict=True):
            assert all(f"{label} {text}" in words_of(output) for label, text in review.summary)
        assert [output.count(WARNING) for output in printed] == [1, 0], "a purpose is accepted once"
        assert (await local.jobs.get(job))["approved"] == ["m1"]
        # A program is not asked.
        async with RemoteMember(url, token=token, confirm=refuse) as away:
            assert (await away.jobs.approve(second_job, data_set="patients")).accepted


async def test_a_job_is_not_approved_with_a_version_that_was_not_reviewed(tmp_path):
    async with server() as (member, _, local):
        await register(local, write_table(tmp_path / "first.csv"))
        job = await propose_job(local, tmp_path)
        browser = await signed_in(member, login_of(member.folder), "bea", roles=["approver"])
        fields = {"job": job, "data_set": "m1/patients", "accept[]": ACCEPT[0]}

        _, _, first = await browser.open("/do/jobs.approve", fields | {"ask": "no"})
        await register(local, write_table(tmp_path / "second.csv", "abc"))
        seen = re.search(r'name="_seen" value="(\w+)"', first)[1]
        _, _, second = await browser.open("/do/jobs.approve", fields | {"_seen": seen})

        assert all(f"<dt>{label}</dt>" in first for label in LABELS)
        assert ("<button>Approve</button>" in first, "<b>" in first) == (True, False)
        assert WARNING in html.unescape(first)
        assert ("version 1." in first, "version 2." in second) == (True, True)

        def lose_version(_):
            (member.folder.vault / "sets" / "patients" / "000002.json").unlink()

        async with Member(member.folder.root, confirm=lose_version) as reader:
            with pytest.raises(InvalidArgument, match="changed while you read"):
                await reader.jobs.approve(job, data_set="patients", ask=True, accept=ACCEPT)
        assert (await local.jobs.get(job))["approved"] == []


async def test_a_proposer_cannot_read_the_notes_on_the_data_in_a_jobs_review(tmp_path):
    async with Cluster(2, network="memory") as cluster, dashboard(cluster) as (member, login, _):
        await add_rows(cluster, "m1/patients", coded_rows("999"), tmp_path)
        (file := tmp_path / "job.json").write_text(json.dumps(job_of(LOGISTIC)))
        tokens = [token_of(member, "ana", "analyst", "approver"), token_of(member, "bea", "approver")]
        async with (
            RemoteMember(login.address, token=tokens[0], confirm=refuse, say=print) as proposer,
            RemoteMember(login.address, token=tokens[1], confirm=refuse, say=print) as approver,
        ):
            job = (await proposer.jobs.propose(file)).id
            await approver.jobs.approve(job, data_set="patients", missing=["weight=999"])

            questions = []
            for client in (approver, proposer):
                with pytest.raises(LookupError) as asked:
                    await client.jobs.approve(job, data_set="patients", ask=True)
                questions.append(repr(asked.value))

    assert ["weight=999" in question for question in questions] == [True, False]
