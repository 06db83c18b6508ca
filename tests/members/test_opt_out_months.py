"""An opt-out replaces every version that has the person, and nobody else's rows are lost."""

from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from node.api import InvalidArgument
from node.app.consent.datasets.exclusions import zeroed_hints
from node.app.consent.datasets.lineage import record_exclusion
from node.base.errors import ExplainedError
from node.base.read_hints import ZEROED
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view
from node.tables import TableSource, open_rows
from node.testing.cluster import Cluster
from tests.members.test_linked_data import _inline_workers, match, target_of  # noqa: F401
from tests.members.test_opt_out import DESCRIPTION, owner
from tests.tools.sharing import held_vault

pytestmark = pytest.mark.tier("release")


class Months:
    """One member, whose data sets get a version for each month."""

    def __init__(self, node, member, folder):
        self.node, self.member, self.data, self.folder = node, member, member.data, folder
        self.vault = held_vault(node)

    async def add(self, name, persons, columns=("nid", "age"), **options):
        """All cells of a row have the person's number."""
        file = self.folder / "month.csv"
        lines = [columns, *([str(person)] * len(columns) for person in persons)]
        file.write_text("".join(",".join(line) + "\n" for line in lines))
        await self.data.add(file, name, **DESCRIPTION, **options)

    def persons(self, name):
        """Those of each stored version, in order. A retired one has None."""
        versions = sorted(self.vault.records.versions(name), key=lambda version: version.order)
        return [None if self.vault.exclusions.retired_by(each.root) else self._ages(each) for each in versions]

    def registered(self, name):
        return len(list(sharing.versions(view(self.node.up.store.state, sharing.NAME), f"m1/{name}")))

    async def questions(self):
        return [item["command"] for item in await self.member.inbox() if item["kind"] == "opt-out"]

    def _ages(self, version):
        rows = open_rows(TableSource("rows", version.kind, version.plain_bytes, lambda: self.vault.open(version)))
        return sorted(int(cell) for batch in rows.batches for cell in batch.cells["age"].to_pylist())


@asynccontextmanager
async def months(folder):
    async with Cluster(1, network="memory") as cluster, owner(cluster["m1"]) as member:
        yield Months(cluster["m1"], member, folder)


async def test_each_version_with_the_person_is_replaced_in_its_place_also_in_descendants(tmp_path):
    async with months(tmp_path) as bank:
        await bank.add("scores", range(1, 10), ("nid", "score"))
        for month, persons in enumerate(([1, 2, 3], [4, 5], [1, 6], [7, 8])):
            await bank.add("loans", persons)
            await bank.data.join("loans", "scores", on="nid", name="joined")
            target = target_of(bank.node, "matched", "loans", columns=("age",))
            await match(bank.node, target, range(0, len(persons), 2), attempt=month)
        untouched = bank.vault.records.version("loans", 2)

        excluded = await bank.data.exclude("loans", column="nid", ids=[1])
        erased = await bank.data.erase("loans")

        assert (excluded.version, excluded.rows, excluded.replaced) == (4, 0, {3: 5, 1: 6})
        assert bank.persons("loans") == bank.persons("joined") == [[2, 3], [4, 5], [6], [7, 8]]
        # The third match had nobody else.
        assert bank.persons("matched") == [[3], [4], [7]]
        assert bank.vault.records.version("loans", 2) == untouched
        shown = await bank.data.show("loans", 6)
        assert (shown["versions"], shown["replaces"]) == ([6, 2, 5, 4], 1)
        assert (erased.kept, await bank.questions(), await bank.data.rebuild()) == ((), [], {})
        assert (bank.registered("loans"), bank.registered("joined")) == (4, 4)
        (january,) = (await bank.data.extract("loans", tmp_path / "january", version=6)).files
        assert zeroed_hints(bank.vault, "loans", january, "nid", ()) == (f"{ZEROED}1,1",)
        with pytest.raises(ExplainedError, match=r"same data as version 6.*revert"):
            await bank.add("loans", [1, 2, 3])

        await bank.data.exclude("loans", column="nid", ids=[2, 8])
        await bank.data.erase()

        assert bank.persons("loans") == bank.persons("joined") == [[3], [4, 5], [6], [7]]
        assert (bank.registered("loans"), bank.registered("joined")) == (5, 5)
        removed = [await bank.data.remove("loans", accept=["removal-keeps-derived"]) for _ in range(4)]
        assert [each.version for each in removed] == [7, 5, 2, 8]


