"""What whole members record in their audit trails, and who can read it."""

import asyncio
import hashlib
import json
import shutil
from collections import Counter

import pytest
from typer.testing import CliRunner

from node.api import Member
from node.app.folder.audit_trail import AuditTrail
from node.cli.ledger.audit import _access_row, _transaction_row
from node.cli.main import lepton
from node.edge.rpc import DaemonRefused
from node.edge.rpc.actor import Actor, acting_as, unix_user
from node.ledger.contracts.access import Operation
from node.testing.cluster import Cluster
from tests.members.test_web import dashboard
from tests.members.test_web_access import signed_in
from tests.tools.sharing import PURPOSE, add_rows, fetched, use_held_keys
from tests.tools.study_cluster import Studies, study_cluster
from tests.tools.tree_jobs import HEADER, tree_job, tree_members, tree_rows

ANN, BOB = Actor("annika", "dashboard"), Actor("bobby", "api")


async def entries(member, event=None, **filters):
    report = await Member(member.folder.root).audit.trail(**filters)
    assert not report["damage"]
    return [entry for entry in report["entries"] if event in (None, entry["event"])]


def recorded(member):
    """How often the files have each event."""
    files = AuditTrail(member.folder).files()
    return Counter(json.loads(line)["event"] for path in files for line in path.read_text().splitlines())


def break_trail(member):
    shutil.rmtree(member.folder.audit)
    member.folder.audit.write_text("")


async def audit(member, *options):
    done = await asyncio.to_thread(CliRunner().invoke, lepton, ["--dir", str(member.folder.root), "audit", *options])
    assert done.exit_code == 0, done.exception
    return done.stdout


async def test_each_query_on_a_file_is_recorded_once_with_its_approver(tmp_path):
    async with study_cluster(2, analyst=False) as bench:
        asker, owner = bench.cluster["m1"], bench.cluster["m2"]
        study = (await bench.propose()).hex()
        await bench.approve("m1")
        async with owner.connect() as member, asker.connect() as analyst:
            with acting_as(ANN):
                await bench.cluster.until_height((await member.studies.approve(study, "rows.csv")).height)
            await analyst.stats.count()
            with acting_as(BOB):
                await analyst.stats.glm("disease ~ age", family="binomial")

        preview, check, approval, *uses = await entries(owner, data="rows.csv")
        assert [(one["what"], one["person"]) for one in (preview, check)] == [("Data reviewed", "annika")] * 2
        sha256 = hashlib.sha256((owner.folder.root / "rows.csv").read_bytes()).hexdigest()
        assert (approval["person"], approval["outcome"], approval["fields"]["sha256"]) == ("annika", "accepted", sha256)
        assert [(use["org"], use["approved_by"], use["source"]) for use in uses] == [("m1", ["annika"], "trail")] * 2
        assert "disease ~ age" in uses[1]["details"]
        assert [use["person"] for use in await entries(asker, "query-answered")] == [unix_user().name, "bobby"]
        assert recorded(asker)["result-read"] == 1
        assert "annika" in await audit(owner, "--data", "rows.csv")
        await audit(owner, "--org", "m2", "--out", str(tmp_path / "audit.json"))
        assert "annika" not in (tmp_path / "audit.json").read_text() + await audit(owner, "--org", "m2", "--json")

        shutil.rmtree(owner.folder.audit)

        known = [(one["event"], one["person"], one["source"]) for one in await entries(owner, data="rows.csv")]
        assert known == [("study-approved", "", "ledger"), *[("query-answered", "", "ledger")] * 2]
        assert [one["outcome"] for one in await entries(owner, "query-answered")] == ["", ""]


@pytest.mark.tier("release")
async def test_an_approval_names_the_columns_that_it_leaves_out():
    async with study_cluster(2, analyst=False) as bench, (owner := bench.cluster["m2"]).connect() as member:
        await member.studies.approve((await bench.propose()).hex(), "rows.csv", omit=["age"])

        (approval,) = await entries(owner, "study-approved")

        assert "omitted columns: age" in approval["details"]


