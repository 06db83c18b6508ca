"""After an opt-out, a study resumes on exactly its approved rows, less the excluded persons."""

import pytest

from node.api import DaemonRefused, InvalidArgument
from node.edge.rpc import OperatorRefusal
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view
from tests.members.test_opt_out import (
    DATA,
    DESCRIPTION,
    PERSONS,
    assert_results_lack,
    ids_in,
    owner,
    start_on_data_set,
    table,
)
from tests.tools.inline_statistics import inline_statistics  # noqa: F401
from tests.tools.sharing import add_rows, held_vault
from tests.tools.study_cluster import rows_of, study_cluster
from tests.tools.variants import in_release
from tests.tools.workbooks import write_sheet

pytestmark = pytest.mark.usefixtures("inline_statistics")

VISIBLE = ("visible-rows",)
REFRESHED = table(rows=rows_of("m3"))
"""Has the persons 35 to 39 too."""


async def test_a_study_resumes_on_its_own_data_set(tmp_path):
    async with study_cluster(2, analyst=False) as bench, owner(bench.cluster["m2"]) as member:
        await add_rows(bench.cluster, "m2/other", table(), tmp_path)
        study = await start_on_data_set(bench, tmp_path)
        assert (await member.data.exclude("other", column="id", ids=[0])).also["rows"].rows
        await member.data.exclude("rows", column="id", ids=range(10))
        await member.data.exclude("other", column="id", ids=[1])

        await member.studies.approve(study)

        await assert_results_lack(bench, range(10))
        await member.data.exclude("rows", column="id", ids=[30])
        assert (await member.studies.get(study))["paused"]
        assert "The study is paused" in (await member.permits.show(study))["notes"][0]


def write_workbook(path, **layout):
    return write_sheet(path, [[cell or None for cell in line.split(",")] for line in table().splitlines()], **layout)


@pytest.mark.tier("release")
async def test_a_study_on_the_visible_rows_of_a_workbook_resumes_without_the_hidden_ones(tmp_path):
    async with study_cluster(2, analyst=False) as bench, owner(m2 := bench.cluster["m2"]) as member:
        workbook = write_workbook(tmp_path / "own.xlsx", hidden=[2, 3])
        study = (await bench.propose()).hex()
        await bench.approve("m1")
        await bench.cluster.until_height(
            (await member.studies.approve(study, workbook, read_as=VISIBLE, accept=PERSONS)).height
        )
        await assert_results_lack(bench, (0,))
        (name,) = held_vault(m2).records.names()

        with pytest.raises(InvalidArgument, match="hides some rows, so nothing was excluded yet"):
            await member.data.exclude(name, column="id", ids=[3])
        await member.data.exclude(name, column="id", ids=[3], read_as=VISIBLE)
        await member.studies.approve(study)
        await assert_results_lack(bench, (0, 3))
        await member.data.exclude(name, column="id", ids=[4])
        await member.studies.approve(study)
        await assert_results_lack(bench, (0, 3, 4))


@pytest.mark.parametrize("read_as", [VISIBLE, in_release(("all-rows",))])
async def test_no_hidden_row_returns_after_the_opt_out_of_a_hidden_person(tmp_path, read_as):
    async with study_cluster(2, analyst=False) as bench, owner(m2 := bench.cluster["m2"]) as member:
        workbook = write_workbook(tmp_path / "own.xlsx", hidden=[2, 3, 4, 5])
        study = await bench.propose()
        await bench.approve("m1")
        await bench.cluster.until_height(
            (await member.studies.approve(study.hex(), workbook, read_as=VISIBLE, accept=PERSONS)).height
        )
        (name,) = held_vault(m2).records.names()

        await member.data.exclude(name, column="id", ids=[0], read_as=read_as)

        amended = await bench.propose(amends=study)
        await bench.approve("m1", "")
        with pytest.raises(DaemonRefused, match="excluded from"):
            await member.studies.approve(amended.hex(), workbook, read_as=["all-rows"])
        if read_as == VISIBLE:
            await bench.approve("m2", "", data_set=f"m2/{name}", accept=PERSONS)
            await assert_results_lack(bench, (0, 1))
        else:
            # The copy already has the hidden rows, whatever a later exclusion says.
            await member.data.exclude(name, column="id", ids=[5], read_as=VISIBLE)
            with pytest.raises(OperatorRefusal, match="applies only to a workbook"):
                await bench.approve("m2", "", data_set=f"m2/{name}", accept=PERSONS)


