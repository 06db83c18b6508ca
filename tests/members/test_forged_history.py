"""The ledger rewrites what this member has done, before it restarts, upgrades or approves again."""

import shutil
from dataclasses import replace

import pytest

from node.app.consent.datasets.status import Action, Statuses
from node.app.consent.entries.approvals import name_of, options_of, released_terms_of
from node.app.consent.entries.job_permits import why_not_sent
from node.app.consent.entries.shown import Shown
from node.app.consent.entries.spending import missed_releases
from node.app.consent.lifecycle.stored_approvals import keep_approval, read_selection
from node.app.folder.study_choices import choices_name
from node.base.codec import encode
from node.base.ml.ports import LearnerError
from node.base.types import SignedBy
from node.core.permits import Journal, Kind, Name, Output, Permit, Refusal, Stop
from node.core.permits.egress import NO_LIMITS
from node.core.permits.slots import EndSlot, InputSlot, PinSlot
from node.core.permits.status import USABLE, Condition
from node.edge.rpc import OperatorRefusal
from node.edge.rpc.actor import Actor, acting_as
from node.engine.training.requests import ModelRequest
from node.engine.training.trainer import EXPONENT_MIN
from node.ledger.contracts import access, agreements, sharing, studies
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import Commit, Used
from node.ledger.contracts.training.options import NamedTerms, named_terms
from node.ledger.contracts.training.types import Proposed
from node.ledger.overlay import Overlay
from tests.members.test_approved_terms import propose_job
from tests.members.test_opt_out import PERSONS, table
from tests.members.test_validation import train, validation_query
from tests.tools.approvals import write_released
from tests.tools.forged_sharing import owner, upgrade
from tests.tools.forgery import forging, refusal
from tests.tools.sharing import add_rows, say, use_held_keys
from tests.tools.study_cluster import WAIT_S, rows_of, study_cluster, write_rows


async def restart(cluster, org):
    await cluster.kill(org)
    await cluster.restart(org)


async def caught_up(cluster, org):
    await cluster.until(lambda: cluster[org].up.backend.status()["paused_because"] is None, WAIT_S)


def write_as_released(member, id_):
    """Store a study's approval as 0.5.0 did."""
    study = studies.study(view(member.up.store.state, studies.CONTRACT), id_)
    options = options_of(member.up.journal.read().last(name_of(study)))
    write_released(member.folder, id_.hex(), options.selection, matching=2)
    (member.folder.approvals / choices_name(id_, options.fingerprint)).write_bytes(options.choices)
    (member.folder.approvals / f"{id_.hex()}.terms").write_bytes(released_terms_of(study))


def disguise(forger, query, other):
    """The entries that show an ended query as one of another query's study."""
    entries = forger.entries("training")
    forged = {key: None for key in entries if query.id.hex() in key}
    for key in (key for key in entries if other.id.hex() in key):
        forged[key.replace(other.id.hex(), query.id.hex())] = entries[key].replace(other.model, query.model)
    return forged | {f"studies/listed/queries-{other.study.hex()}/0/0": f"{query.id.hex()}\n".encode()}


@pytest.mark.parametrize("fetched", ["before the upgrade", "before the restart", "after the restart"])
async def test_fetched_result_does_not_move_to_another_study(fetched):
    async with study_cluster(2) as net:
        net.analyst = "m2"
        await net.start(owners=("m1",))
        secret = await net.ask()
        await net.ended(secret)
        if fetched != "after the restart":
            await net.result(secret)
        if fetched == "before the upgrade":
            await upgrade(net.cluster, "m2")
        net.analyst = "analyst"
        await net.start(owners=("m2",))
        permitted = await net.ask()
        await net.result(permitted)
        job = net.job(secret)

        with forging(net.cluster, "analyst") as forger:
            honest = forger.entries("training", "studies")
            forged = disguise(forger, job, net.job(permitted))
            await forger.write(forged)
            await restart(net.cluster, "m2")
            await caught_up(net.cluster, "m2")
            await forger.reset(honest, "training", "studies")
            await net.calls("m2").result(secret)
            await forger.write(forged)

        request = ModelRequest(secret, job.training_round, job.model)
        assert await refusal(net.cluster["m2"], "analyst", request) == Refusal.OTHER_TERMS.value
        assert net.cluster["m2"].up.journal.read().release(PinSlot(secret).key) is None


