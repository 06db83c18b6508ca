"""An owner's rows, keys and task results stay with it, whatever the ledger says that it has allowed."""

import os
from dataclasses import replace
from hashlib import sha256

import pytest

from node.core.permits import Kind, Name, Refusal, Stop, gate
from node.edge.rpc import AWAITS_SECOND
from node.engine.sync import Terms
from node.engine.tasks.requests import TaskInput
from node.engine.transfer.requests import ChunksRequest, EnvelopeRequest, Keeping, RecordRequest
from node.ledger.contracts import access, agreements, privacy, replicas, resources, rules, sharing, tasks
from node.ledger.contracts.access.types import Request, State
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from tests.tools.forged_sharing import DATA, HOUR_MS, PUBLIC, SHARING, owner, rule_set
from tests.tools.forgery import refusal
from tests.tools.sharing import PURPOSE, fetched, held_vault, say

BUDGET = privacy.SetBudget(DATA, 1_000, "1e-05")
TWO_APPROVERS = {"approvals": {"people": 2}}


@pytest.fixture
async def net(tmp_path):
    async with owner(tmp_path) as net:
        yield net


async def test_false_snapshot_releases_no_rows_until_an_approver_confirms(tmp_path):
    async with owner(tmp_path, snapshots=Terms(every=5, behind_max=5, keep=1)) as net:
        await net.decide("privacy", "set-budget", BUDGET)
        await net.cluster.kill("west")
        await net.forger.write({f"privacy/budget/{DATA}": None})
        grant = await net.forger.call("west", "sharing", "authorize", sharing.Authorize(DATA, "north"))
        forged_at = net.cluster["east"].height
        while any(member.up.store.chain.base() <= forged_at for member in net.cluster.running):
            await net.forger.write({})
        await net.cluster.restart("west")

        assert await net.refusal(grant) == Refusal.NO_PERMIT.value
        assert net.west.up.store.chain.block(forged_at) is None
        key = EnvelopeRequest(await net.planted_fetch(grant))
        assert await refusal(net.west, "north", key) == Refusal.NO_PERMIT.value
        assert net.unconfirmed() == [Kind.BUDGET, Kind.GRANT]

        net.confirm(Kind.GRANT)
        assert await net.refusal(grant) == Refusal.KEY_WITHHELD.value
        net.confirm(Kind.BUDGET)
        assert (await fetched(net.cluster["north"], DATA))["state"] == "here"


async def test_planted_fetch_gets_only_the_data_set_and_recipient_of_its_grant(net):
    grant = await net.grant(data=PUBLIC)

    assert await net.refusal(grant, data=PUBLIC) is None
    assert await net.refusal(grant, data=DATA) == Refusal.NO_PERMIT.value
    assert await net.refusal(grant, "south", PUBLIC) == Refusal.OTHER_RECIPIENT.value


@pytest.mark.parametrize(("data", "org"), [(PUBLIC, "north"), (DATA, "south")])
async def test_confirmed_grant_that_reuses_anothers_id_does_not_get_its_stored_key(net, data, org):
    grant = await net.grant()
    await fetched(net.cluster["north"], DATA)
    await net.forger.change(f"access/request/{grant.hex()}", Request, data=data, requester=org)

    net.confirm(Kind.GRANT)

    key = EnvelopeRequest(await net.planted_fetch(grant, org, data))
    assert "has not yet encrypted" in (await refusal(net.west, org, key) or "the key was sent")


async def test_grant_cannot_be_changed_to_a_download(net):
    grant = await net.grant(operation=Operation.STATISTICS)

    await net.forger.change(f"access/request/{grant.hex()}", Request, operation=Operation.DOWNLOAD)

    assert await net.refusal(grant) == Refusal.OTHER_TERMS.value


@pytest.mark.parametrize("is_hidden", [False, True])
async def test_revocation_outlasts_a_rollback_even_if_the_ledger_rejects_it(net, is_hidden):
    grant = await net.grant()
    before = net.forger.entries(*SHARING)
    if is_hidden:
        await net.forger.write({f"access/request/{grant.hex()}": None})

    outcome = await net.decide("access", "revoke", access.Revoke(grant, ""))
    await net.forger.reset(before, *SHARING)

    assert outcome.accepted or "is in force at this member" in outcome.reason
    assert await net.refusal(grant) == Refusal.STOPPED.value


async def test_rejected_call_permits_nothing(net):
    request = await net.request()
    await say(net.cluster, "north", "access", "cancel", access.Cancel(request))
    assert not (await net.decide("access", "grant", access.Grant(request))).accepted

    await net.forger.change(f"access/request/{request.hex()}", Request, state=State.GRANTED)

    assert await net.refusal(request) == Refusal.NO_PERMIT.value


