"""Private studies on members' daemons. The proposer and the analyst bypass the client's checks unless they use one."""

import asyncio
import html
from unittest.mock import ANY

import polars as pl
import pyreadstat
import pytest
from typer.testing import CliRunner

from node.analytics.spec.descriptive import Count, Crosstab
from node.analytics.spec.plan import parse_plan
from node.analytics.spec.recipe import encode_recipe
from node.api import DaemonRefused, InvalidArgument
from node.api.study.text import PRIVATE_LIMITS, RISKS
from node.app.documents.auditfile import readable_audit
from node.base.ml.accounting import cost_of
from node.cli.main import lepton
from node.core.permits import EgressPolicy, Kind, Name
from node.edge.rpc import OperatorRefusal, StudyOptions
from node.engine.training.egress import study_violations
from node.ledger.audit import rows as audit_rows
from node.ledger.contracts import privacy, studies, training
from node.ledger.contracts.studies import PrivacyLimit
from node.web import pages
from tests.members.test_opt_out import owner
from tests.members.test_web import dashboard
from tests.members.test_web_access import signed_in
from tests.members.test_web_protection import CHINESE, assert_chinese
from tests.members.test_web_studies import confirmed
from tests.tools.sharing import add_rows
from tests.tools.study_cluster import study_cluster

