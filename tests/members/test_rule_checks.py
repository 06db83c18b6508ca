"""An owner checks, deploys, corrects and stops its access rules."""

import pytest

from node.api.contracts import InvalidContract
from node.api.errors import InvalidArgument
from node.app.admin.doctor.finding import Severity
from node.app.admin.doctor.gather import gather
from node.app.admin.doctor.registry import examine
from node.core.permits import Kind, Name, Refusal
from node.core.permits.journal import data_account
from node.edge.rpc.actor import Actor, acting_as
from node.ledger.contracts import access, agreements, privacy, rules
from node.ledger.contracts.contract import view
from tests.tools.forged_sharing import DATA, owner, rule_set
from tests.tools.sharing import PURPOSE, add_rows, say

RULES = """
name = "door"
data = ["patients"]
rule = [
    { when = 'requester == "east"', then = "refuse" },
    { when = 'agreement.present || requester == "late"', then = "allow" },
    { when = 'operation == "statistics"', then = "allow" },
    { when = 'requester == "south" && purpose == "ads"', then = "refuse" },
]
otherwise = { then = "ask" }
"""
STATES = {"allow": access.State.GRANTED, "refuse": access.State.REFUSED, "ask": access.State.WAITING}


@pytest.fixture
async def net(tmp_path):
    async with owner(tmp_path) as net:
        yield net


def state_of(net, request):
    return access.store.request(view(net.west.up.store.state, access.NAME), request).state


async def test_table_predicts_the_decisions_of_the_deployed_contract(net, tmp_path):
    file = tmp_path / "rules.toml"
    file.write_text(RULES)
    agreement = await say(net.cluster, "west", "agreements", "draft", net.terms())
    await say(net.cluster, "north", "agreements", "sign", agreements.Sign(agreement))
    questions = []

    async with net.west.connect(confirm=questions.append) as member:
        assert [problem["code"] for problem in (await member.contracts.check(file))["troubles"]] == ["unknown-member"]
        for publish in (member.contracts.deploy, member.contracts.upgrade):
            with pytest.raises(InvalidContract, match="rule 2: 'late' matches no member"):
                await publish(file)
        decisions = (await member.contracts.check(file, future_members=["late"]))["decisions"]
        await member.contracts.deploy(file, future_members=["late"])

    rows = {(entry["member"], entry["purpose"]) for entry in decisions}
    assert rows == {("north", PURPOSE), ("south", "ads"), *((org, None) for org in ("east", "late", "north", "south"))}
    assert f"Today's decisions for east on {DATA} (purpose: any): refuse train," in questions[0].notes[0]
    for entry in decisions:
        if entry["member"] == "late":
            assert entry["decision"] == "refuse"
            continue
        operation = access.Operation[entry["operation"].upper()]
        call = access.Ask(DATA, entry["purpose"] or "other", operation, entry["agreement"] and agreement, "")
        request = await say(net.cluster, entry["member"], "access", "request", call)
        assert state_of(net, request) is STATES[entry["decision"]], entry


async def test_doctor_reports_deployed_mistakes_without_changing_decisions(net):
    await say(net.cluster, "west", "rules", "deploy", rules.Deploy(rule_set("now_ms > 2099-06-30")))
    await say(net.cluster, "west", "rules", "upgrade", rules.Upgrade(rule_set("requester == 'nort'"), 100_000))

    async with net.west.connect():
        date, name = [finding for finding in examine(await gather(net.west.folder.root)) if finding.area == "rules"]

    assert (date.severity, name.severity) == (Severity.PROBLEM, Severity.WARNING)
    assert "version 1, rule 1: now_ms is compared with 2063" in date.says
    assert "version 2, rule 1: 'nort' matches no member" in name.says
    assert await net.refusal(await net.request()) is None


