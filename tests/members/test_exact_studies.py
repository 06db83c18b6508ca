"""Exact studies on members' daemons. The analyst and the approvals bypass the client's checks unless they use one."""

import asyncio
import html

import pytest
from typer.testing import CliRunner

from node.analytics.spec.descriptive import Count, Crosstab
from node.analytics.spec.recipe import encode_recipe
from node.analytics.spec.regression import Glm, Variable
from node.api import DaemonRefused
from node.app.documents.result_page import verify_page
from node.app.text.disclosures import EXACT_RISKS
from node.base.codec import encode
from node.base.findings.acceptance import FindingError
from node.base.types import ZERO_DIGEST
from node.cli.main import lepton
from node.core.permits import EgressPolicy
from node.edge.rpc import AWAITS_SECOND, OperatorRefusal
from node.ledger.contracts import studies
from tests.members.test_two_approvers import ANA, BEN, TWO, by
from tests.members.test_web import dashboard
from tests.members.test_web_studies import confirmed, write_genesis
from tests.tools.study_cluster import PLAN, WAIT_S, rows_of, study_cluster, write_rows

EXACT = {"disclosure": "exact"}
ACCEPT = {"accept_exact": True}
UNACCEPTED = "could compute individual values.*pass --accept-exact"


async def start_exact(net, **terms):
    await net.propose(EXACT, **terms)
    for org in net.plans[net.id][1]:
        await net.approve(org, choices=ACCEPT)
    return net.id


async def test_queries_filter_freely_above_k_pooled_rows_and_continue_without_an_owner():
    async with study_cluster(3, analyst=False) as net:
        write_rows(net.cluster["m3"], rows_of("m3")[:1] * 2)
        first = await start_exact(net)

        results = [await net.run(Count(where=(f"age >= {age}",))) for age in (20, 21, 86)]
        assert (await net.run(Count(where=("site != m1",))))["result"]["rows"] == 72
        await net.submit("m3", studies.CONTRACT, "withdraw", studies.Withdraw(first, ""))
        await net.propose(EXACT, amends=first, owners=("m1", "m2"))
        for org in ("m1", "m2"):
            await net.approve(org, "")
        table = await net.run(Crosstab(row="sex", column="site", where=("score is not missing",)))

        assert [each["result"] and each["result"]["rows"] for each in results] == [132, 128, None]
        assert (results[1]["result"]["empty_sites"], results[2]["rule"]) == (["m3"], "cohort-size")
        assert table["result"]["counts"] == [[29, 34], [30, 35]]


@pytest.mark.tier("release")
async def test_approvals_add_levels_only_to_open_columns_and_the_page_verifies(tmp_path):
    columns = PLAN["columns"] | {"sex": {"kind": "categorical", "levels": ("F", "M"), "open": True}}
    async with study_cluster(2, analyst=False) as net, net.cluster["m1"].connect() as m1:
        write_genesis(net.cluster)
        write_rows(net.cluster["m2"], [(*row[:2], "D" if row[0] < 30 else row[2], row[3]) for row in rows_of("m2")])
        study, data = await net.propose(EXACT | {"columns": columns}), net.calls("m2").data
        await net.submit("m1", studies.CONTRACT, "add-levels", studies.AddLevels(study, (("disease", "2"),)))
        await net.approve("m1", choices=ACCEPT)

        with pytest.raises(OperatorRefusal, match=r"(?s)sex: approving adds 'D' .* --accept levels-published:sex$"):
            await net.approve("m2", choices=ACCEPT)
        with pytest.raises(OperatorRefusal, match="sex is open"):
            await net.approve("m2", choices=ACCEPT | {"drop_undeclared": ["sex"]})
        data._egress = EgressPolicy(allow_open_columns=False)
        with pytest.raises(OperatorRefusal, match="allow_open_columns is false"):
            await net.approve("m2", choices=ACCEPT)
        data._egress = EgressPolicy()
        await net.approve("m2", accept=["study-is-exact", "levels-published:sex"])
        with pytest.raises(AssertionError, match="You have approved this study"):
            await net.submit("m1", studies.CONTRACT, "add-levels", studies.AddLevels(study, (("sex", "X"),)))
        fit = await m1.stats.glm('I(sex == "D") ~ disease', family="binomial")
        await asyncio.to_thread(fit.save, tmp_path / "fit.html")

        plan = (await m1.studies.get())["plan"]
        assert [plan["columns"][name]["levels"] for name in ("sex", "disease")] == [["D", "F", "M"], ["0", "1"]]
        assert (await m1.stats.crosstab("sex", "site")).json["counts"] == [[0, 10], [30, 30], [30, 30]]
        assert verify_page(tmp_path / "fit.html", net.cluster.genesis).result | {"id": fit.id} == fit.json


