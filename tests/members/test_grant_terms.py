"""The owner enforces a grant's terms, also against a recipient and a ledger that ignore them."""

from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from node.api import InvalidArgument, NotAccepted
from node.app.consent.entries.grant_terms import own_terms
from node.base.codec import encode
from node.base.messages import has_code
from node.core.permits import Kind, Name, Refusal, gate
from node.edge.rpc import AWAITS_SECOND, OperatorRefusal
from node.ledger.contracts import access, agreements, resources, rules, sharing, tasks
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from tests.tools.forged_sharing import DATA, HOUR_MS, PUBLIC, owner, rule_set
from tests.tools.sharing import PURPOSE, add_rows, fetched, say, use_held_keys

OTHER_VERSION = Refusal.OTHER_VERSION.value
OTHER_TERMS = Refusal.OTHER_TERMS.value


@asynccontextmanager
async def network(folder, **options):
    """West has two versions. Yields the network, and the clients of west and north."""
    async with owner(folder, **options) as net:
        net.notes = []
        net.questions = []
        await add_rows(net.cluster, DATA, "age\n40\n", folder)
        async with (
            net.west.connect(say=net.notes.append, confirm=net.questions.append) as west,
            net.cluster["north"].connect(confirm=net.questions.append) as north,
        ):
            use_held_keys(west, net.west)
            yield net, west, north


async def settled(net, call):
    outcome = await call
    await net.cluster.until_height(outcome.height)
    return outcome.transaction


async def add(net, west, folder, label):
    """Add a version, and return the members whose grants its notes name."""
    net.notes.clear()
    (folder / "new.csv").write_text(f"age\n{net.west.height}\n")
    await settled(net, west.data.add(folder / "new.csv", "patients", label=label, purpose=PURPOSE))
    return [org for org in ("north", "south") if any(f"{org} keeps its grant" in note for note in net.notes)]


async def signed(net, terms):
    agreement = (await net.decide("agreements", "draft", terms)).transaction
    await say(net.cluster, "north", "agreements", "sign", agreements.Sign(agreement))
    return agreement


async def test_limited_grant_releases_only_its_versions(tmp_path):
    async with network(tmp_path) as (net, west, north):
        grant = await settled(net, north.requests.ask(DATA, purpose=PURPOSE, operation="download"))
        assert (await north.requests.ask(DATA, purpose=PURPOSE, operation=["download"])).transaction == grant
        review = await west.requests.review(grant.hex(), versions=[2])
        assert [(each["columns"], each["covered"]) for each in review["versions"]] == [
            (["age", "name"], False),
            (["age"], True),
        ]
        with pytest.raises(InvalidArgument, match="no version 3"):
            await west.requests.grant(grant.hex(), versions=[3])
        with pytest.raises(InvalidArgument, match="nroth is not a member"):
            await west.requests.grant(grant.hex(), beneficiaries=["nroth"])

        await settled(net, west.requests.grant(grant.hex(), versions=[2], until="2099-12-31"))
        await net.grant("south")

        terms = (await west.requests.get(grant.hex()))["terms"]
        assert terms == {**review["terms"], "until": "2099-12-31"}
        assert "train" in terms["operations"]
        assert (await north.requests.get(grant.hex()))["terms"] == terms | {"columns": None}
        assert await add(net, west, tmp_path, "later") == ["south"]

        name = Name.of(Kind.GRANT, grant)
        await net.forger.write({f"access/terms/{grant.hex()}": None})
        assert [await net.refusal(grant, version=number) for number in (1, 2, 3)] == [
            OTHER_VERSION,
            None,
            OTHER_VERSION,
        ]
        year_2100_ms = 4_102_444_800_000
        assert gate.why_ended(net.west.up.journal.read(), name, year_2100_ms) is Refusal.EXPIRED

        for other in (1, 3):
            version = sharing.version(view(net.west.up.store.state, sharing.NAME), DATA, other)
            await net.forger.write({f"sharing/version/{DATA}/00000002": replace(version, number=2)})
            assert await net.refusal(grant, version=2) == OTHER_TERMS


async def test_rule_decides_each_further_version(tmp_path):
    condition = '(data.version == 2 || data.label == "clean") && counts.granted_all == 0 && counts.fetched < 4'
    async with network(tmp_path) as (net, west, north):
        await net.decide("rules", "deploy", rules.Deploy(rule_set(condition)))
        grant = await net.request()
        assert (await north.requests.ask(DATA, purpose=PURPOSE, operation="download")).transaction == grant
        named = [await add(net, west, tmp_path, label) for label in ("raw", "clean", "clean")]

        answers = [await net.refusal(grant, version=number) for number in (1, 2, 3, 4, 5, 4)]

        assert named == [[], ["north"], ["north"]]
        assert answers == [OTHER_VERSION, None, OTHER_VERSION, None, OTHER_VERSION, None]
        assert (await west.requests.get(grant.hex()))["terms"]["ruled"] == [2, 4]

        # As release 0.6.0 has written it.
        permit = net.west.up.journal.read().permit(Name.of(Kind.GRANT, grant))
        net.west.up.journal.append(replace(permit, options=b""))
        planted = access.GrantTerms((Operation.DOWNLOAD,), ruled=(1,))
        await net.forger.write({f"access/terms/{grant.hex()}": planted})
        assert await net.refusal(grant, version=1) == OTHER_VERSION
        await net.forger.write({f"access/terms/{grant.hex()}": None})
        assert [await net.refusal(grant, version=number) for number in (1, 2)] == [OTHER_VERSION, None]


