"""What stops and deletions say and do about held keys, replicas and derived data sets."""

import asyncio
import json
from contextlib import asynccontextmanager

import pytest
from typer.testing import CliRunner

from node.api import Member, NotAccepted
from node.base.codec import encode
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.cli.main import lepton
from node.core.permits import Kind, Name, Release
from node.engine.transfer.requests import ChunksRequest, EnvelopeRequest, Fetching
from node.ledger.apply import members_at_head
from node.ledger.contracts import access, agreements, membership, replicas, rules, training
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from node.testing.cluster import Cluster
from tests.members.test_joins import ON, PERSONS, VISITS, approve_cohort
from tests.members.test_opt_out import owner
from tests.members.test_opt_out_elsewhere import share_held_keys
from tests.members.test_validation import RECIPE
from tests.members.test_web import dashboard
from tests.tools import forged_sharing
from tests.tools.forgery import refusal
from tests.tools.proposals import proposal
from tests.tools.sharing import add_rows, fetched, grant, held_vault, say
from tests.tools.study_cluster import study_cluster

M2 = Name.of(Kind.MEMBER, "m2").id


async def add_cohort(cluster, member, folder):
    for name, rows in (("persons", PERSONS), ("visits", VISITS)):
        await add_rows(cluster, f"m1/{name}", rows, folder)
    await member.data.join("persons", "visits", on=ON, name="cohort", purpose="tests")
    await cluster.until_height(cluster["m1"].height)


@asynccontextmanager
async def joined(folder, members=3, **options):
    async with Cluster(members, network="memory") as cluster, owner(cluster["m1"], **options) as member:
        await add_cohort(cluster, member, folder)
        yield cluster, member


async def sealed_grant(cluster, name, org="m2"):
    id_ = await grant(cluster, f"m1/{name}", org, Operation.DOWNLOAD)
    await cluster.until(lambda: access.store.sealed(view(cluster["m1"].up.store.state, "access"), id_, 1))
    return id_


async def replicate(cluster, member, name):
    await member.sharing.replicate(name, "m3")
    entries = view(cluster["m1"].up.store.state, "replicas")
    await cluster.until(lambda: replicas.replica(entries, f"m1/{name}", 1, "m3").held_ms)


def fields(notes, code, *names):
    messages = [note for note in notes if isinstance(note, Message) and note.code == code]
    return [tuple(message.fields[name] for name in names) for message in messages]


def is_granted(cluster, id_):
    return access.grant_refusal(cluster["m1"].up.store.state, id_, time_ms=0) is None


def stored(cluster):
    return {(version.name, version.number) for version in held_vault(cluster["m1"]).look()[0]}


async def command(cluster, *arguments):
    return await asyncio.to_thread(CliRunner().invoke, lepton, ["--dir", str(cluster["m1"].folder.root), *arguments])


async def test_member_stop_revokes_only_grants_whose_key_has_left(tmp_path):
    async with joined(tmp_path) as (cluster, member):
        await replicate(cluster, member, "persons")
        used, unused, prefetched = [await sealed_grant(cluster, name) for name in ("persons", "visits", "cohort")]
        fetch = bytes.fromhex((await fetched(cluster["m2"], "m1/persons"))["fetch"])
        same_key = await grant(cluster, "m1/persons", "m2", Operation.TRAIN)
        # What 0.6.0 records when it sends a key without a fetch.
        cluster["m1"].up.journal.append(Release(Name.of(Kind.GRANT, prefetched), f"version 1 under {prefetched.hex()}"))
        chunks = ChunksRequest(Fetching(fetch), 0, 1)
        assert await refusal(cluster["m3"], "m2", chunks) is None

        outcome = await member.permits.stop(M2, why="a private reason")

        await cluster.until(lambda: not any(is_granted(cluster, id_) for id_ in (used, prefetched, same_key)))
        await cluster.until_height(cluster["m1"].height)
        assert fields(outcome.notes, "key-held", "org", "data") == [("m2", "m1/cohort"), ("m2", "m1/persons")]
        assert sum("public and final" in note for note in outcome.notes) == 3
        assert "revoked" in await refusal(cluster["m3"], "m2", chunks)
        assert not any(b"private reason" in value for _, value in cluster["m3"].up.store.state.scan(b"access/"))

        refused = EnvelopeRequest(await say(cluster, "m2", "access", "fetch", access.Fetch(unused, 1)))
        assert "stopped a recipient" in await refusal(cluster["m1"], "m2", refused)
        await member.permits.stop(M2)
        await member.permits.confirm(M2)
        assert (await fetched(cluster["m2"], "m1/visits"))["state"] == "here"