async def test_a_rare_level_is_published_only_once_confirmed():
    columns = PLAN["columns"] | {"sex": {"kind": "categorical", "levels": ("F", "M"), "open": True}}
    async with study_cluster(1) as net, net.cluster["m1"].connect() as m1:
        write_rows(net.cluster["m1"], [*rows_of("m1"), (50, 1, "Jane Doe", 0), (51, 1, "other", 0)])
        study = (await net.propose(EXACT | {"columns": columns})).hex()

        with pytest.raises(OperatorRefusal, match=r"pass --real 'sex=Jane Doe' --real sex=other\."):
            await net.approve("m1", choices=ACCEPT)
        await m1.studies.approve(study, "rows.csv", real=["sex=other"], missing=["sex=Jane Doe"], accept_exact=True)

        assert (await m1.studies.get(study))["plan"]["columns"]["sex"]["levels"] == ["F", "M", "other"]


async def test_invalid_levels_from_an_owner_affect_neither_the_plan_nor_other_studies():
    columns = PLAN["columns"] | {"sex": {"kind": "categorical", "levels": ("F", "M"), "open": True}}
    async with study_cluster(2) as net:
        study = await net.propose(EXACT | {"columns": columns})
        await net.approve("m1", choices=ACCEPT)
        levels = studies.AddLevels(study, tuple(("sex", f"level {at}") for at in range(256)))
        with pytest.raises(AssertionError, match="owner"):
            await net.submit(net.analyst, studies.CONTRACT, "add-levels", levels)
        await net.submit("m2", studies.CONTRACT, "add-levels", levels)
        await net.submit("m2", studies.CONTRACT, "approve", studies.Approve(study, ZERO_DIGEST, 60))
        guarded = await net.propose()
        await net.submit("m2", studies.CONTRACT, "add-levels", studies.AddLevels(guarded, (("sex", "X"),)))
        await net.activate(guarded)

        for each in study, guarded:
            assert net.read("m1", "study", study=each.hex())["plan"]["columns"]["sex"]["levels"] == ["F", "M"]


async def test_only_an_exact_version_that_took_effect_lets_the_others_continue_without_an_owner():
    async with study_cluster(2, analyst=False) as net:

        async def leave_out_m2():
            await net.submit("m2", studies.CONTRACT, "withdraw", studies.Withdraw(net.id, ""))
            await net.propose(EXACT, amends=net.id, owners=("m1",))

        await net.start(amends=await start_exact(net))
        await net.run()
        with pytest.raises(AssertionError, match="with and without m2"):
            await leave_out_m2()
        await net.propose(EXACT, amends=net.id)
        await net.approve("m2", choices=ACCEPT)
        with pytest.raises(AssertionError, match="with and without m2"):
            await leave_out_m2()
        await start_exact(net, amends=net.id)
        await leave_out_m2()
        await net.approve("m1", "")

        assert (await net.run())["result"]["rows"] == 60


async def test_owners_of_a_guarded_study_refuse_what_only_exact_studies_permit():
    async with study_cluster(1) as net:
        await net.start()

        for query in (Count(where=("age >= 50",)), Glm(response=Variable(column="age"), weights="score")):
            summary = await net.ended(await net.ask(name=query.kind, recipe=encode_recipe(query)))

            assert (summary["state"], summary["round"]) == ("refused", 0)
            assert "needs an exact study" in summary["reason"]


async def test_acceptance_is_required_and_carries_over_only_between_exact_versions():
    async with study_cluster(1) as net:
        await net.propose()
        await net.approve("m1", choices=ACCEPT)
        await net.run()
        for disclosure, needs_acceptance in ("exact", True), ("exact", False), ("guarded", False), ("exact", True):
            await net.propose({"disclosure": disclosure}, amends=net.id)
            if needs_acceptance:
                with pytest.raises(OperatorRefusal, match=UNACCEPTED):
                    await net.approve("m1", "")
            await net.approve("m1", "", choices=ACCEPT if needs_acceptance else {})

        await net.submit("m1", studies.CONTRACT, "withdraw", studies.Withdraw(net.id, ""))
        await net.propose(EXACT, amends=net.id)
        with pytest.raises(OperatorRefusal, match=UNACCEPTED):
            await net.approve("m1", "")


async def test_an_approval_that_bypasses_the_daemon_answers_no_query():
    async with study_cluster(1) as net:
        approval = encode(studies.Approve(await net.propose(EXACT), ZERO_DIGEST, 60))
        outcome = await net.calls("m1").submit(net.id, studies.CONTRACT, "approve", approval)
        await net.cluster.until_height(outcome.height, WAIT_S)

        assert (await net.ended(await net.ask()))["state"] == "refused"