async def test_approved_query_is_not_served_to_another_analyst():
    async with study_cluster(2) as net:
        net.analyst = "m2"
        await net.start(owners=("m1",), analysts=("analyst", "m2"), kinds=("glm",))
        query = await net.ask()
        await net.calls("m1").approve_query(query)
        await net.result(query)
        m1 = net.cluster["m1"].up
        restored = Journal(m1.journal.read().permits())
        for release in list(missed_releases(Shown("m1", m1.store.state, restored))):
            restored.apply(release)
        assert why_not_sent(restored, NO_LIMITS, net.job(query), Output.RESULT, USABLE, 0) is None

        with forging(net.cluster, "analyst") as forger:
            await forger.change(f"training/proposed/{query.hex()}", Proposed, proposer="analyst")

        request = ModelRequest(query, net.job(query).training_round, net.job(query).model)
        assert await refusal(net.cluster["m1"], "analyst", request) == Refusal.OTHER_TERMS.value
        assert why_not_sent(restored, NO_LIMITS, net.job(query), Output.RESULT, USABLE, 0) is Refusal.OTHER_TERMS


async def test_query_that_is_shown_as_a_job_does_not_recover_its_salt_from_a_peer():
    async with study_cluster(1) as net:
        await net.start()
        hold, query = net.hold("m1", "commit"), await net.ask()
        await net.cluster.until(hold.reached.is_set, WAIT_S)
        engine = net.cluster["m1"].up.training
        own = engine._store.statistics(query)

        with forging(net.cluster, "analyst") as forger:
            _, state = forger.run("m1", "training", "commit", Commit(query, 0, b"p" * 32, EXPONENT_MIN, 0))
            of_queries = ("training/terms/", "training/query/", "training/asked/")
            entries = forger.entries("training", state=state)
            await forger.reset({key: entries[key] for key in entries if not key.startswith(of_queries)}, "training")
            await net.cluster.until(lambda: "may have forged" in (engine._report.error or ""), WAIT_S)

        assert engine._store.statistics(query) == own


async def test_validation_gets_no_input_after_its_job_is_stopped_or_its_data_gets_a_budget():
    async with study_cluster() as net:
        job, m1 = await train(net), net.cluster["m1"].up
        await net.start(kinds=("validate",))
        hold, query = net.hold("m1", "commit"), await net.ask(validation_query(job))
        await net.cluster.until(hold.reached.is_set, WAIT_S)
        assert why_not_sent(m1.journal.read(), NO_LIMITS, net.job(query, "m1"), Output.INPUT, USABLE, 0) is None

        trained = m1.journal.read().last(Name.of(Kind.JOB, job["id"]))
        budget = Permit(Name.of(Kind.BUDGET, "m1/training"), "", data=("m1/training",), limit=1)
        m1.journal.append(replace(trained, data=budget.data), budget)
        assert (
            why_not_sent(m1.journal.read(), NO_LIMITS, net.job(query, "m1"), Output.INPUT, USABLE, 0)
            is Refusal.NOT_PRIVATE
        )

        m1.journal.append(Stop(trained.name))
        assert (
            why_not_sent(m1.journal.read(), NO_LIMITS, net.job(query, "m1"), Output.INPUT, USABLE, 0) is Refusal.STOPPED
        )


async def test_false_signature_in_a_certificate_does_not_count_as_a_restore():
    async with study_cluster(1) as net:
        await net.propose()
        m1 = net.cluster["m1"].up
        certified = m1.store.chain.block(m1.store.chain.height())
        height = certified.certificate.height + 1
        forged = replace(certified.certificate, height=height, signatures=(SignedBy("m1", bytes(64)),))
        assert not m1.engine.replica._permit.log_covers(height)

        m1.engine.replica._hold_against_log(replace(certified, block=replace(certified.block, last_certificate=forged)))

        assert m1.backend.status()["paused_because"] is None


async def test_job_that_is_shown_as_a_query_gets_no_free_slots_after_a_restore():
    async with study_cluster(1, analyst=False) as net:
        study, m1 = await net.start(), net.cluster["m1"]
        job = await propose_job(net, 500)
        await m1.up.backend.approve(job, "rows.csv", "", b"")
        await net.cluster.until(lambda: net.job(job).training_round > 1, WAIT_S)
        backup = Journal(m1.up.journal.read().permits())
        state = Overlay(m1.up.store.state)
        assert list(missed_releases(Shown("m1", state, backup)))

        terms = NamedTerms(named_terms(replace(net.job(job).options, study=study)))
        state.put(f"training/terms/{job.hex()}".encode(), encode(terms))

        assert list(missed_releases(Shown("m1", state, backup))) == []


