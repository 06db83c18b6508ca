"""A forged ledger cannot change which rows or model a permit stands for, or hide consent in a member's name."""

import json
import os
from contextlib import aclosing
from dataclasses import replace

import pytest

from node.api.training.validation import validation_query
from node.app.consent.entries.job_results import ended_results
from node.app.consent.entries.shown import Shown
from node.app.consent.lifecycle.stored_approvals import read_selection
from node.base.codec import encode
from node.base.ml.ports import LearnerError
from node.core.permits import Journal, Kind, Name, Refusal
from node.core.permits.slots import PinSlot, ResultSlot
from node.engine.exchange.requests import ask_for
from node.engine.transfer.requests import ChunksRequest, EnvelopeRequest, Fetching
from node.ledger.contracts import access, privacy, sharing, studies, training
from node.ledger.contracts.access.types import Fetched
from node.ledger.contracts.contract import view
from tests.members.test_validation import RECIPE, train
from tests.tools.forged_sharing import DATA, owner, upgrade
from tests.tools.forgery import forging, refusal
from tests.tools.sharing import add_rows, fetched, use_held_keys
from tests.tools.study_cluster import study_cluster

PEOPLE = "id,age\n" + "".join(f"p{number},{number}\n" for number in range(30))
TREES = {name: value for name, value in RECIPE.items() if name != "training"} | {
    "model": {"kind": "trees", "n_estimators": 1, "max_depth": 2, "max_bin": 8}
}


async def served(member, request):
    async with aclosing(member.up.exchange.serve("north", encode(ask_for(request, wait_ms=0)))) as response:
        return bytes(await anext(response))


async def sealed_grant(net, data):
    grant = await net.grant(data=data)
    await net.cluster.until(lambda: access.store.sealed(view(net.west.up.store.state, "access"), grant, 1))
    return grant


async def exclude_a_person(member):
    async with member.connect(confirm=lambda question: None, say=print) as api:
        use_held_keys(api, member)
        await api.data.exclude("people", column="id", ids=["p1"])


async def omissions(api):
    return {permit["id"]: permit["state"] for permit in await api.permits.list() if permit["kind"] == "omission"}


async def test_a_retired_version_is_not_served_under_its_successors_fingerprint(tmp_path):
    async with owner(tmp_path) as net:
        data, fetch = "west/people", os.urandom(32)
        await add_rows(net.cluster, data, PEOPLE, tmp_path)
        grant = await sealed_grant(net, data)
        await net.forger.write({f"access/fetch/{fetch.hex()}": Fetched(grant, 1, "north", data, 0)})
        chunks, key = ChunksRequest(Fetching(fetch), 0, 1), EnvelopeRequest(fetch)
        assert await served(net.west, chunks)
        assert await served(net.west, key)
        await exclude_a_person(net.west)
        await net.cluster.until_height(net.west.height)
        first, second = (sharing.version(view(net.forger.state, "sharing"), data, number) for number in (1, 2))
        (entry,) = [name for name, value in net.forger.entries("sharing").items() if value == encode(first)]

        await net.forger.write({entry: replace(first, commitment=second.commitment)})

        assert await refusal(net.west, "north", chunks) == Refusal.OTHER_TERMS.value
        assert await refusal(net.west, "north", key) == Refusal.OTHER_TERMS.value


async def test_data_is_fetched_under_a_grant_whose_envelope_an_earlier_release_stored(tmp_path):
    async with owner(tmp_path) as net:
        await sealed_grant(net, DATA)
        (path,) = (net.west.folder.vault / "envelopes").iterdir()
        path.rename(path.with_name(path.name.rpartition("-")[0]))

        await net.upgrade()

        assert (await fetched(net.cluster["north"], DATA))["state"] == "here"


async def test_a_forged_first_budget_frees_no_copy_until_it_is_confirmed(tmp_path):
    async with owner(tmp_path) as net:
        copy, rows = tmp_path / "same.csv", net.west.up._gate.rows
        copy.write_text(f"age,name\n40,{DATA}\n")
        await add_rows(net.cluster, "west/copy", copy.read_text(), tmp_path)
        await net.decide("privacy", "set-budget", privacy.SetBudget(DATA, 1, "1e-05"))

        forged = privacy.SetBudget("west/copy", privacy.LIMIT_MAX, "1e-05")
        await net.forger.call("west", "privacy", "set-budget", forged)

        with pytest.raises(LearnerError, match=f"a copy of {DATA}"):
            await rows.require_no_bypass(copy, ["west/copy"])
        await rows.require_no_bypass(copy, [DATA])
        assert net.unconfirmed() == [Kind.BUDGET]
        net.confirm(Kind.BUDGET)
        await rows.require_no_bypass(copy, ["west/copy"])
        assert net.unconfirmed() == []


