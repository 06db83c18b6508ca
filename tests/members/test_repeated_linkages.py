"""A linkage that is repeated every month, with its left join and its opt-outs."""

import pytest

from node.api import DaemonRefused, InvalidArgument
from tests.members.test_linked_data import cells
from tests.members.test_opt_out import owner
from tests.members.test_opt_out_elsewhere import share_held_keys
from tests.tools.linkage_members import BANK, INSURER, RELAY, id_of, linkers
from tests.tools.sharing import add_rows

pytestmark = pytest.mark.tier("release")


def applicants(persons):
    """The bank writes the ids of odd persons differently from the insurer."""
    ids = {person: id_of(person).replace("NID-", "nid ") if person % 2 else id_of(person) for person in persons}
    return "nid,number\n" + "".join(f"{id_},{person}\n" for person, id_ in ids.items())


async def test_repeated_linkage_adds_versions_that_keep_opt_outs(tmp_path, monkeypatch):
    questions = []
    async with (
        linkers(tmp_path, others=(RELAY,)) as net,
        owner(bank := net.cluster[BANK], say=print, confirm=questions.append) as member,
    ):
        share_held_keys(monkeypatch, bank)

        async def link(kind, **changes):
            options = {"partner": INSURER, "purpose": "match", "columns": ["number"]} | changes
            id_ = (await member.linkages.propose("new", id_columns=[f"nid:{kind}"], **options)).transaction
            await net.cluster.until_height(bank.height)
            await net.approve(INSURER, id_)
            await net.until(id_, "done")
            return net.show(INSURER, id_)["result"]

        def keys(name):
            return dict(zip(map(int, cells(bank, name, "number")), cells(bank, name, "linkage_key"), strict=True))

        await add_rows(net.cluster, "bank/new", applicants(range(16, 24)), tmp_path)
        await link("text")
        assert keys("new-matched").keys() == {18, 20, 22}
        await add_rows(net.cluster, "bank/old", f"linkage_key,score\n{keys('new-matched')[18]},1\n", tmp_path)
        await member.data.join(
            "new", "new-matched", on="number", how="left", name="all", accept=["linkage-join-unpadded"]
        )

        await member.sharing.authorize("new-matched", INSURER)
        assert (await link("loose"))["version"] == 2
        assert "insurer keeps its grant" in " ".join(questions[-1].notes)
        assert "Last time it was 42, which suggests a quota of 84." in " ".join(questions[-1].notes)
        assert "This adds a version to new-matched." in " ".join(questions[-1].notes)
        assert keys("new-matched").keys() == {*range(18, 24)}
        await member.data.rebuild()
        assert keys("all") == {16: None, 17: None, **keys("new-matched")}
        with pytest.raises(InvalidArgument, match="come from different linkages"):
            await member.data.join("new-matched", "old", on="linkage_key", how="left", name="stale")

        # The source spells the id of 19 differently, and so keeps that row. 16 has no match.
        await member.data.exclude("new", column="nid", ids=map(id_of, (16, 18, 19)))
        excluded = await member.data.exclude("new-matched", column="linkage_key", ids=[keys("new-matched")[20]])
        assert "new" in excluded.elsewhere
        for name in excluded.elsewhere:
            await member.data.resume(name)
        assert (keys("new-matched").keys(), keys("all").keys()) == ({21, 22, 23}, {17, 21, 22, 23})

        (path := tmp_path / "next.csv").write_text(applicants(range(15, 26)))
        await member.data.add(path, "new", label="Applicants", purpose="tests")
        with pytest.raises(InvalidArgument, match=r"new-matched: .* rebuild --relink\ncannot rebuild all: it needs"):
            await member.data.rebuild()
        assert (await link("loose"))["shared"] == len(range(20, 26))
        assert keys("new-matched").keys() == {*range(21, 26)}
        await member.data.rebuild()
        assert keys("all") == {15: None, 17: None, 19: None, 20: None, **keys("new-matched")}

        with pytest.raises(DaemonRefused, match="not from a linkage with relay"):
            await link("loose", partner=RELAY, name="new-matched")
        with pytest.raises(DaemonRefused, match="already names a data set"):
            await link("loose", purpose="deduplicate", columns=[], name="new-matched")
        assert (await member.data.exclude("new-matched", column="number", ids=[21])).also["new"].rows == 1
        await link("loose")
        assert keys("new-matched").keys() == {*range(22, 26)}
