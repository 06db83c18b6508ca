"""Opt-outs, removals, stops and budgets find the same copies, also those of removed versions."""

import shutil

import pytest

from node.app.consent.datasets.data_import import readable_rows
from node.base.errors import ExplainedError
from node.base.ml.ports import LearnerError
from node.engine.loop import SubmissionRefused
from node.engine.tasks import TaskStore
from node.testing.cluster import Cluster
from tests.members.test_data_status import job_with, task_with
from tests.members.test_opt_out import owner
from tests.members.test_stop_remains import command, fields, is_granted, replicate, sealed_grant
from tests.tools.sharing import add_rows, fetched, held_vault, say

PERSONS = "id,age\n" + "".join(f"p{at},{20 + at}\n" for at in range(9))
WITH_CARDS = "id,age,card\n" + "".join(f"p{at},{20 + at},c{at}\n" for at in range(9))
VISITS = "pid,score\n" + "".join(f"p{at},{at % 3}\n" for at in range(8))


async def join(cluster, member, folder):
    """Returns an export of the join."""
    await add_rows(cluster, "m1/persons", PERSONS, folder)
    await add_rows(cluster, "m1/visits", VISITS, folder)
    await member.data.join("persons", "visits", on="id=pid", name="cohort")
    await cluster.until_height(cluster["m1"].height)
    return (await member.data.extract("cohort", folder / "export")).files[0]


def write_persons(folder):
    path = folder / "original.csv"
    path.write_text(PERSONS)
    return path


async def assert_refused(cluster, file, reason="excluded"):
    with pytest.raises(LearnerError, match=reason):
        await cluster["m1"].up._gate.rows.require_no_bypass(file, ())
    with pytest.raises(SubmissionRefused, match=reason):
        await say(cluster, "m1", "tasks", "propose", task_with(cluster["m1"], file))


async def test_copies_of_a_stopped_join_stay_refused_after_erasure(tmp_path):
    notes = []
    async with Cluster(1, network="memory") as cluster, owner(cluster["m1"], say=notes.append) as member:
        export = await join(cluster, member, tmp_path)
        await member.data.add(export, "twin", label="twin", purpose="tests")
        await add_rows(cluster, "m1/persons", WITH_CARDS, tmp_path)

        await member.data.exclude("persons", column="card", ids=["c3"], also=["visits"])
        await member.data.erase("persons")

        assert any(note.startswith("twin has a copy") for note in notes)
        await assert_refused(cluster, export)
        with pytest.raises(ExplainedError, match="excluded"):
            await member.data.extract("twin", tmp_path / "twin")
        with pytest.raises(ExplainedError, match="excluded"):
            await member.data.add(export, "again", label="again", purpose="tests")

        await member.data.join("persons", "visits", on="id=pid", name="cohort")
        assert (await member.data.exclude("persons", column="card", ids=["c4"])).also["cohort"].rows == 1


@pytest.mark.tier("release")
@pytest.mark.parametrize("name", ["cohort", "renamed"])
async def test_join_that_is_repeated_with_identical_content_is_usable(tmp_path, name):
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:
        export = await join(cluster, member, tmp_path)
        await member.data.remove("cohort")
        await member.data.exclude("persons", column="id", ids=["p8"])
        await assert_refused(cluster, export)

        await member.data.join("persons", "visits", on="id=pid", name=name)

        await m1.up._gate.rows.require_no_bypass(export, ())
        await say(cluster, "m1", "tasks", "propose", task_with(m1, export))