COLUMNS = {
    "id": {"kind": "numeric", "identifier": True},
    "age": {"kind": "numeric", "range": (18.0, 100.0)},
    "sex": {"kind": "categorical", "levels": ("F", "M")},
}
PLAN = {"disclosure": "private", "epsilon": 4.0, "columns": COLUMNS, "cohorts": {"all": {}}}
LIMIT = cost_of(4.0)
HONEST = PrivacyLimit(LIMIT, None)
COUNT = Count(cost=LIMIT // 10)
ROWS = 200
PERSONS = "persons-unprotected:id"


def table_of(org):
    """Two rows for each person. The first has no age."""
    lines = (f"{org}-{at // 2},{20 + at % 60 if at else ''},{'FM'[at // 2 % 2]}\n" for at in range(ROWS))
    return "id,age,sex\n" + "".join(lines)


async def add_budgets(net, folder, unit=None):
    for org in net.owners:
        await add_rows(net.cluster, f"{org}/registry", table_of(org), folder)
        call = privacy.SetBudget(f"{org}/registry", 2 * LIMIT, "1e-05")
        method = ("set-budget", call) if unit is None else ("set-person-budget", privacy.SetPersonBudget(call, unit))
        await net.submit(org, privacy.NAME, *method)


async def approve(net, org):
    return await net.approve(org, "", data_set=f"{org}/registry", accept=[PERSONS])


async def start(net, folder):
    await add_budgets(net, folder)
    await net.propose(PLAN, HONEST)
    for org in net.owners:
        await approve(net, org)


def spent(net, org="m1"):
    return privacy.spent(net.cluster[org].up.store.state, f"{org}/registry")


def count_draws(net, org):
    """The list grows each time that the member has its worker compute noisy sums."""
    data, draws = net.calls(org).data, []
    contribute = data.contribute

    async def counted(*arguments, **options):
        draws.append(await contribute(*arguments, **options))
        return draws[-1]

    data.contribute = counted
    return draws


async def test_owners_reject_a_limit_or_unit_that_is_not_the_plans(tmp_path):
    async with study_cluster(1) as net:
        await add_budgets(net, tmp_path)
        for plan, limit in (
            (PLAN, None),
            (PLAN, PrivacyLimit(LIMIT + 1, None)),
            (PLAN | {"unit": "id"}, HONEST),
            ({}, HONEST),
            ({"disclosure": "exact"}, HONEST),
        ):
            await net.propose(plan, limit)
            for options in (StudyOptions("rows.csv"), StudyOptions("", data_set="m1/registry")):
                with pytest.raises(OperatorRefusal, match="The study is inconsistent"):
                    await net.calls("m1").approve(net.id, options)
            assert net.read("m1", "study", study=net.id.hex())["privacy"] is None

        # Even an approval that bypassed those checks gets no answer.
        used = (training.Used("m1/registry", 1, None),)
        await net.submit("m1", studies.CONTRACT, "approve", studies.Approve(net.id, bytes(32), ROWS, used))
        ask = studies.AskPrivate(net.id, "count", 3, encode_recipe(Count()), 1)
        assert (await net.ended(await net.submit(net.analyst, studies.CONTRACT, ask.method, ask)))["state"] == "refused"


async def test_a_query_that_pays_less_than_it_spends_is_neither_approved_nor_computed(tmp_path):
    async with study_cluster(1) as net:
        await start(net, tmp_path)
        draws = count_draws(net, "m1")

        for changes, reason in (
            ({"cost": 1}, "declares a privacy cost of 1, but"),
            ({"recipe": encode_recipe(Count())}, "spends more than 0%"),
            (
                {"rounds": 2, "recipe": encode_recipe(Count(cost=COUNT.cost, where=("age > 3",)))},
                "has 1 rounds",
            ),
        ):
            summary = await net.ended(await net.ask(COUNT, **changes))
            assert (summary["state"], summary["refunded"], reason in summary["reason"]) == ("refused", True, True)
        # The engine checks again, whoever submitted the approval.
        net.calls("m1").agent._why_paused = lambda: "held"
        query = await net.ask(Count(cost=LIMIT), cost=1)
        await net.approve_unchecked("m1", query)

        assert (await net.ended(query))["state"] == "failed"
        assert (draws, spent(net)) == ([], 1)


async def test_the_egress_policy_applies_to_the_studys_whole_limit(tmp_path):
    plan, by_site = parse_plan(PLAN), Crosstab(row="sex", column="site", cost=COUNT.cost)
    assert not study_violations(EgressPolicy(epsilon_max=4, k_min=50, allow_exact=False), plan, 2)
    assert not study_violations(EgressPolicy(unit="id"), parse_plan(PLAN | {"unit": "id"}), 2)
    assert study_violations(EgressPolicy(epsilon_max=4), parse_plan(PLAN | {"epsilon": 2.0, "delta": 0.1}), 2)
    async with study_cluster(2) as net:
        await start(net, tmp_path)
        for repeats, (policy, reason) in enumerate(
            [
                (EgressPolicy(epsilon_max=3), "egress.epsilon_max is 3, but the study has ε = 4"),
                (EgressPolicy(unit="id"), "egress.unit is id, but the study's ε is per row"),
                (EgressPolicy(require_secure=True), "egress.require_secure is set"),
                (EgressPolicy(contributors_min=2), "Ask without `site`"),
            ]
        ):
            net.calls("m1").data._egress = policy
            summary = await net.ended(await net.ask(by_site, repeats=repeats))
            assert (summary["state"], reason in summary["reason"]) == ("refused", True)

        await net.run(COUNT)
        assert spent(net) == COUNT.cost


async def test_an_owner_may_be_left_out_and_the_amendment_keeps_what_was_spent(tmp_path):
    async with study_cluster(2) as net, net.cluster["m1"].connect() as m1:
        await start(net, tmp_path)
        await net.run(COUNT)
        await net.submit("m2", studies.CONTRACT, "withdraw", studies.Withdraw(net.id, ""))

        amended = (await m1.studies.amend(net.id.hex(), without=["m2"])).id
        with pytest.raises(InvalidArgument, match="a file has none"):
            await m1.studies.approve(amended, "rows.csv")
        await m1.studies.approve(amended)

        study = await m1.studies.get(amended)
        assert (study["state"], study["privacy"]["spent"], study["privacy"]["units"]) == ("active", COUNT.cost, ROWS)
        assert study["privacy"]["remaining"] == LIMIT - COUNT.cost


async def test_an_exclusion_changes_neither_the_published_count_nor_the_account(tmp_path):
    questions = []
    async with study_cluster(1) as net, owner(net.cluster["m1"], confirm=questions.append) as m1:
        await start(net, tmp_path)
        await net.run(COUNT)
        await m1.data.exclude("registry", column="id", ids=[f"m1-{person}" for person in range(50)])
        assert (await net.ended(await net.ask(COUNT, repeats=1)))["refunded"]

        await m1.studies.approve(net.id.hex())
        result = (await net.result(await net.ask(COUNT, repeats=2)))["result"]
        await net.propose(PLAN, HONEST, amends=net.id, kinds=())
        await m1.studies.approve(net.id.hex())
        await m1.stats.approve((query := await net.ask(COUNT)).hex())
        await net.result(query)

        study = await m1.studies.get(net.id.hex())
        assert abs(result["count"] - ROWS / 2) < 7 * result["noise_sd"]
        assert (study["privacy"]["units"], study["privacy"]["spent"]) == (ROWS, 3 * COUNT.cost)
        assert "It is charged ε = 1.1 " in questions[-1].notes[-1]
        (audit,) = m1.ledger.audit(data="registry")
        asks = [row for row in audit_rows(audit) if row.call == "studies.ask-private"]
        assert [("charged" in row.events, ": count, for ε = 1.1007" in row.words) for row in asks] == [(True, True)] * 4
        (use,) = readable_audit(audit)["access"]
        assert (use["operation"], use["trained"]) == ("statistics", [])


async def test_an_approval_shows_the_guarantee_and_publishes_only_the_number_of_persons(tmp_path):
    async with study_cluster(1) as net, dashboard(net.cluster) as (m1, _, browser):
        study = (await net.propose(PLAN | {"unit": "id"}, PrivacyLimit(LIMIT, "id"))).hex()
        unready = html.unescape((await browser.open(f"/studies/{study}"))[2])
        with pytest.raises(OperatorRefusal, match="needs one registered data set with a privacy budget"):
            await net.approve("m1")
        await add_budgets(net, tmp_path, "id")

        page = html.unescape((await browser.open(f"/studies/{study}"))[2])
        prompt = await confirmed(browser, "studies.approve", {"study": study, "data_set": "m1/registry"})
        await net.run(COUNT)

        async def run(*words):
            done = await asyncio.to_thread(CliRunner().invoke, lepton, ["--dir", str(m1.folder.root), *words])
            return " ".join(done.output.split())

        assert "and you have none. An admin can add a data set." in unready
        assert all(PRIVATE_LIMITS in text and "ε = 4" in text and RISKS[0] not in text for text in (page, prompt))
        assert "Confirm that id identifies a person" in prompt
        assert "up to ε = 4 at δ = 1e-05, which is 50% of its budget" in prompt
        assert net.read("m1", "study", study=study)["sites"]["m1"] == {
            "rows": ROWS // 2,
            "incomplete": [],
            "data_sets": ["m1/registry"],
            "version": 1,
            "version_ms": ANY,
            "latest_version": 1,
            "latest_version_ms": ANY,
        }
        assert "done; spent 10%" in await run("study", "show")
        assert "90% of ε = 4 left" in await run("study", "list")
        assert f"count in study {study[:8]}" in await run("privacy", "show")
        assert 'href="/queries/' in (await browser.open("/data"))[2]


async def test_only_an_admin_sets_a_budget_in_the_dashboard_and_only_the_first(tmp_path, monkeypatch):
    monkeypatch.setattr(pages, "FRESH_S", 0)
    action, form = "/do/privacy.set_budget", {"name": "m1/registry", "epsilon": "8", "unit": "id"}
    lineage = "/data/lineage?data=m1/registry"
    async with (
        study_cluster(1, analyst=False) as net,
        dashboard(net.cluster) as (m1, login, admin),
        owner(m1) as python,
    ):
        await add_rows(net.cluster, "m1/registry", table_of("m1"), tmp_path)
        await add_rows(net.cluster, "m1/copy", table_of("m1"), tmp_path)
        study = (await net.propose(PLAN | {"unit": "id"}, PrivacyLimit(LIMIT, "id"))).hex()
        analyst = await signed_in(m1, login, "ann", roles=["analyst"])
        approver = await signed_in(m1, login, "bob", roles=["approver"])

        async def assert_refused():
            for name in ("m1/registry", "registry", "m1/copy"):
                status, _, page = await admin.open(action, form | {"name": name, "epsilon": "9"})
                assert (status, "has never had a privacy budget" in page) == (422, True)
            assert action not in (await admin.open(lineage))[2]

        for path in (f"/studies/{study}", lineage):
            assert action in (await admin.open(path))[2]
            assert "“Review the budget” needs the role admin." in (await approver.open(path))[2]
        assert 'name="unit" value="id"' in (await admin.open(f"/studies/{study}"))[2]
        assert [(await user.open(action, form))[0] for user in (analyst, approver)] == [403, 403]
        for entries in ({}, {"epsilon": "0"}, {"delta": "1"}, {"unit": "di"}):
            status, _, page = await admin.open(action, form | entries, **CHINESE)
            assert status == (422 if entries else 200)
            assert_chinese(page)
        assert await python.privacy.show() == []

        assert "ε = 8, δ = 1e-05 per person (id)" in await confirmed(admin, "privacy.set_budget", form)
        assert "Approve with this data set" in (await approver.open(f"/studies/{study}"))[2]
        await confirmed(approver, "studies.approve", {"study": study, "data_set": "m1/registry"})
        assert net.read("m1", "study", study=study)["state"] == "active"

        await assert_refused()
        assert [budget["limit"] for budget in await python.privacy.show()] == [cost_of(8)]

        assert f"/studies/{study}/ask/" in (await admin.open(f"/studies/{study}"))[2]
        await python.data.exclude("registry", column="id", ids=["m1-0"])
        paused = (await admin.open(f"/studies/{study}"))[2]
        assert (f"/studies/{study}/ask/" in paused, "Accept and resume" in paused) == (False, True)
        assert "/do/stats.ask" not in (await admin.open(f"/studies/{study}/ask/count"))[2]

        await python.permits.stop(Name.of(Kind.BUDGET, "m1/registry").id)
        await assert_refused()
        await python.privacy.remove_budget("registry")
        await assert_refused()


async def test_a_version_that_an_exclusion_rewrote_is_refused_until_it_is_exported_again(tmp_path):
    rows = pl.read_csv(table_of("m1").encode())
    pyreadstat.write_dta(rows, tmp_path / "rows.dta")
    rows.filter(pl.col("id") != "m1-0").write_csv(tmp_path / "fresh.csv")
    async with study_cluster(1) as net, owner(net.cluster["m1"]) as m1:
        await m1.data.add(tmp_path / "rows.dta", "registry", label="a", purpose="tests")
        await m1.privacy.set_budget("registry", epsilon=8)
        paused = (await net.propose(PLAN, HONEST)).hex()
        await approve(net, "m1")
        await m1.data.exclude("registry", column="id", ids=["m1-0"])

        with pytest.raises(DaemonRefused, match="Export the table as CSV"):
            await m1.studies.approve(paused)
        await net.propose(PLAN, HONEST, name="another")
        with pytest.raises(OperatorRefusal, match="Export the table as CSV"):
            await approve(net, "m1")

        (tmp_path / "other.csv").write_text((tmp_path / "fresh.csv").read_text().replace("m1-1,", "new,"))
        await m1.data.add(tmp_path / "other.csv", "registry", label="a", purpose="tests")
        with pytest.raises(DaemonRefused, match="has other persons than the study"):
            await m1.studies.approve(paused)

        await m1.data.add(tmp_path / "fresh.csv", "registry", label="a", purpose="tests")
        await m1.studies.approve(paused)
        study = await m1.studies.get(paused)
        assert (bool(study.get("paused")), study["privacy"]["units"]) == (False, ROWS)


async def test_doubtful_cells_warn_before_an_approval_and_do_not_stop_it(tmp_path):
    plan = PLAN | {"columns": COLUMNS | {"sex": {"kind": "categorical", "levels": ("F", "X")}}}
    async with study_cluster(1) as net, dashboard(net.cluster) as (m1, _, browser), owner(m1) as python:
        await add_budgets(net, tmp_path)
        study = (await net.propose(plan, HONEST)).hex()

        # Warnings are errors here, so this one also shows that it comes before the approval.
        with pytest.raises(UserWarning, match=r"doubtful cells: sex: .* --missing sex=M"):
            await python.studies.approve(study, data_set="registry", accept=[PERSONS])
        words = ["--dir", str(m1.folder.root), "study", "approve", study, "--dataset", "registry"]
        unconfirmed = await asyncio.to_thread(CliRunner().invoke, lepton, [*words, "--accept", PERSONS])
        form = {"study": study, "data_set": "m1/registry", "accept[]": PERSONS}
        prompt = await confirmed(browser, "studies.approve", form)

        assert "doubtful cells: sex" in " ".join(unconfirmed.output.split())
        assert '<li class="warn">WARNING: doubtful cells: sex' in prompt
        assert net.read("m1", "study", study=study)["state"] == "active"


async def test_no_rows_are_read_while_a_query_can_be_refunded(tmp_path):
    async with study_cluster(1) as net:
        await start(net, tmp_path)
        loads = []

        async def load(study):
            loads.append(study)

        net.calls("m1").data.load = load
        await net.run(COUNT)

        assert not loads
