"""What an excluded id means in later versions of a data set."""

import shutil

import polars as pl
import pyreadstat
import pytest

from node.analytics.data.choices import Choices
from node.analytics.data.row_sets import decode_record
from node.analytics.data.site import open_site
from node.analytics.errors import Rule
from node.analytics.spec.descriptive import Count
from node.api import Member
from node.app.consent.lifecycle.study_records import History, StudyRecords
from node.app.folder.settings import Settings, write_settings
from node.base.errors import ExplainedError
from node.tables import open_rows, parse_read_as
from node.tables.sources import TableSource
from node.testing.cluster import Cluster
from tests.members.test_opt_out import DESCRIPTION, owner, stored
from tests.tools.sharing import held_vault, use_held_keys
from tests.tools.site_tables import NUMERIC, plan_of, source_of


def ids_in(member):
    vault = held_vault(member)
    latest = vault.records.version("rows")
    rows = open_rows(TableSource("rows", latest.kind, latest.plain_bytes, lambda: vault.open(latest)))
    return [str(id_) for batch in rows.batches for id_ in batch.cells["id"].to_pylist()]


async def add(member, tmp_path, *ids):
    (tmp_path / "rows.csv").write_text("id,age\n" + "".join(f"{id_},50\n" for id_ in ids))
    await member.data.add(tmp_path / "rows.csv", "rows", **DESCRIPTION)


async def test_labels_name_the_same_persons_however_a_file_codes_them(tmp_path):
    async with Cluster(["m2"], network="memory") as cluster, owner(m2 := cluster["m2"]) as member:

        async def add_encoded(*ids):
            labels, file = dict(enumerate(ids, 1)), tmp_path / "rows.dta"
            pyreadstat.write_dta(pl.DataFrame({"id": list(labels)}), file, variable_value_labels={"id": labels})
            await member.data.add(file, "rows", **DESCRIPTION)

        await add_encoded("1", "10", "2", "3")
        with pytest.raises(ExplainedError, match="--read-as labels"):
            await member.data.exclude("rows", column="id", ids=[2])
        await member.data.exclude("rows", column="id", ids=[2], read_as=["labels"])
        assert ids_in(m2) == ["1", "10", "3"]
        await member.data.exclude("rows", column="id", ids=[1])

        with pytest.raises(ExplainedError, match=r"nothing was added.*--read-as labels"):
            await add_encoded("0", "1", "10", "2", "3")
        await member.data.exclude("rows", column="id", ids=[1], read_as=["labels"])
        await add_encoded("0", "1", "10", "2", "3")

        assert ids_in(m2) == ["0", "10", "3"]


async def test_a_similar_id_stays_and_the_same_rows_add_nothing(tmp_path):
    async with Cluster(["m2"], network="memory") as cluster, owner(m2 := cluster["m2"]) as member:
        await add(member, tmp_path, "7", "007", "8", "9")
        await add(member, tmp_path, "7", "8", "9")
        assert (await member.data.exclude("rows", column="id", ids=["007", "9"])).rows == 1

        for ids in (["7", "8"], ["7", "007", "8", "9", "9"]):
            with pytest.raises(ExplainedError, match="same data as version 3"):
                await add(member, tmp_path, *ids)
        await add(member, tmp_path, "7", "10")

        assert ids_in(m2) == ["7", "10"]
        with pytest.raises(ExplainedError, match="only study approve takes"):
            await member.data.convert("rows@1")


async def test_a_hospital_number_excludes_the_whole_redcap_record_from_all_versions(tmp_path):
    export = "id,redcap_event_name,mrn\n1,start,H1\n1,month,\n2,start,H2\n2,month,\n"
    async with Cluster(["m2"], network="memory") as cluster, owner(m2 := cluster["m2"]) as member:
        (file := tmp_path / "export.csv").write_text(export)
        await member.data.add(file, "rows", **DESCRIPTION)

        assert (await member.data.exclude("rows", column="mrn", ids=["H1", "H3"])).rows == 2
        assert ids_in(m2) == ["2", "2"]

        file.write_text(export + "1,end,\n2,end,\n3,start,H3\n3,month,\n")
        await member.data.add(file, "rows", **DESCRIPTION)
        assert ids_in(m2) == ["2", "2", "2"]