@pytest.mark.tier("release")
async def test_queries_name_the_version_on_which_a_study_resumed_and_who_accepted_it(tmp_path):
    async with study_cluster(2, analyst=False) as bench, bench.cluster["m2"].connect(say=print) as member:
        owner = bench.cluster["m2"]
        use_held_keys(member, owner)
        header, *rows = (owner.folder.root / "rows.csv").read_text().splitlines()
        table = f"id,{header}\n" + "".join(f"p{at},{row}\n" for at, row in enumerate(rows))
        await add_rows(bench.cluster, "m2/rows", table, tmp_path)
        study = (await bench.propose()).hex()
        await bench.approve("m1")
        with acting_as(ANN):
            await bench.approve("m2", "", data_set="m2/rows")
        await bench.run()

        (tmp_path / "ids.txt").write_text("p7\n")
        await member.data.exclude("rows", column="id", ids=tmp_path / "ids.txt")
        await bench.ended(paused := await bench.ask())
        with acting_as(BOB):
            await member.studies.approve(study)
        await bench.run()

        uses = [(use["version"], use["approved_by"]) for use in await entries(owner, "query-answered")]
        assert uses == [("1", ["annika"]), ("2", ["annika", "bobby"])]
        assert [one["version"] for one in await entries(owner, "data-registered")] == ["1", "2"]
        (refusal,) = await entries(owner, "query-refused", data="rows")
        assert (refusal["fields"]["query"], refusal["source"], refusal["version"]) == (paused.hex(), "trail", "")
        assert "paused" in refusal["details"]
        report = json.loads(await audit(owner, "--data", "rows", "--json"))
        (refused,) = (row for row in report["transactions"] if row["call"] == "training.refuse")
        assert f"query {paused.hex()[:12]}" in _transaction_row(refused, report["data"])[4]
        assert (report["access"][0]["purpose"], _access_row(report["access"][0])[3]) == ("", "(own data, no grant)")


@pytest.mark.tier("release")
async def test_proposals_have_their_ids_and_belong_to_the_approved_data():
    async with study_cluster(1, analyst=False) as bench, (owner := bench.cluster["m1"]).connect() as member:
        with acting_as(ANN):
            study = await bench.propose()
        with acting_as(BOB):
            await bench.approve("m1")
            await bench.propose(name="unrelated")
        query = (await member.stats.count()).id
        with acting_as(ANN):
            amendment = await bench.propose(amends=study, quota=7)
            await member.studies.refuse(amendment.hex(), "No.")

        found = await entries(owner, data="rows.csv")
        assert [(one["event"], one["fields"].get("study"), one["outcome"]) for one in found] == [
            ("study-proposed", study.hex(), "submitted"),
            ("data-reviewed", study.hex(), ""),
            ("study-approved", study.hex(), "accepted"),
            ("query-asked", study.hex(), "submitted"),
            ("query-answered", study.hex(), ""),
            ("result-read", study.hex(), ""),
            ("study-proposed", amendment.hex(), "submitted"),
            ("study-refused", amendment.hex(), "accepted"),
        ]
        assert (found[0]["what"], found[6]["what"]) == ("Study proposed", "Amendment proposed")
        assert (found[3]["fields"]["query"], "fingerprint" in found[3]["details"]) == (query, False)


@pytest.mark.tier("release")
async def test_an_export_a_continuation_and_a_validation_belong_to_the_data_of_the_job(tmp_path):
    async with tree_members(tmp_path, members=1) as network:
        owner, member, bench = network.cluster["m1"], network.clients["m1"], Studies(network.cluster)
        (owner.folder.root / "rows.csv").rename(owner.folder.root / "other.csv")
        network.files["m1"].write_text(HEADER + tree_rows(0, 2000))
        # The holdout is random. Two trees can give a few rows their own score, which blocks the validation.
        job = await network.propose(tree_job(rounds=1))
        with acting_as(ANN):
            await network.approve(job)
        await network.ended(job)
        await bench.propose(kinds=("validate",))
        with acting_as(BOB):
            await bench.approve("m1", "other.csv")
        await member.stats.validate(job)
        await member.models.export(job[:8], tmp_path / "trees.json")
        continued = await member.jobs.continue_from(job)

        *_, asked, use, read, export, proposal = await entries(owner, data="rows.csv")
        assert [one["event"] for one in (asked, read, export)] == ["query-asked", "result-read", "model-export-started"]
        assert (use["event"], use["approved_by"]) == ("query-answered", ["annika"])
        assert [proposal["fields"][key] for key in ("job", "continues", "participants")] == [continued.id, job, ["m1"]]


@pytest.mark.tier("release")
async def test_a_job_is_recorded_once_despite_a_restart(tmp_path):
    async with tree_members(tmp_path, members=2, rows=100) as network:
        owner = network.cluster["m2"]
        await network.approve(job := await network.propose(tree_job(rounds=12)))
        await network.cluster.until(lambda: recorded(owner)["used-for-training"] == 1)

        await network.restart("m2")
        await network.ended(job)

        (use,) = await entries(owner, "used-for-training")
        assert (use["data"], use["org"], use["approved_by"]) == (["rows.csv"], "m1", [unix_user().name])
        assert recorded(owner)["used-for-training"] == 1