async def test_people_decide_while_a_contract_with_a_scheduled_version_is_stopped(net):
    await say(net.cluster, "west", "rules", "deploy", rules.Deploy(rule_set("false")))
    for height in (100_000, 200_000):
        await say(net.cluster, "west", "rules", "upgrade", rules.Upgrade(rule_set("true"), height))
    permits = net.west.up.journal.read().permits(Kind.RULE)
    assert [permit.name.subject for permit in permits] == ["west/door 1", "west/door 3"]

    async with net.west.connect() as member:
        listed = [permit for permit in await member.permits.list() if permit["kind"] == "rule"]
        await member.permits.stop(listed[0]["id"])
        await net.cluster.until(lambda: not net.west.up.backend.status()["withdrawals"])

    assert net.west.up.journal.read().permits(Kind.RULE) == []
    assert await net.refusal(await net.grant()) is None


async def test_owner_takes_the_budget_from_its_journal(net):
    await say(net.cluster, "west", "privacy", "set-budget", privacy.SetBudget(DATA, 1_000, "1e-05"))
    for org in ("north", "south"):
        await say(net.cluster, "west", "privacy", "release-key", privacy.KeyRelease(DATA, org))
    await say(net.cluster, "west", "rules", "deploy", rules.Deploy(rule_set("budget.percent_left >= 50")))
    assert await net.refusal(await net.request()) is None

    # The ledger hides this spending.
    net.west.up.journal.update(lambda journal: journal.raised_to(Name.of(Kind.BUDGET, DATA), data_account(DATA), 501))
    request = await net.request("south")

    assert await net.is_declined(request, "south")


async def test_forged_grant_does_not_answer_for_a_person(net):
    await say(net.cluster, "west", "rules", "deploy", rules.Deploy(rule_set("true", rules.Outcome.ASK)))
    request = await net.request()

    await net.forger.call("west", "access", "grant", access.Grant(request))

    assert await net.refusal(request) == Refusal.NO_PERMIT.value


async def test_two_approvers_see_what_an_upgrade_releases_and_a_stop_drops_it(tmp_path):
    def contract(when, name="door"):
        file = tmp_path / "rules.toml"
        lines = f'rule = [{{ when = "{when}", then = "allow" }}]\notherwise = {{ then = "refuse" }}'
        file.write_text(f'name = "{name}"\ndata = ["patients"]\ndates = {{ end = 2199-01-01 }}\n{lines}')
        return file

    async def confirm():
        (waiting,) = await member.approvals.list()
        with acting_as(Actor("second", "api")):
            await member.approvals.confirm(waiting["id"])

    questions = []
    async with (
        owner(tmp_path, settings={"approvals": {"people": 2}}) as net,
        net.west.connect(confirm=questions.append) as member,
    ):
        await add_rows(net.cluster, DATA, "age,name\n41,second\n", tmp_path)
        await member.contracts.deploy(contract("data.version == 2"))
        await confirm()
        for question in questions:
            assert f"north on {DATA} (purpose: any): allow train" in " ".join(question.notes)
            assert f"north on {DATA} v1 (purpose: any): refuse train" in " ".join(question.notes)
        grant = await net.request()
        assert await net.refusal(grant, version=2) is None

        with pytest.raises(InvalidArgument, match="blocks ahead"):
            await member.contracts.upgrade(contract("true"), from_height=1)
        with pytest.raises(InvalidArgument, match="Upgrade that contract"):
            await member.contracts.deploy(contract("true", "other"))
        for when in ("true", "data.version < 3"):
            await member.contracts.upgrade(contract(when))
        assert len(await member.approvals.list()) == 1

        (permit,) = [permit for permit in await member.permits.list() if permit["kind"] == "rule"]
        stopped = await member.permits.stop(permit["id"])
        assert await member.approvals.list() == []
        assert f"north keeps its grant to fetch these versions of {DATA}: 2." in " ".join(stopped.notes)
        await net.cluster.until(lambda: not net.west.up.backend.status()["withdrawals"])

        await member.contracts.upgrade(contract("now_ms < dates.end"))
        await confirm()
        for question in questions[-2:]:
            notes = " ".join(question.notes)
            assert f"{grant.hex()[:12]} of north would gain these versions of {DATA}: 1" in notes
            assert "does not end the grants" in notes
            assert "2199-01-01" in notes
        assert "This replaces version 2." in questions[-2].notes
        assert await net.refusal(grant, version=1) is None
