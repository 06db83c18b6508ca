"""The partner's daemon approves repeats of a linkage only within what its people have approved in advance."""

from functools import partial

import pytest

from node.api import DaemonRefused
from node.app.consent.entries.linkage_repeats import why_not_repeated
from node.app.consent.lifecycle.store import journal_of
from node.app.daemon.linkages.channel import MessageRequest
from node.app.folder.first_approvals import FirstApprovals
from node.core.permits import Kind
from node.edge.rpc import AWAITS_SECOND
from node.edge.rpc.actor import Actor, acting_as
from node.ledger.contracts import agreements, linkages
from node.ledger.contracts.linkages import IdField, IdKind, Purpose, Terms
from node.testing.cluster import WAIT_S
from tests.members.test_linked_data import cells
from tests.tools.linkage_members import BANK, INSURER, RELAY, id_of
from tests.tools.monthly_linkage import PROPOSAL, agreement_terms, monthly
from tests.tools.sharing import add_rows, held_vault, say

NID = (IdField("nid", IdKind.TEXT),)


async def test_repeats_keep_their_terms_and_share_one_quota(tmp_path):
    async with monthly(tmp_path) as scene:
        net, insurer = scene.net, scene.net.cluster[INSURER]
        await scene.approve_repeats(first := await scene.propose(), ids_max=70)
        await net.until(first, "done")
        rows = "nid,insurer,secret\n" + "".join(f"{id_of(person)},{person},x\n" for person in (3, 4))
        await add_rows(net.cluster, "insurer/customers", rows, tmp_path)
        others = [
            Terms(RELAY, INSURER, Purpose.MATCH, NID),
            Terms(BANK, INSURER, Purpose.DEDUPLICATE, NID),
            Terms(BANK, INSURER, Purpose.MATCH, (IdField("secret", IdKind.TEXT),)),
            Terms(BANK, INSURER, Purpose.MATCH, (IdField("nid", IdKind.LOOSE),)),
            Terms(BANK, INSURER, Purpose.MATCH, (*NID, IdField("secret", IdKind.TEXT))),
            Terms(BANK, INSURER, Purpose.MATCH, NID, "for marketing"),
        ]
        changed = [await say(net.cluster, terms.proposer, linkages.NAME, "propose", terms) for terms in others]
        for id_, terms in zip(changed, others, strict=True):
            await say(net.cluster, terms.proposer, linkages.NAME, "approve", linkages.Approve(id_))

        second = await scene.propose()
        assert "you have not signed agreement" in await scene.deferral(second)
        await scene.sign()
        await net.until(second, "done")

        assert sorted(map(int, cells(insurer, "matched", INSURER))) == [3, 4]
        assert {column.name for column in held_vault(insurer).records.version("matched").columns} == {
            "linkage_key",
            INSURER,
        }
        assert [net.show(INSURER, id_)["permit"] for id_ in changed] == [None] * len(changed)

        # Stopping an exhausted repeat and proposing another gives the proposer no new quota.
        for _ in range(2):
            third = await scene.propose()
            await net.until(third, "exhausted")
            await scene.bank.linkages.stop(third.hex())
        permit = await scene.repeat_permit()
        assert (permit["state"], permit["used"], permit["quota"]) == ("active", 60, 70)
        assert not any(third in ask.body and ask.kind == MessageRequest.TAG for _, ask, _ in net.traffic)

        await scene.insurer.data.exclude("customers", column="nid", ids=[id_of(3)])
        fourth = await scene.propose()
        assert "persons were excluded" in await scene.deferral(fourth)
        assert (await scene.repeat_permit())["blocked"] == [BANK]
        with pytest.raises(DaemonRefused, match="attempts to test 60 ids"):
            await scene.approve_repeats(fourth, ids_max=59)
        await scene.approve_repeats(fourth, ids_max=200)
        await net.until(fourth, "done")
        assert (await scene.repeat_permit())["used"] == 90

        await scene.insurer.permits.stop(permit["id"])
        assert "was stopped" in await scene.deferral(await scene.propose())
        trail = await scene.insurer.audit.trail()
        assert "a repeat, allowed by" in str(trail)


@pytest.mark.tier("release")
async def test_repeats_end_with_a_stop_a_restore_or_the_agreement(tmp_path):
    async with monthly(tmp_path, (RELAY, "vote")) as scene:
        net, insurer = scene.net, scene.net.cluster[INSURER]
        await scene.sign()
        unrelated = await say(net.cluster, BANK, agreements.NAME, "draft", agreement_terms("insurer/other"))
        first = await scene.propose()
        with pytest.raises(DaemonRefused, match="does not list insurer/customers or insurer/matched"):
            await scene.approve(first, ids_max=100, repeat_under=unrelated.hex())
        with pytest.raises(DaemonRefused, match="only the partner"):
            await scene.bank.linkages.approve(first.hex(), repeat_under=scene.agreement.hex())
        net.hold_messages()
        await scene.approve_repeats(first)
        await scene.insurer.linkages.stop(first.hex())
        await net.until(first, "stopped")
        net.release()
        second = await scene.propose()
        assert "was stopped" in await scene.deferral(second)

        await scene.approve_repeats(second)
        await net.until(second, "done")
        await net.cluster.kill(INSURER)
        insurer.folder.votes.unlink()
        third = (await scene.bank.linkages.propose("customers", **PROPOSAL)).transaction
        await net.cluster.restart(INSURER)
        await net.cluster.until(lambda: insurer.up.backend.status()["paused_because"] is None, 4 * WAIT_S)
        await net.cluster.until(lambda: "repeats was stopped" in net.show(INSURER, third)["reason"], WAIT_S)
        assert "restored from a backup" in await scene.deferral(third)

        await net.approve(INSURER, third, id_columns=["nid"], repeat_under=scene.agreement.hex())
        await net.until(third, "done")
        journal, state = journal_of(insurer.folder).read(), insurer.up.store.state
        why_not = partial(why_not_repeated, journal, state, INSURER, Terms(BANK, INSURER, Purpose.MATCH, NID))
        assert why_not(agreement_terms().expires_ms - 1) is None
        assert "has expired" in why_not(agreement_terms().expires_ms)
        await say(net.cluster, BANK, agreements.NAME, "withdraw", agreements.Withdraw(scene.agreement, ""))
        assert "withdrawn from its agreement" in await scene.deferral(await scene.propose())


@pytest.mark.tier("release")
async def test_repeats_need_a_second_approver_who_approves_them_too(tmp_path):
    async with monthly(tmp_path, (), settings={"approvals": {"people": 2}}) as scene:
        net, insurer = scene.net, scene.net.cluster[INSURER]
        agreement = await say(net.cluster, BANK, agreements.NAME, "draft", agreement_terms())
        with acting_as(Actor("ana", "api")):
            id_ = await net.propose()

        for person, options in (("ana", {}), ("ben", {"repeat_under": agreement.hex()})):
            with acting_as(Actor(person, "api")):
                assert (await net.approve(INSURER, id_, **options)).code == AWAITS_SECOND
        assert journal_of(insurer.folder).read().permits(Kind.REPEAT) == []
        (first,) = FirstApprovals(insurer.folder).all()
        assert "without a person" in dict(first.decision.terms)["repeats"]
        with acting_as(Actor("ana", "api")):
            assert (await net.approve(INSURER, id_, **first.decision.arguments["options"])).accepted

        assert [permit.person for permit in journal_of(insurer.folder).read().permits(Kind.REPEAT)] == ["ana"]