async def test_exact_queries_leave_a_guarded_study_of_the_table_untrimmed_and_approval_warns():
    async with study_cluster(1) as net:
        exact = await start_exact(net)
        await net.run(Count(where=("age >= 51",)))
        await net.propose()

        notes = (await net.approve("m1")).notes
        result = (await net.run(Count(cohort="older")))["result"]

        assert any(f"also in exact studies ({exact.hex()[:8]})" in note for note in notes)
        assert (result["rows"], result["trimmed"]) == (30, False)


async def test_the_egress_policy_forbids_exact_studies_even_after_approval():
    async with study_cluster(1, settings={"egress": {"k_min": 5}}) as net:
        data = net.calls("m1").data
        with pytest.raises(OperatorRefusal, match=r"egress\.k_min is 5.*allow_exact = true"):
            await start_exact(net)
        data._egress = EgressPolicy(k_min=5, allow_exact=True)
        await start_exact(net)
        data._egress = EgressPolicy(allow_exact=False)

        summary = await net.ended(await net.ask())

        assert (summary["state"], "egress.allow_exact is false" in summary["reason"]) == ("refused", True)


async def test_the_second_approver_sees_and_repeats_the_acceptance():
    async with study_cluster(1, settings=TWO) as net, net.cluster["m1"].connect() as m1:
        study = (await net.propose(EXACT)).hex()

        assert (await by(ANA, m1.studies.approve(study, "rows.csv", accept_exact=True))).code == AWAITS_SECOND
        with pytest.raises(DaemonRefused, match=UNACCEPTED):
            await by(BEN, m1.studies.approve(study, "rows.csv"))
        m1._session.__dict__["confirm"] = (questions := []).append
        with pytest.raises(FindingError, match="ana has accepted study-is-exact"):
            await by(BEN, m1.approvals.confirm(study))
        assert (await by(BEN, m1.approvals.confirm(study, accept=["study-is-exact"]))).accepted
        assert {*EXACT_RISKS, "options: --accept-exact"} <= {*questions[0].notes}


@pytest.mark.tier("release")
async def test_the_command_needs_acceptance_despite_yes_and_saves_a_verifiable_page(tmp_path):
    async with study_cluster(1, analyst=False) as net, net.cluster["m1"].connect():
        root, file, page = net.cluster["m1"].folder.root, tmp_path / "study.toml", tmp_path / "count.html"
        write_genesis(net.cluster)
        write_rows(net.cluster["m1"], [(age // 2 * 2, *rest) for age, *rest in rows_of("m1")])

        async def run(*words):
            return await asyncio.to_thread(CliRunner().invoke, lepton, ["--dir", str(root), *map(str, words)])

        await run("study", "new", root / "rows.csv", "--disclosure", "exact", "--out", file)
        proposed = await run("study", "propose", file)
        approve = "study", "approve", net.read("m1", "studies")[0]["id"]
        refused = await run(*approve, "--data", "rows.csv", "--yes")
        await run(*approve, "--data", "rows.csv", "--yes", "--accept-exact")
        counted = await run("stats", "count", "--where", "age >= 50", "--out", page)
        local = await run("stats", "count", "--where", "age >= 50", "--data", root / "rows.csv")

        assert "--data FILE --accept-exact" in proposed.output
        assert (refused.exit_code, "--accept-exact" in refused.output + str(refused.exception)) == (1, True)
        assert all("30 (30 not meeting age >= 50)" in each.output for each in (counted, local))
        assert verify_page(page, net.cluster.genesis).result["rows"] == 30


@pytest.mark.tier("release")
async def test_the_dashboard_explains_an_exact_study_and_asks_for_acceptance():
    async with study_cluster(1) as net, dashboard(net.cluster) as (m1, _, browser):
        fields = {"study": (await net.propose(EXACT)).hex(), "data": "data/rows.csv"}
        (m1.folder.root / "data").mkdir(exist_ok=True)
        write_rows(m1, rows_of("m1"), fields["data"])

        page = html.unescape((await browser.open(f"/studies/{fields['study']}"))[2])
        status, _, refusal = await browser.open("/do/studies.approve", fields)
        prompt = await confirmed(browser, "studies.approve", fields | {"accept_exact": "yes"})

        assert 'name="accept_exact" value="yes" required' in page
        assert all(risk in text for risk in EXACT_RISKS for text in (page, prompt))
        assert (status, 'name="accept[]" value="study-is-exact"' in refusal) == (422, True)
        assert "--accept" not in refusal
        assert net.read("m1", "study", study=fields["study"])["state"] == "active"
