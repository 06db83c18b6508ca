"""Queries without a data owner need its consent. The analyst submits its transactions without a client's checks."""

import asyncio

import pytest
from typer.testing import CliRunner

from node.api import InvalidArgument
from node.base.codec import encode
from node.cli.main import lepton
from node.edge.rpc import DaemonRefused, OperatorRefusal
from node.ledger.contracts import studies
from node.ledger.contracts.contract import view
from tests.members.test_web import dashboard
from tests.tools.approvals import lose_approval
from tests.tools.sharing import use_held_keys
from tests.tools.study_cluster import WAIT_S, rows_of, study_cluster, write_rows

EXPOSED = "with and without m2 can reveal single rows"


async def test_a_new_study_cannot_use_the_same_table_without_an_owner_until_it_consents():
    async with study_cluster(2, analyst=False) as net, net.cluster["m2"].connect() as leaver:
        first, m1 = await net.start(), net.cluster["m1"]
        await net.run()
        await net.cluster.until_height((await leaver.studies.withdraw(first.hex())).height, WAIT_S)
        with pytest.raises(InvalidArgument, match=EXPOSED):
            await leaver.studies.amend(first.hex(), without=["m2"])
        await net.propose(owners=("m1",))
        write_rows(m1, rows_of("m1"), "copy.csv")
        write_rows(m1, rows_of("m1")[::-1])
        write_rows(m1, rows_of("m3"), "unrelated.csv")

        for data in ("rows.csv", "copy.csv"):
            with pytest.raises(OperatorRefusal, match=f"{EXPOSED}.* allow-without-me {first.hex()[:8]}"):
                await net.approve("m1", data)
        await net.approve("m1", "unrelated.csv")
        consent = await leaver.studies.withdraw(first.hex(), allow_without_me=True)
        await net.cluster.until_height(consent.height, WAIT_S)
        await net.propose(owners=("m1",))
        await net.approve("m1", "copy.csv")

        assert (await net.run())["result"]["rows"] == 60


async def test_a_query_during_a_pending_amendment_without_an_owner_makes_it_need_consent():
    async with study_cluster(2, analyst=False) as net:
        first = await net.start()
        await net.propose(amends=first, owners=("m1",))
        await net.run(study=first)

        with pytest.raises(OperatorRefusal, match=EXPOSED):
            await net.approve("m1")
        await net.submit("m2", studies.CONTRACT, "allow-without", studies.AllowWithout(first))
        await net.approve("m1")

        assert (await net.run())["result"]["rows"] == 60
        assert net.read("m2", "study", study=first.hex())["state"] == "superseded"


async def test_an_owner_answers_no_query_without_another_even_if_the_ledger_has_activated_that_amendment():
    async with study_cluster(3, analyst=False) as net:
        first = await net.start()
        await net.propose(amends=first, owners=("m1", "m2"))
        await net.approve("m2")
        await net.run(study=first)
        # m1 is the analyst, and skips its daemon's checks.
        own = studies.study(view(net.cluster["m1"].up.store.state, studies.CONTRACT), first).approval_of("m1")
        call = studies.Approve(net.id, own.data, own.rows, own.used, own.incomplete)
        assert (await net.cluster["m1"].submit(studies.CONTRACT, "approve", encode(call))).receipt.accepted
        await net.cluster.until_height(net.cluster["m1"].height, WAIT_S)

        second = studies.study(view(net.cluster["m2"].up.store.state, studies.CONTRACT), net.id)
        assert "with and without m3 can reveal single rows" in net.calls("m2").data.why_not(second)


async def test_without_its_record_an_owner_says_that_it_cannot_tell_tables_apart():
    async with study_cluster(2, analyst=False) as net:
        first, m1 = await net.start(), net.cluster["m1"]
        await net.run()
        lose_approval(m1.folder, first)
        await net.propose(owners=("m1",))
        write_rows(m1, rows_of("m3"), "unrelated.csv")

        with pytest.raises(OperatorRefusal, match=f"m1 has lost its record of study {first.hex()[:8]}.*{EXPOSED}"):
            await net.approve("m1", "unrelated.csv")


