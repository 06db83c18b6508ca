"""`data rebuild --relink` repeats a linkage, its fetch and its joins, and never joins last month's rows."""

import asyncio

import pytest

from node.api import InvalidArgument, Member
from node.api.datasets.versions import warn_of_outdated
from node.app.daemon.linkages.data import LinkageData
from node.base.messages import has_code
from tests.tools.linkage_members import BANK, INSURER, id_of
from tests.tools.monthly_linkage import MATCHED, monthly


async def test_relink_resumes_and_waits_for_the_partner(tmp_path, monkeypatch):
    async with monthly(tmp_path) as scene:
        bank, net = scene.bank, scene.net
        await scene.sign()
        await scene.approve(first := await scene.propose(), ids_max=100)
        await net.until(first, "done")
        await scene.join()
        await scene.add(BANK, range(58, 62))
        notices = []
        async with Member(net.cluster[BANK].folder.root, say=notices.append) as member:
            await warn_of_outdated(member._session, None)
        assert [notice.code for notice in notices] == ["rebuild-needed"], "one warning, because one command updates all"
        with pytest.raises(InvalidArgument, match=r"cannot rebuild keys: .* rebuild --relink"):
            await bank.data.rebuild()
        assert len(await bank.linkages.list()) == 1

        with monkeypatch.context() as impatient:
            impatient.setattr("node.api.datasets.relinking.PATIENCE_S", 0.0)
            for _ in range(2):
                with pytest.raises(InvalidArgument, match="waits for the approval of insurer"):
                    await bank.data.rebuild(relink=True)
            second, _ = (bytes.fromhex(linkage["id"]) for linkage in await bank.linkages.list())

            # The bank finishes while the insurer's ledger entry is still last month's.
            may_store, store = asyncio.Event(), LinkageData.store

            async def late_store(data, *arguments):
                if data.gate.org == INSURER:
                    await may_store.wait()
                return await store(data, *arguments)

            monkeypatch.setattr(LinkageData, "store", late_store)
            await scene.approve(second, ids_max=100)
            await net.until(second, "done", [BANK])
            with pytest.raises(InvalidArgument, match="insurer has not registered the new version"):
                await bank.data.rebuild(relink=True)
            with pytest.raises(InvalidArgument, match="come from different linkages"):
                await bank.data.rebuild()
        assert scene.joined().keys() == {*range(30)}

        rebuilding = asyncio.create_task(bank.data.rebuild(relink=True))
        may_store.set()
        assert list(await rebuilding) == ["both", "all"]
        assert scene.joined() == {58: 58, 59: 59, 60: None, 61: None}
        assert await bank.data.rebuild(relink=True) == {}

        # The insurer's opt-out needs a fetch, but no linkage.
        await scene.insurer.data.exclude("customers", column="nid", ids=[id_of(58)])
        await net.cluster.until_height(net.cluster[INSURER].height)
        scene.notes.clear()
        assert await bank.data.rebuild() == {}
        (notice,) = (note for note in scene.notes if has_code(note, "rebuild-needed"))
        assert notice.fields["names"] == f"{MATCHED}, both, all"
        assert (await bank.data.lineage("all"))["is_outdated"]
        with pytest.raises(InvalidArgument, match="the grant does not cover that version"):
            await bank.data.rebuild(relink=True)
        (withheld,) = [item for item in await scene.insurer.inbox() if item["kind"] == "version"]
        await scene.insurer.permits.confirm(withheld["id"], accept=["shows-who-left"])
        assert list(await bank.data.rebuild(relink=True)) == ["both", "all"]
        assert scene.joined() == {58: None, 59: 59, 60: None, 61: None}
        assert len(await bank.linkages.list()) == 2


@pytest.mark.tier("release")
async def test_relink_takes_the_partners_new_version_and_stops_if_nobody_is_shared(tmp_path):
    async with monthly(tmp_path) as scene:
        await scene.sign()
        await scene.approve_repeats(first := await scene.propose())
        await scene.net.until(first, "done")
        await scene.join()

        await scene.add(INSURER, [0, 29], offset=100)
        with pytest.raises(InvalidArgument, match="bank proposed its linkage"):
            await scene.insurer.data.rebuild("matched", relink=True)
        await scene.bank.data.rebuild("keys", relink=True)
        await scene.bank.data.rebuild(relink=True)
        assert scene.joined() == dict.fromkeys(range(30)) | {0: 100, 29: 129}

        await scene.add(BANK, [1, 2])
        with pytest.raises(InvalidArgument, match=r"left no rows(?s:.*)cannot rebuild all: it needs both"):
            await scene.bank.data.rebuild(relink=True)
        assert (await scene.bank.data.lineage("all"))["is_outdated"]
