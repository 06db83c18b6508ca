"""Owner and recipient see one state when access ends, and an audit of a period has what was in force."""

import csv
import json
from contextlib import AsyncExitStack, aclosing

import pytest

from node.api import InvalidArgument, NotAccepted
from node.app.consent.datasets.fetched import end_of
from node.app.consent.entries import declines
from node.app.documents.auditfile import audit_in, audit_text, check_readable, own_uses, readable_audit
from node.app.text.timestamps import iso
from node.base.codec import encode
from node.base.ports import BulkRefused, Writes
from node.core.permits import Kind, Name, Refusal, Stop
from node.edge.rpc.actor import Actor, acting_as
from node.edge.vault.chunks import CHUNK_BYTES
from node.engine.exchange.requests import ask_for
from node.engine.transfer.requests import ChunksRequest, Fetching
from node.ledger.audit import verify_audit
from node.ledger.contracts import access, membership, rules, training
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from node.ledger.system import head
from node.testing.cluster import Cluster
from tests.members.test_joins import ON, PERSONS, approve_cohort
from tests.members.test_membership import pass_motion
from tests.members.test_opt_out import owner
from tests.members.test_privacy_budgets import RECIPE, ROWS
from tests.members.test_stop_remains import add_cohort, command, fields, is_granted, joined
from tests.members.test_web import dashboard
from tests.tools import forged_sharing
from tests.tools.forged_sharing import HOUR_MS
from tests.tools.linkage_members import BANK, INSURER, id_of, linkers
from tests.tools.proposals import proposal
from tests.tools.sharing import PURPOSE, add_rows, fetched, grant, say
from tests.tools.study_cluster import study_cluster


async def allow(cluster, *names):
    rule = rules.RuleSet("-".join(names), names, (), (), rules.Otherwise(rules.Outcome.ALLOW, ""))
    await say(cluster, "m1", "rules", "deploy", rules.Deploy(rule))


async def ask(cluster, name, org="m2"):
    return await say(cluster, org, "access", "request", access.Ask(f"m1/{name}", PURPOSE, Operation.DOWNLOAD, None, ""))


async def revocation(cluster, id_, org="m2"):
    """The reason, once the recipient's ledger shows the request as revoked."""

    def request():
        return access.store.request(view(cluster[org].up.store.state, "access"), id_)

    await cluster.until(lambda: request().state is access.State.REVOKED)
    return request().why


async def test_revoking_an_authorization_ends_a_rules_grant_on_both_sides(tmp_path):
    async with joined(tmp_path, 2) as (cluster, member):
        await allow(cluster, "persons")
        id_ = await ask(cluster, "persons")
        await fetched(cluster["m2"], "m1/persons")

        await member.sharing.unauthorize("persons", "m2")

        await revocation(cluster, id_)
        assert "revoked" in end_of(cluster["m2"].up.store.state, id_, 0)
        assert await revocation(cluster, await ask(cluster, "persons")) == declines.NOT_ADMITTED
        assert cluster["m1"].up.backend.status()["unconfirmed"] == []

        await member.permits.confirm(Name.of(Kind.AUTOMATIC, "m1/persons", "m2").id)
        again = await ask(cluster, "persons")
        assert (await fetched(cluster["m2"], "m1/persons"))["state"] == "here"
        assert is_granted(cluster, again)


async def test_revocation_follows_the_rows_and_spares_other_members(tmp_path):
    async with joined(tmp_path) as (cluster, member):
        await add_rows(cluster, "m1/twin", PERSONS, tmp_path)
        named, *following = [
            await grant(cluster, f"m1/{name}", "m2", Operation.DOWNLOAD)
            for name in ("persons", "persons", "cohort", "twin")
        ]
        other_source = await grant(cluster, "m1/visits", "m2", Operation.DOWNLOAD)
        other_member = await grant(cluster, "m1/cohort", "m3", Operation.DOWNLOAD)

        await member.requests.revoke(named.hex(), "ended")

        assert [await revocation(cluster, id_) for id_ in (named, *following)] == ["ended"] * 4
        newer = await grant(cluster, "m1/persons", "m2", Operation.DOWNLOAD)
        with pytest.raises(NotAccepted):
            await member.requests.revoke(named.hex(), "a mistake")
        await member.data.join("twin", "visits", on=ON, name="later", purpose="tests")
        await allow(cluster, "later")
        assert await revocation(cluster, await ask(cluster, "later")) == declines.NOT_ADMITTED
        assert all(is_granted(cluster, id_) for id_ in (newer, other_source, other_member))