async def test_job_that_has_begun_is_not_approved_with_other_data():
    async with study_cluster(1, analyst=False) as net:
        job, m1 = await propose_job(net, 1), net.cluster["m1"]
        await m1.up.backend.approve(job, "rows.csv", "", b"")
        await net.cluster.until(lambda: net.job(job).training_round > 0, WAIT_S)
        selection = read_selection(m1.folder, job)

        with pytest.raises(LearnerError, match=r"has begun with rows\.csv"):
            keep_approval(m1.folder, "m1", net.job(job), replace(selection, path="other.csv"))
        with pytest.raises(LearnerError, match="may have forged"):
            keep_approval(m1.folder, "m1", replace(net.job(job), approvals=()), selection)
        with pytest.raises(LearnerError, match=r"has begun with rows\.csv"):
            keep_approval(m1.folder, "m1", net.job(job), replace(selection, read_as=("sheet=other",)))
        write_rows(m1, rows_of("m2"))
        with pytest.raises(LearnerError, match="has changed"):
            keep_approval(m1.folder, "m1", net.job(job), selection)


async def test_planted_approval_does_not_choose_the_version(tmp_path):
    async with study_cluster(1) as net:
        await add_rows(net.cluster, "m1/rows", table("m1"), tmp_path)
        root = sharing.data_set(view(net.cluster["m1"].up.store.state, "sharing"), "m1/rows").commitment
        await add_rows(net.cluster, "m1/rows", table(rows=rows_of("m1")[:40]), tmp_path)
        approval = studies.Approve(await net.propose(), root, 60, (Used("m1/rows", 1, None),), ("score",))
        with forging(net.cluster, "analyst") as forger:
            await forger.call("m1", "studies", "approve", approval)

        with pytest.raises(OperatorRefusal, match="names version 1 of m1/rows"):
            await net.approve("m1", "", data_set="m1/rows")
        await net.approve("m1", "", data_set="m1/rows@1", accept=[*PERSONS, "approval-record-lost"])

        assert (await net.run())["result"]["rows"] == 60


async def test_replaced_approval_that_never_answered_is_not_compared(tmp_path):
    async with study_cluster(1) as net:
        await add_rows(net.cluster, "m1/rows", table("m1"), tmp_path)
        study = await net.propose()
        with forging(net.cluster, "analyst") as forger:
            unapproved = forger.entries("studies")
            await net.approve("m1", "", data_set="m1/rows", accept=PERSONS)
            await forger.reset(unapproved, "studies")
        await add_rows(net.cluster, "m1/rows", table(rows=[*rows_of("m1"), (57, 0.1, "F", 1)]), tmp_path)
        await net.approve("m1", "", data_set="m1/rows", accept=PERSONS)
        await net.run()

        await net.propose(amends=study)

        assert (await net.approve("m1", "")).accepted


async def test_running_query_of_a_stopped_analyst_gets_no_input():
    async with study_cluster(1) as net:
        await net.start()
        hold, query = net.hold("m1", "commit"), await net.ask()
        await net.cluster.until(hold.reached.is_set, WAIT_S)
        m1 = net.cluster["m1"].up

        m1.journal.append(Stop(Name.of(Kind.MEMBER, "analyst")))

        assert (
            why_not_sent(m1.journal.read(), NO_LIMITS, net.job(query, "m1"), Output.INPUT, USABLE, 0)
            is Refusal.OTHER_KEY
        )


async def test_study_that_was_set_back_is_compared_with_its_own_earlier_data(tmp_path):
    async with study_cluster(1) as net:
        await add_rows(net.cluster, "m1/rows", table("m1"), tmp_path)
        await net.propose()
        with forging(net.cluster, "analyst") as forger:
            unapproved = forger.entries("studies")
            await net.approve("m1", "", data_set="m1/rows", accept=PERSONS)
            query = await net.ask()
            await net.result(query)
            await add_rows(net.cluster, "m1/rows", table(rows=[*rows_of("m1"), (57, 0.1, "F", 1)]), tmp_path)
            await forger.reset(unapproved, "studies")

        with pytest.raises(OperatorRefusal, match="rows differ from version 1"):
            await net.approve("m1", "", data_set="m1/rows")
        await net.approve("m1", "", data_set="m1/rows@1")

        assert net.cluster["m1"].up.journal.read().release(EndSlot(query).key) is not None