async def test_a_task_a_fetch_an_export_and_a_removal_are_recorded(tmp_path):
    (task := tmp_path / "task.toml").write_text(f'program = "statistics"\npurpose = "{PURPOSE}"\ndata = ["m2/rows"]\n')
    async with (
        Cluster(2, network="memory") as cluster,
        cluster["m1"].connect() as asker,
        cluster["m2"].connect() as member,
    ):
        owner = cluster["m2"]
        use_held_keys(member, owner)
        await add_rows(cluster, "m2/rows", "age,note\n" + "41,Zebedee\n" * 30, tmp_path)
        for operation, person in ((Operation.STATISTICS, ANN), (Operation.DOWNLOAD, BOB)):
            request = await asker.requests.ask("m2/rows", purpose=PURPOSE, operation=operation.name)
            await cluster.until_height(request.height)
            with acting_as(person):
                await cluster.until_height((await member.requests.grant(request.id)).height)
            await (asker.tasks.run(task) if person is ANN else fetched(cluster["m1"], "m2/rows"))
        await cluster.until(lambda: recorded(owner).keys() >= {"used-by-task", "fetch-requested"}, 60)
        await member.data.extract("rows", tmp_path / "plain")
        with (
            pytest.warns(UserWarning, match="m1 can go on using"),
            pytest.warns(UserWarning, match="m1 already holds a key"),
            pytest.warns(UserWarning, match="was exported to"),
        ):
            await member.data.remove("rows")

        found = {entry["event"]: entry for entry in await entries(owner, data="rows")}
        assert (found["used-by-task"]["approved_by"], found["used-by-task"]["org"]) == (["annika"], "m1")
        assert found["fetched-by-another-member"]["approved_by"] == ["bobby"]
        assert {found[event]["person"] for event in ("data-exported", "data-removed")} == {unix_user().name}
        assert found["closed-to-requests"]["version"] == "1"
        assert len(await entries(owner, data="rows")) == 8
        assert "Zebedee" not in "".join(path.read_text() for path in AuditTrail(owner.folder).files())


async def test_an_unwritable_trail_stops_uses_and_approvals_but_no_withdrawal():
    async with study_cluster(2, analyst=False) as bench, bench.cluster["m2"].connect() as member:
        study, other = await bench.start(), await bench.propose(name="b")
        break_trail(bench.cluster["m2"])

        assert (await bench.ended(await bench.ask(study=study)))["state"] == "failed"
        with pytest.raises(DaemonRefused, match="cannot write the audit trail"):
            await member.studies.approve(other.hex(), "rows.csv")
        assert (await member.studies.withdraw(study.hex())).accepted


async def test_a_withdrawal_without_the_daemon_and_a_restore_are_recorded(monkeypatch):
    monkeypatch.setenv("SUDO_USER", "carol")
    async with study_cluster(2, analyst=False) as bench:
        study, owner = await bench.start(), bench.cluster["m2"]
        async with owner.connect():
            pass
        await bench.cluster.kill("m2")

        async with Member(owner.folder.root) as member:
            await member.studies.withdraw(study.hex(), "No longer covered.")
        owner.folder.votes.unlink()
        await bench.cluster.restart("m2")

        (entry,) = await entries(owner, "withdrew-from-study", data="rows.csv")
        assert (entry["person"], entry["fields"]["reason"]) == (unix_user().name, "No longer covered.")
        assert "sudo user (unverified): carol" in entry["details"]
        assert "restored from a backup" in await audit(owner, "--verify")


async def test_only_auditors_and_admins_see_the_trail_in_the_dashboard():
    async with study_cluster(2, analyst=False) as bench, dashboard(bench.cluster) as (member, login, _):
        await bench.propose()
        with acting_as(Actor("<b>annika", "dashboard")):
            await bench.approve("m1")
        await bench.approve("m2")
        await bench.run()

        for role in ("auditor", "admin", "approver", "analyst"):
            browser, may = await signed_in(member, login, role, roles=[role]), role in ("auditor", "admin")
            page = (await browser.open("/history/audit?org=m1"))[2]
            status, _, text = await browser.open("/history/audit/trail.csv?data=rows.csv")
            data_page = (await browser.open("/data"))[2]

            assert ("&lt;b&gt;annika" in page, "annika" in page, "annika" in text) == (may, may, may)
            assert status == (200 if may else 403)
            assert ("Use of your data" in data_page, "rows.csv" in data_page) == (True, role != "analyst")