@pytest.mark.parametrize("event", ["upgrade", "restore"])
async def test_keys_that_the_journal_missed_count_as_held(tmp_path, event):
    async with forged_sharing.owner(tmp_path) as net:
        await net.grant()
        backup = net.west.folder.permits.read_bytes()
        await fetched(net.cluster["north"], forged_sharing.DATA)

        await (net.upgrade() if event == "upgrade" else net.restore(backup))

        async with owner(net.west) as member:
            assert await member.privacy.holders("patients") == {forged_sharing.DATA: ["north"]}


async def test_budget_on_source_names_holders_of_descendant_and_revokes_nothing(tmp_path):
    async with joined(tmp_path, 2) as (cluster, member):
        id_ = await sealed_grant(cluster, "cohort")
        await fetched(cluster["m2"], "m1/cohort")
        assert "through m1/cohort: m2" in (await command(cluster, "privacy", "show", "visits")).output

        outcome = await member.privacy.set_budget("visits", epsilon=1)

        assert any(note.endswith("have the rows or a key: m2.") for note in outcome.notes)
        (budget,) = await member.privacy.show("visits")
        assert (budget["key_holders"], budget["holders"]) == (["m2"], {"m1/cohort": ["m2"]})
        assert is_granted(cluster, id_)


@pytest.mark.parametrize("way", ["permit", "revoke", "unauthorize", "agreement"])
async def test_ending_access_includes_descendants(tmp_path, way):
    async with joined(tmp_path) as (cluster, member):
        same, other = [await sealed_grant(cluster, "cohort", org) for org in ("m2", "m3")]
        if way == "unauthorize":
            await member.sharing.authorize("persons", "m2")
            stop = ["data", "unauthorize", "persons", "--to", "m2"]
        elif way == "agreement":
            expires_ms = cluster.clock.now().wall_ms + forged_sharing.HOUR_MS
            terms = agreements.Terms("a", ("m1", "m2"), ("m1/persons",), ("tests",), (Operation.TRAIN,), expires_ms, "")
            stop = ["agreement", "withdraw", (await say(cluster, "m1", "agreements", "draft", terms)).hex()]
        else:
            verb = ["permit", "stop"] if way == "permit" else ["data", "revoke"]
            stop = [*verb, (await sealed_grant(cluster, "persons")).hex(), "--why", "ended"]

        result = await command(cluster, *stop)

        assert result.exit_code == 0, result.output
        assert f"Stopped grant {same.hex()[:8]} on m1/cohort" in result.output
        await cluster.until(lambda: not is_granted(cluster, same))
        assert is_granted(cluster, other)
        assert other.hex()[:12] in result.output


async def test_dashboard_revocation_includes_descendants(tmp_path):
    async with Cluster(2, network="memory") as cluster:
        async with owner(cluster["m1"]) as member:
            await add_cohort(cluster, member, tmp_path)
        source, derived = [await sealed_grant(cluster, name) for name in ("persons", "cohort")]
        async with dashboard(cluster) as (_, _, browser):
            form = {"request": source.hex(), "why": "ended"}
            _, _, page = await browser.confirm("/do/requests.revoke", form)

        assert f"Stopped grant {derived.hex()[:8]}" in page
        await cluster.until(lambda: not is_granted(cluster, derived))


async def test_with_derived_bars_rules_but_mistaken_stop_changes_nothing(tmp_path):
    async with joined(tmp_path) as (cluster, member):
        rule = rules.RuleSet("open", ("cohort",), (), (), rules.Otherwise(rules.Outcome.ALLOW, ""))
        await say(cluster, "m1", "rules", "deploy", rules.Deploy(rule))
        id_ = await sealed_grant(cluster, "persons")

        with pytest.raises(NotAccepted):
            await member.sharing.unauthorize("persons", "m3", with_derived=True)
        outcome = await member.requests.revoke(id_.hex(), "", with_derived=True)

        assert fields(outcome.notes, "recipient-barred", "org", "data") == [("m2", "m1/cohort")]
        assert fields(outcome.notes, "derived-use-remains", "data", "orgs") == [("m1/cohort", "m3")]


async def test_study_resumes_after_erasure_and_its_withdrawal_includes_descendants(tmp_path):
    async with study_cluster(2, analyst=False) as net, owner(net.cluster["m1"]) as member:
        await add_cohort(net.cluster, member, tmp_path)
        await add_rows(net.cluster, "m1/labs", "id,level\n" + "".join(f"{at},1\n" for at in range(9)), tmp_path)
        await member.data.join("cohort", "labs", on="id", name="deep", purpose="tests")
        await approve_cohort(net, analysts=("m1", "m2"))
        id_ = await sealed_grant(net.cluster, "deep")
        await member.data.exclude("persons", column="id", ids=[3])

        erased = await member.data.erase("persons")
        await member.studies.approve(net.id.hex())

        assert {each.name for each in erased.removed} == {"persons", "visits", "labs", "cohort", "deep"}
        assert (await net.run())["result"]["rows"] == 36
        outcome = await member.studies.withdraw(net.id.hex(), with_derived=True)
        assert fields(outcome.notes, "derived-stopped", "data") == [("m1/deep",)]
        await net.cluster.until(lambda: not is_granted(net.cluster, id_))