async def test_forged_data_set_name_is_not_used_as_a_path(tmp_path):
    async with owner(tmp_path) as net:
        folder, data = net.west.folder, "west/people"
        await add_rows(net.cluster, data, table(), tmp_path)
        grant = await net.grant(data=data)
        await net.cluster.until(lambda: access.store.sealed(view(net.west.up.store.state, "access"), grant, 1))
        shutil.copytree(folder.vault, tmp_path / "backup")
        async with net.west.connect(confirm=lambda _: None, say=lambda _: None) as api:
            use_held_keys(api, net.west)
            await api.data.exclude("people", column="id", ids=[3])
        await net.cluster.until_height(net.west.height)
        await net.cluster.kill("west")
        shutil.rmtree(folder.audit)
        shutil.rmtree(folder.vault)
        shutil.copytree(tmp_path / "backup", folder.vault)
        await net.cluster.restart("west")
        lost = sharing.data_set(view(net.forger.state, "sharing"), data)

        for name in (f"people/{lost.commitment.hex()}.settled", tmp_path / "outside"):
            await net.forger.write({f"sharing/data/west/{name}": lost, f"sharing/version/west/{name}/00000001": lost})

        assert await net.refusal(grant, data=data) == Refusal.DATA_RETIRED.value
        status = Statuses(folder, "west", net.west.up.store.state).of_version(data, None, Action.SHARE)
        assert status.condition is Condition.PAUSED
        assert not (tmp_path / "outside").exists()


async def test_job_with_a_stopped_member_gets_no_input():
    async with study_cluster(2, analyst=False) as net:
        job, m1 = await propose_job(net, 1, minimum=2), net.cluster["m1"]
        await m1.up.backend.approve(job, "rows.csv", "", b"")

        m1.up.journal.append(Stop(Name.of(Kind.MEMBER, "m2")))
        await net.cluster["m2"].up.backend.approve(job, "rows.csv", "", b"")
        await net.cluster.until(lambda: m1.up.training.status()["trouble"], WAIT_S)

        assert "has stopped a recipient" in str(m1.up.training.status()["trouble"])
        assert m1.up.journal.read().release(InputSlot(job, 0).key) is None


async def test_version_that_was_hidden_at_the_upgrade_does_not_outlast_a_withdrawal():
    async with study_cluster(1) as net:
        with forging(net.cluster, "analyst") as forger:
            first = await net.start()
            before = forger.entries("studies")
            second = await net.start(amends=first)
            for version in (first, second):
                write_as_released(net.cluster["m1"], version)
            honest = forger.entries("studies")
            await forger.write({f"studies/study/{first.hex()}": None})
            await upgrade(net.cluster, "m1")
            await caught_up(net.cluster, "m1")
            await forger.reset(honest, "studies")
            await net.submit("m1", "studies", "withdraw", studies.Withdraw(second, ""))

            await forger.reset(before, "studies")
            await restart(net.cluster, "m1")

            assert (await net.ended(await net.ask(study=first)))["state"] == "refused"


@pytest.mark.parametrize(("is_withdrawn", "state"), [(False, "done"), (True, "refused")])
async def test_upgrade_takes_a_hidden_withdrawal_from_the_audit_trail(is_withdrawn, state):
    async with study_cluster(1) as net:
        with forging(net.cluster, "analyst") as forger:
            study = await net.start()
            before = forger.entries("studies")
            write_as_released(net.cluster["m1"], study)
            if is_withdrawn:
                with acting_as(Actor("custodian", "api")):
                    await net.submit("m1", "studies", "withdraw", studies.Withdraw(study, ""))
            await forger.reset(before, "studies")

            await upgrade(net.cluster, "m1")

            assert (await net.ended(await net.ask()))["state"] == state


async def test_upgrade_does_not_import_a_grant_that_lost_its_agreement(tmp_path):
    async with owner(tmp_path) as net:
        agreement = await say(net.cluster, "north", "agreements", "draft", net.terms())
        await net.decide("agreements", "sign", agreements.Sign(agreement))
        kept, detached = await net.grant(agreement=agreement), await net.grant(agreement=agreement)
        await net.forger.change(f"access/request/{detached.hex()}", access.Request, agreement=None)

        await net.upgrade()

        assert await net.refusal(detached) == Refusal.NO_PERMIT.value
        assert await net.refusal(kept) is None