async def test_daemon_revokes_a_revived_grant_without_the_private_reason(tmp_path):
    async with forged_sharing.owner(tmp_path) as net:
        id_ = await net.grant()
        before = net.forger.entries(*forged_sharing.SHARING)

        net.west.up.journal.append(Stop(Name.of(Kind.GRANT, id_), "private", time_ms=1))

        assert await revocation(net.cluster, id_, "north") == declines.ENDED
        await net.forger.reset(before, *forged_sharing.SHARING)
        assert await revocation(net.cluster, id_, "north") == declines.ENDED


async def half_served(stack, cluster, org, fetch):
    """The owner's response to a member's request for two chunks, of which it has sent the first."""
    request = encode(ask_for(ChunksRequest(Fetching(bytes.fromhex(fetch)), 0, 2), wait_ms=0))
    response = await stack.enter_async_context(aclosing(cluster["m1"].up.exchange.serve(org, request)))
    await anext(response)
    return response


async def test_suspension_local_stop_and_end_date_each_hold_from_the_next_chunk(tmp_path):
    async with Cluster(4, network="memory") as cluster, AsyncExitStack() as stack:
        await add_rows(cluster, "m1/rows", "note\n" + f"{'x' * 999}\n" * (CHUNK_BYTES // 900), tmp_path)
        terms = access.GrantTerms((Operation.DOWNLOAD,), ends_ms=cluster.clock.now().wall_ms + HOUR_MS)
        await say(cluster, "m1", "access", "grant-terms", access.GrantOnTerms(await ask(cluster, "rows"), terms))
        stopped_id, _ = [await grant(cluster, "m1/rows", org, Operation.DOWNLOAD) for org in ("m3", "m4")]
        fetches = {org: (await fetched(cluster[org], "m1/rows"))["fetch"] for org in ("m2", "m3", "m4")}
        spared, dated, stopped, suspended = [
            await half_served(stack, cluster, org, fetches[org]) for org in ("m2", *fetches)
        ]

        await pass_motion(cluster, membership.Suspend("m4"))
        await cluster.until(lambda: not membership.may_connect(view(cluster["m1"].up.store.state, "membership"), "m4"))
        with pytest.raises(BulkRefused, match="m4 is not a member"):
            await anext(suspended)

        cluster["m1"].up.journal.append(Stop(Name.of(Kind.GRANT, stopped_id), "private"))
        # If the check has to wait for the data set's status, the daemon's revocation may come first.
        with pytest.raises(BulkRefused, match=f"{Refusal.STOPPED.value}|has revoked the grant"):
            await anext(stopped)

        assert len(await anext(spared)) > 0
        cluster.clock.ahead_ms = 2 * HOUR_MS
        with pytest.raises(BulkRefused, match="expired"):
            await anext(dated)


@pytest.mark.tier("release")
async def test_owner_rechecks_only_the_grant_that_a_block_or_a_stop_touches(tmp_path, monkeypatch):
    async with forged_sharing.owner(tmp_path) as net:
        touched, _, cancelled = [await net.grant() for _ in range(3)]
        follower, journal = net.west.up._follower, net.west.up.journal
        checked, refusal = [], access.grant_refusal

        def noting_refusal(state, id_, *, time_ms):
            if state is follower._pending:
                checked.append(id_)
            return refusal(state, id_, time_ms=time_ms)

        monkeypatch.setattr(access, "grant_refusal", noting_refusal)

        await say(net.cluster, "north", "access", "cancel", access.Cancel(cancelled))

        await net.cluster.until(lambda: journal.read().stop(Name.of(Kind.GRANT, cancelled)) is not None)
        # Nothing is awaited from here to the assertion, so no other block comes between.
        follower._follow()
        checked.clear()
        key = f"access/{access.store.request_key(touched)}".encode()
        follower.on_block(head(follower._pending).height, Writes(((key, follower._pending.get(key)),), ()))
        assert set(checked) == {touched}
        journal.append(Stop(Name.of(Kind.GRANT, touched), "private", time_ms=1))
        assert await net.refusal(touched) is not None
        assert await revocation(net.cluster, touched, "north") == declines.ENDED


@pytest.mark.tier("release")
async def test_restored_member_revokes_no_consent_that_it_has_lost(tmp_path):
    async with forged_sharing.owner(tmp_path) as net:
        await net.decide("rules", "deploy", rules.Deploy(forged_sharing.rule_set("true")))
        await net.decide("access", "revoke", access.Revoke(await net.request(), ""))
        backup = net.west.folder.permits.read_bytes()
        net.west.up.journal.append(net.shown().automatic(forged_sharing.DATA, "north"))
        lost = await net.request()

        await net.restore(backup)

        assert await revocation(net.cluster, await net.request(), "north") == declines.NOT_ADMITTED
        assert net.unconfirmed() == [Kind.AUTOMATIC, Kind.GRANT]
        net.confirm(Kind.GRANT)
        assert await net.refusal(lost) is None


@pytest.mark.tier("release")
async def test_amendment_without_this_member_is_no_use_of_its_data(tmp_path):
    async with study_cluster(3, analyst=False) as net, owner(net.cluster["m1"]) as member:
        await add_rows(net.cluster, "m1/rows", (net.cluster["m1"].folder.root / "rows.csv").read_text(), tmp_path)
        first = await net.propose()
        await member.studies.approve(first.hex(), data_set="rows")
        for org in ("m2", "m3"):
            await net.approve(org)
        own = await net.ask()
        await net.ended(own)
        await member.studies.withdraw(first.hex(), allow_without_me=True)
        await net.start(owners=("m2", "m3"), amends=first)
        with acting_as(Actor("ana", "api")):
            later = await net.ask()

        trail = await member.audit.trail(data="rows")
        (audit,) = member.ledger.audit(data="rows")

        verify_audit(net.cluster.genesis, audit)
        for report in (json.dumps(trail), json.dumps(readable_audit(audit))):
            assert own.hex() in report
            assert later.hex() not in report


async def test_one_command_stops_all_use(tmp_path):
    async with study_cluster(2, analyst=False) as net, owner(net.cluster["m1"]) as member:
        cluster = net.cluster
        await add_cohort(cluster, member, tmp_path)
        await approve_cohort(net, analysts=("m1", "m2"))
        await allow(cluster, "persons", "visits")
        await allow(cluster, "cohort")
        ended = [await ask(cluster, name) for name in ("persons", "cohort")]
        ended.append((await member.sharing.authorize("cohort", "m2", accept=["purpose-differs"])).transaction)
        await ask(cluster, "visits")
        with pytest.raises(InvalidArgument, match="no data set"):
            await member.permits.stop_data("person")

        async with dashboard(cluster) as (_, _, browser):
            assert "<option>m1/persons</option>" in (await browser.open("/permits"))[2]
            _, _, page = await browser.confirm("/do/permits.stop_data", {"name": "m1/persons", "why": "ended"})

        assert f"Stopped study {net.id.hex()[:8]}" in page
        await cluster.until(lambda: not any(is_granted(cluster, id_) for id_ in ended))
        left = [(permit["kind"], permit["data"]) for permit in await member.permits.list()]
        assert left == [("rule", ["m1/persons", "m1/visits"]), ("grant", ["m1/visits"])]
        (rule, _) = await member.permits.list()
        assert rule["blocked"] == [], "m2 can still get visits"
        assert await revocation(cluster, await ask(cluster, "persons")) == declines.NOT_ADMITTED
        assert fields((await member.permits.stop_data("cohort")).notes, "data-unused", "data") == [("m1/cohort",)]
        assert "Stopped all use of visits" in (await command(cluster, "permit", "stop-data", "visits")).output
        events = [entry["event"] for entry in (await member.audit.trail(data="cohort"))["entries"]]
        assert "access-rules-closed" in events


async def test_stopping_all_use_ends_a_job_and_a_linkage_at_the_other_member(tmp_path):
    async with linkers(tmp_path, ()) as net, owner(net.cluster[BANK]) as bank:
        cluster = net.cluster
        header, *lines = ROWS.splitlines()
        scores = f"nid,{header}\n" + "".join(f"{id_of(person)},{line}\n" for person, line in enumerate(lines))
        await add_rows(cluster, f"{BANK}/scores", scores, tmp_path)
        await bank.data.join("scores", "customers", on="nid", how="left", name="cohort", purpose=PURPOSE)
        await cluster.until_height(cluster[BANK].height)
        terms = training.JobTerms("late", PURPOSE, (BANK, INSURER), 2, 2, json.dumps(RECIPE).encode())
        job = await say(cluster, INSURER, "training", *proposal(terms))
        await bank.jobs.approve(job.hex(), data_set="cohort")
        net.hold_messages()
        linkage = await net.start("count")
        await net.midway(linkage)

        await bank.permits.stop_data("customers")
        net.release()

        await net.until(linkage, "stopped")
        assert [net.stored_result(org, linkage) for org in (BANK, INSURER)] == [None, None]
        jobs = view(cluster[INSURER].up.store.state, training.CONTRACT)
        await cluster.until(lambda: training.job(jobs, job).state is training.JobState.REFUSED)
        assert await bank.permits.list() == []


async def test_audit_of_a_period_has_the_grants_that_were_in_force(tmp_path):
    async with joined(tmp_path) as (cluster, member):
        await member.requests.revoke((await grant(cluster, "m1/persons", "m2", Operation.TRAIN)).hex(), "")
        later_revoked = await grant(cluster, "m1/persons", "m2", Operation.DOWNLOAD)
        authorized = (await member.sharing.authorize("persons", "m3")).transaction
        await grant(cluster, "m1/visits", "m2", Operation.DOWNLOAD)
        start_ms = max(head(cluster["m1"].up.store.state).time_ms, cluster.clock.now().wall_ms) // 1000 * 1000 + 1000
        await cluster.until(lambda: cluster.clock.now().wall_ms > start_ms + 1000)
        await member.requests.revoke(later_revoked.hex(), "")
        period = {"data": "persons", "since": iso(start_ms), "until": iso(start_ms + 1000)}

        (audit,) = member.ledger.audit(**period)
        trail = await member.audit.trail(**period)

        expected = [later_revoked.hex(), authorized.hex()]
        uses = own_uses(readable_audit(audit))
        assert [(use["basis"], use["at_head"]) for use in uses] == [
            *zip(expected, ("revoked", "authorised"), strict=True)
        ]
        assert [permit["id"] for permit in trail["permits"]] == expected
        await member.audit.export(tmp_path / "trail.csv", **period)
        rows = csv.DictReader((tmp_path / "trail.csv").read_text("utf-8-sig").splitlines())
        permits = [row for row in rows if row["Event"] == "Permit in force"]
        assert [(row["Subject"].split()[1], row["Data"], row["Organisation"]) for row in permits] == [
            (later_revoked.hex()[:8], "m1/persons", "m2"),
            (authorized.hex()[:8], "m1/persons", "m3"),
        ]
        assert [row["Details"] == "until: no end" for row in permits] == [False, True]
        verify_audit(cluster.genesis, audit)
        for document in (json.loads(audit_text(audit)), readable_audit(audit, with_earlier=False)):
            check_readable(tmp_path, document, audit)
        assert audit_in(tmp_path, json.loads(audit_text(audit))) == audit
        shown = await command(cluster, "audit", "--data", "persons", "--from", period["since"])
        assert "Permits in force during the period" in shown.output