@pytest.mark.tier("release")
async def test_a_study_on_a_workbook_that_was_added_later_needs_an_amendment(tmp_path):
    async with study_cluster(2, analyst=False) as bench, owner(m2 := bench.cluster["m2"]) as member:
        workbook = write_workbook(m2.folder.root / "own.xlsx")
        study = await bench.propose()
        await bench.approve("m1")
        await bench.approve("m2", "own.xlsx", accept=PERSONS)
        await member.data.add(workbook, "rows", **DESCRIPTION)
        await member.data.exclude("rows", column="id", ids=[3])

        with pytest.raises(DaemonRefused, match="rows is a conversion of it"):
            await member.studies.approve(study.hex())
        await bench.propose(amends=study)
        await bench.approve("m1", "")
        with pytest.raises(OperatorRefusal, match="applies only to a workbook"):
            await bench.approve("m2", "", data_set=DATA, read_as=VISIBLE)
        await bench.approve("m2", "", data_set=DATA, accept=PERSONS)

        await assert_results_lack(bench, (3,))


async def test_a_file_in_two_data_sets_resumes_without_the_persons_of_both(tmp_path):
    async with study_cluster(2, analyst=False) as bench, owner(m2 := bench.cluster["m2"]) as member:
        (m2.folder.root / "own.csv").write_text(table())
        study = (await bench.propose()).hex()
        await bench.approve("m1")
        await bench.approve("m2", "own.csv", accept=PERSONS)
        for data in (DATA, "m2/other"):
            await add_rows(bench.cluster, data, table(), tmp_path)
        await member.data.exclude("rows", column="id", ids=[1])
        await member.data.exclude("other", column="id", ids=[2])

        await member.studies.approve(study)

        await assert_results_lack(bench, (1, 2))


async def test_a_study_on_an_earlier_version_gains_no_rows(tmp_path):
    async with study_cluster(2, analyst=False) as bench, owner(bench.cluster["m2"]) as member:
        study = await start_on_data_set(bench, tmp_path)
        await add_rows(bench.cluster, DATA, REFRESHED, tmp_path)
        excluded = []

        for persons in ([39], [7], [8, 38, 9]):
            for person in persons:
                await member.data.exclude("rows", column="id", ids=[person])
            if persons == [7]:
                await member.data.remove("rows", version=1)
            excluded += persons
            # The study's version never had the first of them.
            assert (await member.studies.get(study))["paused"] == (persons != [39])
            if persons != [39]:
                await member.studies.approve(study)
            await assert_results_lack(bench, excluded)

        await bench.propose(amends=bytes.fromhex(study))
        await bench.approve("m1", "")
        await bench.approve("m2", "")
        await assert_results_lack(bench, excluded)
        await member.data.exclude("rows", column="id", ids=[10])
        await member.studies.approve(bench.id.hex())
        await assert_results_lack(bench, [*excluded, 10])
        assert (await member.status())["paused_data"] == {}


async def test_the_replacement_of_an_earlier_version_is_the_latest_only_after_the_later_ones_are_removed(tmp_path):
    async with study_cluster(2, analyst=False) as bench, owner(m2 := bench.cluster["m2"]) as member:
        study = await start_on_data_set(bench, tmp_path)
        (file := tmp_path / "rows.csv").write_text(REFRESHED)
        await member.data.add(file, "rows", **DESCRIPTION)

        for _ in range(2):
            assert (await member.data.exclude("rows", column="id", ids=[7])).version == 3

        assert held_vault(m2).records.numbers("rows") == [1, 2, 3, 4]
        assert ids_in(m2) == {f"{id_:03}" for id_ in range(40)} - {"007"}
        assert (await member.data.show("rows"))["version"] == 3
        assert (await member.data.extract("rows", tmp_path / "out")).version == 3
        assert [(await member.data.remove("rows")).version for _ in range(2)] == [3, 2]
        assert (await member.data.show("rows"))["version"] == 4
        await member.studies.approve(study)
        await member.data.exclude("rows", column="id", ids=[8])
        await member.studies.approve(study)
        await assert_results_lack(bench, (7, 8))
        assert len(list(sharing.versions(view(m2.up.store.state, sharing.NAME), DATA))) == 3
        await bench.propose()
        await bench.approve("m1")
        await bench.approve("m2", "", data_set=DATA, accept=PERSONS)
        await assert_results_lack(bench, (7, 8))
