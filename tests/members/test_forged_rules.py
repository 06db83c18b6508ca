"""An owner honours a rule's grant only if its own copy of the rule allows it, on its own facts."""

from dataclasses import replace

import pytest

from node.base.codec import encode
from node.core.permits import Kind, Refusal
from node.ledger.apply import members_at_head
from node.ledger.contracts import access, agreements, membership, rules, sharing
from node.ledger.contracts.contract import view
from tests.tools.forged_sharing import DATA, SHARING, owner, rule_set
from tests.tools.sharing import add_rows, fetched, say

NO_PERMIT = Refusal.NO_PERMIT.value


@pytest.fixture
async def net(tmp_path):
    async with owner(tmp_path, settings={"approvals": {"people": 2}}) as net:
        yield net


async def deploy(net, condition):
    await net.decide("rules", "deploy", rules.Deploy(rule_set(condition)))
    assert (await net.decide("rules", "deploy", rules.Deploy(rule_set(condition)), "second")).accepted


async def test_forged_rule_grants_nothing(net):
    await deploy(net, "requester == 'south'")

    await net.forger.call("west", "rules", "upgrade", rules.Upgrade(rule_set("true"), 0))

    assert await net.refusal(await net.request()) == NO_PERMIT
    assert net.unconfirmed() == [Kind.RULE, Kind.GRANT]


@pytest.mark.parametrize("count", ["granted", "fetched", "granted_all", "fetched_all"])
async def test_rule_counts_from_the_journal(net, count):
    await deploy(net, f"counts.{count} < 2")
    before = net.forger.entries(*SHARING)

    for _ in range(2):
        assert await net.refusal(await net.request()) is None
        await net.forger.reset(before, *SHARING)

    assert await net.is_declined(await net.request())


async def test_rule_reads_only_agreements_that_the_owner_has_signed(net):
    await deploy(net, "agreement.present && agreement.in_force")
    signed, forged = [await say(net.cluster, "north", "agreements", "draft", net.terms()) for _ in range(2)]
    await say(net.cluster, "west", "agreements", "sign", agreements.Sign(signed))
    await net.forger.call("west", "agreements", "sign", agreements.Sign(forged))
    wider = replace(net.terms(), parties=("north", "south", "west"))
    signatures = tuple(agreements.Signed(org, 0) for org in wider.parties)
    await net.forger.change(
        f"agreements/agreement/{signed.hex()}", agreements.Agreement, terms=wider, signed=signatures
    )

    assert await net.refusal(await net.request(agreement=signed)) is None
    assert await net.refusal(await net.request(agreement=forged)) == NO_PERMIT
    assert await net.refusal(await net.request("south", agreement=signed), "south") == NO_PERMIT


async def test_rule_reads_the_description_that_the_owner_has_registered(net, tmp_path):
    await deploy(net, "data.version == 2")
    await add_rows(net.cluster, DATA, "age\n2\n", tmp_path)
    assert await net.refusal(await net.request(), version=2) is None
    await add_rows(net.cluster, DATA, "age\n3\n", tmp_path)

    await net.forger.change(f"sharing/data/{DATA}", sharing.DataSet, number=2)

    assert await net.is_declined(await net.request())


async def test_revocation_bars_the_requester_from_automatic_grants(net):
    await deploy(net, "true")
    revoked, spare = await net.request(), await net.request()
    assert await net.refusal(spare) is None

    assert (await net.decide("access", "revoke", access.Revoke(revoked, ""))).accepted

    assert await net.refusal(spare) == Refusal.STOPPED.value
    assert await net.is_declined(await net.request())
    await net.cluster.until(lambda: access.grant_refusal(net.west.up.store.state, spare, time_ms=0))
    assert await net.refusal(await net.request("south"), "south") is None


async def test_one_person_closes_a_rule_for_good(net):
    await deploy(net, "true")
    before = net.forger.entries(*SHARING)

    outcome = await net.decide("rules", "upgrade", rules.Upgrade(rule_set("true", rules.Outcome.REFUSE), 0))
    await net.forger.reset(before, *SHARING)

    assert outcome.accepted
    assert await net.refusal(await net.request()) == NO_PERMIT


async def test_member_admitted_after_the_rule_needs_one_confirmation(net):
    await deploy(net, "true")
    late = await net.cluster.add("late")
    for org in ("east", "north", "south"):
        await net.cluster[org].submit("membership", "support", encode(membership.Support(membership.Admit(late.card))))
    await net.cluster.until(lambda: "late" in members_at_head(late.up.store.state).keys)
    assert await net.is_declined(await net.request("late"), "late")

    net.confirm(Kind.AUTOMATIC)

    assert await net.refusal(await net.request("late"), "late") is None
    assert (await fetched(late, DATA))["state"] == "here"


async def test_rule_reads_the_label_in_the_vault(net):
    description = sharing.data_set(view(net.forger.state, "sharing"), DATA).description
    await net.forger.change(f"sharing/data/{DATA}", sharing.DataSet, description=replace(description, label="public"))

    await deploy(net, "data.label == 'public'")

    assert await net.is_declined(await net.request())


@pytest.mark.parametrize("is_renumbered", [False, True])
async def test_planned_version_replaces_the_rule_whatever_the_ledger_schedules(net, is_renumbered):
    await deploy(net, "requester == 'east'")
    await say(net.cluster, "west", "rules", "upgrade", rules.Upgrade(rule_set("true"), 0))
    before = net.forger.entries("rules")
    if is_renumbered:
        await net.forger.change("rules/schedule/west/door", rules.Schedule, versions=0)
    from_height = net.west.height + 6
    await say(net.cluster, "west", "rules", "upgrade", rules.Upgrade(rule_set("requester == 'south'"), from_height))

    while net.west.height < from_height:
        await net.forger.reset(before, "rules")

    request = await net.request()
    # A rule that waits for confirmation could still allow it.
    assert await net.refusal(request) == NO_PERMIT if is_renumbered else await net.is_declined(request)
    # A ledger that shows a higher number can end the new version, like any permit.
    assert await net.refusal(await net.request("south"), "south") == (NO_PERMIT if is_renumbered else None)


async def test_forged_text_under_the_rules_own_digest_grants_nothing(net):
    # No other test has this rule, because the contract's cache outlasts a test.
    await deploy(net, "requester == 'nobody at all'")
    await net.forger.change("rules/version/west/door/00000001", rules.Version, rules=rule_set("true"))
    # As after a restart.
    rules.compiled._CACHE.clear()

    assert await net.refusal(await net.request()) == NO_PERMIT