async def test_agreement_expires_by_the_owners_record_and_clock(net):
    terms = net.terms()
    id_ = await say(net.cluster, "north", "agreements", "draft", terms)
    await net.decide("agreements", "sign", agreements.Sign(id_))
    grant = await net.grant(agreement=id_)
    extended = replace(terms, expires_ms=terms.expires_ms + 9 * HOUR_MS)
    await net.forger.change(f"agreements/agreement/{id_.hex()}", agreements.Agreement, terms=extended)
    assert await net.refusal(grant) is None

    net.cluster.clock.ahead_ms = 2 * HOUR_MS

    own_gate = net.west.up.gate
    assert (
        gate.why_ended(own_gate.journal.read(), Name.of(Kind.GRANT, grant), own_gate.clock.now().wall_ms)
        is Refusal.EXPIRED
    )
    # With the next block, the owner also tells the ledger.
    await net.forger.write({})
    await net.cluster.until(lambda: access.grant_refusal(net.west.up.store.state, grant, time_ms=0))
    assert "revoked" in await net.refusal(grant)


async def test_forged_key_release_and_replica_get_nothing(net):
    grant = await net.grant()
    await net.decide("privacy", "set-budget", BUDGET)

    await net.forger.call("west", "privacy", "release-key", privacy.KeyRelease(DATA, "north"))
    await net.forger.call("west", "replicas", "replicate", replicas.Replicate(DATA, 1, "north"))

    assert await net.refusal(grant) == Refusal.KEY_WITHHELD.value
    for request in (RecordRequest(DATA, 1), ChunksRequest(Keeping(DATA, 1), 0, 1)):
        assert await refusal(net.west, "north", request) == Refusal.NO_PERMIT.value
    assert net.unconfirmed() == [Kind.KEY, Kind.REPLICA]


async def test_raising_a_budget_needs_two_approvers_even_if_the_ledger_shows_none(tmp_path):
    async with owner(tmp_path, settings=TWO_APPROVERS) as net:
        await net.decide("privacy", "set-budget", BUDGET)
        await net.forger.write({f"privacy/budget/{DATA}": None})

        outcome = await net.decide("privacy", "set-budget", replace(BUDGET, limit=2_000))

        assert outcome.code == AWAITS_SECOND
        assert net.west.up.journal.read().budget(DATA).limit == 1_000


async def test_lowered_budget_holds_although_the_ledger_rejects_it(net):
    await net.decide("privacy", "set-budget", BUDGET)
    await net.forger.write({f"privacy/spent/{DATA}": 300})

    outcome = await net.decide("privacy", "set-budget", replace(BUDGET, limit=100))

    assert outcome.code == "below-spent"
    assert "is in force at this member" in outcome.reason
    assert net.west.up.journal.read().budget(DATA).limit == 100


async def test_task_needs_the_owners_grant_and_keeps_its_record_once_it_has_read_rows(net):
    grant, exits = await net.grant(operation=Operation.COMPUTE), net.west.up._task_exits

    async def plant(org, *sources, id_=None):
        terms = tasks.Propose("t", bytes(32), bytes(32), 1, sources, PURPOSE, resources.Amount(1, 1, 0, 0), 1, 1)
        id_, task = id_ or os.urandom(32), tasks.Task(org, terms, 0)
        await net.forger.write({f"tasks/task/{id_.hex()}": task})
        return id_, task

    for org, data, basis in (
        ("north", DATA, None),
        ("west", DATA, None),
        ("north", PUBLIC, grant),
        ("south", DATA, grant),
    ):
        id_, task = await plant(org, tasks.Source(data, basis))
        assert None not in (exits.open(id_, data, bytes(32)), exits.why_not(id_, task)), (org, data)

    assert exits.why_not(*await plant("west")) is Refusal.NO_PERMIT

    id_, task = await plant("north", tasks.Source(DATA, grant))
    assert net.west.up._gate.why_not_task(id_, task) is None
    assert exits.open(id_, DATA, bytes(32)) is Refusal.OTHER_TERMS
    vault = held_vault(net.west)
    version = vault.records.version("patients")
    assert exits.open(id_, DATA, version.root) is None
    vault.remove(version)
    assert Refusal.DATA_DELETED.value in net.west.up._gate.why_not_task(id_, task)
    assert exits.why_not(*await plant("south", id_=id_)) is Refusal.OTHER_TERMS


async def test_owner_refuses_a_task_with_an_outsider_whatever_agreement_the_ledger_shows(net):
    terms = replace(net.terms(), operations=(Operation.COMPUTE,))
    agreement = (await net.decide("agreements", "draft", terms)).transaction
    await say(net.cluster, "north", "agreements", "sign", agreements.Sign(agreement))
    grant = await net.grant(operation=Operation.COMPUTE, agreement=agreement)
    widened = replace(terms, scope=agreements.Scope(others=("south",)))
    await net.forger.change(f"agreements/agreement/{agreement.hex()}", agreements.Agreement, terms=widened)

    for other, expected in (("north/rows", None), ("south/rows", Refusal.NO_PERMIT)):
        sources = (tasks.Source(DATA, grant), tasks.Source(other, None))
        task = tasks.Propose("t", bytes(32), bytes(32), 2, sources, PURPOSE, resources.Amount(1, 1, 0, 0), 1, 1)
        assert net.west.up._task_exits.why_not(os.urandom(32), tasks.Task("north", task, 0)) is expected