@pytest.mark.tier("release")
async def test_holders_of_a_removed_join_are_named_every_time(tmp_path):
    notes = []
    async with Cluster(3, network="memory") as cluster, owner(cluster["m1"], say=notes.append) as member:
        await join(cluster, member, tmp_path)
        await replicate(cluster, member, "cohort")
        await sealed_grant(cluster, "cohort")
        await fetched(cluster["m2"], "m1/cohort")
        await member.data.remove("cohort")

        await member.data.exclude("persons", column="id", ids=["p3"])

        release = "lepton data release cohort --at m3 --version 1"
        assert fields(notes, "copies-expose-excluded", "orgs", "data") == [("m2", "m1/cohort")]
        assert fields(notes, "replicas-still-served", "commands") == [(release,)]
        for name in ("persons", None, "cohort"):
            replica, download, export, _ = (await member.data.erase(name)).unreachable
            assert replica.endswith(release)
            assert download.startswith("m2 may have fetched cohort")
            assert export.fields["path"] == str(tmp_path / "export")


async def test_exclusion_follows_the_columns_of_the_latest_join(tmp_path):
    async with Cluster(1, network="memory") as cluster, owner(cluster["m1"]) as member:
        export = await join(cluster, member, tmp_path)
        await member.data.join("visits", "persons", on="pid=id", name="cohort")
        await add_rows(cluster, "m1/labs", VISITS.replace("score", "level"), tmp_path)
        await member.data.join("cohort", "labs", on="pid", name="deep")

        excluded = await member.data.exclude("persons", column="id", ids=["p3"])

        assert {name: each.rows for name, each in excluded.also.items()} == {
            "visits": 1,
            "labs": 1,
            "cohort": 1,
            "deep": 1,
        }
        await assert_refused(cluster, export)


@pytest.mark.parametrize("cause", ["excluded", "privacy budget"])
async def test_removed_version_is_still_recognized(tmp_path, cause):
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:
        file = write_persons(tmp_path)
        await add_rows(cluster, "m1/persons", PERSONS, tmp_path)
        await add_rows(cluster, "m1/persons", PERSONS.replace("p3,23\n", ""), tmp_path)
        await member.data.remove("persons", version=1)
        await say(cluster, "m1", "tasks", "propose", task_with(m1, file))

        if cause == "excluded":
            await member.data.exclude("persons", column="id", ids=["p3"])
        else:
            await member.privacy.set_budget("persons", epsilon=1)

        await assert_refused(cluster, file, cause)


async def test_copy_of_a_removed_version_stops_only_if_it_has_the_person(tmp_path):
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:
        file = write_persons(tmp_path)
        for name, rows in (("twin", PERSONS), ("persons", PERSONS), ("persons", PERSONS.replace("p3", "p9"))):
            await add_rows(cluster, f"m1/{name}", rows, tmp_path)
        await member.data.remove("persons", version=1)

        await member.data.exclude("persons", column="id", ids=["p9"])
        await m1.up._gate.rows.require_no_bypass(file, ())
        await member.data.exclude("persons", column="id", ids=["p3"])

        await assert_refused(cluster, file)


@pytest.mark.tier("release")
async def test_every_command_names_copies_and_sent_files(tmp_path):
    notes = []
    async with Cluster(2, network="memory") as cluster, owner(m1 := cluster["m1"], say=notes.append) as member:
        file = write_persons(tmp_path)
        for name, rows in (("persons", PERSONS), ("twin", PERSONS), ("visits", VISITS)):
            await add_rows(cluster, f"m1/{name}", rows, tmp_path)
        await member.data.join("visits", "twin", on="pid=id", name="cohort")
        with readable_rows(m1.folder.root, str(file), notes.append, lambda: held_vault(m1)) as readable:
            imported = readable.data_set.partition("/")[2]
        task = await say(cluster, "m1", "tasks", "propose", task_with(m1, file))
        job = await say(cluster, "m1", "training", *job_with(file)[0])

        said = {"budget": (await member.privacy.set_budget("persons", epsilon=1)).notes}
        said["show"] = [(await command(cluster, "privacy", "show", "persons")).output]
        with pytest.raises(ExplainedError, match="copy of persons, which has a privacy budget"):
            await member.data.join("twin", "visits", on="id=pid", name="bypass")
        notes.clear()
        excluded = await member.data.exclude("persons", column="id", ids=["p3"])
        said["exclude"] = [*notes, *excluded.also]
        erased = await member.data.erase("persons")
        said["erase"] = [*erased.kept, *erased.unreachable, *(each.name for each in erased.removed)]
        notes.clear()
        await member.data.remove("persons", with_derived=True)
        said["remove"] = notes

        expected = ("twin", "cohort", imported, task.hex()[:12], job.hex()[:12])
        assert [(verb, text) for verb in said for text in expected if text not in " ".join(said[verb])] == []
        # The task has read the file, so its results stay while it runs.
        await member.tasks.stop(task.hex())
        assert (await command(cluster, "purge", task.hex(), "--yes")).exit_code == 0
        assert (await member.data.erase()).kept == ()