async def test_agreement_binds_requests_that_do_not_name_it(tmp_path):
    async with network(tmp_path) as (net, west, north):
        longer = await signed(net, replace(net.terms(), expires_ms=net.terms().expires_ms + HOUR_MS))
        await signed(net, net.terms())
        named = await settled(net, north.requests.ask(DATA, purpose=PURPOSE, operation="download"))
        assert (await north.requests.get(named.hex()))["agreement"] == longer.hex()
        bound = await net.request()
        await settled(net, west.requests.grant(bound.hex()))
        await settled(net, west.requests.grant(named.hex(), outside_agreement=True))
        await net.decide("rules", "deploy", rules.Deploy(rule_set("true")))
        assert "has not been granted" in await net.refusal(await net.request(), version=2)
        by_rule = await net.request(agreement=longer)
        grants = (bound, by_rule, named)
        assert [await net.refusal(grant, version=2) for grant in grants] == [None] * 3

        await net.decide("agreements", "withdraw", agreements.Withdraw(longer, ""))

        assert [await net.refusal(grant, version=2) is None for grant in grants] == [False, False, True]


@pytest.mark.tier("release")
async def test_fetch_defaults_to_the_latest_version_that_the_rule_allows(tmp_path):
    condition = '(data.version == 2 || data.label == "clean") && counts.granted_all == 0'
    async with network(tmp_path) as (net, west, north):
        await net.decide("rules", "deploy", rules.Deploy(rule_set(condition)))
        await net.request()
        downloads = []
        for labels in (["raw"], ["clean", "raw"]):
            for label in labels:
                await add(net, west, tmp_path, label)
            downloads.append(await fetched(net.cluster["north"], DATA))
        started = await north.sharing.fetch(DATA, version=5)
        *_, refused = [step async for step in north.sharing.until_here(started)]
        cancel = access.Cancel(bytes.fromhex(refused["basis"]))
        await say(net.cluster, "north", "access", "cancel", cancel)
        after_end = {each["version"]: each["why"] for each in await north.sharing.arrivals()}

    assert after_end == dict.fromkeys((2, 4, 5), "its grant has ended")
    assert [(each["version"], each["state"]) for each in downloads] == [(2, "here"), (4, "here")]
    assert refused["why"].endswith("You have a grant for version 4")
    assert dict(net.questions[-1].rows)["version"] == "5"
    assert "west" not in net.questions[-1].notes[-1]


@pytest.mark.tier("release")
async def test_people_see_whether_an_agreements_limits_apply(tmp_path):
    async with network(tmp_path) as (net, west, north):
        terms = replace(net.terms(), scope=agreements.Scope((agreements.DataVersions(DATA, (2,)),)))
        await signed(net, terms)
        permits = []
        for purpose, is_outside in ((PURPOSE, False), (PURPOSE.upper(), True)):
            grant = await settled(net, north.requests.ask(DATA, purpose=purpose, operation="download"))
            await settled(net, west.requests.grant(grant.hex(), outside_agreement=is_outside))
            permits.append(await west.permits.show(grant.hex()))

    codes = ("request-outside-agreement", "outside-agreement")
    warned = [any(has_code(note, code) for note in question.notes for code in codes) for question in net.questions]
    assert warned == [False, False, True, True]
    assert [(permit["terms"]["versions"], permit["expires_ms"]) for permit in permits] == [
        ("only version 2, with no other columns than: age", terms.expires_ms),
        ("the latest version at the time of the grant, and later ones, with no other columns than: age", None),
    ]


