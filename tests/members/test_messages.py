"""The codes, fields and remedies of messages reach every client from the workers, but only with their text."""

import pytest

from node.analytics.errors import AnalyticsError
from node.api import DaemonRefused, Member
from node.api.remote import RemoteMember
from node.app.folder.users import Users
from node.base.messages import Message, Remedy
from tests.members.test_remote import server, write_table
from tests.members.test_reviews import PLAN, hospital
from tests.members.test_web import Browser
from tests.tools.remote_user import token_of


async def test_a_refusal_of_a_study_reaches_python_http_and_the_chinese_dashboard(tmp_path):
    plan = PLAN.replace("[columns]", "[columns]\nvalue = { range = [0, 1] }")
    async with hospital(tmp_path, 1) as (member, login, researcher, (ana, _)):
        study = (await researcher.call("studies.propose", text=plan))["id"]
        token = token_of(member, "cem", "approver")

        for client in (Member(member.folder.root), RemoteMember(login.address, token=token)):
            async with client:
                with pytest.raises(DaemonRefused) as refusal:
                    await client.studies.approve(study, data_set="patients")
            message = refusal.value.message
            assert (message.code, message.remedies) == ("table-unfit-for-study", (Remedy("omit", "value"),))
            assert (message.findings[1].code, message.findings[1].fields["column"]) == ("column-absent", "value")

        error = (await ana.post("studies.approve", study=study, data_set="patients")).json()["error"]
        (remedy,) = error["remedies"]
        assert (error["code"], error["severity"]) == ("table-unfit-for-study", "error")
        assert error["message"][remedy["start"] : remedy["end"]] == "--omit value"
        absent = error["findings"][1]
        assert (absent["code"], absent["fields"]["column"], absent["remedies"]) == ("column-absent", "value", [remedy])

        browser = Browser(login)
        await browser.open(f"/enter?token={Users(member.folder).issue('ana', 'link', 600)}")
        await browser.open("/?language=zh")
        _, _, page = await browser.open("/do/studies.approve", {"study": study, "data_set": "patients"})
        assert 'name="omit[]" value="value"' in page
        assert "没有这一列" in page

        both = {"study": study, "data_set": "patients", "missing[]": "ill=-9", "real[]": "ill=-9.0"}
        _, _, page = await browser.open("/do/studies.approve", both)
        assert "不能既是缺失值又是真实值" in page


async def test_a_suggested_amendment_names_its_study_and_quotes_its_column(tmp_path):
    table = tmp_path / "rows.csv"
    table.write_text("a=b,sex\n" + "1,F\n2,M\n" * 20)
    terms = 'purpose = "tests"\nexpires = "2099-12-31"\ndisclosure = "exact"\n'
    columns = '[columns]\n"a=b" = { range = [0, 9] }\nsex = { levels = ["F", "M"] }\n[cohorts.all]\n'
    async with server() as (_, _, local):
        for name in ("first", "second"):
            (tmp_path / "study.toml").write_text(f'name = "{name}"\n{terms}{columns}')
            study = (await local.studies.propose(tmp_path / "study.toml")).id
        with pytest.raises(DaemonRefused) as unaccepted:
            await local.studies.approve(study, data=table)
        await local.studies.approve(study, data=table, accept_exact=True)

        with pytest.raises(AnalyticsError) as refusal:
            await local.stats.crosstab("a=b", "sex", study=study)

        assert unaccepted.value.message.code == "study-is-exact"
        assert unaccepted.value.message.remedies == (Remedy("accept_exact"), Remedy("accept", "study-is-exact"))
        assert refusal.value.message.code == "not-categorical"
        assert str(refusal.value).endswith(f"lepton study amend {study[:8]} --level '`a=b`=LEVEL'")
        assert (await local.studies.amend(study[:8], levels=["`a=b`=1", "`a=b`=2"])).accepted


async def test_stored_notes_keep_their_fields_for_approvers_only(tmp_path):
    plan = PLAN.replace('"P059"', '"other"')
    async with hospital(tmp_path, 2) as (_, _, researcher, (ana, ben)):
        study = (await researcher.call("studies.propose", text=plan))["id"]

        for approver, method, arguments in ((ana, "approvals.list", {}), (ben, "studies.get", {"study": study})):
            await approver.call("studies.approve", study=study, data_set="patients")
            shown = (await ben.post(method, **arguments)).json()
            hidden = await researcher.post(method, **arguments)

            (doubt,) = [one for one in shown["messages"] if one["code"] == "doubtful-cells"]
            assert (doubt["severity"], doubt["remedies"][0]["value"]) == ("warning", "id=P059")
            assert hidden.status_code == 200
            assert "P059" not in hidden.text
            assert "doubtful" not in hidden.text


async def test_a_refusal_and_the_notes_of_a_job_come_from_its_training_process(tmp_path):
    table = write_table(tmp_path / "rows.csv")
    coded = tmp_path / "coded.csv"
    coded.write_text("age,ward,disease\n" + "".join(f"{age},,{age % 2}\n" for age in [*range(20, 80), 999] * 4))
    async with server() as (_, _, local):
        draft = await local.jobs.draft(table, label="disease")
        (tmp_path / "job.toml").write_text(draft.text("job.toml", purpose="research"))
        job = (await local.jobs.propose(tmp_path / "job.toml")).id

        with pytest.raises(DaemonRefused) as refusal:
            await local.jobs.approve(job, data=coded)
        outcome = await local.jobs.approve(job, data=coded, missing=["age=999"])

        assert refusal.value.message.remedies == (Remedy("missing", "age=999"), Remedy("real", "age=999"))
        for notes in (outcome.notes, (await local.jobs.get(job))["notes"]):
            assert "column-empty" in [Message(note).code for note in notes]