async def test_a_version_that_cannot_be_searched_is_kept_until_the_operator_answers(tmp_path):
    async with months(tmp_path) as bank:
        await bank.add("scores", range(1, 10), ("nid", "score"))
        await bank.add("loans", [1, 2, 3])
        await bank.data.join("loans", "scores", on="nid", name="joined")
        await bank.add("loans", [4, 5, 6], ("nid", "age", "card"))
        await bank.data.rebuild()

        await bank.data.exclude("loans", column="card", ids=[1, 4], also=["scores"])
        await bank.data.exclude("loans", column="nid", ids=[2])
        erased = await bank.data.erase()

        assert bank.persons("loans") == bank.persons("joined") == [None, [5, 6]]
        assert [note.fields["name"] for note in erased.kept] == ["joined", "loans"]
        assert await bank.questions() == ["lepton data resume joined", "lepton data resume loans"]
        with pytest.raises(InvalidArgument, match="version 3 of loans is not paused"):
            await bank.data.resume("loans", version=3)

        assert (await bank.data.exclude("loans", column="nid", ids=[1])).unmatched == ()
        for name in ("loans", "joined"):
            await bank.data.resume(name, version=1)
        assert (await bank.data.erase()).kept == ()
        assert bank.persons("loans") == bank.persons("joined") == [[3], [5, 6]]

        # The answer holds: the next opt-out doesn't ask about the earlier ones.
        await bank.data.exclude("loans", column="nid", ids=[5])
        assert await bank.questions() == []


async def test_only_the_matches_whose_source_was_removed_pause(tmp_path):
    async with months(tmp_path) as bank:
        for month, persons in enumerate(([1, 2, 3], [4, 5, 6])):
            await bank.add("loans", persons, ("nid", "age", "card"))
            await match(bank.node, target_of(bank.node, "matched", "loans", columns=("age",)), [0, 2], attempt=month)
        await bank.data.remove("loans", version=1, accept=["removal-keeps-derived"])

        await bank.data.exclude("loans", column="card", ids=[4])
        await bank.data.erase()

        assert bank.persons("matched") == [None, [6]]
        await bank.data.resume("matched")
        await bank.data.erase()
        assert bank.persons("matched") == [[1, 3], [6]]


async def test_erase_filters_the_versions_that_an_earlier_release_only_retired(tmp_path):
    async with months(tmp_path) as bank:
        for persons in ([1, 2], [3, 4], [5, 6]):
            await bank.add("loans", persons)
        await bank.data.exclude("loans", column="nid", ids=[5])
        # Release 0.7.0 stored the ids, and retired all earlier versions without replacing them.
        record = bank.vault.exclusions.read("loans")
        further = replace(record.lists[0], ids=("1",))
        bank.vault.exclusions.keep("loans", replace(record, lists=(*record.lists, further)))
        earlier = [bank.vault.records.version("loans", number).root for number in (1, 2)]
        record_exclusion(bank.node.folder, bank.vault, "loans", earlier)

        erased = await bank.data.erase()

        assert ([each.version for each in erased.removed], erased.kept) == ([1, 2, 3], ())
        assert bank.persons("loans") == [[2], [3, 4], [6]]


async def test_a_removed_replacement_does_not_come_back(tmp_path):
    async with months(tmp_path) as bank:
        for persons in ([1, 2], [3, 4]):
            await bank.add("loans", persons)
        (replacement,) = (await bank.data.exclude("loans", column="nid", ids=[1])).replaced.values()
        await bank.data.remove("loans", version=replacement)

        await bank.data.exclude("loans", column="nid", ids=[3])
        await bank.data.erase()

        assert bank.persons("loans") == [[4]]