async def test_ledger_cannot_widen_operations_or_an_agreements_versions(tmp_path):
    async with network(tmp_path) as (net, west, north):
        several = await settled(net, north.requests.ask(DATA, purpose=PURPOSE, operation=["statistics", "download"]))
        await settled(net, west.requests.grant(several.hex(), operations=["statistics"], versions=[1]))
        await net.forger.write({f"access/terms/{several.hex()}": None})
        assert await net.refusal(several, version=1) == OTHER_TERMS

        task = await say(net.cluster, "north", "tasks", "propose", _task(several))
        first, second = sharing.versions(view(net.west.up.store.state, sharing.NAME), DATA)
        assert net.west.up._task_exits.open(task, DATA, second.commitment) is Refusal.OTHER_VERSION
        assert net.west.up._task_exits.open(task, DATA, first.commitment) is None

        widened = await net.request(operation=Operation.TRAIN)
        further = encode((Operation.COMPUTE,), tuple[Operation, ...])
        await net.forger.write({f"access/asked/{widened.hex()}": further})
        with pytest.raises(OperatorRefusal, match="different terms"):
            await net.decide("access", "grant", access.Grant(widened))

        agreement = await signed(
            net, replace(net.terms(), scope=agreements.Scope((agreements.DataVersions(DATA, (2,)),)))
        )
        grant = await net.grant(agreement=agreement)
        await net.forger.change(f"agreements/agreement/{agreement.hex()}", agreements.Agreement, terms=net.terms())
        assert [await net.refusal(grant, version=number) for number in (1, 2)] == [OTHER_VERSION, None]

        padded = access.AskSeveral(DATA, PURPOSE, Operation.DOWNLOAD, None, "", (Operation.EVALUATE,))
        request = await say(net.cluster, "north", "access", "request-several", padded)
        with pytest.raises(InvalidArgument, match="covers only requests for download"):
            await west.requests.grant(request.hex())


async def test_ledger_cannot_put_other_rows_in_the_place_of_a_granted_version(tmp_path):
    async with network(tmp_path) as (net, west, north):
        grant = await settled(net, north.requests.ask(DATA, purpose=PURPOSE, operation=["statistics", "download"]))
        await settled(net, west.requests.grant(grant.hex(), versions=[1]))
        task = await say(net.cluster, "north", "tasks", "propose", _task(grant))
        first, second = sharing.versions(view(net.west.up.store.state, sharing.NAME), DATA)
        first_key = f"sharing/version/{DATA}/00000001"
        newest_key = f"sharing/data/{DATA}"

        await net.forger.write({first_key: second})
        misplaced = await net.refusal(grant, version=1)

        await net.forger.write({first_key: replace(second, number=1), newest_key: first})
        duplicated = net.west.up._task_exits.open(task, DATA, second.commitment)

        # Without the data set's records, the ledger gives the next version the granted number.
        await net.forger.write({first_key: None, newest_key: None})
        await add_rows(net.cluster, DATA, "age\n41\n", tmp_path)
        reused = await net.refusal(grant, version=1)

        assert (misplaced, duplicated, reused) == (OTHER_TERMS, Refusal.OTHER_TERMS, OTHER_TERMS)


async def test_further_operation_does_not_free_a_rules_grant_from_its_agreement(tmp_path):
    async with network(tmp_path) as (net, _, _):
        await signed(net, replace(net.terms(), scope=agreements.Scope((agreements.DataVersions(DATA, (1,)),))))
        await net.decide("rules", "deploy", rules.Deploy(rule_set("true")))
        padded = access.AskSeveral(DATA, PURPOSE, Operation.DOWNLOAD, None, "", (Operation.EVALUATE,))

        grant = await say(net.cluster, "north", "access", "request-several", padded)

        assert "has not been granted" in await net.refusal(grant, version=2)
        assert net.west.up.journal.read().last(Name.of(Kind.GRANT, grant)) is None


async def test_removed_data_cannot_be_requested_or_granted(tmp_path):
    async with network(tmp_path) as (net, west, north):
        waiting = await net.request(data=PUBLIC)
        limited = await net.request()
        await settled(net, west.requests.grant(limited.hex(), versions=[1]))

        await west.data.remove("public")
        await west.data.remove("patients", version=1)

        assert not net.west.up.gate.status_of(Name.of(Kind.GRANT, limited)).is_usable
        assert (await north.requests.ask(DATA, purpose=PURPOSE, operation="download")).transaction != limited

        with pytest.raises(NotAccepted, match="has removed this data set"):
            await north.requests.ask(PUBLIC, purpose=PURPOSE, operation="train")
        with pytest.raises(InvalidArgument, match="you have removed"):
            await west.requests.grant(waiting.hex())


async def test_second_approver_must_repeat_the_terms(tmp_path):
    async with owner(tmp_path, settings={"approvals": {"people": 2}}) as net:
        request = await net.request()
        limited = access.GrantOnTerms(request, access.GrantTerms((Operation.DOWNLOAD,), versions=(1,)))

        assert (await net.decide("access", "grant", access.Grant(request))).code == AWAITS_SECOND
        assert (await net.decide("access", "grant-terms", limited, "second")).code == AWAITS_SECOND
        assert (await net.decide("access", "grant-terms", limited)).accepted

        assert own_terms(net.west.up.journal.read(), request) == limited.granted


def _task(grant):
    sources = (tasks.Source(DATA, grant),)
    return tasks.Propose(
        "count", bytes(32), bytes(32), 1, sources, PURPOSE, resources.Amount(900, 64, 0, 0), 600_000, 600_000
    )