@pytest.mark.parametrize("has_trail", [True, False])
async def test_upgrade_imports_only_the_consent_that_the_audit_trail_shows(net, has_trail):
    terms = replace(net.terms(), scope=agreements.Scope())
    agreement = (await net.decide("agreements", "draft", terms)).transaction
    await say(net.cluster, "north", "agreements", "sign", agreements.Sign(agreement))
    granted, revoked = await net.grant(agreement=agreement), await net.grant()
    authorized = (await net.decide("sharing", "authorize", sharing.Authorize(DATA, "south"))).transaction
    await net.decide("privacy", "set-budget", BUDGET)
    await net.decide("privacy", "release-key", privacy.KeyRelease(DATA, "north"))
    await net.decide("rules", "deploy", rules.Deploy(rule_set("requester == 'east'")))
    before = net.forger.entries(*SHARING)
    await net.decide("access", "revoke", access.Revoke(revoked, ""))
    await net.forger.reset(before, *SHARING)
    forged = await net.forger.call("west", "sharing", "authorize", sharing.Authorize(DATA, "north"))
    await net.forger.call("west", "privacy", "release-key", privacy.KeyRelease(DATA, "south"))

    await net.upgrade(has_trail=has_trail)

    assert net.west.folder.format.read_text() == "lepton folder 7\n"
    assert await net.refusal(forged) == await net.refusal(revoked) == Refusal.NO_PERMIT.value
    if has_trail:
        assert await net.refusal(granted) is None
        assert await net.refusal(authorized, "south") == Refusal.KEY_WITHHELD.value
        # The hidden revocation has also barred its requester.
        assert net.west.up.journal.read().stop(Name.of(Kind.AUTOMATIC, DATA, "north")) is not None
        assert net.unconfirmed() == [Kind.GRANT, Kind.GRANT, Kind.KEY]
    else:
        assert await net.refusal(granted) == Refusal.NO_PERMIT.value
        assert net.unconfirmed() == [Kind.AGREEMENT, Kind.RULE, *[Kind.GRANT] * 4, Kind.KEY, Kind.KEY]


async def test_restore_takes_withdrawals_from_the_ledger_but_no_consent(net):
    revoked, kept = await net.grant(data=PUBLIC), await net.grant()
    await net.decide("privacy", "set-budget", BUDGET)
    await net.decide("privacy", "release-key", privacy.KeyRelease(DATA, "north"))
    backup, before = net.west.folder.permits.read_bytes(), net.forger.entries(*SHARING)
    await net.decide("access", "revoke", access.Revoke(revoked, ""))
    await net.decide("privacy", "withhold-key", privacy.KeyRelease(DATA, "north"))
    await net.decide("privacy", "set-budget", replace(BUDGET, limit=10))
    newer = await net.grant("south", PUBLIC)

    await net.restore(backup)

    assert await net.refusal(newer, "south", PUBLIC) == Refusal.NO_PERMIT.value
    assert net.unconfirmed() == [Kind.GRANT]
    await net.forger.reset(before, *SHARING)
    assert await net.refusal(revoked, data=PUBLIC) == Refusal.STOPPED.value
    assert await net.refusal(kept) == Refusal.KEY_WITHHELD.value
    assert net.west.up.journal.read().budget(DATA).limit == 10


async def test_task_serves_only_its_own_inputs_and_none_to_a_stopped_member(net):
    documents = {content: sha256(content).digest() for content in (b"{}", b'{"items": ["secret"]}')}
    for content, digest in documents.items():
        path = net.west.up.tasks._task_store.input(digest.hex())
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
    own, secret = documents.values()
    terms = tasks.Propose("t", bytes(32), own, 1, (), PURPOSE, resources.Amount(900, 64, 0, 0), 600_000, 600_000)
    id_ = (await net.decide("tasks", "propose", terms)).transaction
    await net.cluster.kill("north")
    runner = replace(tasks.runner(view(net.forger.state, "tasks"), id_, "north"), taken=1)
    await net.forger.write({f"tasks/runner/{id_.hex()}/north": runner})

    for shown in (replace(terms, inputs=secret), terms):
        await net.forger.change(f"tasks/task/{id_.hex()}", tasks.Task, terms=shown)
        assert await refusal(net.west, "north", TaskInput(id_, secret)) is not None

    assert await refusal(net.west, "north", TaskInput(id_, own)) is None
    net.west.up.journal.append(Stop(Name.of(Kind.MEMBER, "north")))
    assert await refusal(net.west, "north", TaskInput(id_, own)) == Refusal.OTHER_KEY.value