async def test_a_table_from_outside_the_folder_is_recognized_after_a_new_export(tmp_path):
    async with study_cluster(2, analyst=False) as net, net.cluster["m1"].connect(say=print) as owner:
        use_held_keys(owner, net.cluster["m1"])
        header, *rows = (net.cluster["m1"].folder.root / "rows.csv").read_text().splitlines()
        export = tmp_path / "export.csv"
        export.write_text("\n".join([header, *rows]))
        await owner.studies.approve((await net.propose()).hex(), data=export)
        await net.approve("m2")
        await net.run()
        export.write_text("\n".join([header, *reversed(rows)]))

        with pytest.raises(DaemonRefused, match=EXPOSED):
            await owner.studies.approve((await net.propose(owners=("m1",))).hex(), data=export)


async def test_consent_at_approval_is_explained_and_covers_amendments():
    questions = []
    async with study_cluster(2, analyst=False) as net, net.cluster["m2"].connect(confirm=questions.append) as leaver:
        first = await net.propose()
        await net.approve("m1")
        await leaver.studies.approve(first.hex(), "rows.csv", allow_without_me=True)
        await net.cluster.until_height(net.cluster["m2"].height, WAIT_S)
        second = await net.start(amends=first)
        await net.run()
        await net.submit("m2", studies.CONTRACT, "withdraw", studies.Withdraw(second, ""))

        await net.start(amends=second, owners=("m1",))

        assert (await net.run())["result"]["rows"] == 60
        assert "You permanently allow" in questions[0].notes[-1]
        assert any("compute another column for every row" in note for note in questions[0].notes)


async def test_an_added_owner_is_warned_and_the_earlier_study_then_stops():
    async with study_cluster(2, analyst=False) as net:
        alone = await net.start(owners=("m1",))
        await net.run()
        await net.propose()
        await net.approve("m1")
        with pytest.raises(OperatorRefusal, match="add --accept owners-in-other-studies"):
            await net.approve("m2")
        notes = (await net.approve("m2", accept=["owners-in-other-studies"])).notes

        await net.run()
        refused = await net.ended(await net.ask(study=alone))

        assert any(f"studies without you ({alone.hex()[:8]})" in note for note in notes)
        assert (refused["state"], EXPOSED in refused["reason"]) == ("refused", True)


async def test_a_study_of_other_columns_or_with_a_third_owner_does_not_stop_an_added_owner():
    async with study_cluster(3, analyst=False) as net:
        await net.propose({"columns": {"weight": {"kind": "numeric"}}, "cohorts": {"all": {}}}, owners=("m1",))
        await net.propose(owners=("m1", "m3"))
        await net.propose(owners=("m1", "m2"))

        assert (await net.approve("m2")).accepted


async def test_an_owner_is_not_exposed_by_a_smaller_study_that_was_proposed_after_its_approval():
    async with study_cluster(2, analyst=False) as net:
        both = await net.propose()
        await net.approve("m2")
        await net.start(owners=("m1",))
        net.id = both

        with pytest.raises(OperatorRefusal, match=f"(?s){EXPOSED}.* was proposed later, .* by amending"):
            await net.approve("m1")


@pytest.mark.tier("release")
async def test_the_command_and_the_dashboard_explain_the_choice_and_default_to_no():
    async with study_cluster(2, analyst=False) as net, dashboard(net.cluster) as (m1, _, browser):
        denied, allowed = (await net.propose()).hex(), (await net.start()).hex()

        words = ["--dir", str(m1.folder.root), "study", "withdraw", denied]
        output = (await asyncio.to_thread(CliRunner().invoke, lepton, words)).output
        page = (await browser.open(f"/studies/{allowed}"))[2]
        await browser.confirm("/do/studies.withdraw", {"study": allowed, "allow_without_me": "yes"})

        ended = [net.read("m1", "study", study=study) for study in (denied, allowed)]
        assert [(study["state"], study["allow_without"]) for study in ended] == [
            ("withdrawn", []),
            ("withdrawn", ["m1"]),
        ]
        assert "To allow it, pass --allow-without-me" in output
        assert '<input type="checkbox" name="allow_without_me" value="yes">Permanently allow' in page