async def test_earlier_cohorts_keep_their_rows_in_every_form_and_event(tmp_path):
    kinds = {"event=start": "start,,", "event=month": "month,,", "form=visit": "month,visit,1"}
    export = "id,redcap_event_name,redcap_repeat_instrument,redcap_repeat_instance,x\n"
    export += "".join(f"{id_},{kind},{id_}\n" for id_ in range(40) for kind in kinds.values())
    plan = plan_of({"x": NUMERIC}, used={"where": ["x >= 20"]}, similar={"where": ["x >= 21"]})

    def site(content, hint, history=()):
        return open_site(source_of(content), plan, Choices(trim_cohorts=False), history, parse_read_as([hint]))

    async with Cluster(["m2"], network="memory") as cluster, owner(m2 := cluster["m2"]) as member:
        (file := tmp_path / "export.csv").write_text(export)
        await member.data.add(file, "rows", **DESCRIPTION)
        vault = held_vault(m2)
        records = StudyRecords(m2.folder, vault.sealer)
        used = tuple(site(stored(m2), hint).select(Count(cohort="used")).record for hint in kinds)
        records.keep_history(vault.sha256(vault.records.version("rows")), History(used))

        await member.data.exclude("rows", column="id", ids=[3, 4, 30])

        history = records.history(vault.sha256(vault.records.version("rows"))).cohorts
        for hint in kinds:
            assert site(stored(m2), hint, history).vetoes == {"similar": Rule.COHORT_DIFFERENCE}
        lines = stored(m2).decode().split()[1:]
        for kind, record in zip(kinds.values(), history, strict=True):
            cohort = {f"{id_},{kind},{id_}" for id_ in range(20, 40) if id_ != 30}
            assert decode_record(record).rows == sum(1 << at for at, line in enumerate(lines) if line in cohort)


async def test_the_stored_size_does_not_depend_on_the_removed_rows(tmp_path):
    ids = [1, *[2] * 300, *range(3, 500)]
    async with Cluster(["m2"], network="memory") as cluster, owner(m2 := cluster["m2"]) as member:
        await add(member, tmp_path, *ids)

        await member.data.exclude("rows", column="id", ids=[1])
        await member.data.exclude("rows", column="id", ids=range(2, 200))
        await add(member, tmp_path, *ids[:-1], 999)

        first, *later = held_vault(m2).records.versions("rows")
        assert first.sealed_bytes < first.plain_bytes
        assert [version.sealed_bytes for version in later] == [later[0].sealed_bytes] * 3
        assert later[0].sealed_bytes > first.plain_bytes


async def test_the_question_says_that_no_id_matches_the_column(tmp_path):
    questions = []
    async with Cluster(["m2"], network="memory") as cluster, owner(cluster["m2"], confirm=questions.append) as member:
        await add(member, tmp_path, "7", "8")

        await member.data.exclude("rows", column="age", ids=[7])

        assert questions[-1].words.startswith("No id matches column age.")
        assert "Did you mean --column id?" in questions[-1].notes[0]


async def test_a_restored_folder_says_that_the_version_is_not_registered(tmp_path):
    async with Cluster(["m2"], network="memory") as cluster, owner(m2 := cluster["m2"]) as member:
        await add(member, tmp_path, "7", "8")
        shutil.copytree(m2.folder.vault, (folder := tmp_path / "restored") / m2.folder.vault.name)
        write_settings(folder, Settings(org="m2", listen=m2.listen))
        notes = []

        async with Member(folder, say=notes.append) as restored:
            use_held_keys(restored, m2)
            excluded = await restored.data.exclude("rows", column="id", ids=[7])

        assert (excluded.is_pending, "version 2 still has to be registered" in " ".join(notes)) == (True, True)