async def test_erase_deletes_inputs_once_no_running_task_needs_them(tmp_path):
    async with Cluster(2, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:
        await add_rows(cluster, "m1/persons", PERSONS, tmp_path)
        terms = task_with(m1, write_persons(tmp_path))
        ids = [await say(cluster, "m1", "tasks", "propose", terms) for _ in range(2)]
        store = TaskStore(m1.folder.tasks)
        unrelated = store.input(store.keep_input(b"of a task that is not proposed yet"))
        await cluster.until(lambda: store.unfinished() == set(ids))
        await member.data.exclude("persons", column="id", ids=["p3"])

        for id_ in ids:
            assert f"task stop {id_.hex()[:12]}" in " ".join((await member.data.erase()).unreachable)
            assert any(b"p3" in path.read_bytes() for path in unrelated.parent.iterdir())
            await member.tasks.stop(id_.hex())
            await cluster.until(lambda id_=id_: store.end(id_) is not None)
        erased = await member.data.erase()

        assert list(unrelated.parent.iterdir()) == [unrelated]
        assert fields(erased.unreachable, "task-has-copy", "local") == [("",), ("",)]


@pytest.mark.tier("release")
async def test_refused_task_leaves_no_inputs(tmp_path):
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:
        await add_rows(cluster, "m1/persons", PERSONS, tmp_path)
        await member.data.exclude("persons", column="id", ids=["p3"])
        (tmp_path / "count.py").write_text("def run(item):\n    return 1\n")
        task = f'program = "count.py"\nfiles = ["{write_persons(tmp_path).name}"]\nsplit = "rows:5"\n'

        for line, reason in (("", "excluded"), ("needs = { gpu = 16 }", "no member"), ('run_at_most = "soon"', "soon")):
            (tmp_path / "task.toml").write_text(task + line)
            with pytest.raises(ExplainedError, match=reason):
                await member.tasks.run(tmp_path / "task.toml")

            assert list((m1.folder.tasks / "inputs").iterdir()) == []


@pytest.mark.tier("release")
async def test_erase_names_the_versions_that_a_restore_brings_back(tmp_path):
    async with Cluster(1, network="memory") as cluster:
        async with owner(m1 := cluster["m1"]) as member:
            await join(cluster, member, tmp_path)
            shutil.copytree(m1.folder.vault, tmp_path / "backup")
            await member.data.exclude("persons", column="id", ids=["p3"])
        await cluster.kill("m1")
        shutil.rmtree(m1.folder.vault)
        shutil.copytree(tmp_path / "backup", m1.folder.vault)
        await cluster.restart("m1")

        async with owner(m1) as member:
            before = await member.data.erase()
            await member.data.exclude("persons", column="id", ids=["p3"])
            after = await member.data.erase()

        assert before.removed == ()
        assert ["Repeat lepton data exclude" in note for note in before.kept] == [True, True, True]
        assert ({each.name for each in after.removed}, after.kept) == ({"persons", "visits", "cohort"}, ())


@pytest.mark.tier("release")
async def test_added_export_is_named_when_added_and_when_its_original_is_removed(tmp_path):
    notes = []
    async with Cluster(2, network="memory") as cluster:
        async with owner(cluster["m1"], say=notes.append) as member:
            export = await join(cluster, member, tmp_path)
            await member.data.add(export, "derived", label="copy", purpose="tests")
        await sealed_grant(cluster, "cohort")
        await fetched(cluster["m2"], "m1/cohort")
        async with owner(cluster["m2"], say=notes.append) as member:
            with pytest.raises(ExplainedError, match="--accept copy-loses-limits"):
                await member.data.add(export, "fetched", label="copy", purpose="tests")
            assert not held_vault(cluster["m2"]).records.numbers("fetched")
            await member.data.add(export, "fetched", label="copy", purpose="tests", accept=["copy-loses-limits"])
            await member.data.remove("m1/cohort")

    assert fields(notes, "derived-version-remains", "name", "data") == [("fetched", "m1/cohort")]
    assert fields(notes, "copy-loses-limits", "name", "data") == [("fetched", "m1/cohort")]


@pytest.mark.tier("release")
async def test_erase_names_an_edited_copy_until_its_persons_are_excluded(tmp_path):
    async with Cluster(1, network="memory") as cluster, owner(cluster["m1"]) as member:
        await add_rows(cluster, "m1/persons", PERSONS, tmp_path)
        await add_rows(cluster, "m1/edited", WITH_CARDS, tmp_path)

        for name, expected in (("persons", ["edited"]), ("edited", [])):
            await member.data.exclude(name, column="id", ids=["p3"])
            erased = await member.data.erase("persons")

            assert [note.partition(" is paused")[0] for note in erased.kept] == expected


async def test_stop_names_sources_and_can_include_copies(tmp_path):
    async with Cluster(2, network="memory") as cluster, owner(cluster["m1"]) as member:
        await member.data.add(await join(cluster, member, tmp_path), "twin", label="twin", purpose="tests")
        await cluster.until_height(cluster["m1"].height)
        source, derived, twin = [await sealed_grant(cluster, name) for name in ("persons", "cohort", "twin")]
        await fetched(cluster["m2"], "m1/persons")

        outcome = await member.requests.revoke(derived.hex(), "ended", with_derived=True)

        for code in ("rows-remain", "key-held"):
            assert fields(outcome.notes, code, "org", "data") == [("m2", "m1/persons")]
        await cluster.until(lambda: not is_granted(cluster, twin))
        assert is_granted(cluster, source)


async def test_opt_out_finds_a_join_that_the_journal_has_lost(tmp_path):
    async with Cluster(3, network="memory") as cluster:
        m1 = cluster["m1"]
        shutil.copy(m1.folder.permits, tmp_path / "journal")
        async with owner(m1) as member:
            await join(cluster, member, tmp_path)
            await replicate(cluster, member, "cohort")
        await cluster.kill("m1")
        shutil.copy(tmp_path / "journal", m1.folder.permits)
        await cluster.restart("m1")

        async with owner(m1) as member:
            await member.data.exclude("persons", column="id", ids=["p3"])
            erased = await member.data.erase("persons")

        assert [each.name for each in erased.removed] == ["persons"]
        assert ["version 1 of cohort is paused" in note for note in erased.kept] == [True]
        assert erased.unreachable[0].endswith("lepton data release cohort --at m3 --version 1")


async def test_exclusion_that_only_the_journal_has_pauses_the_data_set(tmp_path):
    async with Cluster(1, network="memory") as cluster:
        m1 = cluster["m1"]
        await add_rows(cluster, "m1/persons", PERSONS, tmp_path)
        async with owner(m1) as member:
            await member.data.exclude("persons", column="id", ids=["p77"])
        await cluster.kill("m1")
        shutil.rmtree(m1.folder.vault / "exclusions")
        shutil.rmtree(m1.folder.audit)
        await cluster.restart("m1")

        pauses = held_vault(m1).pauses
        assert "that the journal records" in pauses.why_paused("persons")
        async with owner(m1) as member:
            await member.data.exclude("persons", column="id", ids=["p77"])
        assert not pauses.why_paused("persons")