async def test_remove_stops_until_derived_versions_are_kept_or_deleted(tmp_path, monkeypatch):
    notes = []
    async with joined(tmp_path, 1, say=notes.append) as (cluster, member):
        share_held_keys(monkeypatch, cluster["m1"])
        await member.data.exclude("persons", column="id", ids=[3])

        before = stored(cluster)
        with pytest.raises(ExplainedError, match=r"would stay in version 1 of cohort, version 2 .* --with-derived"):
            await member.data.remove("visits")
        refused = await command(cluster, "data", "remove", "visits", "--yes")
        assert (refused.exit_code, stored(cluster)) == (1, before)

        kept = await command(cluster, "data", "remove", "visits", "--yes", "--accept", "removal-keeps-derived")
        assert (kept.exit_code, stored(cluster)) == (0, before - {("visits", 2)})
        await member.data.remove("visits", accept=["removal-keeps-derived"])
        assert fields(notes, "derived-version-remains", "name", "number") == [("cohort", "1"), ("cohort", "2")]
        removed = await member.data.remove("persons", version=1, with_derived=True)
        assert [(each.name, each.version) for each in removed.derived] == [("cohort", 1)]
        assert stored(cluster) == {("persons", 2), ("cohort", 2)}
        await member.data.remove("persons", with_derived=True)
        assert stored(cluster) == set()


async def test_erase_deletes_retired_versions_and_names_what_remains(tmp_path, monkeypatch):
    notes = []
    async with joined(tmp_path, say=notes.append) as (cluster, member):
        share_held_keys(monkeypatch, cluster["m1"])
        await add_rows(cluster, "m1/copy", PERSONS, tmp_path)
        await replicate(cluster, member, "cohort")
        await sealed_grant(cluster, "cohort")
        await fetched(cluster["m2"], "m1/cohort")
        await member.data.exclude("persons", column="id", ids=[3])
        assert [note.rpartition(": ")[2] for note in notes if "erase" in note] == ["lepton data erase persons"]
        with pytest.raises(ExplainedError, match="person"):
            await member.data.erase("person")

        result = await command(cluster, "data", "erase", "persons", "--yes", "--json")

        # The daemons of this process log to the same stream.
        erased, _ = json.JSONDecoder().raw_decode(result.stdout, result.stdout.index("{\n"))
        assert stored(cluster) == {("persons", 2), ("cohort", 2), ("visits", 2), ("copy", 2)}
        assert (result.exit_code, erased["kept"]) == (0, [])
        replica, download, backups = erased["unreachable"]
        assert replica.endswith("lepton data release cohort --at m3 --version 1")
        assert download.startswith("m2 may have fetched cohort")
        assert backups.startswith("Backups")

        again = await member.data.erase()
        assert ([each.name for each in again.removed], again.kept) == ([], ())
        assert replica in again.unreachable
        assert (await member.data.verify()).problems == ()


async def test_leaving_an_ended_job_includes_descendants(tmp_path):
    async with joined(tmp_path, members=2) as (cluster, member):
        await add_rows(cluster, "m1/labs", "id,level\n" + "".join(f"{at},1\n" for at in range(9)), tmp_path)
        await member.data.join("cohort", "labs", on="id", name="deep", purpose="tests")
        await cluster.until_height(cluster["m1"].height)
        derived = await sealed_grant(cluster, "deep")
        recipe = json.dumps({**RECIPE, "label": "disease"}).encode()
        terms = training.JobTerms("job", "tests", ("m1", "m2"), 1, 1, recipe)
        job = await say(cluster, "m1", "training", *proposal(terms))
        assert (await cluster["m1"].up.backend.approve(job, "", "m1/cohort", b"")).accepted
        await member.jobs.withdraw(job.hex())

        outcome = await member.jobs.leave(job.hex(), with_derived=True)

        assert fields(outcome.notes, "derived-stopped", "data") == [("m1/deep",)]
        await cluster.until(lambda: not is_granted(cluster, derived))


async def test_release_warns_of_a_former_member_even_without_the_daemon(tmp_path):
    async with Cluster(3, network="memory") as cluster:
        async with owner(m1 := cluster["m1"]) as member:
            for name in ("persons", "visits"):
                await add_rows(cluster, f"m1/{name}", PERSONS, tmp_path)
                await replicate(cluster, member, name)
            before = await member.sharing.release("visits", "m3")
        await cluster["m3"].submit("membership", "leave", encode(membership.Leave()))
        await cluster.until(lambda: "m3" not in members_at_head(m1.up.store.state).keys)
        await cluster.kill("m1")

        async with Member(m1.folder.root) as member:
            after = await member.sharing.release("persons", "m3")

        assert fields(before.notes, "replica-holder-gone", "org") == []
        assert fields(after.notes, "replica-holder-gone", "org") == [("m3",)]