async def test_a_forged_approval_does_not_hide_an_exclusion(tmp_path):
    async with study_cluster(1) as net:
        m1 = net.cluster["m1"]
        path = m1.folder.root / "rows.csv"
        header, *lines = path.read_text().splitlines()
        path.write_text("\n".join([f"id,{header}", *(f"p{number},{line}" for number, line in enumerate(lines))]))
        await add_rows(net.cluster, "m1/people", path.read_text(), tmp_path)
        study = await net.start()
        await net.run()
        await exclude_a_person(m1)
        retired = m1.up.gate.status_of(Name.of(Kind.STUDY, study))
        assert retired.is_retired

        with forging(net.cluster, "analyst") as forger:
            own = studies.study(view(forger.state, "studies"), study).approval_of("m1")
            (key,) = [key for key, value in forger.entries("studies").items() if value == encode(own)]
            await forger.write({key: replace(own, data=bytes(32))})

        assert m1.up.gate.status_of(Name.of(Kind.STUDY, study)) == retired


async def test_a_job_that_ended_before_the_upgrade_is_validated_only_with_its_own_result():
    async with study_cluster() as net:
        job, m1 = await train(net), net.cluster["m1"]
        id_ = bytes.fromhex(job["id"])
        file = read_selection(m1.folder, id_)
        record = {"path": file.path, "salt": file.salt.hex(), "commitment": file.commitment.hex(), "matching": 2}
        m1.folder.approvals.mkdir(exist_ok=True)
        (m1.folder.approvals / f"{job['id']}.json").write_text(json.dumps(record))
        await upgrade(net.cluster, "m1")
        await net.start(kinds=("validate",))
        assert (await net.run(validation_query(job)))["result"]["rows"] > 0

        with forging(net.cluster, "analyst") as forger:
            honest = forger.entries("training")
            jobs = view(forger.state, "training")
            model = training.job(jobs, id_).result.model
            other = training.training_round(jobs, id_, 0).model
            await forger.write({key: value.replace(model, other) for key, value in honest.items() if model in value})
            swapped = await net.ended(await net.ask(validation_query(job)))

            await forger.write({key: value for key, value in honest.items() if model in value})
            await forger.change(f"training/round/{job['id']}/000001", training.TrainingRound, candidates=("m1", "m3"))
            await forger.call("m2", "studies", "allow-without", studies.AllowWithout(net.id))
            await net.start(kinds=("validate",), owners=("m1", "m3"))
            narrowed = await net.ended(await net.ask(validation_query(job)))

        assert "journal lacks the result" in swapped["reason"]
        assert "journal lacks the result" in narrowed["reason"]


async def test_the_ledger_supplies_an_exact_jobs_result_only_after_an_upgrade_or_restore():
    async with study_cluster() as net:
        id_, m1 = bytes.fromhex((await train(net, TREES, 100))["id"]), net.cluster["m1"].up
        journal = m1.journal.read()
        unfinished = Journal([journal.last(Name.of(Kind.JOB, id_)), journal.release(PinSlot(id_).key)])
        shown = Shown("m1", m1.store.state, unfinished)

        (followed,) = ended_results(shown, has_missed_work=False)
        (imported,) = ended_results(shown, has_missed_work=True)

        assert followed.digest == b""
        assert imported.digest == journal.release(ResultSlot(id_).key).digest != b""


async def test_allow_without_writes_a_permit_that_the_upgrade_imports():
    async with study_cluster(2) as net:
        await net.submit("m1", "studies", "allow-without", studies.AllowWithout(await net.start()))
        async with net.cluster["m1"].connect() as api:
            written = await omissions(api)

        await upgrade(net.cluster, "m1")

        async with net.cluster["m1"].connect() as api:
            assert await omissions(api) == written
        assert list(written.values()) == ["active"]


async def test_a_forged_allow_without_is_reported_until_it_is_rejected():
    async with study_cluster(2) as net, net.cluster["m1"].connect() as api:
        study, m1 = await net.start(), net.cluster["m1"].up
        with forging(net.cluster, "analyst") as forger:
            await forger.call("m1", "studies", "allow-without", studies.AllowWithout(study))
        (claim,) = m1.backend.status()["unconfirmed"]
        assert await omissions(api) == {claim["id"]: "unconfirmed"}

        (note,) = (await api.permits.stop(claim["id"])).notes

        assert "cannot take this consent back" in note
        assert await omissions(api) == {}
        assert m1.backend.status()["unconfirmed"] == []
        assert m1.journal.read().stop(Name.of(Kind.STUDY, study)) is None
